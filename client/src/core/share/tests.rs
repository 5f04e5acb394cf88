//! Tests of the share consumer in virtual time.

use std::time::Duration;

use kafka_protocol::messages::{
    self as m, ApiKey, RequestKind, ResponseKind, share_acknowledge_response, share_fetch_response,
    share_group_heartbeat_response,
};
use millrace_types::ErrorCode;

use super::*;
use crate::config::{AcknowledgementMode, RunConfig, ShareConfig};
use crate::core::run::Scheduler;
use crate::core::testing::{Net, Sent, batch};
use crate::core::{Machine, Random};
use crate::error::ClientError;
use crate::model::share::ShareRecord;
use Acknowledgement::{Accept, Reject, Release};
use AcknowledgementMode::{Explicit, Implicit};

/// The id that `Net` gives the topic `t`.
const TOPIC: Uuid = Uuid::from_u128(1);
const SECOND: Duration = Duration::from_secs(1);

/// A consumer of the topic `t`, whose one partition is led by broker 2.
struct Stage {
    core: ShareCore,
    net: Net,
}

impl Stage {
    /// Returns a consumer that has joined, and has sent its first fetch.
    fn joined(mode: AcknowledgementMode) -> Self {
        let mut config = ShareConfig::new("x:7001", "g");
        config.acknowledgement_mode = mode;
        config.max_poll_interval = 10 * SECOND;
        let core = ShareCore::new(config, Random::new(1)).expect("valid");
        let mut stage = Self { core, net: Net::new(&[("t", &[(2, 1)])]) };
        stage.core.subscribe(stage.net.now, &["t"]).expect("subscribed");
        stage.poll();
        assert_eq!(stage.beat(ErrorCode::None), (0, true));
        stage
    }

    fn poll(&mut self) -> Vec<ShareRecord> {
        let records = self.core.poll(self.net.now).expect("no error");
        self.net.run(&mut self.core);
        records
    }

    fn answer(&mut self, sent: &Sent, response: ResponseKind) {
        self.net.answer(&mut self.core, sent, response);
        self.net.run(&mut self.core);
    }

    /// Answers a heartbeat. Returns its epoch, and whether it had the subscription.
    fn beat(&mut self, code: ErrorCode) -> (i32, bool) {
        let sent = self.net.next_of(ApiKey::ShareGroupHeartbeat).expect("a heartbeat");
        let RequestKind::ShareGroupHeartbeat(request) = &sent.request else { panic!("{sent:?}") };
        let topic = share_group_heartbeat_response::TopicPartitions::default().with_topic_id(TOPIC);
        let topics = vec![topic.with_partitions(vec![0])];
        let response = m::ShareGroupHeartbeatResponse::default()
            .with_error_code(code.code())
            .with_member_epoch(if request.member_epoch < 0 { -1 } else { 7 })
            .with_heartbeat_interval_ms(60_000)
            .with_assignment(Some(share_group_heartbeat_response::Assignment::default().with_topic_partitions(topics)));
        self.answer(&sent, ResponseKind::ShareGroupHeartbeat(response));
        (request.member_epoch, request.subscribed_topic_names.is_some())
    }

    /// Answers a fetch with `row`, and returns the request.
    fn fetched(&mut self, row: share_fetch_response::PartitionData) -> Sent {
        let sent = self.net.next_of(ApiKey::ShareFetch).expect("a fetch");
        let topic = share_fetch_response::ShareFetchableTopicResponse::default().with_topic_id(TOPIC);
        let response = m::ShareFetchResponse::default().with_responses(vec![topic.with_partitions(vec![row])]);
        self.answer(&sent, ResponseKind::ShareFetch(response));
        sent
    }

    /// Answers a `ShareAcknowledge` with `code` for the partition, and returns the request.
    fn acknowledged(&mut self, code: ErrorCode) -> Sent {
        self.net.run(&mut self.core);
        let sent = self.net.next_of(ApiKey::ShareAcknowledge).expect("an acknowledgement");
        let row = share_acknowledge_response::PartitionData::default().with_error_code(code.code());
        let topic = share_acknowledge_response::ShareAcknowledgeTopicResponse::default().with_topic_id(TOPIC);
        let response = m::ShareAcknowledgeResponse::default().with_responses(vec![topic.with_partitions(vec![row])]);
        self.answer(&sent, ResponseKind::ShareAcknowledge(response));
        sent
    }

    /// The error codes of the commits that have ended.
    fn committed(&mut self) -> Vec<Vec<Option<ErrorCode>>> {
        self.net.run(&mut self.core);
        let codes = |event| match event {
            ShareEvent::Committed(_, results) => {
                Some(results.into_values().map(|result| result.map_or_else(|error| error.code(), |()| None)).collect())
            }
            _ => None,
        };
        std::iter::from_fn(|| self.core.poll_event()).filter_map(codes).collect()
    }
}

