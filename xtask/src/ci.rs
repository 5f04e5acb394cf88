//! The pre-commit checks. They run cheapest first, and stop at the first failure.

use std::path::Path;
use std::time::Instant;

use crate::{cargo, docs, licences, script, seeds, tidy};

/// Crates that may not depend on any of [`IMPURE_DEPENDENCIES`], directly or indirectly.
const PURE_CRATES: &[&str] = &[
    "millrace-types",
    "millrace-protocol",
    "millrace-pools",
    "millrace-raft",
    "millrace-metadata",
    "millrace-coordinator",
    "millrace-tier",
    "millrace-replica",
    "millrace-cluster",
    "millrace-node",
];
/// Cores that use the client's core. The crate of the client may bring impure dependencies, but no other one may.
const CLIENT_USERS: &[&str] = &["millrace-host", "millrace-backup", "millrace-mirror"];
/// Hides the client from `cargo tree`. The metadata has its own check, in which the client adds no features to `rand`.
const WITHOUT_CLIENT: &[&str] = &["--prune", "millrace-client", "--prune", "millrace-metadata"];
/// Runtimes, actor frameworks, sockets and random sources.
const IMPURE_DEPENDENCIES: &[&str] = &["actix", "actix-rt", "actix-web", "tokio", "mio", "socket2", "getrandom"];

/// Runs all pre-commit checks in `root`. `skip_tests` omits `cargo test --workspace`, the sweeps and the fresh seeds,
/// for a caller that runs them separately.
pub(crate) fn run(root: &Path, skip_tests: bool) -> Result<(), String> {
    form(root)?;
    // The linters mostly download, so they run beside the compiler.
    let (linters, clippy) = together(|| step("linters", || lint(root)), || clippy(root));
    clippy.and(linters)?;
    step("the log without applications", || without_applications(root))?;
    step("purity of the cores", || purity(root))?;
    if !skip_tests {
        step("tests", || tests(root))?;
    }
    step("licences, bans and sources", || licences::run(root))?;
    step("generated documents", || docs::run(root, true))?;
    if !skip_tests {
        step("sweeps", || seeds::sweeps(root))?;
        step("fresh seeds", || seeds::few(root, None))?;
    }
    Ok(())
}

fn tests(root: &Path) -> Result<(), String> {
    let command = cargo::in_shared_profile(&["test", "--workspace", "--locked"]);
    cargo::run(root, &command, &[("MILLRACE_ALL_SEEDS", "1")])
}

/// Runs the checks that need no compiler.
pub(crate) fn form(root: &Path) -> Result<(), String> {
    let format = || step("rustfmt", || cargo::run(root, &["fmt", "--all", "--", "--check"], &[]));
    let (format, tidy) = together(format, || step("tidy", || tidy::run(root)));
    format.and(tidy)
}

/// Lints all code, with tests and examples. Cargo skips the crates that a change does not affect.
pub(crate) fn clippy(root: &Path) -> Result<(), String> {
    step("clippy", || clippy_of(root, &["--workspace", "--all-targets"]))
}

/// Checks that the binary compiles without the crates of `apps/`.
fn without_applications(root: &Path) -> Result<(), String> {
    clippy_of(root, &["-p", "millrace-broker", "--no-default-features"])
}

fn clippy_of(root: &Path, selection: &[&str]) -> Result<(), String> {
    let mut command = cargo::in_shared_profile(&["clippy", "--quiet", "--locked"]);
    command.extend(selection);
    command.extend(["--", "-D", "warnings"]);
    cargo::run(root, &command, &[])
}

/// Runs two steps side by side.
pub(crate) fn together<T: Send>(first: impl FnOnce() -> T + Send, second: impl FnOnce() -> T) -> (T, T) {
    std::thread::scope(|scope| {
        let first = scope.spawn(first);
        let second = second();
        (first.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)), second)
    })
}

/// Checks the files that are not Rust.
pub(crate) fn lint(root: &Path) -> Result<(), String> {
    script::run(root, "testing/checks/lint.sh", &[])
}

/// Formats the sources and writes the generated documents.
pub(crate) fn fix(root: &Path) -> Result<(), String> {
    cargo::run(root, &["fmt", "--all"], &[])?;
    docs::run(root, false)
}

/// Runs `work` between two lines with its name, and prints its result and duration.
pub(crate) fn step<T>(name: &str, work: impl FnOnce() -> Result<T, String>) -> Result<T, String> {
    println!("==> {name}");
    let start = Instant::now();
    let result = work().map_err(|message| format!("{name}: {message}"));
    println!("<== {name}: {} in {:.1} s", if result.is_ok() { "ok" } else { "FAILED" }, start.elapsed().as_secs_f64());
    result
}

/// Checks that no core depends on a runtime, an actor framework or a socket, directly or through another crate.
fn purity(root: &Path) -> Result<(), String> {
    for package in PURE_CRATES.iter().chain(CLIENT_USERS) {
        let hidden: &[&str] = if CLIENT_USERS.contains(package) { WITHOUT_CLIENT } else { &[] };
        let command = ["tree", "--locked", "-p", package, "-e", "normal", "--prefix", "none"];
        let tree = cargo::output(root, &[&command[..], hidden].concat())?;
        if let Some(found) = impure(&String::from_utf8_lossy(&tree)) {
            return Err(format!("{package} depends on {found}; see `cargo tree -p {package} -e normal -i {found}`"));
        }
    }
    Ok(())
}

/// Returns the first of [`IMPURE_DEPENDENCIES`] in the output of `cargo tree --prefix none`.
fn impure(tree: &str) -> Option<&'static str> {
    tree.lines()
        .filter_map(|line| line.split_whitespace().next())
        .find_map(|name| IMPURE_DEPENDENCIES.iter().copied().find(|banned| *banned == name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_core_is_checked() {
        for folder in std::fs::read_dir(crate::root().join("core")).unwrap() {
            let name = format!("millrace-{}", folder.unwrap().file_name().to_string_lossy());
            assert!(PURE_CRATES.iter().chain(CLIENT_USERS).any(|listed| *listed == name), "{name}");
        }
    }

    #[test]
    fn finds_a_runtime_anywhere_in_the_tree() {
        assert_eq!(impure("millrace-node v0.1.0 (/x)\nbytes v1.12.2\nserde v1.0.0"), None);
        assert_eq!(impure("millrace-node v0.1.0 (/x)\nbytes v1.12.2\ntokio v1.54.1"), Some("tokio"));
    }

    #[test]
    fn a_longer_name_with_a_banned_prefix_passes() {
        assert_eq!(impure("rand_core v0.9.0\ntokio-like v1.0.0"), None);
    }
}
