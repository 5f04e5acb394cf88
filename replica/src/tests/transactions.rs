//! Transaction markers on replicas of one partition, through elections.

use millrace_protocol::{BatchBuilder, BatchLimits, Codec, ValidBatches};
use millrace_storage::LogConfig;
use millrace_types::{
    ErrorCode, Instant, Marker, Offset, Producer, TransactionFlow, TransactionOutcome, VerificationToken,
};

use crate::call::{Acks, PartitionAnswer, PartitionOp};
use crate::testing::{Cluster, START_WALL};

const PRODUCER: Producer = Producer { id: 7, epoch: 0 };

fn cluster() -> (Cluster, usize) {
    let cluster = Cluster::led(1, 3, LogConfig { segment_bytes: 1 << 20, ..LogConfig::default() }, 2);
    let leader = cluster.leader().expect("a leader");
    (cluster, leader)
}

fn produce(sequence: i32, token: VerificationToken) -> PartitionOp {
    let batch = BatchBuilder::new(START_WALL, Codec::None).producer(PRODUCER.id, PRODUCER.epoch, sequence);
    let batch = batch.transactional().push(None, Some(b"value")).build().expect("a batch");
    let batches = ValidBatches::check(batch, &BatchLimits::default(), START_WALL).expect("valid");
    PartitionOp::Produce { batches, token: Some(token), acks: Acks::All, deadline: Instant::NEVER }
}

fn abort(decided_at: Offset) -> PartitionOp {
    let (outcome, flow) = (TransactionOutcome::Abort, TransactionFlow::V1);
    let marker = Marker { producer: PRODUCER, outcome, flow, coordinator_epoch: 1, decided_at: Some(decided_at) };
    PartitionOp::WriteMarker { marker, token: None, deadline: Instant::NEVER }
}

fn answer(cluster: &mut Cluster, at: usize, op: PartitionOp) -> PartitionAnswer {
    let token = cluster.call(at, op);
    cluster.run_until("an answer", |cluster| cluster.answers.contains_key(&token));
    cluster.answers.remove(&token).expect("an answer")
}

fn begin(cluster: &mut Cluster, at: usize, sequence: i32) {
    let token = cluster.view(at).verification_token(TransactionFlow::V1);
    assert!(matches!(answer(cluster, at, produce(sequence, token)), PartitionAnswer::Produced { .. }));
}

/// Waits until a replica other than the isolated `former` leads, and returns it.
fn successor(cluster: &mut Cluster, former: usize) -> usize {
    let next = |cluster: &Cluster| (0..3).find(|at| *at != former && cluster.view(*at).leader_epoch().is_some());
    cluster.run_until("another leader", |cluster| next(cluster).is_some());
    next(cluster).expect("a leader")
}

#[test]
fn a_marker_that_an_election_truncates_never_counts() {
    let (mut cluster, first) = cluster();
    begin(&mut cluster, first, 0);
    cluster.run_until("agreement", Cluster::agree);
    cluster.isolate(first, false);
    let calls = [cluster.call(first, abort(1)), cluster.call(first, abort(1))];
    cluster.work(first);
    let log = cluster.view(first).log.clone();
    assert_eq!((log.log_end(), log.high_watermark(), log.last_stable_offset()), (2, 1, 0));
    assert!(calls.iter().all(|call| !cluster.answers.contains_key(call)), "a repeated marker waits too");

    let second = successor(&mut cluster, first);
    cluster.heal();
    cluster.run_until("the truncation", |cluster| cluster.agree() && log.open_transaction(PRODUCER.id).is_some());
    assert!(calls.iter().all(|call| matches!(cluster.answers.get(call), Some(PartitionAnswer::Failed(_)))));
    assert_eq!((log.last_stable_offset(), log.aborted_transactions(0..9)), (0, Vec::new()));

    assert!(matches!(answer(&mut cluster, second, abort(1)), PartitionAnswer::MarkerCommitted { offset: Some(1) }));
    cluster.run_until("stable followers", |cluster| (0..3).all(|at| cluster.view(at).log.last_stable_offset() == 2));
    assert!((0..3).all(|at| cluster.view(at).log.aborted_transactions(0..1).len() == 1));
}

#[test]
fn the_next_leader_knows_a_late_marker_and_refuses_an_old_token() {
    let (mut cluster, first) = cluster();
    begin(&mut cluster, first, 0);
    assert!(matches!(answer(&mut cluster, first, abort(1)), PartitionAnswer::MarkerCommitted { offset: Some(1) }));
    let old = cluster.view(first).verification_token(TransactionFlow::V1);
    cluster.isolate(first, false);
    let second = successor(&mut cluster, first);
    let refused = answer(&mut cluster, second, produce(1, old));
    assert!(
        matches!(refused, PartitionAnswer::Refused { error, .. } if error.error_code() == ErrorCode::NotEnoughReplicas)
    );
    begin(&mut cluster, second, 1);
    assert!(matches!(answer(&mut cluster, second, abort(1)), PartitionAnswer::MarkerCommitted { offset: None }));
    assert_eq!(cluster.view(second).log.last_stable_offset(), 2);
}
