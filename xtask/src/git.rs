//! Asks git about the checkout.

use std::path::{Path, PathBuf};
use std::process::Command;

/// The committed list of open failures.
pub(crate) const FAILURES: &str = "testing/failures.toml";
/// All files but documents, figures and [`FAILURES`], as Git's paths.
pub(crate) const CODE: &[&str] = &[".", ":!*.md", ":!docs", ":!bench/results", ":!testing/failures.toml"];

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

/// Returns the hash of the checked out commit.
pub(crate) fn head(root: &Path) -> Result<String, String> {
    output(root, &["rev-parse", "HEAD"])
}

/// Whether `paths` have no uncommitted changes.
pub(crate) fn is_clean(root: &Path, paths: &[&str]) -> Result<bool, String> {
    let status = ["--no-optional-locks", "status", "--porcelain", "--untracked-files=normal", "--"];
    Ok(output(root, &[&status, paths].concat())?.is_empty())
}

/// Returns a hash of the tracked files of [`CODE`] with their uncommitted changes.
pub(crate) fn code_hash(root: &Path) -> Result<String, String> {
    let changed = output(root, &["stash", "create"])?;
    hash(root, if changed.is_empty() { "HEAD" } else { &changed }, CODE)
}

/// Hashes `paths` of `commit` with FNV-1a. The hashes are stored, and that of `std` may change with the toolchain.
fn hash(root: &Path, commit: &str, paths: &[&str]) -> Result<String, String> {
    let empty = output(root, &["hash-object", "-t", "tree", "/dev/null"])?;
    let files = output(root, &[&["diff-tree", "-r", "-z", &empty, commit, "--"], paths].concat())?;
    let fnv = |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    Ok(format!("{:016x}", files.bytes().fold(0xcbf2_9ce4_8422_2325, fnv)))
}

/// Returns the path of an untracked file that all worktrees share, and that outlasts `cargo clean` and `git clean`.
pub(crate) fn local_file(root: &Path, name: &str) -> Result<PathBuf, String> {
    Ok(root.join(output(root, &["rev-parse", "--git-common-dir"])?).join("xtask").join(name))
}
