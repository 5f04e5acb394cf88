//! Tests of the store's client in virtual time: stamps, outcomes, leases, and waits for locks.

use std::time::Duration;

use kafka_protocol::messages::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use kafka_protocol::messages::{ApiKey, InitProducerIdResponse, ProduceResponse, RequestKind, ResponseKind};
use millrace_protocol::conditional::{ABSENT, Condition, Query, TAG, Unmet};
use millrace_types::ErrorCode;

use super::*;
use crate::ClientError;
use crate::core::testing::{Net, Sent};
use crate::core::{Machine, Random};
use crate::record::{Batch, Batches};

const MILLI: Duration = Duration::from_millis(1);

struct Rig {
    net: Net,
    core: StoreCore,
    ids: i64,
}

impl Rig {
    fn new() -> Self {
        let core = StoreCore::new(StoreConfig::new("x:7001", "t"), Random::new(1)).expect("valid");
        Self { net: Net::new(&[("t", &[(1, 1)])]), core, ids: 0 }
    }

    /// Lets time pass, hands out producer ids from 1 on, and returns the next Produce request.
    fn poll(&mut self, ms: u32) -> Option<Sent> {
        self.net.pass(&mut self.core, ms * MILLI);
        while let Some(sent) = self.net.next_of(ApiKey::InitProducerId) {
            self.ids += 1;
            let response = InitProducerIdResponse::default().with_producer_id(self.ids.into()).with_producer_epoch(0);
            self.net.answer(&mut self.core, &sent, ResponseKind::InitProducerId(response));
        }
        self.net.run(&mut self.core);
        self.net.next_of(ApiKey::Produce)
    }

    fn sent(&mut self, ms: u32) -> Sent {
        self.poll(ms).expect("an attempt")
    }

    fn put_if(&mut self, revision: Offset) -> Sent {
        self.core.write(self.net.now, &[Write::put("k", "v").if_revision(revision)]).expect("begun");
        self.sent(0)
    }

    fn acquire(&mut self, timeout_ms: u32) -> CallId {
        self.core.acquire(self.net.now, LockConfig::new("l", "me", 3000 * MILLI), timeout_ms * MILLI).expect("begun")
    }

    /// Responds, and returns the result of the call that has ended.
    fn answer(&mut self, sent: &Sent, row: PartitionProduceResponse) -> Option<Result<Reply>> {
        let topics = vec![TopicProduceResponse::default().with_partition_responses(vec![row])];
        self.net.answer(&mut self.core, sent, ResponseKind::Produce(ProduceResponse::default().with_responses(topics)));
        self.net.run(&mut self.core);
        self.core.poll_event().map(|event| event.result)
    }

    fn error(&mut self, sent: &Sent, row: PartitionProduceResponse) -> ClientError {
        self.answer(sent, row).expect("ended").expect_err("failed")
    }

    fn grant(&mut self, sent: &Sent, offset: Offset) -> Grant {
        let Some(Ok(Reply::Granted(grant))) = self.answer(sent, written(offset)) else { panic!("no grant") };
        grant
    }

    /// Breaks the connection of an attempt, and returns the next one.
    fn lose(&mut self, sent: &Sent) -> Sent {
        self.net.cut(&mut self.core, sent.connection);
        self.sent(300)
    }
}

fn written(offset: Offset) -> PartitionProduceResponse {
    PartitionProduceResponse::default().with_base_offset(offset)
}

fn failed(code: ErrorCode) -> PartitionProduceResponse {
    written(-1).with_error_code(code.code())
}

fn refused(expected: Offset, found: Offset) -> PartitionProduceResponse {
    let unmet = Unmet { record: 0, condition: Condition::KeyOffset, expected, found };
    failed(ErrorCode::InvalidRecord).with_unknown_tagged_field(TAG, unmet.encode())
}

fn batch(sent: &Sent) -> Batch {
    let RequestKind::Produce(request) = &sent.request else { panic!("{sent:?}") };
    let data = &request.topic_data[0].partition_data[0];
    assert!(data.unknown_tagged_fields.contains_key(&TAG), "each write demands the setting");
    Batches::new(data.records.clone().expect("records")).next().expect("one").expect("whole")
}

