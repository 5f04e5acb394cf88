//! Tests that a violated invariant stops one replica, destroys nothing, and leaves the others running (rule R27).

use bytes::Bytes;
use millrace_raft::{Compacted, Envelope, EpochStart, FetchBody, FetchResponse, Invariant, LogState, Message, Raft};
use millrace_storage::{CrashKind, LogConfig};
use millrace_types::{ErrorCode, Instant};

use super::restored::lose_records;
use crate::call::{Acks, PartitionAnswer, PartitionOp};
use crate::mutation::{Mutation, with_broken};
use crate::testing::{Cluster, batch};
use crate::{InvariantViolation, ReplicaEvent};

const VALUES: [&str; 2] = ["a", "b"];

/// Returns three voters that know two records as committed, and their leader.
fn committed(witness: Option<usize>) -> (Cluster, usize) {
    let mut cluster = Cluster::with_witness(1, 3, witness, LogConfig::default(), 1);
    cluster.run_until("a leader", |cluster| cluster.leader().is_some_and(|at| cluster.view(at).reports_latest()));
    for value in VALUES {
        cluster.write(value);
    }
    cluster.run(1_000);
    cluster.violations = Some(Vec::new());
    let leader = cluster.leader().expect("a leader");
    (cluster, leader)
}

fn consensus(cluster: &Cluster, at: usize) -> &Raft {
    cluster.nodes[at].witness.as_ref().map_or_else(|| cluster.replica(at).consensus(), |witness| witness.consensus())
}

/// Delivers the response of a faulty leader to the follower `at`. `body` gets the leader's epoch.
fn respond(cluster: &mut Cluster, at: usize, body: fn(i32) -> FetchBody) {
    let leader = consensus(cluster, cluster.leader().expect("a leader"));
    let follower = consensus(cluster, at);
    let response = FetchResponse {
        epoch: leader.epoch(),
        leader: leader.leader(),
        position: follower.status().position,
        incarnation: follower.me().incarnation,
        high_watermark: leader.high_watermark(),
        log_start: 0,
        commit: None,
        unanimous: false,
        configuration: None,
        compacted: Compacted::default(),
        keeps_tombstones: false,
        tiered: None,
        stream: 0,
        body: body(leader.epoch()),
    };
    let envelope = Envelope { from: leader.me(), to: follower.me().key, message: Message::FetchResponse(response) };
    cluster.step(at, ReplicaEvent::Peer { envelope: Box::new(envelope), records: Bytes::new() });
}

/// Returns the only violation so far, which must be that of the broker `at`.
fn only_violation(cluster: &Cluster, at: usize) -> InvariantViolation {
    let Some([(by, violation)]) = cluster.violations.as_deref() else { panic!("{:?}", cluster.violations) };
    assert_eq!(*by, at);
    *violation
}

fn is_storage_error(cluster: &Cluster, token: u64) -> bool {
    matches!(cluster.answers.get(&token), Some(PartitionAnswer::Failed(ErrorCode::KafkaStorageError)))
}

fn a_follower_stops(body: fn(i32) -> FetchBody) -> InvariantViolation {
    let (mut cluster, leader) = committed(None);
    let at = (leader + 1) % 3;
    let watch = cluster.call(at, PartitionOp::Watch { beyond: 2, log_start: None });
    respond(&mut cluster, at, body);
    assert!(cluster.nodes[at].storage.work.is_empty(), "nothing is written");
    assert!(is_storage_error(&cluster, watch));
    cluster.write("c");
    cluster.run(1_000);
    let violation = only_violation(&cluster, at);
    assert_eq!((cluster.view(at).violation(), cluster.values(at)), (Some(violation), VALUES.map(String::from).into()));
    cluster.step(at, ReplicaEvent::Stop);
    assert!(cluster.nodes[at].stopped);
    cluster.crash(at, CrashKind::Power);
    cluster.start(at);
    cluster.run_until("agreement", Cluster::agree);
    assert_eq!(cluster.values(at), ["a", "b", "c"]);
    violation
}

fn a_leader_with_a_lowered_high_watermark_stops() -> InvariantViolation {
    let (mut cluster, leader) = committed(None);
    let token = cluster.call(leader, PartitionOp::DeleteRecords { before: 1, deadline: Instant::NEVER });
    cluster.run_until("the deletion", |cluster| cluster.answers.contains_key(&token));
    let waiting = cluster.produce(leader, batch(&["c"]), Acks::All, Instant::NEVER);
    cluster.view(leader).log.set_high_watermark(0);
    // This produce would be acknowledged in the step that finds the violation.
    let same_step = cluster.produce(leader, batch(&["d"]), Acks::None, Instant::NEVER);
    let later = cluster.produce(leader, batch(&["e"]), Acks::All, Instant::NEVER);
    assert_eq!([waiting, same_step, later].map(|token| is_storage_error(&cluster, token)), [true; 3]);
    assert_eq!(cluster.view(leader).leader_epoch(), None);
    cluster.run_until("another leader", |cluster| cluster.leader().is_some_and(|at| cluster.view(at).reports_latest()));
    cluster.write("f");
    only_violation(&cluster, leader)
}

