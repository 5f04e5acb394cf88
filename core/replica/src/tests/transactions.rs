//! Transaction markers on replicas of one partition, through elections.

use millrace_protocol::{BatchBuilder, BatchLimits, Codec, ValidBatches};
use millrace_raft::mutation::Mutation as RaftMutation;
use millrace_storage::{CrashKind, LogConfig};
use millrace_types::{
    ErrorCode, Instant, Marker, Offset, Producer, TransactionFlow, TransactionOutcome, VerificationToken,
};

use crate::ReplicaEvent;
use crate::call::{Acks, PartitionAnswer, PartitionOp};
use crate::mutation::{Mutation, assert_noticed};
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
    PartitionOp::Produce { batches, token: Some(token), at: None, acks: Acks::All, deadline: Instant::NEVER }
}

pub(super) fn abort(decided_at: Offset) -> PartitionOp {
    let outcome = TransactionOutcome::Abort;
    let flow = TransactionFlow::V1;
    let marker = Marker { producer: PRODUCER, outcome, flow, coordinator_epoch: 1, decided_at: Some(decided_at) };
    PartitionOp::WriteMarker { marker, token: None, deadline: Instant::NEVER }
}

pub(super) fn answer(cluster: &mut Cluster, at: usize, op: PartitionOp) -> PartitionAnswer {
    let token = cluster.call(at, op);
    cluster.run_until("an answer", |cluster| cluster.answers.contains_key(&token));
    cluster.answers.remove(&token).expect("an answer")
}

pub(super) fn begin(cluster: &mut Cluster, at: usize, sequence: i32) {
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

    assert!(matches!(answer(&mut cluster, second, abort(1)), PartitionAnswer::MarkerCommitted { offset: Some(1), .. }));
    cluster.run_until("stable followers", |cluster| (0..3).all(|at| cluster.view(at).log.last_stable_offset() == 2));
    assert!((0..3).all(|at| cluster.view(at).log.aborted_transactions(0..1).len() == 1));
}

#[test]
fn the_next_leader_knows_a_late_marker_and_refuses_an_old_token() {
    let (mut cluster, first) = cluster();
    begin(&mut cluster, first, 0);
    assert!(matches!(answer(&mut cluster, first, abort(1)), PartitionAnswer::MarkerCommitted { offset: Some(1), .. }));
    let old = cluster.view(first).verification_token(TransactionFlow::V1);
    cluster.isolate(first, false);
    let second = successor(&mut cluster, first);
    let refused = answer(&mut cluster, second, produce(1, old));
    assert!(
        matches!(refused, PartitionAnswer::Refused { error, .. } if error.error_code() == ErrorCode::NotEnoughReplicas)
    );
    begin(&mut cluster, second, 1);
    assert!(matches!(answer(&mut cluster, second, abort(1)), PartitionAnswer::MarkerCommitted { offset: None, .. }));
    assert_eq!(cluster.view(second).log.last_stable_offset(), 2);
}

#[test]
fn a_marker_reports_the_extent_of_a_transaction_that_spans_an_election() {
    let (mut cluster, first) = cluster();
    begin(&mut cluster, first, 0);
    let open = cluster.view(first).log.open_transaction(PRODUCER.id).expect("it is open");
    let began = cluster.view(first).place(0);
    assert_eq!(cluster.view(first).inherited(open), None);
    cluster.isolate(first, false);
    let second = successor(&mut cluster, first);
    let inherited = cluster.view(second).inherited(open).expect("it began in an earlier epoch");
    let PartitionAnswer::MarkerCommitted { span, .. } = answer(&mut cluster, second, abort(1)) else { panic!() };
    assert_eq!((inherited.first, span.first), (began, began));
    assert_eq!((span.marker.epoch, span.marker.offset), (inherited.leader_epoch, 1));
    assert!(began.nonce != 0 && span.marker.nonce != 0);
}

fn write_plain(cluster: &mut Cluster, at: usize) {
    let batch = BatchBuilder::new(START_WALL, Codec::None).push(None, Some(b"value")).build().expect("a batch");
    let token = cluster.produce(at, batch, Acks::All, Instant::NEVER);
    cluster.run_until("an answer", |cluster| cluster.answers.contains_key(&token));
}

pub(super) const fn delete(before: Offset) -> PartitionOp {
    PartitionOp::DeleteRecords { before, deadline: Instant::NEVER }
}

/// Returns the last stable offset if the replica `at` would give it to a client now.
fn reported(cluster: &Cluster, at: usize) -> Option<Offset> {
    let view = cluster.view(at);
    if view.leader_epoch().is_some() && view.reports_latest() { view.log.known_last_stable_offset() } else { None }
}