/// A partition's row with `batches`, and acquired ranges as first offset, last offset and delivery count.
fn row(batches: &[Vec<u8>], acquired: &[(i64, i64, i16)]) -> share_fetch_response::PartitionData {
    let range = |(first, last, count): &(i64, i64, i16)| {
        let range = share_fetch_response::AcquiredRecords::default().with_first_offset(*first);
        range.with_last_offset(*last).with_delivery_count(*count)
    };
    let row = share_fetch_response::PartitionData::default().with_records(Some(batches.concat().into()));
    row.with_acquired_records(acquired.iter().map(range).collect())
}

fn three() -> share_fetch_response::PartitionData {
    row(&[batch(0, &["a", "b", "c"])], &[(0, 2, 1)])
}

/// The session epoch of a request, and its acknowledgements as first offset, last offset and type.
fn acks(sent: &Sent) -> (i32, Vec<(i64, i64, i8)>) {
    match &sent.request {
        RequestKind::ShareFetch(request) => {
            let rows = request.topics.iter().flat_map(|topic| &topic.partitions);
            let all = rows.flat_map(|row| &row.acknowledgement_batches);
            (
                request.share_session_epoch,
                all.map(|it| (it.first_offset, it.last_offset, it.acknowledge_types[0])).collect(),
            )
        }
        RequestKind::ShareAcknowledge(request) => {
            let rows = request.topics.iter().flat_map(|topic| &topic.partitions);
            let all = rows.flat_map(|row| &row.acknowledgement_batches);
            (
                request.share_session_epoch,
                all.map(|it| (it.first_offset, it.last_offset, it.acknowledge_types[0])).collect(),
            )
        }
        _ => panic!("{sent:?}"),
    }
}

fn deliveries(records: &[ShareRecord]) -> Vec<(i64, i16)> {
    records.iter().map(|record| (record.offset, record.delivery_count)).collect()
}

#[test]
fn a_poll_returns_only_acquired_records_and_the_next_one_accepts_them() {
    let mut stage = Stage::joined(Implicit);
    let batches = [batch(0, &["a", "b", "c", "d"]), batch(6, &["e"])];
    assert_eq!(acks(&stage.fetched(row(&batches, &[(1, 1, 3), (3, 6, 1)]))), (0, vec![]));
    assert_eq!(acks(&stage.acknowledged(ErrorCode::None)), (1, vec![(4, 5, 0)]), "a gap in the log");
    let records = stage.poll();
    assert_eq!(deliveries(&records), [(1, 3), (3, 1), (6, 1)]);
    assert!(stage.core.acknowledge(&records[0], Reject).is_err());
    assert!(stage.net.sent.is_empty(), "the consumer fetches while the application has records");
    stage.poll();
    let expired = row(&[], &[]).with_acknowledge_error_code(ErrorCode::InvalidRecordState.code());
    assert_eq!(acks(&stage.fetched(expired)), (2, vec![(1, 1, 1), (3, 3, 1), (6, 6, 1)]));
    assert!(stage.net.sent.is_empty(), "the consumer fetches although no poll waits");
    stage.core.commit();
    stage.core.commit();
    assert_eq!(stage.committed(), [vec![Some(ErrorCode::InvalidRecordState)], vec![]]);
}

#[test]
fn explicit_decisions_are_sent_by_a_commit_and_must_precede_the_next_poll() {
    let mut stage = Stage::joined(Explicit);
    stage.fetched(three());
    let records = stage.poll();
    for (at, decision) in [(2, Accept), (2, Reject), (0, Release)] {
        stage.core.acknowledge(&records[at], decision).expect("in hand");
    }
    stage.core.commit();
    assert!(stage.committed().is_empty(), "the broker has not answered");
    assert!(matches!(stage.core.poll(stage.net.now), Err(ClientError::State { .. })));
    assert!(stage.core.acknowledge(&records[0], Accept).is_err(), "the release is on its way");
    stage.core.acknowledge(&records[1], Accept).expect("in hand");
    stage.core.commit();
    assert_eq!(acks(&stage.acknowledged(ErrorCode::None)), (1, vec![(0, 0, 2), (2, 2, 3)]));
    assert_eq!(stage.committed(), [[None]]);
    assert_eq!(acks(&stage.acknowledged(ErrorCode::InvalidRecordState)), (2, vec![(1, 1, 1)]));
    assert_eq!(stage.committed(), [[Some(ErrorCode::InvalidRecordState)]]);
}

