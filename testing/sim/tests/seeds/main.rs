//! Runs one short seed of each kind. The other tests of this program are ignored, since they need optimization.

#![expect(clippy::unwrap_used, reason = "a test may fail by a panic")]

mod stored;
mod sweeps;

use std::collections::BTreeMap;

use millrace_sim::mutation::{self, Catcher};
use millrace_sim::options::{Kinds, Profile};
use millrace_sim::sweep::Sweep;
use millrace_sim::{Coverage, Report};

/// The allocator of the simulator's binary, for the same reason.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// For each kind, a seed whose run has few events.
const SHORT: &[(Profile, u64)] = &[
    (Profile::Single, 1),
    (Profile::Brokers(3), 2),
    (Profile::Membership, 5),
    (Profile::ExactlyOnce, 4),
    (Profile::Streams, 4),
    (Profile::Security, 6),
    (Profile::Share, 4),
    (Profile::Queue, 4),
    (Profile::Jobs, 7),
    (Profile::Tiered, 6),
    (Profile::Keys, 5),
    (Profile::Adoption, 7),
    (Profile::Corruption, 6),
    (Profile::Journals, 6),
    (Profile::Restore, 5),
    (Profile::Carry, 5),
    (Profile::Degraded, 2),
    (Profile::Noise, 1),
    (Profile::Services, 4),
    (Profile::Everything, 7),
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

#[test]
fn a_short_run_of_each_kind_passes() {
    for (profile, seed) in SHORT {
        passes(*seed, *profile);
    }
}

#[test]
fn a_short_run_is_the_same_each_time() {
    for (profile, seed) in [(Profile::Single, 1), (Profile::Services, 4)] {
        assert_eq!(run(seed, profile), run(seed, profile));
    }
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
        unbroken.retain(|_, violation| violation.is_some());
        assert!(unbroken.is_empty(), "seeds of{} fail without a mutation: {unbroken:?}", profile.arguments());
    }
}
