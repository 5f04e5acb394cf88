//! The store repairs corrupt records that no replica has (rule B9).

use std::time::Duration;

use millrace_raft::UncleanRecovery;
use millrace_storage::{CompactionConfig, CrashKind, LogConfig, Scrubber};
use millrace_tier::{MemoryStore, Request};
use millrace_types::{Instant, TierSettings};

use super::stage::{Stage, config, place, settings};
use crate::call::Acks;
use crate::settings::Replication;
use crate::testing::{Cluster, keyed};
use crate::tests::corruption::{bytes, dir, log_file, write};

/// The size of each batch of `write`. Each becomes one object.
const BATCH: u64 = 270;

fn all_local() -> LogConfig {
    let tiered = config(TierSettings { keeps_all_local: true, ..settings() });
    LogConfig { segment_bytes: 8 * BATCH, retention_ms: -1, integrity: Scrubber::new(100 << 20), ..tiered }
}

fn stage(replicas: usize, config: LogConfig) -> Stage {
    Stage {
        cluster: Cluster::led(1, replicas, config, 1),
        store: MemoryStore::default(),
        delays: Box::new(|_, _| false),
    }
}

/// Five uploaded records in one segment, and their bytes.
fn uploaded(replicas: usize) -> (Stage, Vec<u8>) {
    let mut stage = stage(replicas, all_local());
    for number in 0..5 {
        write(&mut stage.cluster, number);
    }
    stage.settle();
    let good = bytes(&stage.cluster, 0);
    (stage, good)
}

fn flip(stage: &Stage, position: u64) {
    for node in &stage.cluster.nodes {
        node.storage.disk.flip_bit(&log_file(&dir(&stage.cluster), 0), position, 1).expect("there");
    }
}

fn allow_giving_up(stage: &mut Stage) {
    let unclean_recovery = UncleanRecovery::After(Duration::ZERO);
    stage.cluster.configure(Replication { gives_up_corrupt: true, unclean_recovery, ..Replication::default() });
}

/// Runs past the timeout of the store, and the pause of a repair.
fn wait(stage: &mut Stage) {
    for _ in 0..7 {
        stage.settle();
    }
}

#[test]
fn a_sealed_segment_waits_for_the_store_and_is_repaired() {
    for replicas in [1, 3] {
        let (mut stage, good) = uploaded(replicas);
        stage.delays = Box::new(|_, _| true);
        allow_giving_up(&mut stage);
        flip(&stage, BATCH + 100);
        wait(&mut stage);
        assert!(stage.log(0).is_corrupt());
        stage.resume();
        wait(&mut stage);
        assert!((0..replicas).all(|at| bytes(&stage.cluster, at) == good));
    }
}

#[test]
fn a_corrupt_range_at_the_end_waits_for_the_store_and_is_repaired() {
    for replicas in [1, 3] {
        let (mut stage, good) = uploaded(replicas);
        stage.delays = Box::new(|_, _| true);
        allow_giving_up(&mut stage);
        let [file, next] = [0, 5].map(|base| log_file(&dir(&stage.cluster), base));
        for at in 0..replicas {
            stage.cluster.crash_after(at, CrashKind::Power, |disk| {
                // Without the snapshot at its end, a start must replay the segment.
                disk.flip_bit(&next.with_extension("snapshot"), 0, 1).expect("there");
                disk.flip_bit(&file, 4 * BATCH + 100, 1).expect("there");
            });
        }
        for at in 0..replicas {
            stage.cluster.start(at);
        }
        wait(&mut stage);
        assert!(stage.log(0).has_corrupt_range());
        stage.resume();
        wait(&mut stage);
        assert!((0..replicas).all(|at| bytes(&stage.cluster, at) == good));
        assert_eq!(write(&mut stage.cluster, 5), 5);
    }
}

#[test]
fn only_the_batch_that_the_store_lacks_too_is_given_up() {
    let (mut stage, _) = uploaded(1);
    let mut values = stage.cluster.values(0);
    let lost = place().data(stage.objects()[2].0.name);
    stage.store.objects.remove(&lost);
    for batch in 1..4 {
        flip(&stage, batch * BATCH + 100);
    }
    allow_giving_up(&mut stage);
    wait(&mut stage);
    values.remove(2);
    assert_eq!(stage.cluster.values(0), values);
}

#[test]
fn an_older_copy_brings_no_deleted_key_back() {
    let backoff = Duration::from_millis(100);
    let compaction =
        CompactionConfig { backoff, delete_retention_ms: 0, min_dirty_ratio: 0.0, ..CompactionConfig::default() };
    let mut stage = stage(1, LogConfig { compaction: Some(compaction), ..all_local() });
    // The long value keeps the copy below twice the log, so it is not replaced.
    let long = "x".repeat(1_000);
    for records in [format!("kept={long}, deleted=old").as_str(), "deleted", "last=new"] {
        stage.cluster.produce(0, keyed(records).build().expect("a batch"), Acks::All, Instant::NEVER);
        stage.settle();
    }
    let values = [long, "new".to_owned()];
    assert_eq!(stage.cluster.values(0), values);
    assert_eq!(stage.count("old"), 1);
    stage.delays = Box::new(|_, request| matches!(request, Request::Put(..)));
    flip(&stage, 100);
    wait(&mut stage);
    assert_eq!(stage.cluster.values(0), values);
}
