//! Tests corrupt ranges: corrupt flushed records in the active segments of several replicas (rule W8).

use std::time::Duration;

use millrace_raft::UncleanRecovery;
use millrace_storage::{CrashKind, Disk, LogConfig, Scrubber, SetAside, SimDisk};
use millrace_support::SeededRng;
use millrace_types::{Instant, Offset};

use super::corruption::{bytes, compare, dir, is_healed, log_file, write, written_with};
use super::transactions::{abort, answer, begin};
use crate::call::{Acks, PartitionOp};
use crate::mutation::{Mutation, assert_noticed};
use crate::settings::Replication;
use crate::testing::{Cluster, batch};

const RECORDS: usize = 30;
/// The size of a batch of [`write`].
const BATCH: u64 = 270;

fn one_segment() -> LogConfig {
    LogConfig { segment_bytes: 1 << 20, initial_segment_bytes: 16 << 10, retention_ms: -1, ..LogConfig::default() }
}

fn set_strategy(cluster: &mut Cluster, unclean_recovery: UncleanRecovery, min_in_sync: usize) {
    cluster.configure(Replication { unclean_recovery, min_in_sync, ..Replication::default() });
}

/// Three replicas that may lose no record without an operator.
fn three(seed: u64) -> Cluster {
    let mut cluster = written_with(seed, RECORDS, one_segment());
    assert_eq!(bytes(&cluster, 0).len() as u64, RECORDS as u64 * BATCH);
    set_strategy(&mut cluster, UncleanRecovery::Manual, 2);
    cluster
}

/// Cuts the power of broker `at`, and flips one bit in each of `places`: an offset, and a position in its batch.
fn corrupt(cluster: &mut Cluster, at: usize, places: &[(u64, u64)]) {
    let file = log_file(&dir(cluster), 0);
    let flip = |disk: &SimDisk| {
        for (offset, within) in places.iter() {
            disk.flip_bit(&file, offset * BATCH + within, 0).expect("there");
        }
    };
    cluster.crash_after(at, CrashKind::Power, flip);
}

fn set_aside(cluster: &Cluster, at: usize) -> Vec<(Offset, Offset, u64)> {
    let disk = &cluster.nodes[at].storage.disk;
    let describe = |file: &SetAside| {
        let path = std::path::Path::new(millrace_storage::SET_ASIDE_DIR).join(file.file_name());
        (file.from, file.to, disk.open(&path, 0).expect("there").len() / BATCH)
    };
    SetAside::list(disk).expect("listed").iter().map(describe).collect()
}

fn heals_without_loss(cluster: &mut Cluster, good: &[u8]) {
    cluster.run_until("healed", is_healed);
    compare(cluster, RECORDS);
    assert!(bytes(cluster, 0) == good);
    cluster.run(200);
    assert!((0..3).all(|at| set_aside(cluster, at).is_empty()));
}

#[test]
fn three_different_bad_blocks_lose_nothing() {
    let mut cluster = three(1);
    let good = bytes(&cluster, 0);
    for (at, offset) in [(0, 5), (1, 15), (2, 25)] {
        corrupt(&mut cluster, at, &[(offset, 100)]);
    }
    for at in 0..3 {
        cluster.start(at);
    }
    heals_without_loss(&mut cluster, &good);
    for at in 0..3 {
        cluster.crash(at, CrashKind::Power);
    }
    for at in 0..3 {
        cluster.start(at);
    }
    assert!((0..3).all(|at| !cluster.view(at).log.has_corrupt_range()), "the repair is durable");
    heals_without_loss(&mut cluster, &good);
    assert_eq!(write(&mut cluster, RECORDS), RECORDS as Offset);
}

#[test]
fn two_replicas_repair_each_other_while_the_third_is_down() {
    let mut cluster = three(10);
    for (at, offset) in [(0, 5), (1, 15), (2, 25)] {
        corrupt(&mut cluster, at, &[(offset, 100)]);
    }
    for at in 0..2 {
        cluster.start(at);
    }
    cluster.run_until("a leader", |cluster| cluster.leader().is_some());
    assert_eq!(write(&mut cluster, RECORDS), RECORDS as Offset);
}

#[test]
fn replicas_wait_for_the_last_good_copy() {
    let mut cluster = three(2);
    let good = bytes(&cluster, 0);
    corrupt(&mut cluster, 0, &[(20, 100)]);
    corrupt(&mut cluster, 1, &[(20, 100)]);
    // The good copy lies behind a corrupt range, whose batch the others serve only late.
    corrupt(&mut cluster, 2, &[(10, 100)]);
    for at in 0..2 {
        cluster.start(at);
    }
    cluster.run(10_000);
    assert!(cluster.leader().is_none());
    cluster.start(2);
    cluster.nodes[2].hold = true;
    cluster.run(10_000);
    assert!((0..2).all(|at| cluster.view(at).log.has_corrupt_range() && set_aside(&cluster, at).is_empty()));
    cluster.nodes[2].hold = false;
    cluster.work(2);
    heals_without_loss(&mut cluster, &good);
}

