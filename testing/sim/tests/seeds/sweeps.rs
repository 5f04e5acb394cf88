//! Runs the first seeds of each kind until they have reached its cases, and checks that two runs of one seed match.
//!
//! That takes too long without optimization, so `cargo xtask sweeps` runs these tests in the profile `sim`.

use millrace_sim::invariant::jobs::JobCase;
use millrace_sim::mutation;
use millrace_sim::options::{FIRST_SEED_OF_ALL_LEVELS, Kinds, Noise, Options, Origin, Profile, UPGRADING_DIGITS};
use millrace_sim::{Case, Changes, Counts, Coverage, Guarded, Reached, Shared};
use millrace_support::SeededRng;

use crate::{checked, passes, run, stored};

/// The number of seeds that the tests sweep. For longer sweeps, use `cargo run --profile sim -p millrace-sim`.
const SWEPT_MOVES: u64 = 4;
const SWEPT_MEMBERSHIPS: u64 = 24;
/// A fifth of these seeds upgrade a cluster. Their test stops as soon as it has upgraded from every feature level.
const MOST_UPGRADES: u64 = 200;
/// The runs with compaction and transactions are long. Their test stops as soon as it has reached every counted case.
const MOST_EXACTLY_ONCE: u64 = 30;
/// Short runs with logins, ACLs and quotas that together reach every counted case.
const SHORT_SECURITY: [u64; 2] = [6, 142];
#[test]
#[ignore = "a sweep"]
fn replicas_move_in_the_first_seeds() {
    for seed in 0..SWEPT_MOVES {
        passes(seed, Profile::Moving(5));
    }
}

#[test]
#[ignore = "a sweep"]
fn brokers_join_and_leave_in_the_first_seeds() {
    let mut changes = Changes::default();
    for seed in 0..SWEPT_MEMBERSHIPS {
        changes += checked(seed, Profile::Membership).counts.changes;
    }
    let Changes { joins, removals, acceptors, operations, cancelled, destroyed, .. } = changes;
    assert!(
        ![joins, removals, acceptors, operations, cancelled, destroyed].contains(&0),
        "a case is missing: {changes}"
    );
}

#[test]
#[ignore = "a sweep"]
fn an_absent_replica_moves_to_the_broker_of_its_witness() {
    assert!((2_121..2_400).step_by(2).any(|seed| checked(seed, Profile::Membership).counts.changes.short > 0));
}

#[test]
#[ignore = "a sweep"]
fn clusters_are_upgraded_from_every_feature_level() {
    let is_upgrade = |seed: &u64| {
        let options = Options::draw(&mut SeededRng::new(*seed).split(), Profile::Membership, Kinds::All);
        options.membership.is_some_and(|own| own.origin == Origin::OldRelease)
    };
    let mut changes = Changes::default();
    let is_complete =
        (FIRST_SEED_OF_ALL_LEVELS..FIRST_SEED_OF_ALL_LEVELS + MOST_UPGRADES).filter(is_upgrade).any(|seed| {
            changes += checked(seed, Profile::Membership).counts.changes;
            !changes.upgrades.contains(&0)
        });
    assert!(is_complete, "a level is missing: {changes}");
}

#[test]
#[ignore = "a sweep"]
fn transactions_and_compaction_work_in_the_first_seeds() {
    let mut reached = Reached::default();
    let is_complete = (0..MOST_EXACTLY_ONCE).any(|seed| {
        reached += checked(seed, Profile::ExactlyOnce).counts.reached;
        let Reached { committed, aborted, fenced, late, unseated, conversions, removed, tombstones, .. } = reached;
        ![committed, aborted, fenced, late, unseated, conversions, removed, tombstones, reached.deleted, reached.drills]
            .contains(&0)
    });
    assert!(is_complete, "a case is missing: {reached}");
    assert_eq!(reached.check_exceptions(), Ok(()));
    assert_eq!(run(5, Profile::ExactlyOnce), run(5, Profile::ExactlyOnce), "the runs of one seed differ");
}

