//! Runs cargo in the project's folder.

use std::path::Path;
use std::process::{Command, Output};
use std::sync::LazyLock;

/// The option for the profile in `XTASK_PROFILE`. `.ci/run` sets it, so that all its steps share one build.
pub(crate) static SHARED_PROFILE: LazyLock<Option<String>> =
    LazyLock::new(|| std::env::var("XTASK_PROFILE").ok().map(|name| format!("--profile={name}")));

/// Builds a cargo command that runs in `root`. Uses the binary in `$CARGO` if set, and otherwise `cargo` from `PATH`.
fn command(root: &Path, arguments: &[&str]) -> Command {
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command.current_dir(root).args(arguments);
    // `cargo xtask` describes this crate in the environment. The build script of ring watches these variables, so every
    // change between this cargo and one from a shell would compile ring and its users again.
    let describes_crate = |name: &str| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_");
    for (name, _) in std::env::vars_os().filter(|(name, _)| describes_crate(&name.to_string_lossy())) {
        command.env_remove(name);
    }
    command
}

/// Returns the arguments of `command`, and then the option for the shared profile.
pub(crate) fn in_shared_profile<'a>(command: &[&'a str]) -> Vec<&'a str> {
    command.iter().copied().chain(SHARED_PROFILE.as_deref()).collect()
}

/// Runs cargo and shows its output.
pub(crate) fn run(root: &Path, arguments: &[&str], environment: &[(&str, &str)]) -> Result<(), String> {
    let status = command(root, arguments).envs(environment.iter().copied()).status();
    let status = status.map_err(|error| format!("cannot start cargo: {error}"))?;
    if status.success() { Ok(()) } else { Err(format!("`cargo {}` failed", arguments.join(" "))) }
}

/// Runs cargo and returns its standard output.
pub(crate) fn output(root: &Path, arguments: &[&str]) -> Result<Vec<u8>, String> {
    output_in(root, arguments, &[])
}

/// Like [`output`], with additional environment variables.
pub(crate) fn output_in(root: &Path, arguments: &[&str], environment: &[(&str, &str)]) -> Result<Vec<u8>, String> {
    let output = command(root, arguments).envs(environment.iter().copied()).output();
    let output = output.map_err(|error| format!("cannot start cargo: {error}"))?;
    let Output { status, stdout, stderr } = output;
    if status.success() {
        return Ok(stdout);
    }
    Err(format!("`cargo {}` failed: {}", arguments.join(" "), String::from_utf8_lossy(&stderr)))
}
