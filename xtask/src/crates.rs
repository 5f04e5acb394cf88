//! The crates of the workspace: their files, and their users.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use serde::Deserialize;

use crate::cargo;

/// The files that apply to every crate.
const SHARED: &[&str] = &["Cargo.toml", "Cargo.lock", "rust-toolchain.toml", ".cargo"];
/// Folders outside the crates, each with a crate whose tests read it.
const READERS: &[(&str, &str)] = &[("docs", "cli"), ("docs", "http"), ("docs", "xtask")];

/// The output of `cargo metadata`.
#[derive(Debug, Deserialize)]
pub(crate) struct Crates {
    packages: Vec<Crate>,
    workspace_root: PathBuf,
}

/// A member of the workspace.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
pub(crate) struct Crate {
    pub(crate) name: String,
    manifest_path: PathBuf,
    dependencies: Vec<Dependency>,
    pub(crate) targets: Vec<Target>,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
struct Dependency {
    name: String,
    /// `dev`, `build` or none.
    kind: Option<String>,
}

/// A library, binary, test program or example.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
pub(crate) struct Target {
    pub(crate) name: String,
    pub(crate) kind: Vec<String>,
}

impl Crate {
    /// The name without `millrace-`.
    pub(crate) fn short_name(&self) -> &str {
        self.name.trim_start_matches("millrace-")
    }

    pub(crate) fn folder(&self) -> &Path {
        self.manifest_path.parent().unwrap_or(&self.manifest_path)
    }
}

impl Crates {
    pub(crate) fn read(root: &Path) -> Result<Self, String> {
        let metadata = cargo::output(root, &["metadata", "--format-version", "1", "--no-deps"])?;
        serde_json::from_slice(&metadata).map_err(|error| format!("cannot read the output of cargo metadata: {error}"))
    }

    /// Finds a crate by its name, with or without `millrace-`, or by its folder.
    pub(crate) fn named(&self, word: &str) -> Result<&Crate, String> {
        let name = word.trim_end_matches('/').to_lowercase().replace('_', "-");
        let folder = self.workspace_root.join(word);
        let is_meant = |one: &&Crate| one.name == name || one.short_name() == name || one.folder() == folder;
        let unknown = || format!("there is no crate `{word}`; the crates are {}", names(&self.packages));
        self.packages.iter().find(is_meant).ok_or_else(unknown)
    }

    /// Returns the crates that `file` is a part of.
    pub(crate) fn of_file(&self, file: &str) -> Vec<&Crate> {
        let is_in = |folder: &str| Path::new(file).starts_with(folder);
        if SHARED.iter().any(|shared| is_in(shared)) {
            return self.packages.iter().collect();
        }
        let path = self.workspace_root.join(file);
        // Crates are nested, and the file belongs to the innermost.
        let owner = self.packages.iter().filter(|one| path.starts_with(one.folder())).max_by_key(|one| one.folder());
        let readers = READERS.iter().filter(|(folder, _)| is_in(folder)).filter_map(|(_, name)| self.named(name).ok());
        owner.into_iter().chain(readers).collect()
    }

    /// Returns `changed`, and the crates whose code or tests contain them.
    pub(crate) fn affected_by<'a>(&'a self, changed: &BTreeSet<&'a Crate>) -> BTreeSet<&'a Crate> {
        let mut affected = changed.clone();
        let mut linked = changed.clone();
        let mut waiting: Vec<&Crate> = changed.iter().copied().collect();
        while let Some(used) = waiting.pop() {
            // xtask lists crates only for their features.
            for user in self.packages.iter().filter(|user| user.name != "xtask") {
                for dependency in user.dependencies.iter().filter(|dependency| dependency.name == used.name) {
                    affected.insert(user);
                    if dependency.kind.as_deref() != Some("dev") && linked.insert(user) {
                        waiting.push(user);
                    }
                }
            }
        }
        affected
    }
}

/// Lists the short names.
pub(crate) fn names<'a>(crates: impl IntoIterator<Item = &'a Crate>) -> String {
    crates.into_iter().map(Crate::short_name).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_belongs_to_the_innermost_crate() {
        let crates = Crates::read(&crate::root()).unwrap();
        assert_eq!(names(crates.of_file("broker/http/src/lib.rs")), "http");
        assert_eq!(names(crates.of_file("broker/tests/processes/main.rs")), "broker");
        assert_eq!(names(crates.of_file("docs/protocol.md")), "cli, http, xtask");
        assert_eq!(names(crates.of_file("LICENSE")), "");
        assert_eq!(crates.of_file("Cargo.lock").len(), crates.packages.len());
    }

    #[test]
    fn a_crate_is_found_by_any_of_its_names() {
        let crates = Crates::read(&crate::root()).unwrap();
        for word in ["raft", "Raft", "raft/", "millrace-raft", "millrace_raft", "core/raft", "./core/raft/"] {
            assert_eq!(crates.named(word).unwrap().name, "millrace-raft");
        }
        assert!(crates.named("core").unwrap_err().contains("raft"));
    }

    #[test]
    fn a_change_reaches_users_of_users_but_not_through_their_tests() {
        let crates = Crates::read(&crate::root()).unwrap();
        let reaches =
            |from, to| crates.affected_by(&[crates.named(from).unwrap()].into()).contains(crates.named(to).unwrap());
        assert!(reaches("raft", "broker") && reaches("raft", "sim") && reaches("kit", "server"));
        assert!(!reaches("raft", "client") && !reaches("app-keys", "sim") && !reaches("kit", "cli"));
    }
}
