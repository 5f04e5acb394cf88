//! Replays the seeds that are stored in the repository, runs a few more, and checks that two runs of one seed match.

#![expect(clippy::unwrap_used, reason = "a test may fail by a panic")]

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use millrace_sim::invariant::jobs::JobCase;
use millrace_sim::mutation::{self, Catcher};
use millrace_sim::options::{FIRST_SEED_OF_ALL_LEVELS, Kinds, Noise, Options, Origin, Profile, UPGRADING_DIGITS};
use millrace_sim::sweep::Sweep;
use millrace_sim::{Case, Changes, Counts, Coverage, Guarded, Reached, Report, Shared};
use millrace_support::SeededRng;

/// The allocator of the simulator's binary, for the same reason.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The number of seeds that the tests sweep. For longer sweeps, use `cargo run --profile sim -p millrace-sim`.
const SWEPT_MOVES: u64 = 4;
const SWEPT_MEMBERSHIPS: u64 = 24;
/// A fifth of these seeds upgrade a cluster. Their test stops as soon as it has upgraded from every feature level.
const MOST_UPGRADES: u64 = 200;
/// The runs with compaction and transactions are long. Their test stops as soon as it has reached every counted case.
const MOST_EXACTLY_ONCE: u64 = 30;
/// Short runs with logins, ACLs and quotas that together reach every counted case.
const SHORT_SECURITY: [u64; 2] = [6, 142];
/// The gate replays so many seeds of each file. The older a seed is, the likelier a new draw has changed its run.
const NEWEST: usize = 2;
/// The most stored seeds that run at once. Each keeps the disks of its cluster in memory.
const MAX_THREADS: usize = 4;
/// The kinds of runs that a seed file names.
const NAMED: &[Profile] = &[
    Profile::Membership,
    Profile::ExactlyOnce,
    Profile::Security,
    Profile::Share,
    Profile::Queue,
    Profile::Jobs,
    Profile::Tiered,
    Profile::Keys,
    Profile::Adoption,
    Profile::Corruption,
    Profile::Journals,
    Profile::Restore,
    Profile::Carry,
    Profile::Degraded,
    Profile::Noise,
    Profile::Services,
    Profile::Everything,
];

fn run(seed: u64, profile: Profile) -> Report {
    millrace_sim::run(seed, profile, Kinds::All, false)
}

fn passes(seed: u64, profile: Profile) {
    checked(seed, profile);
}

fn checked(seed: u64, profile: Profile) -> Report {
    let report = run(seed, profile);
    let brokers = profile.arguments();
    assert!(
        report.violation.is_none(),
        "{:?}\nrepro: cargo run --profile sim -p millrace-sim -- --seed {seed}{brokers} --trace",
        report.violation
    );
    // A mirror that is never promoted acknowledges no producer. Its copies are among the counted cases.
    let has_copied = profile == Profile::Adoption && report.counts.coverage != Coverage::default();
    assert!((report.counts.acks > 0 || has_copied) && report.counts.reads > 0, "seed {seed} did nothing: {report:?}");
    report
}

/// Parses a seed file.
///
/// A line is `[moves] [BROKERS] SEED`, or the option of a kind of run and a seed, such as `keys SEED`. `#` begins a
/// comment. `BROKERS` is the size of a cluster (0 lets the seed decide), and `moves` forces reassignments.
fn seeds(file: &Path) -> Vec<(u64, Profile)> {
    let text = std::fs::read_to_string(file).unwrap();
    let lines = text.lines().map(|line| line.split('#').next().unwrap_or("").trim()).filter(|line| !line.is_empty());
    let seed = |line: &str| {
        let (word, rest) = line.split_once(' ').unwrap_or_default();
        if let Some(profile) = NAMED.iter().copied().find(|profile| profile.arguments() == format!(" --{word}")) {
            return (rest.parse().unwrap(), profile);
        }
        let (moves, line) = line.strip_prefix("moves ").map_or((false, line), |rest| (true, rest));
        let numbers: Option<Vec<u64>> = line.split(' ').map(|number| number.parse().ok()).collect();
        match numbers.as_deref() {
            Some([seed]) => (*seed, Profile::Single),
            Some([0, seed]) => (*seed, Profile::Drawn),
            Some([brokers, seed]) if moves => (*seed, Profile::Moving(usize::try_from(*brokers).unwrap())),
            Some([brokers, seed]) => (*seed, Profile::Brokers(usize::try_from(*brokers).unwrap())),
            _ => panic!("{}: not a seed: {line}", file.display()),
        }
    };
    lines.map(seed).collect()
}

#[test]
fn the_newest_committed_seeds_pass() {
    replay_committed(&(0..NEWEST));
}

#[test]
#[ignore = "takes minutes"]
fn the_older_committed_seeds_pass() {
    replay_committed(&(NEWEST..usize::MAX));
}

