//! Sets `BUILD_VERSION` to the text of `millrace --version`, which has the commit where git knows it.
//!
//! Each run of this script compiles the crate again. So it belongs to the top crate, and watches only the commit and
//! the sources of the binary. The variable has no prefix `MILLRACE_`, since `cargo run` also passes it to the broker.

use std::path::{Path, PathBuf};
use std::process::Command;

/// The sources of the binary, as Git's paths. A change of any other file leaves the binary that of the commit.
const SOURCES: &[&str] = &[
    ".cargo",
    "Cargo.lock",
    "Cargo.toml",
    "rust-toolchain.toml",
    "apps",
    "broker",
    "client",
    "core",
    "protocol",
    "storage",
    "testing/mutation",
    ":!*/tests/*",
    ":!*.md",
];

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let commit = commit().map(|commit| format!(" (commit {commit})")).unwrap_or_default();
    println!("cargo::rustc-env=BUILD_VERSION={}{commit}", env!("CARGO_PKG_VERSION"));
}

/// Returns the hash of the commit, with a mark if the sources differ from it.
fn commit() -> Option<String> {
    let root = std::env::current_dir().ok()?.parent()?.canonicalize().ok()?;
    // An archive may be unpacked inside another project's repository, whose commits say nothing about it.
    let top = PathBuf::from(git(&root, &["rev-parse", "--show-toplevel"])?).canonicalize().ok()?;
    let files = git(&root, &[&["ls-files", "-z", "--"], SOURCES].concat())?;
    let files: Vec<&str> = files.split_terminator('\0').collect();
    if top != root || !files.contains(&"broker/build.rs") {
        return None;
    }
    files.iter().for_each(|file| watch(&root.join(file)));
    watch_head(&root)?;
    let hash = git(&root, &["rev-parse", "--verify", "HEAD"])?;
    // An untracked file is not compiled unless a tracked one has changed to name it.
    let changes = git(&root, &[&["status", "--porcelain", "--untracked-files=no", "--"], SOURCES].concat())?;
    Some(if changes.is_empty() { hash } else { format!("{hash}-dirty") })
}

/// Watches the files that say which commit is checked out. The index is not one of them: `git status` writes it.
fn watch_head(root: &Path) -> Option<()> {
    // In a worktree, git keeps some files in the folder of the main checkout.
    let path = |name: &str| Some(root.join(git(root, &["rev-parse", "--git-path", name])?));
    watch(&path("HEAD")?);
    let shared = root.join(git(root, &["rev-parse", "--git-common-dir"])?);
    if shared.join("reftable").exists() {
        watch(&shared.join("reftable"));
        watch(&path("reftable")?);
    } else if let Some(branch) = git(root, &["symbolic-ref", "--quiet", "HEAD"]) {
        // A packed branch has no file of its own, and gets one with its next commit.
        watch(&path(&branch)?);
    }
    Some(())
}

/// Cargo takes a missing file for a changed one in every build, so this watches its folder instead.
fn watch(path: &Path) {
    if let Some(existing) = path.ancestors().find(|path| path.exists()) {
        println!("cargo::rerun-if-changed={}", existing.display());
    }
}

fn git(root: &Path, arguments: &[&str]) -> Option<String> {
    let mut command = Command::new("git");
    command.current_dir(root).arg("--no-optional-locks").args(arguments);
    // A hook of another repository sets these.
    for name in ["GIT_DIR", "GIT_COMMON_DIR", "GIT_WORK_TREE", "GIT_INDEX_FILE"] {
        command.env_remove(name);
    }
    let output = command.output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8(output.stdout).ok()?.trim_end_matches('\n').to_owned())
}
