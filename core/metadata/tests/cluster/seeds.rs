//! Runs with random faults, each determined by its seed.

use std::collections::BTreeSet;
use std::ops::Range;

use millrace_support::skip;

use crate::plan::{Plan, Profile};
use crate::world::{Violated, World};

/// The seeds of the gate. `cargo xtask release-check ignored` runs further ones.
const SEEDS: u64 = 100;
/// The seeds of the long test, unless `MILLRACE_SEEDS` names others.
const MORE_SEEDS: Range<u64> = SEEDS..2_000;

pub(crate) fn run(seed: u64, profile: Option<Profile>) -> World {
    let mut world = World::new(Plan::draw(seed, profile));
    world.run();
    world
}

/// Runs `seed` with tracing on, and returns the run's options and the last lines of its trace.
pub(crate) fn trace(seed: u64, profile: Option<Profile>) -> String {
    let mut world = World::new(Plan::draw(seed, profile));
    world.keeps_trace = true;
    let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| world.run()));
    let lines = crate::setting("MILLRACE_TRACE").map_or(150, |lines| lines.parse().unwrap());
    let from = world.trace.len().saturating_sub(lines);
    format!("{:#?}\n{}\npanicked: {}", world.plan, world.trace[from..].join("\n"), result.is_err())
}

fn range(default: Range<u64>) -> Range<u64> {
    let Some(text) = crate::setting("MILLRACE_SEEDS") else { return default };
    match text.split_once("..") {
        Some((low, high)) => low.parse().unwrap()..high.parse().unwrap(),
        None => text.parse().map(|seed| seed..seed + 1).unwrap(),
    }
}

fn outcome(seed: u64) -> (u64, Option<Violated>) {
    match std::panic::catch_unwind(|| run(seed, None)) {
        Ok(world) => (world.steps, world.violation),
        Err(_) => (0, Some(Violated { invariant: "panic", text: "see above".to_owned() })),
    }
}

#[test]
fn seeds_keep_every_invariant() {
    sweep(&range(millrace_support::seeds(SEEDS)));
}

#[test]
#[ignore = "takes minutes"]
fn many_metadata_seeds() {
    sweep(&range(MORE_SEEDS));
}

fn sweep(seeds: &Range<u64>) {
    let mut steps = 0;
    let mut failed = Vec::new();
    for seed in seeds.clone() {
        let (taken, violation) = outcome(seed);
        steps += taken;
        failed.extend(violation.map(|violation| (seed, violation)));
    }
    println!("{} seeds, {steps} steps", seeds.end - seeds.start);
    if let Some((seed, violation)) = failed.first() {
        let all: Vec<String> = failed.iter().map(|(seed, v)| format!("{seed} {}: {}", v.invariant, v.text)).collect();
        panic!(
            "{} of {} seeds fail\n{}\n{}\nMILLRACE_SEEDS={seed} cargo test -p millrace-metadata --test cluster seeds\n{violation:?}",
            failed.len(),
            seeds.end - seeds.start,
            trace(*seed, None),
            all.join("\n"),
        );
    }
}

#[test]
fn a_seed_runs_the_same_way_each_time() {
    for seed in millrace_support::seeds(9) {
        assert_eq!(trace(seed, None), trace(seed, None), "seed {seed}");
    }
}

/// Checks that the seeded runs reach each case listed below. Passing runs prove nothing about a case that never occurs.
#[test]
fn seeds_reach_every_interesting_case() {
    let mut missing = BTreeSet::from([
        "promise of accepted",
        "nack",
        "fast path",
        "behind",
        "not acceptor",
        "undecided",
        "forwarded",
        "forward refused",
        "snapshot",
        "wiped",
        "refused",
    ]);
    let is_complete = (0..90).any(|seed| {
        missing = &missing - &run(seed, None).seen.into_iter().collect();
        missing.is_empty()
    });
    assert!(is_complete, "{missing:?}");
}

/// Prints the trace of one seed. Run it with, for example, `MILLRACE_PROFILE=Wipe MILLRACE_SEEDS=7`. Set
/// `MILLRACE_MUTATION` to break a rule in that run.
#[test]
#[ignore = "a tool"]
fn print_trace() {
    let Some(name) = crate::setting("MILLRACE_PROFILE") else { return skip("MILLRACE_PROFILE is not set") };
    let profile = Profile::ALL.into_iter().find(|profile| format!("{profile:?}") == name).expect("a profile");
    let wanted = crate::setting("MILLRACE_MUTATION");
    let all = millrace_metadata::mutation::Mutation::LOG;
    let mutation = wanted.map(|name| *all.iter().find(|one| format!("{one:?}") == name).expect("a mutation"));
    let text = millrace_metadata::mutation::with_broken(mutation, || trace(range(0..SEEDS).start, Some(profile)));
    panic!("{text}");
}
