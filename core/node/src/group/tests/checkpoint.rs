//! Tests of checkpoints, and of crashes in the middle of one.

use super::*;

/// Partitions whose offsets are committed only once, at the start of a test. The records of that commit are later
/// deleted from the log, so the offsets survive only if a checkpoint includes them.
///
/// One partition sorts before all others and one after, so the test covers the first and the last part of the
/// checkpoint.
const EARLY: [i32; 2] = [0, 9_999];

#[test]
fn checkpoints_bound_the_log_and_keep_the_whole_state() {
    let mut host = Host::new();
    assert!(is_committed(&host.answer(commit(&EARLY.map(|partition| (partition, 1)), ""))));
    for round in 0..60 {
        assert!(is_committed(&host.answer(many(round))));
    }
    let view = host.world.shared.directory.partition(&host.partition).expect("it is there");
    assert!(view.log.log_start() > 0, "the log before a checkpoint is deleted");
    let kept = view.log.log_end() - view.log.log_start();
    assert!(kept * 4_000 < 2 * (4 << 20), "{kept} records are kept of {}", view.log.log_end());
    let offsets = host.crash(CrashKind::Power).offsets();
    assert_eq!(offsets.len(), 102);
    assert_eq!(EARLY.map(|early| offsets[&early]), [1, 1], "early offsets survive");
    assert!((1..101).all(|partition| offsets[&partition] == 59));
}

#[test]
fn a_crash_at_any_moment_of_a_checkpoint_keeps_every_commit() {
    let mut host = Host::new();
    assert!(is_committed(&host.answer(commit(&EARLY.map(|partition| (partition, 1)), ""))));
    for round in 0..10 {
        assert!(is_committed(&host.answer(many(round))));
    }
    host.world.hold = true;
    for round in 10..14 {
        // Send two commits at once. The second is queued while the first is appended, so the checkpoint starts while
        // uncommitted records are ahead of it.
        let tokens = [host.ask(many(round)), host.ask(many(round))];
        loop {
            for kind in [CrashKind::Process, CrashKind::Power] {
                let offsets = host.crash(kind).offsets();
                let first = offsets[&1];
                assert!((round - 1..=round).contains(&first), "{first} after {} was acknowledged, {kind:?}", round - 1);
                assert!((1..101).all(|partition| (round - 1..=round).contains(&offsets[&partition])), "{kind:?}");
                assert_eq!(EARLY.map(|early| offsets.get(&early)), [Some(&1); 2], "{kind:?}");
            }
            if !host.work() {
                break;
            }
        }
        assert!(tokens.iter().all(|token| is_committed(&host.responses[token])));
    }
    assert!(host.deletions > 0, "a checkpoint was completed among the crashes");
}
