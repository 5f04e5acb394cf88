//! One run checks one binary of one commit, and takes nothing for granted.

use std::collections::BTreeSet;

use crate::project::{LIST, Project};

#[test]
fn a_fresh_clone_passes_with_one_command_and_keeps_no_results() {
    let project = Project::new();
    assert!(project.passes(&project.whole()).contains("this commit can be released"));
    assert!(!project.root.join(".git/xtask").exists());
    let checked = project.take("checked");
    assert!(checked.contains("--minutes=0") && !checked.contains("tiered"), "{checked}");
    assert!(project.take("simulated").contains("--cluster 3 --all-mutations"));

    project.passes(&format!("{} --long", project.whole()));
    let checked = project.take("checked");
    assert!(!checked.contains("--minutes=0") && checked.contains("tiered"), "{checked}");
}

#[test]
fn a_failed_part_blocks_the_release_and_the_later_parts_still_run() {
    let project = Project::new();
    project.set("failing-gate", "");
    let printed = project.fails(&project.whole(), "the release is blocked\n  1 of ");
    assert!(printed.contains("FAILED   gate") && printed.contains("passed   soak"), "{printed}");
}

#[test]
fn some_parts_give_no_verdict_and_each_run_has_new_seeds() {
    let project = Project::new();
    for _ in 0..2 {
        assert!(!project.passes("release-check seeds").contains("can be released"));
    }
    let simulated = project.take("simulated");
    assert_eq!(simulated.lines().filter(|line| line.starts_with("--keys")).collect::<BTreeSet<_>>().len(), 2);
}

#[test]
fn a_shared_name_of_a_mutation_counts_for_one_crate() {
    let project = Project::new();
    project.set("silent-cluster", "");
    project.fails("release-check mutations", "no test notices: cluster::KeepSilent\n");
    assert!(project.read(LIST).contains("cargo xtask mutations"));
}

#[test]
fn the_check_holds_for_one_binary_of_one_commit() {
    let project = Project::new();
    project.fails(&format!("release-check {}", project.binary("-dirty")), "the commit under check");
    let earlier = project.whole();
    project.write("docs/page.md", "new");
    project.fails(&earlier, "uncommitted changes");
    project.commit();
    project.fails(&earlier, "the commit under check");
    project.change("testing/checks/run.sh", "echo more >> docs/page.md");
    project.fails(&project.whole(), "the checkout has changed during the check");
}

#[test]
fn advisories_pass_only_with_a_database() {
    let project = Project::new();
    project.set("deny", "");
    assert!(project.passes("licences").contains("not run  advisories"));
    project.set("database", "");
    assert!(project.passes("licences").contains("passed   advisories"));
    project.set("advisory", "");
    project.fails("licences", "deny check advisories");
}
