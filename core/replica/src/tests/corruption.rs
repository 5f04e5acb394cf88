//! Tests corruption found at startup. It is repaired in place from the other replicas, and no acknowledged record is lost.

use std::path::{Path, PathBuf};

use millrace_storage::{CrashKind, Disk, LogConfig, Scrubber, SimDisk, partition_dir};
use millrace_types::Offset;

use crate::ReplicaEvent;
use crate::mutation::{Mutation, with_broken};
use crate::testing::Cluster;

/// Segments of three records each.
pub(super) fn small_segments() -> LogConfig {
    LogConfig { segment_bytes: 700, initial_segment_bytes: 700, retention_ms: -1, ..LogConfig::default() }
}

/// Produces one record with acks=all and waits for the answer.
pub(super) fn write(cluster: &mut Cluster, n: usize) -> Offset {
    cluster.write(&format!("{n:0200}"))
}

/// Creates three replicas that hold the same `records` records, spread over several segments.
pub(super) fn written(seed: u64, records: usize) -> Cluster {
    written_with(seed, records, small_segments())
}

pub(super) fn written_with(seed: u64, records: usize, config: LogConfig) -> Cluster {
    let mut cluster = Cluster::led(seed, 3, config, 2);
    for n in 0..records {
        assert_eq!(write(&mut cluster, n), n as Offset);
    }
    // Restart each broker, which makes the flushed offsets in its write-ahead log durable.
    for at in 0..3 {
        cluster.crash(at, CrashKind::Process);
        cluster.start(at);
        cluster.run_until("three in sync", is_healed);
    }
    cluster.run(100);
    cluster
}

/// Corrupts files durably while no process runs.
pub(super) fn hurt(disk: &SimDisk, dir: &Path, harm: Harm) {
    harm(disk, dir, &bases(disk, dir));
    for base in bases(disk, dir) {
        disk.open(&log_file(dir, base), 0).expect("there").flush().expect("flushed");
    }
    disk.sync_dir(dir).expect("synced");
}

pub(super) fn dir(cluster: &Cluster) -> PathBuf {
    partition_dir(cluster.partition)
}

/// The base offsets of a replica's segments.
pub(super) fn bases(disk: &SimDisk, dir: &Path) -> Vec<Offset> {
    let entries = disk.list(dir).expect("listed");
    let base = |name: &str| name.strip_suffix(".log").map(|base| base.parse().expect("an offset"));
    entries.iter().filter_map(|entry| base(&entry.name)).collect()
}

pub(super) fn log_file(dir: &Path, base: Offset) -> PathBuf {
    dir.join(format!("{base:020}.log"))
}

/// All batches of a replica's log, byte for byte.
pub(super) fn bytes(cluster: &Cluster, at: usize) -> Vec<u8> {
    let log = &cluster.view(at).log;
    let mut from = log.log_start();
    let mut all = Vec::new();
    while from < log.log_end() {
        let slice = log.read(from, log.log_end(), 1 << 20, true).expect("readable");
        match slice.cold {
            Some(job) => job.run(),
            None => {
                assert!(slice.next > from, "offset {from} of {at} cannot be read");
                all.extend_from_slice(&slice.bytes);
                from = slice.next;
            }
        }
    }
    all
}

/// Whether all three replicas are in sync, end at the same position, and have no recovery or repair pending.
pub(super) fn is_healed(cluster: &Cluster) -> bool {
    let whole = |at: usize| {
        let status = cluster.replica(at).consensus().status();
        cluster.view(at).leader().is_some() && !status.recovering && cluster.view(at).log.quarantined().is_empty()
    };
    cluster.leader().is_some_and(|leader| cluster.view(leader).in_sync() == 3) && cluster.agree() && (0..3).all(whole)
}

pub(super) fn compare(cluster: &Cluster, records: usize) {
    let first = bytes(cluster, 0);
    for at in 0..3 {
        assert_eq!(cluster.view(at).log.high_watermark(), records as Offset);
        assert!(bytes(cluster, at) == first, "the log of {at} has other bytes");
    }
}

/// A function that corrupts a log's files. It gets the disk, the log's directory, and the base offsets of the segments.
pub(super) type Harm = fn(&SimDisk, &Path, &[Offset]);

