//! Compares the public interface of the client crate with that of each release, with cargo-semver-checks.

use std::path::Path;

use serde::Deserialize;

use crate::{cargo, git};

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

/// The releases, from the workspace's Cargo.toml.
#[derive(Deserialize)]
struct Release {
    commits: Vec<String>,
}

/// Fails if the client's public API has a breaking change since any release, or if it does not build with fewer
/// features.
pub(crate) fn run(root: &Path) -> Result<(), String> {
    let commits = releases(root)?;
    if cargo::output(root, &["semver-checks", "--version"]).is_err() {
        return Err("cargo-semver-checks is not installed: `cargo install --locked cargo-semver-checks`".to_owned());
    }
    for features in ["", "tls", "gzip,snappy,lz4,zstd"] {
        let lint = ["clippy", "--quiet", "--locked", "-p", PACKAGE, "--no-default-features", "--features", features];
        cargo::run(root, &[&lint[..], &["--", "-D", "warnings"]].concat(), &[])?;
    }
    for commit in commits {
        if git::output(root, &["cat-file", "-e", &format!("{commit}^{{commit}}")]).is_err() {
            return Err(format!("the release {commit} is not in this clone: `git fetch --unshallow`"));
        }
        println!("comparing {PACKAGE} with {commit}");
        // Without `--release-type`, a new version number of the crate would permit breaking changes.
        let check = ["semver-checks", "--package", PACKAGE, "--release-type", "minor", "--baseline-rev", &commit];
        cargo::run(root, &check, &[])?;
    }
    Ok(())
}

/// Returns the commits of the releases, oldest first.
pub(crate) fn releases(root: &Path) -> Result<Vec<String>, String> {
    released(&std::fs::read_to_string(root.join("Cargo.toml")).map_err(|error| format!("Cargo.toml: {error}"))?)
}

fn released(manifest: &str) -> Result<Vec<String>, String> {
    let manifest: Manifest =
        toml::from_str(manifest).map_err(|error| format!("Cargo.toml, [workspace.metadata.release]: {error}"))?;
    Ok(manifest.workspace.metadata.release.commits)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manifest_names_the_releases() {
        let manifest = std::fs::read_to_string(crate::root().join("Cargo.toml")).unwrap();
        let commits = released(&manifest).unwrap();
        let is_hash = |commit: &String| commit.len() == 40 && commit.bytes().all(|byte| byte.is_ascii_hexdigit());
        assert!(!commits.is_empty() && commits.iter().all(is_hash), "{commits:?}");
        assert!(released("[workspace]\n").is_err());
    }
}