#[test]
#[ignore = "a sweep"]
fn a_streams_group_works_in_the_first_seeds() {
    for seed in 1..8 {
        passes(seed, Profile::Streams);
    }
    assert_eq!(checked(0, Profile::Streams), run(0, Profile::Streams), "the runs of one seed differ");
}

#[test]
#[ignore = "a sweep"]
fn logins_acls_and_quotas_work_in_short_runs() {
    let reports = SHORT_SECURITY.map(|seed| checked(seed, Profile::Security));
    let mut guarded = Guarded::default();
    for report in &reports {
        guarded += report.counts.guarded;
    }
    let Guarded { logins, renewals, failed_logins, ended, permissions, refusals, outdated, mutes } = guarded;
    let cases = [logins, renewals, failed_logins, ended, permissions, refusals, outdated, mutes];
    assert!(!cases.contains(&0), "a case is missing: {guarded}");
    assert_eq!(run(SHORT_SECURITY[0], Profile::Security), reports[0], "the runs of one seed differ");
}

#[test]
#[ignore = "a sweep"]
fn a_share_group_works_in_the_first_seeds() {
    let first = checked(0, Profile::Share);
    assert_eq!(run(0, Profile::Share), first, "the runs of one seed differ");
    let mut shared = first.counts.shared;
    let is_complete = (1..20).any(|seed| {
        shared += checked(seed, Profile::Share).counts.shared;
        let Shared { decided, exhausted, redelivered, timely, poisoned, added, .. } = shared;
        ![decided, exhausted, redelivered, timely, poisoned, added].contains(&0)
    });
    assert!(is_complete, "a case is missing: {shared}");
}

#[test]
#[ignore = "a sweep"]
fn a_queue_works_in_the_first_seeds() {
    let mut shared = Shared::default();
    let is_complete = (0..20).any(|seed| {
        shared += checked(seed, Profile::Queue).counts.shared;
        ![shared.decided, shared.delayed, shared.backed_off, shared.dead_lettered].contains(&0)
    });
    assert!(is_complete, "a case is missing: {shared}");
}

#[test]
#[ignore = "a sweep"]
fn slow_jobs_work_in_the_first_seeds() {
    for seed in 1..4 {
        passes(seed, Profile::Jobs);
    }
    assert_eq!(checked(0, Profile::Jobs), run(0, Profile::Jobs), "the runs of one seed differ");
}

#[test]
#[ignore = "a sweep"]
fn workers_over_http_finish_jobs_in_the_first_seeds() {
    let mut counts = Counts::default();
    let is_complete = (1..100).step_by(2).any(|seed| {
        counts += checked(seed, Profile::Jobs).counts;
        counts.jobs.of(JobCase::Leased) > 0 && counts.jobs.of(JobCase::Unconfirmed) > 0
    });
    assert!(is_complete, "a case is missing: {}", counts.jobs);
}

#[test]
#[ignore = "a sweep"]
fn the_services_work_in_the_first_seeds() {
    for seed in 1..8 {
        passes(seed, Profile::Services);
    }
    assert_eq!(checked(0, Profile::Services), run(0, Profile::Services), "the runs of one seed differ");
}

#[test]
#[ignore = "a sweep"]
fn one_run_has_all_features() {
    let counts = checked(0, Profile::Everything).counts;
    let cases = [counts.reached.committed, counts.reached.removed, counts.guarded.logins, counts.shared.decided];
    let more = [Case::Upload, Case::RemoteRead, Case::Grant].map(|case| counts.coverage.of(case));
    assert!(!cases.contains(&0) && !more.contains(&0), "a feature is missing: {counts:?}");
}