fn stamp(sent: &Sent) -> (i64, i16, i32) {
    let header = batch(sent).header;
    (header.producer_id, header.producer_epoch, header.base_sequence)
}

fn headers(sent: &Sent) -> String {
    let record = batch(sent).records(1 << 20).expect("records").next().expect("one").expect("whole");
    let pairs = record.headers.into_iter().map(|one| (one.key, one.value.expect("a value")));
    pairs.map(|(key, value)| format!("{}={} ", key.replace("millrace.", ""), value.escape_ascii())).collect()
}

#[test]
fn concurrent_writes_have_their_own_ids_and_only_success_uses_a_sequence() {
    let mut rig = Rig::new();
    for _ in 0..2 {
        rig.core.write(rig.net.now, &[Write::put("a", "1"), Write::delete("b")]).expect("begun");
    }
    let first = rig.sent(0);
    let second = rig.sent(0);
    assert_eq!((stamp(&first), stamp(&second)), ((1, 0, 0), (2, 0, 0)));
    assert_eq!(rig.answer(&first, written(4)), Some(Ok(Reply::Written(4))));
    assert_eq!(stamp(&rig.put_if(4)), (1, 0, 2));
    assert_eq!(rig.error(&second, refused(ABSENT, 4)).unmet().map(|unmet| unmet.found), Some(4));
    assert_eq!(stamp(&rig.put_if(4)), (2, 0, 0));
}

#[test]
fn a_refusal_after_a_lost_attempt_is_certain_only_if_that_attempt_must_fail_too() {
    let others = [ErrorCode::PolicyViolation, ErrorCode::TopicAuthorizationFailed].map(|code| (failed(code), false));
    let unmet = [(3, 5, true), (3, ABSENT, true), (ABSENT, 5, false), (9, 5, false), (9, ABSENT, false)];
    let unmet = unmet.map(|(expected, found, is_certain)| (refused(expected, found), is_certain));
    for (row, is_certain) in unmet.into_iter().chain(others) {
        let mut rig = Rig::new();
        let sent = rig.put_if(ABSENT);
        rig.answer(&sent, written(3));
        let first = rig.put_if(3);
        let second = rig.lose(&first);
        assert_eq!(stamp(&first), stamp(&second));
        let error = rig.error(&second, row);
        assert_eq!((error.unmet().is_some(), error.possibly_written()), (is_certain, !is_certain), "{error}");
        assert_eq!(stamp(&rig.put_if(3)), (1, 1, 0), "the next write must not pass for a duplicate");
    }
}

#[test]
fn a_new_leader_ends_the_backoff_and_decides_an_answered_attempt() {
    let mut rig = Rig::new();
    let first = rig.put_if(ABSENT);
    let mut moved = failed(ErrorCode::NotLeaderOrFollower);
    moved.current_leader.leader_id = 2.into();
    moved.current_leader.leader_epoch = 2;
    assert_eq!(rig.answer(&first, moved), None);
    let second = rig.sent(0);
    assert_eq!((second.port, stamp(&second)), (9002, stamp(&first)));
    assert!(rig.error(&second, refused(ABSENT, 5)).unmet().is_some());
}

#[test]
fn a_silent_leader_is_left_also_by_an_attempt_that_waits() {
    let mut rig = Rig::new();
    rig.acquire(60_000);
    let first = rig.sent(0);
    rig.net.stopped = vec![9001];
    rig.net.topics[0].1 = vec![(2, 2)];
    assert!(rig.poll(1400).is_none(), "the wait is no silence");
    let second = rig.sent(200);
    assert_eq!((second.port, stamp(&second)), (9002, stamp(&first)));
}

#[test]
fn a_refused_stamp_is_replaced_unless_it_may_be_in_the_log() {
    let mut rig = Rig::new();
    let first = rig.put_if(3);
    assert_eq!(rig.answer(&first, failed(ErrorCode::OutOfOrderSequenceNumber)), None);
    let second = rig.sent(200);
    let third = rig.lose(&second);
    assert_eq!(stamp(&third), (2, 0, 0));
    assert!(rig.error(&third, failed(ErrorCode::UnknownProducerId)).possibly_written());
}

