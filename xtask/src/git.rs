//! Asks git about the checkout.

use std::path::Path;
use std::process::Command;

/// Runs git in `root`, and returns its output without the last line end.
pub(crate) fn output(root: &Path, arguments: &[&str]) -> Result<String, String> {
    let output = Command::new("git").current_dir(root).args(arguments).output();
    let output = output.map_err(|error| format!("cannot start git: {error}"))?;
    let [out, err] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes).trim_end().to_owned());
    if output.status.success() { Ok(out) } else { Err(format!("`git {}` failed: {err}", arguments.join(" "))) }
}

/// Returns the files that differ from `revision`, with the new and the deleted ones.
pub(crate) fn changed(root: &Path, revision: &str) -> Result<Vec<String>, String> {
    let tracked = output(root, &["diff", "-z", "--name-only", "--no-renames", "--end-of-options", revision, "--"])?;
    let new = output(root, &["ls-files", "-z", "--others", "--exclude-standard"])?;
    Ok(tracked.split_terminator('\0').chain(new.split_terminator('\0')).map(str::to_owned).collect())
}
