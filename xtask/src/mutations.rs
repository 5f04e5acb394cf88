//! Runs the mutation tests and prints which test catches each mutation. A mutation is a deliberate bug that a test can
//! switch on.
//!
//! If two crates have mutations of the same name, each must be noticed by a test of its own crate.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Instant;

use crate::programs::{CLUSTERS, Job, Programs, SIMULATOR, run_all};

/// The components with mutations: the folder of its crate, and the file with the crate's `enum Mutation`.
const RULES: &[(&str, &str)] = &[
    ("raft", "core/raft/src/mutation.rs"),
    ("cluster", "core/cluster/src/mutation.rs"),
    ("replica", "core/replica/src/mutation.rs"),
    ("node", "core/node/src/mutation.rs"),
    ("metadata", "core/metadata/src/mutation.rs"),
    ("coordinator", "core/coordinator/src/mutation.rs"),
    ("storage", "storage/src/mutation.rs"),
    ("mirror", "apps/adoption/core/src/mutation.rs"),
    ("tier", "core/tier/src/mutation.rs"),
    ("backup", "apps/backup/core/src/mutation.rs"),
    ("registry", "apps/registry/src/mutation.rs"),
];

/// The test runs that have to catch the mutations. Each is the name of a crate, the name of its test program, and the
/// arguments for the test runner.
const FINDERS: &[(&str, &str, &[&str])] = &[
    ("raft", "cluster", &["mutations::", "--include-ignored", "--skip", "print_trace"]),
    ("metadata", "cluster", &["mutations::", "a_broken_rule_of_forcing", "--include-ignored"]),
    ("raft", "millrace_raft", &[]),
    ("metadata", "millrace_metadata", &[]),
    ("storage", "storage", &["is_caught"]),
    ("storage", "millrace_storage", &[]),
    ("coordinator", "millrace_coordinator", &[]),
    ("replica", "millrace_replica", &[]),
    ("cluster", "millrace_cluster", &[]),
    ("node", "millrace_node", &[]),
    ("mirror", "millrace_mirror", &[]),
    ("tier", "millrace_tier", &[]),
    ("backup", "millrace_backup", &[]),
    ("registry", "millrace_app_registry", &[]),
    ("sim", "seeds", &["broken_rules_of_restores", "a_long_stall_loses", "--include-ignored"]),
];

/// Prefix that a test prints before the name of a mutation that it has caught.
const NOTICED: &str = "noticed ";

/// Runs the mutation tests and prints a row for each mutation. Fails if a mutation is not caught by any test.
pub(crate) fn run(root: &Path) -> Result<(), String> {
    run_with(root, &Programs::for_sweeps(root, &[SIMULATOR, CLUSTERS])?)
}

/// Like [`run`], with programs that are built.
pub(crate) fn run_with(root: &Path, programs: &Programs) -> Result<(), String> {
    let begin = Instant::now();
    let mut rules = Vec::new();
    for (owner, file) in RULES {
        rules.extend(listed(root, file)?.into_iter().map(|name| (*owner, name)));
    }
    let job = |(finder, name, filter): &(&str, &str, &[&str])| {
        Ok(programs.test(folder_of(finder), name)?.job(&[filter, &["--nocapture"][..]].concat()))
    };
    let jobs = FINDERS.iter().map(job).collect::<Result<Vec<Job>, String>>()?;
    let mut noticed = BTreeMap::new();
    for (printed, (finder, ..)) in run_all(jobs)?.iter().zip(FINDERS) {
        for (name, by) in printed.lines().filter_map(row) {
            noticed.entry(qualified(&rules, finder, name)).or_insert_with(|| format!("{finder}: {by}"));
        }
    }
    let mut missed = Vec::new();
    for rule in rules.iter().map(|(owner, name)| format!("{owner}::{name}")) {
        match noticed.get(&rule) {
            Some(by) => println!("{rule:<42} {by}"),
            None => missed.push(rule),
        }
    }
    println!("{} rules, {} s", rules.len(), begin.elapsed().as_secs());
    if missed.is_empty() { Ok(()) } else { Err(format!("no test notices: {}", missed.join(", "))) }
}

/// Returns the end of the path of a crate's folder.
fn folder_of(name: &str) -> &str {
    let file = RULES.iter().find(|(owner, _)| *owner == name).map(|(_, file)| *file);
    file.and_then(|file| file.strip_suffix("/src/mutation.rs")).unwrap_or(name)
}

/// Returns `CRATE::NAME` for the mutation that a test of the crate `finder` has noticed. If several crates have a
/// mutation of that name, only the tests of its own crate count for each.
fn qualified(rules: &[(&str, String)], finder: &str, name: &str) -> String {
    let owners: Vec<&str> = rules.iter().filter(|(_, other)| other == name).map(|(owner, _)| *owner).collect();
    format!("{}::{name}", if let [only] = owners[..] { only } else { finder })
}

/// Parses a line of test output into the mutation and the test that caught it. The test runner may have written other
/// text at the start of the line.
fn row(line: &str) -> Option<(&str, &str)> {
    let (_, found) = line.split_once(NOTICED)?;
    let (rule, by) = found.split_once(": ")?;
    rule.chars().all(char::is_alphanumeric).then_some((rule, by))
}

/// Returns the variant names of `enum Mutation` in `file`.
fn listed(root: &Path, file: &str) -> Result<Vec<String>, String> {
    let text = std::fs::read_to_string(root.join(file)).map_err(|error| format!("{file}: {error}"))?;
    let (_, rest) = text.split_once("pub enum Mutation {").ok_or_else(|| format!("{file} lists no rules"))?;
    let (variants, _) = rest.split_once("\n}").ok_or_else(|| format!("{file}: the list has no end"))?;
    let variant = |line: &str| line.trim().strip_suffix(',').filter(|name| !name.contains(' ')).map(str::to_owned);
    Ok(variants.lines().filter(|line| !line.trim().starts_with("//")).filter_map(variant).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shared_name_counts_only_for_the_crate_of_the_test() {
        let rules = [("raft", "KeepSilent"), ("cluster", "KeepSilent"), ("raft", "VoteTwice")];
        let rules = rules.map(|(owner, name)| (owner, name.to_owned()));
        assert_eq!(qualified(&rules, "raft", "KeepSilent"), "raft::KeepSilent");
        assert_eq!(qualified(&rules, "cluster", "KeepSilent"), "cluster::KeepSilent");
        assert_eq!(qualified(&rules, "replica", "KeepSilent"), "replica::KeepSilent");
        assert_eq!(qualified(&rules, "replica", "VoteTwice"), "raft::VoteTwice");
    }
}