#[test]
#[ignore = "a sweep"]
fn all_features_meet_in_an_upgrade_with_a_return() {
    use Case::{Crowded, Downgraded, Drained, EarlyMistake, Finalized, Grant, RemoteRead, Undo};
    let mut counts = Counts::default();
    let is_complete = (0..30).filter(|seed| UPGRADING_DIGITS.contains(&(seed % 10))).any(|seed| {
        counts += checked(seed, Profile::Everything).counts;
        let cases = [Downgraded, Finalized, Drained, EarlyMistake, Undo, Crowded, Grant, RemoteRead];
        let more = [counts.jobs.of(JobCase::Slow), counts.reached.committed, counts.shared.decided];
        cases.into_iter().all(|case| counts.coverage.of(case) > 0) && !more.contains(&0)
    });
    assert!(is_complete, "a case is missing: {}\n{counts:?}", counts.coverage);
}

#[test]
#[ignore = "a sweep"]
fn tiered_storage_works_in_the_first_seeds() {
    reach_every_case(Profile::Tiered);
}

#[test]
#[ignore = "a sweep"]
fn keys_and_locks_work_in_the_first_seeds() {
    reach_every_case(Profile::Keys);
}

#[test]
#[ignore = "a sweep"]
fn adoption_works_in_the_first_seeds() {
    reach_every_case(Profile::Adoption);
}

#[test]
#[ignore = "a sweep"]
fn corruption_of_all_replicas_loses_nothing_in_the_first_seeds() {
    reach_every_case(Profile::Corruption);
}

#[test]
#[ignore = "a sweep"]
fn lost_clusters_are_restored_in_the_first_seeds() {
    reach_every_case(Profile::Restore);
}

#[test]
#[ignore = "a sweep"]
fn a_queue_that_is_carried_without_its_finished_jobs_is_noticed() {
    for is_restore in [true, false] {
        let draw = |seed| Options::draw(&mut SeededRng::new(seed).split(), Profile::Carry, Kinds::All);
        let found = (0..40).filter(|seed| draw(*seed).restore.is_some() == is_restore).find(|seed| {
            let report = mutation::with_broken(Some("CarryOnlyStart"), || run(*seed, Profile::Carry)).unwrap();
            report.violation.is_some_and(|one| one.invariant == "carried")
        });
        passes(found.unwrap(), Profile::Carry);
    }
}

fn reach_every_case(profile: Profile) {
    let mut coverage = Coverage::default();
    let is_complete = (0..Coverage::COMPLETE_WITHIN).any(|seed| {
        coverage += checked(seed, profile).counts.coverage;
        coverage.missing().is_none()
    });
    assert!(is_complete, "a case is missing: {coverage}");
    assert_eq!(run(5, profile), run(5, profile), "the runs of one seed differ");
}

#[test]
#[ignore = "a sweep"]
#[expect(clippy::print_stdout, reason = "`cargo xtask mutations` reads the line")]
fn a_long_stall_loses_records_only_if_a_rule_is_broken() {
    let is_stall = |seed: &u64| {
        let options = Options::draw(&mut SeededRng::new(*seed).split(), Profile::Noise, Kinds::All);
        matches!(options.noise(), Some(Noise::LongStall(_))) && options.topics[0].flush_messages > 1
    };
    let is_noticed = |seed: &u64| {
        let report = mutation::with_broken(Some("SendAnswerFromBeforeStall"), || run(*seed, Profile::Noise));
        report.unwrap().violation.is_some()
    };
    let seed = (0..).filter(is_stall).take(5).find(is_noticed).unwrap();
    passes(seed, Profile::Noise);
    println!("noticed SendAnswerFromBeforeStall: seed {seed} of --noise");
}

#[test]
#[ignore = "a sweep"]
fn the_same_seed_gives_the_same_run() {
    for profile in [Profile::Single, Profile::Drawn, Profile::Brokers(5), Profile::Moving(5), Profile::Membership] {
        let first = run(3, profile);
        assert_eq!(first, run(3, profile));
        assert_ne!(first.trace, run(4, profile).trace);
    }
}

#[test]
#[ignore = "a sweep"]
fn the_newest_committed_seeds_pass() {
    stored::replay(&(0..stored::NEWEST));
}
