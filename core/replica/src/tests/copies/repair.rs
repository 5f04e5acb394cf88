//! Repairs of corrupt records from a replica that has compacted differently.

use millrace_storage::{CrashKind, Disk};

use super::*;
use crate::mutation::{Mutation, assert_noticed};
use crate::tests::corruption::{bases, dir, log_file};

/// At this rate the scrub checks a segment every 10 ms.
pub(super) const SCRUB: u64 = 100 << 20;
/// The offset of the tombstone in [`deleted`].
const TOMBSTONE: Offset = 10;

impl Copies {
    /// Corrupts the first batch of the segment that holds `offset` on the replica `at`.
    pub(super) fn corrupt(&self, at: usize, offset: Offset) {
        let disk = &self.cluster.nodes[at].storage.disk;
        let dir = dir(&self.cluster);
        let base = bases(disk, &dir).into_iter().rfind(|base| *base <= offset).expect("a segment");
        disk.flip_bit(&log_file(&dir, base), 30, 1).expect("there");
    }

    pub(super) fn repairs(&self) -> u64 {
        self.config.integrity.snapshot().repaired.iter().map(|(ranges, _)| ranges).sum()
    }

    /// Runs until `count` ranges have been repaired since the start of the test.
    fn await_repairs(&mut self, count: u64) {
        for _ in 0..400 {
            if self.repairs() >= count {
                return;
            }
            self.cluster.run(20);
        }
        panic!("{} of {count} ranges are repaired", self.repairs());
    }
}

/// All replicas have a value of the key `k` at offset 0, and its tombstone two segments later.
fn deleted() -> Copies {
    let mut copies = Copies::new(2, SCRUB);
    copies.put("k", Some("old"));
    copies.pad(9);
    copies.put("k", None);
    copies.pad(9);
    copies
}

fn a_repair_brings_no_value_back_whose_tombstone_is_removed() {
    let mut copies = deleted();
    let (_, hurt, _) = copies.roles();
    copies.purge(hurt);
    copies.corrupt(hurt, 0);
    copies.await_repairs(1);
    copies.expect_everywhere(None);
}

fn a_repair_takes_no_tombstone_away_from_its_value() {
    let mut copies = deleted();
    let (leader, hurt, _) = copies.roles();
    copies.purge(leader);
    copies.corrupt(hurt, TOMBSTONE);
    copies.await_repairs(1);
    copies.expect_everywhere(None);
    assert_eq!(copies.cluster.replica(hurt).consensus().compacted().purged, TOMBSTONE + 1);
}

fn a_borrowed_value_is_compacted_before_its_tombstone_goes() {
    let mut copies = deleted();
    let (_, hurt, _) = copies.roles();
    copies.compact(hurt);
    copies.corrupt(hurt, 0);
    copies.await_repairs(1);
    copies.purge(hurt);
    copies.expect_everywhere(None);
}

/// The leader serves the value and then falls silent. The other replica has removed the tombstone.
fn a_repair_begins_again_with_another_repair_source() {
    let mut copies = deleted();
    let (leader, hurt, other) = copies.roles();
    for at in [hurt, other] {
        copies.purge(at);
    }
    copies.corrupt(hurt, 0);
    let dir = dir(&copies.cluster);
    let is_found = |cluster: &Cluster| !cluster.view(hurt).log.quarantined().is_empty();
    copies.cluster.run_until("the corruption is found", is_found);
    // The first response makes the replica plan the repair, and the second brings the first segment.
    for _ in 0..2 {
        let is_reading = |cluster: &Cluster| format!("{:?}", cluster.nodes[leader].storage.work).contains("integrity");
        copies.cluster.run_until("the leader reads", is_reading);
        copies.cluster.work(leader);
    }
    copies.cluster.lost = vec![(leader, hurt, "RepairResponse")];
    copies.await_repairs(1);
    copies.expect_everywhere(None);
    copies.cluster.run(20);
    let files = copies.cluster.nodes[hurt].storage.disk.list(&dir).expect("listed");
    assert!(files.iter().all(|file| !file.name.contains(".tmp")), "{files:?}");
}

#[test]
fn a_repair_from_another_compaction_keeps_deleted_keys_deleted() {
    let stories: [(Mutation, fn()); 4] = [
        (Mutation::BorrowAnyRange, a_repair_brings_no_value_back_whose_tombstone_is_removed),
        (Mutation::BorrowAnyRange, a_repair_takes_no_tombstone_away_from_its_value),
        (Mutation::StayCleanAfterRepair, a_borrowed_value_is_compacted_before_its_tombstone_goes),
        (Mutation::RepairFromAnySource, a_repair_begins_again_with_another_repair_source),
    ];
    for (_, story) in stories.iter() {
        story();
    }
    assert_noticed("a_repair_from_another_compaction_keeps_deleted_keys_deleted", &stories);
}

#[test]
fn replicas_with_different_corrupt_ranges_repair_each_other() {
    let mut copies = deleted();
    let (leader, one, other) = copies.roles();
    copies.cluster.crash(other, CrashKind::Process);
    copies.cluster.run(600);
    copies.compact(one);
    copies.corrupt(one, 0);
    copies.corrupt(leader, TOMBSTONE + 5);
    copies.await_repairs(2);
    copies.expect_everywhere(None);
}

#[test]
fn a_crash_at_any_step_of_a_repair_leaves_the_old_segments_or_the_new_ones() {
    for steps in 0.. {
        let mut copies = deleted();
        let (leader, hurt, _) = copies.roles();
        copies.purge(leader);
        copies.corrupt(hurt, TOMBSTONE);
        copies.cluster.run_until("the corruption is found", |cluster| !cluster.view(hurt).log.quarantined().is_empty());
        copies.cluster.nodes[hurt].hold = true;
        for _ in 0..steps {
            copies.cluster.run(5);
            copies.cluster.work_once(hurt);
        }
        let is_done = copies.repairs() > 0;
        copies.cluster.crash(hurt, CrashKind::Power);
        copies.cluster.start(hurt);
        copies.cluster.run(150);
        copies.cluster.run_until("the repair", |cluster| cluster.view(hurt).log.quarantined().is_empty());
        copies.expect_everywhere(None);
        if is_done {
            return assert!(steps > 4, "the repair has several steps");
        }
        assert!(steps < 40, "the repair ends");
    }
}
