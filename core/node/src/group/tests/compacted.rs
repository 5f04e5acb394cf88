//! Tests of a coordinator whose log is compacted.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::*;
use crate::mutation::assert_noticed;

const SEGMENT: (&str, &str) = ("segment.bytes", "1048576");

/// Finalizes the upgrade, and switches compaction on.
fn compact(host: &mut Host) {
    host.world.finalize();
    host.configure(&[SEGMENT, ("cleanup.policy", "compact"), ("delete.retention.ms", "0")]);
}

/// Lets the time pass in which the replica checks `count` times whether a pass is due. The coordinator gets no event.
fn passes(host: &mut Host, count: usize) {
    for _ in 0..count * 4 {
        host.world.advance(4_000);
    }
}

#[test]
fn compaction_bounds_the_log_in_place_of_checkpoints() {
    let mut host = Host::new();
    compact(&mut host);
    assert!(is_committed(&host.answer(commit(&[(0, 1)], ""))));
    for round in 0..16 {
        assert!(is_committed(&host.answer(many(round))));
    }
    passes(&mut host, 2);
    let log = host.world.replica(host.partition).view().log.clone();
    assert_eq!((host.deletions, log.log_end()), (0, 1 + 16 * 100), "no checkpoint is written");
    assert!(log.size_bytes() < 2 << 20, "{} bytes are left of more than 6 MiB", log.size_bytes());
    let offsets = host.crash(CrashKind::Power).offsets();
    assert_eq!(offsets, (0..101).map(|partition| (partition, if partition == 0 { 1 } else { 15 })).collect());
}

/// A load has read an offset when compaction removes that offset and its tombstone.
fn a_deleted_offset_stays_deleted_when_its_tombstone_goes_during_a_load() {
    let mut host = Host::new();
    host.configure(&[SEGMENT]);
    assert!(is_committed(&host.answer(commit(&[(0, 1)], ""))));
    for round in 0..6 {
        if round == 3 {
            host.step(GroupEvent::Forget(Arc::new(BTreeSet::from(["t".into()]))));
        }
        assert!(is_committed(&host.answer(many(round))));
    }
    host.core = GroupCoordinator::new(host.world.replica(host.partition).view(), &host.world.shared.settings, 8);
    let mut effects = Vec::new();
    host.core.step(host.world.now, GroupEvent::Start, &mut effects);
    assert!(matches!(effects[..], [GroupEffect::Timer(_)]) && host.core.stats().loading, "one segment is read");
    compact(&mut host);
    passes(&mut host, 3);
    assert!(host.world.replica(host.partition).view().removals() > 0);
    host.step(GroupEvent::Timer);
    assert_eq!((host.offset(0), host.offset(1)), (-1, 5));
}

#[test]
fn a_load_begins_again_when_tombstones_are_removed() {
    let story: fn() = a_deleted_offset_stays_deleted_when_its_tombstone_goes_during_a_load;
    story();
    assert_noticed("a_load_begins_again_when_tombstones_are_removed", &[(Mutation::LoadAcrossRemovals, story)]);
}