/// How the replica is expected to handle the corruption at startup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Found {
    /// The log ends at the corruption until that is repaired.
    CorruptRange,
    /// Like `CorruptRange`, but only after a power loss. After a mere process crash, recovery does not verify flushed
    /// records, so it misses this corruption.
    CorruptRangeAfterPowerLoss,
    /// The log is opened with the corruption still in it.
    Kept,
}

const HARMS: [(&str, Found, Harm); 10] = [
    ("a bit of the active segment", Found::CorruptRangeAfterPowerLoss, |disk, dir, bases| {
        disk.flip_bit(&log_file(dir, bases[bases.len() - 1]), 100, 3).expect("there");
    }),
    ("a header of the active segment", Found::CorruptRange, |disk, dir, bases| {
        disk.flip_bit(&log_file(dir, bases[bases.len() - 1]), 16, 0).expect("there");
    }),
    ("a truncated sealed segment", Found::Kept, |disk, dir, bases| {
        let file = disk.open(&log_file(dir, bases[1]), 0).expect("there");
        file.truncate(file.len() / 2).expect("truncated");
    }),
    ("a sealed segment without a byte", Found::Kept, |disk, dir, bases| {
        disk.open(&log_file(dir, bases[1]), 0).expect("there").truncate(0).expect("truncated");
    }),
    ("a sealed segment of zeros", Found::Kept, |disk, dir, bases| {
        let file = disk.open(&log_file(dir, bases[1]), 0).expect("there");
        file.zero(0..file.len()).expect("zeroed");
    }),
    ("zeros at the start of a sealed segment", Found::Kept, |disk, dir, bases| {
        disk.open(&log_file(dir, bases[1]), 0).expect("there").zero(0..100).expect("zeroed");
    }),
    ("zeros at the end of a sealed segment", Found::Kept, |disk, dir, bases| {
        let file = disk.open(&log_file(dir, bases[1]), 0).expect("there");
        file.zero(file.len() - 270..file.len()).expect("zeroed");
    }),
    ("a segment that is missing", Found::Kept, |disk, dir, bases| {
        disk.remove_file(&log_file(dir, bases[1])).expect("there");
    }),
    ("a segment that is missing with its index", Found::CorruptRange, |disk, dir, bases| {
        let file = log_file(dir, bases[1]);
        disk.remove_file(&file).expect("there");
        disk.remove_file(&file.with_extension("index")).expect("there");
    }),
    ("no segment at all", Found::CorruptRange, |disk, dir, bases| {
        for base in bases.iter() {
            disk.remove_file(&log_file(dir, *base)).expect("there");
        }
    }),
];

#[test]
fn corruption_found_at_the_start_is_repaired_from_other_replicas() {
    for (name, found, harm) in HARMS {
        for kind in [CrashKind::Process, CrashKind::Power] {
            for of_leader in [false, true] {
                let mut cluster = written(11, 14);
                let leader = cluster.leader().expect("a leader");
                let at = if of_leader { leader } else { (leader + 1) % 3 };
                let dir = dir(&cluster);
                cluster.crash_after(at, kind, |disk| hurt(disk, &dir, harm));
                cluster.start(at);
                let recovers = cluster.view(at).log.has_corrupt_range();
                let is_corrupt_range = found == Found::CorruptRange
                    || (found == Found::CorruptRangeAfterPowerLoss && kind == CrashKind::Power);
                assert_eq!(recovers, is_corrupt_range, "{name} after {kind:?}");
                let knows = !cluster.view(at).log.quarantined().is_empty();
                assert_eq!(knows, found == Found::Kept, "{name} goes unnoticed after {kind:?}");
                if !recovers && !knows {
                    continue;
                }
                assert!(recovers || cluster.view(at).log.log_end() == 14, "{name}: nothing is truncated");
                cluster.run_until(name, is_healed);
                compare(&cluster, 14);
                assert_eq!(write(&mut cluster, 14), 14);
                // The repaired log must survive a power loss.
                cluster.run(200);
                cluster.crash(at, CrashKind::Power);
                cluster.start(at);
                assert!(!cluster.replica(at).consensus().status().recovering, "{name}");
                cluster.run_until(name, is_healed);
                compare(&cluster, 15);
            }
        }
    }
}

