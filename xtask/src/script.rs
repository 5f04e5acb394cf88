//! Runs the project's scripts, which do the work that needs outside tools.

use std::ffi::OsStr;
use std::path::Path;
use std::process::{Command, ExitStatus};

/// Runs the script at `path` in the project's folder, and shows its output.
pub(crate) fn run(root: &Path, path: &str, arguments: &[&OsStr]) -> Result<(), String> {
    if status(root, path, arguments)?.success() { Ok(()) } else { Err(format!("{path} failed")) }
}

/// Like [`run`], but fails only if the script does not start.
pub(crate) fn status(root: &Path, path: &str, arguments: &[&OsStr]) -> Result<ExitStatus, String> {
    let status = Command::new("bash").current_dir(root).arg(path).args(arguments).status();
    status.map_err(|error| format!("cannot start bash for {path}: {error}"))
}