/// The violation returns at each start, since the leader still lacks the records.
fn a_replica_that_would_destroy_committed_records_stops() -> InvariantViolation {
    let (mut cluster, keeper) = lose_records();
    let start = |_| {
        cluster.violations = Some(Vec::new());
        with_broken(Some(Mutation::DestroyCommitted), || {
            cluster.start(keeper);
            cluster.run(1_000);
        });
        cluster.write("later");
        assert_eq!(cluster.view(keeper).log.log_end(), 4);
        cluster.crash(keeper, CrashKind::Process);
        only_violation(&cluster, keeper)
    };
    let [first, second] = [0, 1].map(start);
    assert_eq!(first, second);
    first
}

/// No event leads a replica into these states, so the test changes its numbers.
fn changed(change: fn(&mut LogState)) -> InvariantViolation {
    let before =
        LogState { start: 1, high_watermark: 3, flushed: 4, end: 6, log_epoch: 2, epoch: 4, is_truncating: false };
    let mut after = before;
    assert_eq!(after.check(&before), Ok(()));
    change(&mut after);
    after.check(&before).expect_err("a violation")
}

fn a_leader_that_counts_missing_records_stops() -> InvariantViolation {
    let (mut cluster, leader) = committed(None);
    let now = cluster.now.instant;
    let replica = cluster.nodes[leader].replica.as_mut().expect("it runs");
    replica.consensus_mut().step(now, millrace_raft::Event::Appended { end: 3 }, &mut Vec::new());
    cluster.step(leader, ReplicaEvent::Timer);
    only_violation(&cluster, leader)
}

#[test]
fn every_invariant_is_checked() {
    let later_epoch = |epoch| {
        let epoch_markers = vec![EpochStart { epoch: epoch + 1, start: 2, nonce: 0 }];
        FetchBody::Records { upto: 2, epoch_markers, spans: Vec::new() }
    };
    for invariant in Invariant::ALL {
        let found = match invariant {
            Invariant::StartBelowHighWatermark => a_leader_with_a_lowered_high_watermark_stops(),
            Invariant::HighWatermarkBelowEnd => changed(|log| log.high_watermark = 7),
            Invariant::FlushedBelowEnd => changed(|log| log.flushed = 7),
            Invariant::EndNeverFalls => changed(|log| log.end = 5),
            Invariant::HighWatermarkNeverFalls => changed(|log| log.high_watermark = 2),
            Invariant::EpochNeverFalls => changed(|log| {
                log.epoch = 3;
                log.is_truncating = true;
            }),
            Invariant::LogEpochNeverFalls => changed(|log| log.log_epoch = 1),
            Invariant::LogEpochBelowEpoch => a_follower_stops(later_epoch),
            Invariant::CountedRecordsAreStored => a_leader_that_counts_missing_records_stops(),
            Invariant::LeaderKeepsCommit => a_follower_stops(|epoch| FetchBody::Diverging { epoch, end: 1 }),
            Invariant::TruncationKeepsCommit => a_replica_that_would_destroy_committed_records_stops(),
        };
        assert_eq!(found.invariant, invariant, "{found}");
    }
}

#[test]
fn a_witness_stops_and_the_replicas_go_on() {
    let (mut cluster, _) = committed(Some(2));
    respond(&mut cluster, 2, |epoch| FetchBody::Diverging { epoch, end: 1 });
    assert!(cluster.nodes[2].storage.work.is_empty(), "nothing is written");
    cluster.write("c");
    cluster.run(1_000);
    assert_eq!(only_violation(&cluster, 2).to_string(), "leader's high watermark <= truncation offset (2 > 1)");
    assert_eq!(consensus(&cluster, 2).log_end(), 2);
    cluster.step(2, ReplicaEvent::Stop);
    assert!(cluster.nodes[2].stopped);
}

#[test]
#[should_panic(expected = "violates an invariant")]
fn a_violation_fails_every_other_test() {
    let (mut cluster, leader) = committed(None);
    cluster.violations = None;
    respond(&mut cluster, (leader + 1) % 3, |epoch| FetchBody::Diverging { epoch, end: 1 });
}