/// Each batch keeps one good copy at least. The power fails again during the repairs.
#[test]
fn any_corruption_that_leaves_one_copy_of_each_batch_loses_nothing() {
    for seed in millrace_support::seeds(60) {
        let mut cluster = three(seed);
        let mut rng = SeededRng::new(seed);
        let good = bytes(&cluster, 0);
        let mut places = [Vec::new(), Vec::new(), Vec::new()];
        for offset in 0..RECORDS as u64 {
            let spared = rng.below(3);
            for at in (0..3).filter(|at| *at != spared) {
                if rng.below(8) == 0 {
                    places[at as usize].push((offset, rng.below(BATCH)));
                }
            }
        }
        for (at, place) in places[..3].iter().enumerate() {
            corrupt(&mut cluster, at, place);
        }
        for at in 0..3 {
            cluster.start(at);
        }
        for _ in 0..rng.below(5) {
            cluster.run(rng.below(300));
            let at = rng.below(3) as usize;
            cluster.crash(at, CrashKind::Power);
            cluster.start(at);
        }
        println!("seed {seed}: {places:?}");
        heals_without_loss(&mut cluster, &good);
    }
}

/// The flushed offset of later records may not have been durable yet.
#[test]
fn a_replica_is_recovering_only_if_its_last_flushed_batch_was_corrupt() {
    for (offset, is_recovering) in [(RECORDS as u64 - 2, false), (RECORDS as u64 - 1, true)] {
        let mut cluster = three(3);
        let at = (cluster.leader().expect("a leader") + 1) % 3;
        corrupt(&mut cluster, at, &[(offset, 100)]);
        cluster.start(at);
        cluster.run_until("the repair", |cluster| !cluster.view(at).log.has_corrupt_range());
        assert_eq!(cluster.replica(at).consensus().status().recovering, is_recovering);
    }
}

#[test]
fn the_records_behind_a_batch_that_no_replica_has_are_set_aside() {
    let mut cluster = three(4);
    for at in 0..3 {
        corrupt(&mut cluster, at, &[(10, 100)]);
    }
    for at in 0..3 {
        cluster.start(at);
    }
    cluster.run(10_000);
    assert!(cluster.leader().is_none(), "the strategy is manual");
    assert!((0..3).all(|at| set_aside(&cluster, at) == [(10, 30, 19)]));
}

fn alone() -> Cluster {
    let mut cluster = Cluster::led(5, 1, one_segment(), 1);
    for n in 0..RECORDS {
        assert_eq!(write(&mut cluster, n), n as Offset);
    }
    cluster.crash(0, CrashKind::Process);
    cluster.start(0);
    cluster.run(200);
    cluster
}

#[test]
fn the_only_replica_gives_up_its_corrupt_batches_only_when_told_to() {
    let mut cluster = alone();
    corrupt(&mut cluster, 0, &[(10, 100), (20, 8)]);
    cluster.start(0);
    cluster.run(10_000);
    assert!(cluster.view(0).log.has_corrupt_range() && cluster.values(0).len() == 10);
    set_strategy(&mut cluster, UncleanRecovery::After(Duration::ZERO), 1);
    cluster.run_until("it goes on", |cluster| !cluster.view(0).log.has_corrupt_range() && cluster.leader().is_some());
    assert_eq!(write(&mut cluster, RECORDS), RECORDS as Offset, "no offset is used twice");
    for kind in [CrashKind::Process, CrashKind::Power] {
        cluster.crash(0, kind);
        cluster.start(0);
        cluster.run(200);
        let kept: Vec<usize> = cluster.values(0).iter().map(|value| value.parse().expect("a number")).collect();
        assert_eq!(kept, (0..=RECORDS).filter(|n| ![10, 20].contains(n)).collect::<Vec<_>>());
    }
    assert_eq!(set_aside(&cluster, 0), [(10, 11, 0), (20, 21, 0)]);
}

/// The first transaction is aborted, and the second one is still open.
#[test]
fn a_marker_is_never_given_up() {
    for (position, is_given_up) in [(70, true), (73 + 70, false)] {
        let mut cluster = Cluster::led(6, 1, one_segment(), 1);
        begin(&mut cluster, 0, 0);
        answer(&mut cluster, 0, abort(1));
        begin(&mut cluster, 0, 1);
        cluster.crash(0, CrashKind::Process);
        cluster.start(0);
        cluster.run(200);
        corrupt(&mut cluster, 0, &[(0, position)]);
        cluster.start(0);
        set_strategy(&mut cluster, UncleanRecovery::After(Duration::ZERO), 1);
        cluster.run(5_000);
        assert_eq!(
            (cluster.view(0).log.has_corrupt_range(), set_aside(&cluster, 0).len()),
            (!is_given_up, is_given_up.into())
        );
    }
}

