//! The results of the candidate and the acceptance hold for their subjects, and the verdict takes nothing for granted.

use crate::project::Project;

#[test]
fn the_verdict_names_all_that_is_missing() {
    let printed = Project::new().fails("release-check", "the release is blocked");
    for command in ["ci", "search", "candidate", "acceptance"] {
        assert!(printed.contains(&format!(": cargo xtask {command}\n")), "{printed}");
    }
}

#[test]
fn a_part_of_the_candidate_runs_again_after_a_change_of_its_subject_or_its_check() {
    let project = Project::new();
    for (file, parts) in [
        ("docs/page.md", "soak\ntiered\ndegraded\nvolume\napplications\ninstall\n"),
        ("core/raft/src/lib.rs", ""),
        ("core/replica/src/tasks/tiering/mod.rs", "tiered\n"),
        ("testing/checks/brokers.py", "soak\n"),
        ("README.md", "install\n"),
    ] {
        project.change(file, "changed");
        project.passes(&format!("candidate {}", project.binary("")));
        assert_eq!(project.take("checked"), parts, "{file}");
    }
}

#[test]
fn the_acceptance_holds_for_one_binary_of_one_commit() {
    let project = Project::new();
    project.fails(&format!("acceptance {}", project.binary("-dirty")), "the commit under check");
    let verdict = project.pass_all_stages();
    project.passes(&verdict);
    project.binary("-dirty");
    project.fails(&verdict, "not run  deb");

    let earlier = project.binary("");
    project.write("docs/page.md", "new");
    project.fails(&format!("acceptance {earlier}"), "uncommitted changes");
    project.fails(&verdict, "uncommitted changes");
    project.commit();
    project.fails(&format!("acceptance {earlier}"), "the commit under check");
    project.fails(&verdict, "not run  deb");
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
    project.fails(&project.pass_all_stages(), "deny check advisories");
}
