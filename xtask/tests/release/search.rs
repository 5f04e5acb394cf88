//! The searches accumulate, and keep their time limit.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use crate::project::{LIST, Project};

#[test]
fn seeds_are_new_and_accumulate_until_the_next_release() {
    let project = Project::new();
    let search = |seeds: u64, expected: &str| {
        let printed = project.passes(&format!("search seeds --kinds keys --seeds {seeds}"));
        assert!(printed.contains(expected), "{printed}");
    };
    search(1_000, "missing  seeds keys: 1000 of 2000 seeds since the last release, 1000 of 200 on this code");
    project.change("broker/http/src/lib.rs", "");
    search(1_000, "passed   seeds keys: 2000 of 2000 seeds since the last release, 2000 of 200 on this code");
    project.write("core/raft/src/lib.rs", "");
    search(1_000, "missing  seeds keys: 2000 of 2000 seeds since the last release, 0 of 200 on this code");
    assert_eq!(project.take("simulated").lines().collect::<BTreeSet<_>>().len(), 3);

    project.commit();
    assert!(project.passes("search seeds --kinds keys").contains("passed   seeds keys: 2200 of 2000"));
    project.change("Cargo.toml", "[workspace.metadata.release]\ncommits = [\"1\"]\n");
    search(5, "missing  seeds keys: 5 of 2000");
    search(5, "since the last release add up to 0 h");
}

#[test]
fn changed_mutations_lose_their_pass_and_a_shared_name_counts_for_one_crate() {
    let project = Project::new();
    project.passes("search mutations");
    assert!(project.take("simulated").contains("--cluster 3 --all-mutations"));
    project.change("core/raft/src/lib.rs", "");
    project.passes("search mutations");
    assert_eq!(project.take("simulated"), "");
    project.change("testing/sim/src/invariant.rs", "");
    project.fails("release-check", "missing  mutations keys");
    project.set("silent-cluster", "");
    project.fails("search mutations", "no test notices: cluster::KeepSilent\n");
    assert!(project.read(LIST).contains("cargo xtask mutations"));
}

#[test]
fn a_timed_search_goes_on_after_a_release_has_enough() {
    let project = Project::new();
    project.passes("search seeds --kinds keys");
    project.take("simulated");
    project.passes("search seeds --kinds keys --minutes 0.15");
    assert!(project.take("simulated").contains("--keys --from"));
}

#[test]
fn the_time_limit_ends_a_search_with_its_children_and_keeps_what_it_has_found() {
    let project = Project::new();
    let start = Instant::now();
    project.set("slow", "");
    assert!(project.passes("search seeds --kinds keys --minutes 0.15").contains("seeds keys: 0 of 2000"));
    let status = std::fs::read_to_string(format!("/proc/{}/status", project.take("grandchild").trim()));
    assert!(!status.as_ref().is_ok_and(|status| status.contains("(sleeping)")), "{status:?}");
    assert_eq!(project.git("status --porcelain"), "");

    project.set("planted", "");
    project.fails("search seeds --kinds keys --minutes 0.15", "seed 55 violates");
    assert!(project.read(".git/xtask/failures.toml").contains("--seed 55"));

    project.set("slow-build", "");
    project.passes("search --minutes 0.05");
    assert!(start.elapsed() < Duration::from_secs(300));
}