#[test]
fn a_repair_at_the_start_may_be_interrupted_anywhere() {
    for kind in [CrashKind::Process, CrashKind::Power] {
        for (name, found, harm) in HARMS.into_iter().skip(1) {
            for done in 0..10 {
                let mut cluster = written(12, 14);
                let at = (cluster.leader().expect("a leader") + 1) % 3;
                let dir = dir(&cluster);
                cluster.crash_after(at, kind, |disk| hurt(disk, &dir, harm));
                cluster.start(at);
                cluster.nodes[at].hold = true;
                for _ in 0..done {
                    cluster.work_once(at);
                    cluster.run(20);
                }
                cluster.crash(at, kind);
                cluster.start(at);
                let log = cluster.view(at).log.clone();
                let recovers = log.has_corrupt_range() || (found == Found::CorruptRange && log.log_end() == 14);
                let knows = found == Found::Kept && !cluster.view(at).log.quarantined().is_empty();
                assert!(done > 5 || recovers || knows, "{name} is forgotten after {done}");
                cluster.run_until(name, is_healed);
                compare(&cluster, 14);
            }
        }
    }
}

/// The active segment is corrupt on all three replicas, so none can supply its records. The partition must continue
/// from the start of that segment, and the statistics must count the records as lost.
#[test]
fn records_that_no_replica_has_are_reported_as_lost() {
    let integrity = Scrubber::new(0);
    let config = LogConfig { integrity: integrity.clone(), ..small_segments() };
    let mut cluster = written_with(14, 14, config);
    let dir = dir(&cluster);
    let mut left = 14;
    for at in 0..3 {
        left = left.min(*bases(&cluster.nodes[at].storage.disk, &dir).last().expect("an active segment"));
        cluster.crash_after(at, CrashKind::Power, |disk| hurt(disk, &dir, HARMS[1].2));
    }
    for at in 0..3 {
        cluster.start(at);
    }
    cluster.run_until("healed", is_healed);
    assert_eq!(write(&mut cluster, 20), left);
    let snapshot = integrity.snapshot();
    assert_eq!((snapshot.found[0].0, snapshot.repaired[0].0 + snapshot.given_up[0]), (3, 3), "{snapshot:?}");
    assert!(snapshot.given_up[0] > 0, "{snapshot:?}");
}

/// Only the leader and one follower hold the last record.
///
/// That follower restarts with a corrupt log while the leader is down. The third replica is out of reach,
/// and an operator gives up the wait for both. The follower truncates its log, and at once crashes again. The two must
/// not elect a leader until the old one returns.
fn two_of_three_hold_it() {
    let mut cluster = written(13, 10);
    let leader = cluster.leader().expect("a leader");
    let corrupted = (leader + 1) % 3;
    let behind = (leader + 2) % 3;
    cluster.isolate(behind, false);
    cluster.run(500);
    assert_eq!(write(&mut cluster, 10), 10, "held by two");
    cluster.run(100);
    let dir = dir(&cluster);
    cluster.crash_after(corrupted, CrashKind::Power, |disk| hurt(disk, &dir, HARMS[8].2));
    cluster.crash(leader, CrashKind::Power);
    cluster.start(corrupted);
    cluster.nodes[corrupted].hold = true;
    cluster.step(corrupted, ReplicaEvent::Force { token: 1, voters: Vec::new() });
    cluster.run(3_000);
    while cluster.view(corrupted).log.has_corrupt_range() {
        assert!(cluster.work_once(corrupted));
    }
    cluster.crash(corrupted, CrashKind::Power);
    cluster.isolate(behind, true);
    cluster.start(corrupted);
    cluster.run(5_000);
    cluster.start(leader);
    cluster.run_until("healed", is_healed);
    compare(&cluster, 11);
}

#[test]
fn records_on_two_of_three_replicas_survive_the_corruption_of_one() {
    two_of_three_hold_it();
}

#[test]
fn a_replica_that_forgets_its_corruption_is_noticed() {
    let noticed =
        with_broken(Some(Mutation::TruncateBeforeRecovering), || std::panic::catch_unwind(two_of_three_hold_it));
    assert!(noticed.is_err(), "a truncated replica votes as if it had lost nothing");
    println!("noticed TruncateBeforeRecovering: a_replica_that_forgets_its_corruption_is_noticed");
}
