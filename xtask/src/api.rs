//! Compares the public interface of the client crate with that of the last release, with cargo-semver-checks.

use std::path::Path;
use std::process::{Command, Stdio};

use serde::Deserialize;

use crate::cargo;

/// The crate that programs outside this repository use.
const PACKAGE: &str = "millrace-client";

#[derive(Deserialize)]
struct Manifest {
    workspace: Workspace,
}

#[derive(Deserialize)]
struct Workspace {
    metadata: Metadata,
}

#[derive(Deserialize)]
struct Metadata {
    release: Release,
}

/// The last release, from the workspace's Cargo.toml.
#[derive(Deserialize)]
struct Release {
    commit: String,
}

/// Fails if the client's public API has a breaking change since the last release.
pub(crate) fn run(root: &Path) -> Result<(), String> {
    let manifest = std::fs::read_to_string(root.join("Cargo.toml")).map_err(|error| format!("Cargo.toml: {error}"))?;
    let commit = released(&manifest)?;
    if cargo::output(root, &["semver-checks", "--version"]).is_err() {
        return Err("cargo-semver-checks is not installed: `cargo install --locked cargo-semver-checks`".to_owned());
    }
    if !is_known(root, &commit) {
        return Err(format!("the last release, {commit}, is not in this clone: `git fetch --unshallow`"));
    }
    println!("comparing {PACKAGE} with {commit}");
    cargo::run(root, &["semver-checks", "--package", PACKAGE, "--baseline-rev", &commit], &[])
}

/// Returns the commit of the last release.
fn released(manifest: &str) -> Result<String, String> {
    let manifest: Manifest =
        toml::from_str(manifest).map_err(|error| format!("Cargo.toml, [workspace.metadata.release]: {error}"))?;
    Ok(manifest.workspace.metadata.release.commit)
}

fn is_known(root: &Path, commit: &str) -> bool {
    let mut git = Command::new("git");
    git.current_dir(root).args(["cat-file", "-e", &format!("{commit}^{{commit}}")]).stderr(Stdio::null());
    git.status().is_ok_and(|status| status.success())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manifest_names_the_last_release() {
        let manifest = std::fs::read_to_string(crate::root().join("Cargo.toml")).unwrap();
        let commit = released(&manifest).unwrap();
        assert!(commit.len() == 40 && commit.bytes().all(|byte| byte.is_ascii_hexdigit()), "{commit}");
        assert!(released("[workspace]\n").is_err());
    }
}
