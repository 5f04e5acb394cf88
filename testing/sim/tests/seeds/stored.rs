//! Replays the seeds that are stored in the repository.

use std::ops::Range;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use millrace_sim::options::Profile;

use crate::passes;

/// The gate replays so many seeds of each file. The older a seed is, the likelier a new draw has changed its run.
pub(crate) const NEWEST: usize = 2;
/// The most stored seeds that run at once. Each keeps the disks of its cluster in memory.
const MAX_THREADS: usize = 4;
/// The kinds of runs that a seed file names.
const NAMED: &[Profile] = &[
    Profile::Membership,
    Profile::ExactlyOnce,
    Profile::Streams,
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
#[ignore = "takes minutes"]
fn the_older_committed_seeds_pass() {
    replay(&(NEWEST..usize::MAX));
}

/// Runs the seeds at these places of each file, counted from its end.
pub(crate) fn replay(places: &Range<usize>) {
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