#[test]
fn decisions_about_records_of_a_lost_session_fail_and_do_not_reach_the_next_one() {
    let mut stage = Stage::joined(Explicit);
    stage.fetched(three());
    let records = stage.poll();
    stage.core.acknowledge(&records[0], Accept).expect("in hand");
    stage.core.commit();
    stage.net.run(&mut stage.core);
    let sent = stage.net.next();
    let lost = m::ShareAcknowledgeResponse::default().with_error_code(ErrorCode::InvalidShareSessionEpoch.code());
    stage.answer(&sent, ResponseKind::ShareAcknowledge(lost));
    records[1..].iter().for_each(|record| stage.core.acknowledge(record, Release).expect("in hand"));
    stage.core.commit();
    assert_eq!(
        stage.committed(),
        [[Some(ErrorCode::InvalidShareSessionEpoch)], [Some(ErrorCode::ShareSessionNotFound)]]
    );
    stage.poll();
    stage.net.pass(&mut stage.core, SECOND / 4);
    assert_eq!(acks(&stage.fetched(three())), (0, vec![]));
    assert_eq!(stage.poll().len(), 3);
    assert!(stage.core.acknowledge(&records[0], Release).is_err(), "that was an earlier delivery");
}

#[test]
fn the_consumer_follows_a_new_leader_and_closes_its_session_at_the_old_one() {
    let mut stage = Stage::joined(Implicit);
    let leader = share_fetch_response::LeaderIdAndEpoch::default().with_leader_id(1).with_leader_epoch(2);
    stage.fetched(row(&[], &[]).with_error_code(ErrorCode::NotLeaderOrFollower.code()).with_current_leader(leader));
    let close = stage.acknowledged(ErrorCode::None);
    assert_eq!((close.port, acks(&close)), (9002, (-1, vec![])));
    assert_eq!(stage.fetched(three()).port, 9001);
    assert_eq!(stage.poll().len(), 3);
}

#[test]
fn the_running_job_of_a_queue_moves_to_the_new_leader() {
    let mut stage = Stage::joined(Explicit);
    stage.core.member.lock_limit = Some(3_600 * SECOND);
    stage.fetched(row(&[batch(0, &["a"])], &[(0, 0, 1)]));
    let job = stage.core.next_job(stage.net.now).unwrap().unwrap();
    stage.core.cluster.metadata.hint(&job.topic, 0, 1, 2);
    assert_eq!(stage.acknowledged(ErrorCode::None).port, 9002, "the old session ends");
    stage.core.decide(job.ticket, Accept);
    let sent = stage.acknowledged(ErrorCode::None);
    assert_eq!((sent.port, acks(&sent)), (9001, (1, vec![(0, 0, 1)])));
    stage.core.commit();
    assert_eq!(stage.committed(), [[None]]);
}

#[test]
fn a_corrupt_batch_is_reported_and_released_and_the_others_are_delivered() {
    let mut flipped = batch(1, &["b", "c"]);
    *flipped.last_mut().expect("bytes") ^= 1;
    let first = batch(0, &["a"]);
    let last = batch(3, &["d"]);
    let cut = batch(1, &["b", "c"])[..65].to_vec();
    let cases = [
        (vec![first.clone(), flipped, last.clone()], vec![(0, 1), (3, 1)], (1, 2, 2)),
        (vec![first.clone(), batch(0, &["b", "c"]), last], vec![(0, 1), (3, 1)], (1, 2, 2)),
        (vec![first, cut], vec![(0, 1)], (1, 3, 2)),
    ];
    for (batches, delivered, released) in cases {
        let mut stage = Stage::joined(Implicit);
        stage.fetched(row(&batches, &[(0, 3, 1)]));
        assert_eq!(acks(&stage.acknowledged(ErrorCode::None)), (1, vec![released]));
        assert_eq!(deliveries(&stage.poll()), delivered);
        assert!(matches!(stage.core.poll(stage.net.now), Err(ClientError::Corrupt { .. })));
        stage.net.run(&mut stage.core);
        assert!(stage.net.next_of(ApiKey::ShareFetch).is_none(), "the partition has no pause");
    }
}

#[test]
fn ranges_that_no_broker_can_mean_cause_no_panic() {
    for ranges in [&[(0, 2, 1), (2, 3, 1)][..], &[(i64::MIN, 0, 1)], &[(2, 1, 1)]] {
        let mut stage = Stage::joined(Implicit);
        stage.fetched(row(&[batch(0, &["a", "b", "c"])], ranges));
        assert!(matches!(stage.core.poll(stage.net.now), Err(ClientError::Protocol { .. })), "{ranges:?}");
    }
    let mut stage = Stage::joined(Implicit);
    stage.fetched(row(&[batch(0, &["a"])], &[(0, i64::MAX, 1)]));
    assert_eq!(acks(&stage.acknowledged(ErrorCode::None)), (1, vec![(1, i64::MAX, 0)]));
}

