//! Corrupt records of a sealed segment that no replica has: an operator gives up only those (rule W8).

use std::collections::BTreeMap;

use millrace_protocol::{BatchBuilder, BatchLimits, Codec, ValidBatches};
use millrace_storage::{CrashKind, LogConfig, Scrubber, SetAside};
use millrace_types::{Instant, Marker, Offset, Producer, TransactionFlow, TransactionOutcome};

use super::corruption::{dir, is_healed, log_file, write};
use crate::call::{Acks, PartitionOp};
use crate::mutation::{Mutation, assert_noticed};
use crate::settings::Replication;
use crate::testing::{Cluster, START_WALL, records};

/// The size of each batch of `write`.
const BATCH: u64 = 270;

/// Segments of eight records, with one index entry.
fn config() -> LogConfig {
    LogConfig {
        segment_bytes: 8 * BATCH,
        retention_ms: -1,
        integrity: Scrubber::new(100 << 20),
        ..LogConfig::default()
    }
}

fn give_up(cluster: &mut Cluster) {
    cluster.configure(Replication { gives_up_corrupt: true, ..Replication::default() });
}

/// Writes 20 records, and corrupts for each replica the listed batches of the second segment.
fn corrupted(batches: &[&[u64]]) -> (Cluster, BTreeMap<Offset, String>) {
    let mut cluster = Cluster::led(3, batches.len(), config(), 1);
    for n in 0..20 {
        assert_eq!(write(&mut cluster, n), n as Offset);
    }
    cluster.run_until("agreement", Cluster::agree);
    let all = records(&cluster.view(0), 20);
    let file = log_file(&dir(&cluster), 8);
    for (node, batches) in cluster.nodes.iter().zip(batches) {
        for batch in batches.iter() {
            node.storage.disk.flip_bit(&file, batch * BATCH + 100, 1).expect("there");
        }
    }
    cluster.run(15_000);
    assert!((0..batches.len()).all(|at| cluster.view(at).log.is_corrupt()), "nothing is given up unasked");
    (cluster, all)
}

fn expect_all_but(cluster: &mut Cluster, mut all: BTreeMap<Offset, String>, lost: Offset) {
    let replicas = 0..cluster.nodes.len();
    cluster.run_until("no corruption", |cluster| replicas.clone().all(|at| !cluster.view(at).log.is_corrupt()));
    cluster.run(100);
    all.remove(&lost);
    let reported = replicas.clone().flat_map(|at| SetAside::list(&cluster.nodes[at].storage.disk).expect("listed"));
    let reported: Vec<_> = reported.map(|file| (file.from, file.to)).collect();
    assert!(!reported.is_empty() && reported.iter().all(|range| *range == (lost, lost + 1)), "{reported:?}");
    for at in replicas {
        assert_eq!(records(&cluster.view(at), 20), all, "on {at}");
        cluster.crash(at, CrashKind::Power);
        cluster.start(at);
        assert_eq!(records(&cluster.view(at), 20), all, "on {at}, after a power loss");
    }
}

#[test]
fn the_only_replica_gives_up_only_the_corrupt_batch() {
    let (mut cluster, all) = corrupted(&[&[3]]);
    give_up(&mut cluster);
    expect_all_but(&mut cluster, all, 11);
}

/// Only the batch 11 is corrupt everywhere. Whichever replica begins, another one has its next batch.
fn three_replicas_lose_only_the_batch_that_all_lack() {
    let (mut cluster, all) = corrupted(&[&[3, 4, 5], &[2, 3, 4, 6], &[3, 5, 6]]);
    give_up(&mut cluster);
    expect_all_but(&mut cluster, all, 11);
    cluster.run_until("three in sync", is_healed);
    assert_eq!(write(&mut cluster, 20), 20);
}

fn a_voter_that_is_away_is_waited_for() {
    let mut cluster = Cluster::led(3, 3, config(), 1);
    for n in 0..20 {
        assert_eq!(write(&mut cluster, n), n as Offset);
    }
    cluster.run_until("agreement", Cluster::agree);
    let all = records(&cluster.view(0), 20);
    let file = log_file(&dir(&cluster), 8);
    cluster.crash(2, CrashKind::Process);
    for at in 0..2 {
        cluster.nodes[at].storage.disk.flip_bit(&file, 100, 1).expect("there");
    }
    give_up(&mut cluster);
    cluster.run(30_000);
    cluster.start(2);
    cluster.run_until("three in sync", is_healed);
    for at in 0..3 {
        assert_eq!(records(&cluster.view(at), 20), all);
    }
}

#[test]
fn no_batch_is_given_up_that_another_replica_has() {
    let stories: [(Mutation, fn()); 2] = [
        (Mutation::GiveUpPastOthers, three_replicas_lose_only_the_batch_that_all_lack),
        (Mutation::GiveUpWithoutVoter, a_voter_that_is_away_is_waited_for),
    ];
    for (_, story) in stories.iter() {
        story();
    }
    assert_noticed("giving up", &stories);
}

#[test]
fn a_reachable_replica_that_stays_silent_keeps_the_records_from_being_given_up() {
    let (mut cluster, all) = corrupted(&[&[3], &[3], &[3]]);
    cluster.lost = (0..3).map(|at| (at, (at + 1) % 3, "RepairResponse")).collect();
    give_up(&mut cluster);
    cluster.run(30_000);
    assert!((0..3).all(|at| cluster.view(at).log.is_corrupt()));
    cluster.lost.clear();
    cluster.run(10_000);
    expect_all_but(&mut cluster, all, 11);
}

fn a_corrupt_marker_is_not_given_up() {
    let mut cluster = Cluster::led(3, 1, config(), 1);
    let producer = Producer { id: 7, epoch: 0 };
    let flow = TransactionFlow::V1;
    let deadline = Instant::NEVER;
    let builder = BatchBuilder::new(START_WALL, Codec::None).producer(producer.id, 0, 0).transactional();
    let batch = builder.push(None, Some(b"aborted")).build().expect("a batch");
    let marker_at = batch.len() as u64;
    let batches = ValidBatches::check(batch, &BatchLimits::default(), START_WALL).expect("valid");
    let token = Some(cluster.view(0).verification_token(flow));
    cluster.call(0, PartitionOp::Produce { batches, token, at: None, acks: Acks::All, deadline });
    let marker = Marker { producer, outcome: TransactionOutcome::Abort, flow, coordinator_epoch: 1, decided_at: None };
    cluster.call(0, PartitionOp::WriteMarker { marker, token: None, deadline });
    for n in 2..20 {
        assert_eq!(write(&mut cluster, n), n as Offset);
    }
    cluster.nodes[0].storage.disk.flip_bit(&log_file(&dir(&cluster), 0), marker_at + 70, 1).expect("there");
    give_up(&mut cluster);
    cluster.run(15_000);
    assert!(cluster.view(0).log.is_corrupt());
}

#[test]
fn records_that_may_end_a_transaction_are_kept() {
    use millrace_storage::mutation::{Mutation, assert_noticed};
    a_corrupt_marker_is_not_given_up();
    assert_noticed("a corrupt marker", &[(Mutation::GiveUpMarker, a_corrupt_marker_is_not_given_up)]);
}
