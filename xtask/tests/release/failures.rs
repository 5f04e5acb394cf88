//! A failure blocks the release until its fix is pinned.

use crate::project::{LIST, Project};

const BLOCKED: &str = "testing/failures.toml has open failures: 1";

/// Returns a project in which `command` has found a planted seed. The fault does not show again.
fn with_failed_seed(command: &str) -> Project {
    let project = Project::new();
    project.set("planted", "");
    project.fails(command, "seeds keys");
    project.take("planted");
    assert!(project.read(LIST).contains("-p millrace-sim -- --keys --seed 55 --trace"));
    project
}

fn pin(project: &Project, pin: &str) {
    let list = project.read(LIST);
    project.change(LIST, &format!("{}pin = \"{pin}\"\n", list.rsplit_once("pin = ").unwrap().0));
}

#[test]
fn a_planted_failing_seed_blocks_the_release_after_a_commit_of_documents_and_a_rerun() {
    let project = with_failed_seed("release-check seeds");
    project.change("docs/page.md", "new");
    project.passes("release-check seeds");
    let printed = project.fails(&project.whole(), "seed 55 violates order");
    assert!(printed.ends_with(&format!("the release is blocked\n  {BLOCKED}\n")), "{printed}");

    project.write("testing/sim/seeds/keys.txt", "keys 55 # planted\n");
    pin(&project, "seed keys 55");
    let verdict = project.whole();
    assert!(project.passes(&verdict).contains("can be released, but the check of advisories was not run"));
    project.set("planted", "");
    project.fails(&verdict, "the seed still fails");
}

#[test]
fn the_fresh_seeds_of_the_gate_write_only_a_failure() {
    let project = Project::new();
    project.passes("fresh-seeds");
    assert!(project.git("status --porcelain").is_empty() && !project.root.join(".git/xtask").exists());
    let project = with_failed_seed("fresh-seeds");
    project.commit();
    project.fails(&project.whole(), BLOCKED);
}

#[test]
fn an_entry_that_was_never_committed_returns() {
    let project = with_failed_seed("release-check seeds");
    project.git("reset --hard");
    project.git("clean -dxf");
    project.fails(&project.whole(), BLOCKED);
    assert!(project.read(LIST).contains("--seed 55"));
}

#[test]
fn a_reverted_entry_returns_in_a_clone_without_local_results() {
    let project = with_failed_seed("release-check seeds");
    project.change(LIST, &format!("{}[[failure]]\na typing error", project.read(LIST)));
    project.git("revert --no-edit HEAD");
    std::fs::remove_dir_all(project.root.join(".git/xtask")).unwrap();
    project.fails(&project.whole(), BLOCKED);
    assert!(project.read(LIST).contains("--seed 55"));

    project.commit();
    project.write(".git/shallow", &format!("{}\n", project.git("rev-parse HEAD")));
    project.fails(&project.whole(), "a shallow clone");
}

#[test]
fn an_entry_that_a_merge_has_dropped_returns() {
    let project = with_failed_seed("release-check seeds");
    project.git("switch --create side");
    project.commit();
    project.git("switch -");
    project.git("merge --strategy ours --no-ff --no-edit side");
    std::fs::remove_dir_all(project.root.join(".git/xtask")).unwrap();
    project.fails(&project.whole(), BLOCKED);
}

#[test]
fn a_pin_must_exist_and_pass_and_follow_a_change_of_the_code() {
    let project = with_failed_seed("release-check seeds");
    pin(&project, "test raft a::pinned");
    project.fails(&project.whole(), "no change of the code is committed");
    project.change("testing/sim/seeds/keys.txt", "keys 555\n# keys 55\n");
    for (wrong, why) in [
        ("seed keys 55", "the seed is not stored"),
        ("seed keys 555", "not the seed that has failed"),
        ("test raft a::missing", "has no test"),
        ("check deb", "is not the failed part"),
        ("fixed", "a pin is"),
    ] {
        pin(&project, wrong);
        assert!(project.fails(&project.whole(), why).contains(BLOCKED));
    }
    pin(&project, "test raft a::pinned");
    project.change(LIST, "");
    project.passes(&project.whole());
    project.set("planted", "");
    project.fails(&project.whole(), "the seed still fails");
    project.commit();
    project.set("failing", "");
    project.fails(&project.whole(), "the test `a::pinned` fails");
}

#[test]
fn a_commit_of_the_code_that_has_failed_is_no_fix() {
    let project = Project::new();
    project.write("core/raft/Cargo.toml", "# uncommitted");
    project.set("planted", "");
    project.fails("sim --keys", "seeds keys");
    project.take("planted");
    pin(&project, "test raft a::pinned");
    project.fails(&project.whole(), "no change of the code is committed");
}

#[test]
fn a_deleted_entry_returns_in_any_spelling() {
    for (from, to) in [("\n", "\r\n"), ("[[failure]]", "  [[ failure ]] # mine")] {
        let project = with_failed_seed("sim --keys");
        project.change(LIST, &project.read(LIST).replace(from, to));
        project.change(LIST, "");
        std::fs::remove_dir_all(project.root.join(".git/xtask")).unwrap();
        project.fails(&project.whole(), BLOCKED);
    }
}

#[test]
fn an_interrupted_search_records_the_failure_that_it_has_found() {
    let project = Project::new();
    project.set("planted", "");
    project.set("interrupt", "");
    project.fails("release-check seeds", "seed 55 violates");
    assert!(project.read(LIST).contains("--keys --seed 55"));
    assert!(!project.take("simulated").contains("--everything"), "no further kind begins");
}

#[test]
fn an_advisory_blocks_until_a_check_that_can_run_passes() {
    let project = Project::new();
    let verdict = project.whole();
    ["deny", "database", "advisory"].into_iter().for_each(|name| project.set(name, ""));
    project.fails(&verdict, "deny check advisories");
    project.take("database");
    project.fails(&verdict, "the last check of advisories that could run has failed");
    project.set("database", "");
    project.take("advisory");
    project.passes(&verdict);
    project.take("database");
    project.passes(&verdict);
}

#[test]
fn a_failed_fuzz_target_is_listed_with_its_input_and_is_not_its_own_pin() {
    let project = Project::new();
    project.set("failing", "MILLRACE_SKIP=never: no root\n");
    project.fails("release-check fuzz", "cannot run on this machine");
    assert_eq!(project.git("status --porcelain"), "");

    project.set("failing", "BOLERO_RANDOM_SEED=12\n");
    project.fails("release-check fuzz", "any_bytes");
    assert!(project.read(LIST).contains("BOLERO_RANDOM_SEED=12 cargo test"));
    project.take("failing");
    project.write("core/raft/src/b.rs", "");
    pin(&project, "test raft a::any_bytes");
    project.fails(&project.whole(), "it pins nothing");
}

#[test]
fn a_failed_check_blocks_until_it_passes_after_a_fix() {
    let project = Project::new();
    project.set("exit-deb", "77");
    project.fails(&project.whole(), "not run  deb");
    assert_eq!(project.git("status --porcelain"), "");
    project.set("exit-tiered", "1");
    project.fails(&format!("{} tiered", project.whole()), "FAILED   tiered");
    project.take("exit-deb");
    project.take("exit-tiered");
    pin(&project, "check tiered");
    project.fails(&project.whole(), BLOCKED);
    project.change("core/tier/src/lib.rs", "fixed");
    project.set("exit-tiered", "77");
    project.fails(&project.whole(), "has not passed since the fix");
    project.take("exit-tiered");
    project.passes(&project.whole());
}