#[test]
fn a_timeout_is_unknown_only_after_an_attempt() {
    let mut rig = Rig::new();
    rig.core.cluster.config.api_timeout = 400 * MILLI;
    rig.put_if(3);
    // This call gets no producer id.
    rig.core.write(rig.net.now, &[Write::delete("k")]).expect("begun");
    rig.net.pass(&mut rig.core, 400 * MILLI);
    let ends = std::iter::from_fn(|| rig.core.poll_event()?.result.err());
    assert_eq!(ends.map(|error| error.possibly_written()).collect::<Vec<_>>(), [true, false]);
    assert_eq!(rig.core.stamps.iter().map(|stamp| stamp.epoch).collect::<Vec<_>>(), [1]);
}

#[test]
fn a_lease_counts_from_the_first_attempt_that_can_have_been_written() {
    let mut rig = Rig::new();
    rig.acquire(60_000);
    let first = rig.sent(0);
    assert_eq!(headers(&first), "expected.key.offset=-1 lease.ms=3000 wait.ms=1000 ");
    rig.poll(1000);
    rig.answer(&first, refused(ABSENT, 2));
    let second = rig.sent(0);
    let since = rig.net.now.instant;
    let third = rig.lose(&second);
    rig.poll(1000);
    // The second attempt can still arrive, and the fourth is then its duplicate.
    rig.answer(&third, refused(ABSENT, 2));
    let fourth = rig.sent(0);
    let grant = rig.grant(&fourth, 7);
    assert_eq!((grant.renew_at(), grant.held_until()), (since.after(1000 * MILLI), since.after(2850 * MILLI)));

    rig.core.renew(rig.net.now, &grant).expect("begun");
    let first = rig.sent(0);
    let since = rig.net.now.instant;
    let second = rig.lose(&first);
    assert_eq!(headers(&second), "fence=7:l lease.ms=3000 ");
    let renewed = rig.grant(&second, 9);
    assert_eq!((renewed.token, renewed.held_until()), (7, since.after(2850 * MILLI)));
}

#[test]
fn a_waiting_attempt_holds_up_no_other_call_and_a_renewal_goes_first() {
    let mut rig = Rig::new();
    rig.acquire(60_000);
    rig.acquire(60_000);
    let first = rig.sent(0);
    let second = rig.sent(0);
    let write = rig.put_if(3);
    assert!(
        first.connection != second.connection && ![first.connection, second.connection].contains(&write.connection)
    );
    let grant = rig.grant(&first, 7);
    while rig.core.read(rig.net.now, Query::key("k".into())).is_ok() {}
    rig.core.renew(rig.net.now, &grant).expect("it has room of its own");
    assert_eq!(rig.sent(0).connection, write.connection);
    assert_eq!(rig.net.sent.len(), 62, "64 requests are in flight");
}

#[test]
fn a_leader_that_refuses_at_once_is_asked_with_a_backoff_until_the_timeout_ends() {
    let mut rig = Rig::new();
    rig.acquire(1000);
    let mut results = Vec::new();
    for _ in 0..200 {
        results.extend(rig.poll(10).map(|sent| rig.answer(&sent, refused(ABSENT, 2))));
    }
    assert!(
        matches!(&results[..], [None, None, None, None, Some(Err(error))] if error.unmet().is_some()),
        "{results:?}"
    );
}

#[test]
fn a_cancelled_call_is_not_repeated_and_releases_its_lock() {
    let mut rig = Rig::new();
    let calls = [rig.acquire(60_000), rig.acquire(60_000)];
    let winner = rig.sent(0);
    let loser = rig.sent(0);
    calls.into_iter().for_each(|call| rig.core.cancel(call));
    assert_eq!((rig.answer(&winner, written(7)), rig.answer(&loser, refused(ABSENT, 7))), (None, None));
    let release = rig.sent(0);
    assert_eq!((headers(&release).as_str(), stamp(&release).2), ("fence=7:l ", 1));
    assert_eq!(rig.answer(&release, written(8)), None);
    assert!(rig.poll(5000).is_none() && rig.core.calls.is_empty());
}

#[test]
fn a_topic_that_is_created_again_is_another_store() {
    let mut rig = Rig::new();
    let sent = rig.put_if(3);
    rig.net.recreated += 1;
    rig.poll(200);
    assert_eq!(rig.error(&sent, failed(ErrorCode::UnknownTopicId)), ClientError::KV_STORE_REPLACED);
}