/// A process crash leaves the checksums to the scrub. Its ranges reach to the next index entry, so they overlap.
#[test]
fn replicas_lend_the_intact_batches_within_their_corrupt_ranges() {
    for has_corrupt_range in [false, true] {
        let config = LogConfig { integrity: Scrubber::new(1 << 30), index_interval_bytes: 1 << 20, ..one_segment() };
        let mut cluster = written_with(7, RECORDS, config);
        set_strategy(&mut cluster, UncleanRecovery::Manual, 2);
        let good = bytes(&cluster, 0);
        let file = log_file(&dir(&cluster), 0);
        for at in 0..3 {
            let kind = if has_corrupt_range && at > 0 { CrashKind::Power } else { CrashKind::Process };
            let flip = |disk: &SimDisk, offset: u64| disk.flip_bit(&file, (offset + at as u64) * BATCH + 100, 0);
            cluster.crash_after(at, kind, |disk| [3, 6, 9].into_iter().try_for_each(|n| flip(disk, n)).expect("there"));
        }
        for at in 0..3 {
            cluster.start(at);
        }
        cluster.run(120_000);
        heals_without_loss(&mut cluster, &good);
    }
}

/// The follower needs the leader's last record, which lies in the same corrupt range as a batch that it can supply.
#[test]
fn a_leader_repairs_a_range_that_ends_above_its_high_watermark() {
    let config = LogConfig { integrity: Scrubber::new(1 << 30), index_interval_bytes: 1 << 20, ..one_segment() };
    let mut cluster = written_with(8, RECORDS, config);
    set_strategy(&mut cluster, UncleanRecovery::Manual, 2);
    let leader = cluster.leader().expect("a leader");
    let file = log_file(&dir(&cluster), 0);
    let others = [(leader + 1) % 3, (leader + 2) % 3];
    for at in others {
        cluster.crash(at, CrashKind::Process);
    }
    cluster.produce(leader, batch(&["uncommitted"]), Acks::All, Instant::NEVER);
    cluster.run(200);
    cluster.crash_after(leader, CrashKind::Process, |disk| disk.flip_bit(&file, 3 * BATCH + 100, 0).expect("there"));
    cluster.start(leader);
    cluster.run_until("the scrub", |cluster| !cluster.view(leader).log.quarantined().is_empty());
    cluster.start(others[0]);
    cluster.run_until("the repair", |cluster| cluster.view(leader).log.quarantined().is_empty());
    cluster.start(others[1]);
    cluster.run_until("healed", is_healed);
    compare(&cluster, RECORDS + 1);
}

#[test]
fn corrupt_records_that_are_deleted_need_no_repair() {
    let mut cluster = alone();
    cluster.call(0, PartitionOp::DeleteRecords { before: 12, deadline: Instant::NEVER });
    cluster.run(200);
    corrupt(&mut cluster, 0, &[(10, 100)]);
    cluster.start(0);
    cluster.run(1_000);
    assert_eq!(write(&mut cluster, RECORDS), RECORDS as Offset);
    assert_eq!((cluster.values(0).len(), set_aside(&cluster, 0)), (RECORDS + 1 - 12, vec![]));
}

#[test]
fn a_corrupt_deleted_record_hides_no_record_whose_flush_is_not_noted_yet() {
    let mut cluster = alone();
    cluster.call(0, PartitionOp::DeleteRecords { before: RECORDS as Offset, deadline: Instant::NEVER });
    cluster.run(200);
    write(&mut cluster, RECORDS);
    corrupt(&mut cluster, 0, &[(10, 100)]);
    cluster.start(0);
    cluster.run(1_000);
    assert_eq!((cluster.values(0).len(), set_aside(&cluster, 0)), (1, vec![]));
}

/// No replica has the deleted batch at which the first one's corrupt range begins, and only that one has the batch
/// at 20.
#[test]
fn a_corrupt_range_that_cannot_be_repaired_hides_no_good_copy() {
    let mut cluster = three(9);
    let leader = cluster.leader().expect("a leader");
    cluster.call(leader, PartitionOp::DeleteRecords { before: 12, deadline: Instant::NEVER });
    cluster.run(2_000);
    let good = bytes(&cluster, 0);
    corrupt(&mut cluster, 0, &[(10, 100), (11, 100), (12, 100)]);
    for at in 1..3 {
        corrupt(&mut cluster, at, &[(10, 100), (20, 100)]);
    }
    for at in 0..3 {
        cluster.start(at);
    }
    heals_without_loss(&mut cluster, &good);
}

#[test]
fn a_broken_rule_of_corrupt_ranges_is_noticed() {
    assert_noticed(
        "a_broken_rule_of_corrupt_ranges_is_noticed",
        &[
            (Mutation::TruncateAtCorruptRange, three_different_bad_blocks_lose_nothing),
            (Mutation::ReadOnlyCommittedForRepair, two_replicas_repair_each_other_while_the_third_is_down),
            (Mutation::RepairOnlyCommitted, a_leader_repairs_a_range_that_ends_above_its_high_watermark),
            (Mutation::KeepBehindCorruptRange, a_corrupt_range_that_cannot_be_repaired_hides_no_good_copy),
            (Mutation::DenyBehindCorruptRange, replicas_wait_for_the_last_good_copy),
            (Mutation::TrustEndOfCorruptRange, a_replica_is_recovering_only_if_its_last_flushed_batch_was_corrupt),
        ],
    );
}