#[test]
fn a_fenced_member_joins_again_and_can_still_acknowledge_its_records() {
    let mut stage = Stage::joined(Implicit);
    stage.fetched(three());
    stage.poll();
    stage.core.subscribe(stage.net.now, &["t"]).expect("subscribed");
    stage.net.run(&mut stage.core);
    assert_eq!(stage.beat(ErrorCode::FencedMemberEpoch), (7, true));
    assert!(stage.core.assignment().is_empty());
    stage.net.pass(&mut stage.core, SECOND / 4);
    assert_eq!(stage.beat(ErrorCode::None), (0, true));
    stage.poll();
    assert_eq!(acks(&stage.fetched(row(&[], &[]))), (1, vec![(0, 2, 1)]));
}

#[test]
fn a_member_that_does_not_poll_leaves_until_its_next_poll() {
    let mut stage = Stage::joined(Implicit);
    stage.fetched(three());
    stage.net.pass(&mut stage.core, 10 * SECOND);
    assert_eq!(stage.beat(ErrorCode::None), (-1, false));
    assert_eq!(stage.poll().len(), 3);
    assert_eq!(stage.beat(ErrorCode::None), (0, true));
}

#[test]
fn leaving_sends_only_explicit_decisions_with_the_end_of_the_session() {
    for (mode, sent) in [(Implicit, vec![]), (Explicit, vec![(1, 1, 1)])] {
        let mut stage = Stage::joined(mode);
        stage.fetched(three());
        let records = stage.poll();
        assert_eq!(stage.core.acknowledge(&records[1], Accept).is_ok(), mode == Explicit);
        stage.core.leave(stage.net.now);
        assert_eq!(acks(&stage.acknowledged(ErrorCode::None)), (-1, sent));
        assert_eq!(stage.beat(ErrorCode::NotCoordinator), (-1, false));
        assert_eq!(stage.committed().len(), 1);
        assert!(stage.core.subscribe(stage.net.now, &["t"]).is_err(), "the coordinator still has the member");
        stage.net.pass(&mut stage.core, SECOND / 4);
        assert_eq!(stage.beat(ErrorCode::None), (-1, false));
        assert!(std::iter::from_fn(|| stage.core.poll_event()).any(|event| matches!(event, ShareEvent::Left)));
    }
}

#[test]
fn a_record_holds_no_memory_of_its_response() {
    let mut stage = Stage::joined(Explicit);
    stage.fetched(row(&[batch(0, &["a", "b"])], &[(0, 1, 1)]));
    let unique: Vec<_> = stage.poll().iter().map(|record| record.value.as_ref().unwrap().is_unique()).collect();
    assert_eq!(unique, [true, true]);
}

#[test]
fn a_lost_lock_is_left_to_the_commit_and_only_a_refusal_ends_the_jobs() {
    for (code, ends) in [
        (ErrorCode::InvalidRecordState, false),
        (ErrorCode::ShareSessionNotFound, false),
        (ErrorCode::InvalidShareSessionEpoch, false),
        (ErrorCode::NotLeaderOrFollower, false),
        (ErrorCode::RequestTimedOut, false),
        (ErrorCode::TopicAuthorizationFailed, true),
    ] {
        let mut stage = Stage::joined(Explicit);
        stage.fetched(row(&[batch(0, &["a"])], &[(0, 0, 1)]));
        let job = stage.core.next_job(stage.net.now).unwrap().unwrap();
        stage.core.decide(job.ticket, Accept);
        stage.acknowledged(code);
        assert_eq!(stage.core.next_job(stage.net.now).is_err(), ends, "{code}");
        stage.core.commit();
        assert_eq!(stage.committed().concat().contains(&Some(code)), !ends, "{code}");
    }
}

#[test]
fn a_failed_job_leaves_its_handler_to_the_next_one() {
    for attempts in [1, 2] {
        let mut stage = Stage::joined(Explicit);
        let config = RunConfig::default().concurrency(1).attempts(attempts);
        let mut scheduler = Scheduler::new(config, Random::new(1));
        let now = stage.net.now;
        stage.core.begin_lending(&config);
        stage.fetched(three());
        for offset in 0..3 {
            stage.core.review_loans(now, &mut scheduler, false);
            stage.core.lend(now, &mut scheduler).unwrap();
            let (task, job) = scheduler.start().unwrap();
            assert_eq!((job.offset, stage.core.room()), (offset, 0));
            if !scheduler.failed(now.instant, task, false) {
                scheduler.rest(task.window, 1);
            }
        }
    }
}