/// Runs the seeds at these places of each file, counted from its end.
fn replay_committed(places: &Range<usize>) {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("seeds");
    let mut files: Vec<_> = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.sort();
    let all: Vec<(u64, Profile)> =
        files.iter().flat_map(|file| seeds(file).into_iter().rev().take(places.end).skip(places.start)).collect();
    assert!(all.iter().any(|(_, profile)| *profile == Profile::Single));
    assert!(all.iter().any(|(_, profile)| *profile != Profile::Single));
    // This test outlasts the others, so it uses the processors that they leave idle.
    let next = AtomicUsize::new(0);
    let replay = || {
        while let Some((seed, profile)) = all.get(next.fetch_add(1, Ordering::Relaxed)) {
            passes(*seed, *profile);
        }
    };
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, usize::from).min(MAX_THREADS) {
            scope.spawn(replay);
        }
    });
}

#[test]
fn replicas_move_in_the_first_seeds() {
    (0..SWEPT_MOVES).for_each(|seed| passes(seed, Profile::Moving(5)));
}

#[test]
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
fn an_absent_replica_moves_to_the_broker_of_its_witness() {
    assert!((2_121..2_400).step_by(2).any(|seed| checked(seed, Profile::Membership).counts.changes.short > 0));
}

#[test]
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
fn logins_acls_and_quotas_work_in_short_runs() {
    let reports = SHORT_SECURITY.map(|seed| checked(seed, Profile::Security));
    let mut guarded = Guarded::default();
    reports.iter().for_each(|report| guarded += report.counts.guarded);
    let Guarded { logins, renewals, failed_logins, ended, permissions, refusals, outdated, mutes } = guarded;
    let cases = [logins, renewals, failed_logins, ended, permissions, refusals, outdated, mutes];
    assert!(!cases.contains(&0), "a case is missing: {guarded}");
    assert_eq!(run(SHORT_SECURITY[0], Profile::Security), reports[0], "the runs of one seed differ");
}

#[test]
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
fn a_queue_works_in_the_first_seeds() {
    let mut shared = Shared::default();
    let is_complete = (0..20).any(|seed| {
        shared += checked(seed, Profile::Queue).counts.shared;
        ![shared.decided, shared.delayed, shared.backed_off, shared.dead_lettered].contains(&0)
    });
    assert!(is_complete, "a case is missing: {shared}");
}

#[test]
fn slow_jobs_work_in_the_first_seeds() {
    (1..4).for_each(|seed| passes(seed, Profile::Jobs));
    assert_eq!(checked(0, Profile::Jobs), run(0, Profile::Jobs), "the runs of one seed differ");
}

#[test]
fn the_services_work_in_the_first_seeds() {
    for seed in 1..8 {
        passes(seed, Profile::Services);
    }
    assert_eq!(checked(0, Profile::Services), run(0, Profile::Services), "the runs of one seed differ");
}

#[test]
fn one_run_has_all_features() {
    let counts = checked(0, Profile::Everything).counts;
    let cases = [counts.reached.committed, counts.reached.removed, counts.guarded.logins, counts.shared.decided];
    let more = [Case::Upload, Case::RemoteRead, Case::Grant].map(|case| counts.coverage.of(case));
    assert!(!cases.contains(&0) && !more.contains(&0), "a feature is missing: {counts:?}");
}

#[test]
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
fn tiered_storage_works_in_the_first_seeds() {
    reach_every_case(Profile::Tiered);
}

#[test]
fn keys_and_locks_work_in_the_first_seeds() {
    reach_every_case(Profile::Keys);
}

#[test]
fn adoption_works_in_the_first_seeds() {
    reach_every_case(Profile::Adoption);
}

#[test]
fn corruption_of_all_replicas_loses_nothing_in_the_first_seeds() {
    reach_every_case(Profile::Corruption);
}

#[test]
fn lost_clusters_are_restored_in_the_first_seeds() {
    reach_every_case(Profile::Restore);
}

#[test]
#[ignore = "takes minutes; `cargo xtask mutations` runs it"]
#[expect(clippy::print_stdout, reason = "that command reads the lines")]
fn broken_rules_of_restores_adoptions_journals_and_services_are_noticed() {
    for profile in [Profile::Restore, Profile::Adoption, Profile::Journals, Profile::Services] {
        let rules = mutation::all().into_iter();
        let mut unbroken = BTreeMap::new();
        for rule in rules.filter(|rule| rule.belongs_to(profile) && rule.catcher(profile) == Catcher::Simulator) {
            let mutation = Some(rule.name.clone());
            let sweep =
                Sweep { seeds: 0..400, profile, kinds: Kinds::All, trace: false, threads: 2, go_on: false, mutation };
            let found = sweep.first_notice(&mut unbroken).unwrap();
            let (seed, _) = found.unwrap_or_else(|| panic!("{} survives", rule.name));
            println!("noticed {}: seed {seed} of{}", rule.name, profile.arguments());
        }
    }
}

#[test]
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
fn the_same_seed_gives_the_same_run() {
    for profile in [Profile::Single, Profile::Drawn, Profile::Brokers(5), Profile::Moving(5), Profile::Membership] {
        let first = run(3, profile);
        assert_eq!(first, run(3, profile));
        assert_ne!(first.trace, run(4, profile).trace);
    }
}