/// Returns the first last stable offset that the replica `at` reports.
fn first_reported(cluster: &mut Cluster, at: usize) -> Option<Offset> {
    cluster.run_until("a last stable offset", |cluster| reported(cluster, at).is_some());
    reported(cluster, at)
}

fn hand_over(cluster: &mut Cluster, to: usize) {
    let key = cluster.nodes[to].storage.me().key;
    cluster.step(cluster.leader().expect("a leader"), ReplicaEvent::Transfer { to: key });
}

#[test]
fn a_replica_that_has_missed_deleted_batches_reports_the_same_last_stable_offset() {
    // The transaction has its batches at 0 and 3, and the log ends at 6.
    for (before, stable) in [(2, 3), (3, 3), (5, 6)] {
        let (mut cluster, first) = cluster();
        let second = (first + 1) % 3;
        let away = (first + 2) % 3;
        cluster.crash(away, CrashKind::Process);
        for sequence in 0..2 {
            begin(&mut cluster, first, sequence);
            for _ in 0..2 {
                write_plain(&mut cluster, first);
            }
        }
        assert!(matches!(answer(&mut cluster, first, delete(before)), PartitionAnswer::Deleted { .. }));
        assert_eq!(reported(&cluster, first), Some(stable));
        cluster.crash(second, CrashKind::Process);
        cluster.heal();
        for next in [away, second, first] {
            cluster.run(1_000);
            hand_over(&mut cluster, next);
            assert_eq!(first_reported(&mut cluster, next), Some(stable), "deleted below {before}");
        }
        begin(&mut cluster, first, 2);
        write_plain(&mut cluster, first);
        assert_eq!(reported(&cluster, first), Some(stable), "the transaction's next batch is not stable");
        answer(&mut cluster, first, abort(1));
        assert_eq!(reported(&cluster, first), Some(9));
    }
}

/// Returns a cluster with an open transaction at offset 0 and a log end of 3, and its leader.
fn with_open_transaction() -> (Cluster, usize) {
    let (mut cluster, leader) = cluster();
    begin(&mut cluster, leader, 0);
    for _ in 0..2 {
        write_plain(&mut cluster, leader);
    }
    cluster.run_until("agreement", Cluster::agree);
    (cluster, leader)
}

fn a_deletion_that_only_the_leader_knows_moves_no_last_stable_offset() {
    let (mut cluster, first) = with_open_transaction();
    cluster.isolate(first, false);
    cluster.call(first, delete(2));
    cluster.run(50);
    assert_eq!((cluster.view(first).log.log_start(), reported(&cluster, first)), (2, None));
    let second = successor(&mut cluster, first);
    assert_eq!(first_reported(&mut cluster, second), Some(0));
}

#[test]
fn the_last_stable_offset_waits_for_a_deletion_to_be_replicated() {
    let story: fn() = a_deletion_that_only_the_leader_knows_moves_no_last_stable_offset;
    story();
    let name = "the_last_stable_offset_waits_for_a_deletion_to_be_replicated";
    assert_noticed(name, &[(Mutation::StableBeforeDeletion, story)]);
}

#[test]
fn a_leader_that_has_missed_a_deletion_applies_it_before_it_reports_the_last_stable_offset() {
    let story = || {
        let (mut cluster, first) = with_open_transaction();
        // The first follower in the configuration campaigns first.
        let next = usize::from(first == 0);
        cluster.crash(next, CrashKind::Process);
        answer(&mut cluster, first, delete(2));
        assert_eq!(reported(&cluster, first), Some(3));
        cluster.crash(first, CrashKind::Process);
        cluster.start(next);
        assert_eq!(first_reported(&mut cluster, next), Some(3));
    };
    story();
    millrace_raft::mutation::assert_noticed(
        "a_leader_that_has_missed_a_deletion",
        &[(RaftMutation::LatestBeforeDeletions, story)],
    );
}

#[test]
fn a_leader_whose_whole_log_is_committed_still_asks_a_majority_for_deletions() {
    let story: fn() = || {
        let (mut cluster, first) = with_open_transaction();
        let next = usize::from(first == 0);
        cluster.run_until("the high watermark", |cluster| cluster.view(next).log.high_watermark() == 3);
        cluster.isolate(next, false);
        answer(&mut cluster, first, delete(2));
        assert_eq!(reported(&cluster, first), Some(3));
        cluster.crash(first, CrashKind::Process);
        cluster.link(next, 3 - first - next, true);
        assert_eq!(first_reported(&mut cluster, next), Some(3));
    };
    story();
    assert_noticed("a_leader_whose_whole_log_is_committed", &[(Mutation::StableBeforeMajority, story)]);
}
