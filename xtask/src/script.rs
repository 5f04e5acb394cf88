//! Runs the project's scripts, which do the work that needs outside tools.

use std::ffi::OsStr;
use std::path::Path;
use std::process::Command;

/// Runs the script at `path` in the project's folder, and shows its output.
pub(crate) fn run(root: &Path, path: &str, arguments: &[&OsStr]) -> Result<(), String> {
    let status = Command::new("bash").current_dir(root).arg(path).args(arguments).status();
    let status = status.map_err(|error| format!("cannot start bash for {path}: {error}"))?;
    if status.success() { Ok(()) } else { Err(format!("{path} failed")) }
}
