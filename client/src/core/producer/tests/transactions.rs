//! Tests of transactions in both versions of the protocol.

use std::collections::BTreeMap;

use super::*;
use crate::config::TransactionConfig;
use crate::model::{GroupOffsets, TopicPartition};

struct Fixture {
    net: Net,
    core: ProducerCore,
}

impl Fixture {
    /// A producer with id 7 and epoch 3 and an open transaction, on a cluster with this `transaction.version`.
    fn open(version: i16, force_v1: bool) -> Self {
        let mut net = Net::new(&[("t", &[(2, 1), (2, 1)])]);
        net.transaction_version = version;
        let transactions = TransactionConfig { force_v1, ..TransactionConfig::new("g") };
        let mut core = ProducerCore::transactional(config(), transactions, Random::new(1)).expect("valid");
        assert!(core.begin_transaction().is_err(), "not initialized");
        core.init_transactions().expect("usable");
        let mut fixture = Self { net, core };
        fixture.init((-1, -1), 3);
        assert!(fixture.core.append(fixture.net.now, &ProducerRecord::to("t")).is_err(), "no transaction is open");
        fixture.core.begin_transaction().expect("ready");
        assert_eq!(fixture.core.append(fixture.net.now, &ProducerRecord::to("t")), Ok(None));
        fixture.net.run(&mut fixture.core);
        fixture
    }

    /// Returns the only pending request, which must be of `api`.
    fn only(&mut self, api: ApiKey) -> Sent {
        self.net.pass(&mut self.core, 300 * MILLI);
        let sent = self.net.next_of(api).unwrap_or_else(|| panic!("no {api:?} in {:?}", self.net.sent));
        assert!(self.net.sent.is_empty(), "{:?}", self.net.sent);
        sent
    }

    fn answer(&mut self, sent: &Sent, response: ResponseKind) {
        self.net.answer(&mut self.core, sent, response);
        self.net.run(&mut self.core);
    }

    fn init(&mut self, expected: (i64, i16), epoch: i16) {
        let sent = self.only(ApiKey::InitProducerId);
        let RequestKind::InitProducerId(request) = &sent.request else { panic!() };
        assert_eq!((request.producer_id.0, request.producer_epoch), expected);
        let response = InitProducerIdResponse::default().with_producer_id(7.into()).with_producer_epoch(epoch);
        self.answer(&sent, ResponseKind::InitProducerId(response));
    }

    fn add(&mut self, code: ErrorCode) {
        use m::add_partitions_to_txn_response::{AddPartitionsToTxnPartitionResult, AddPartitionsToTxnTopicResult};
        let sent = self.only(ApiKey::AddPartitionsToTxn);
        let row = AddPartitionsToTxnPartitionResult::default().with_partition_error_code(code.code());
        let topic = AddPartitionsToTxnTopicResult::default().with_results_by_partition(vec![row]);
        let response = m::AddPartitionsToTxnResponse::default().with_results_by_topic_v3_and_below(vec![topic]);
        self.answer(&sent, ResponseKind::AddPartitionsToTxn(response));
    }

    fn produce(&mut self, code: ErrorCode) -> Sent {
        let sent = self.only(ApiKey::Produce);
        self.answer(&sent, reply(&sent, code, 0));
        sent
    }

    fn commit_offsets(&mut self, code: ErrorCode) -> Sent {
        use m::txn_offset_commit_response::{TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic};
        let sent = self.only(ApiKey::TxnOffsetCommit);
        let row = TxnOffsetCommitResponsePartition::default().with_error_code(code.code());
        let topic = TxnOffsetCommitResponseTopic::default().with_partitions(vec![row]);
        let response = m::TxnOffsetCommitResponse::default().with_topics(vec![topic]);
        self.answer(&sent, ResponseKind::TxnOffsetCommit(response));
        sent
    }

    /// Answers EndTxn, from version 5 on with the next epoch. Returns the request's version.
    fn end(&mut self, committed: bool, code: ErrorCode) -> i16 {
        let sent = self.only(ApiKey::EndTxn);
        let RequestKind::EndTxn(request) = &sent.request else { panic!() };
        assert_eq!(request.committed, committed);
        let mut response = m::EndTxnResponse::default().with_error_code(code.code());
        if sent.version >= 5 {
            response = response.with_producer_id(7.into()).with_producer_epoch(request.producer_epoch + 1);
        }
        self.answer(&sent, ResponseKind::EndTxn(response));
        sent.version
    }

    fn send(&mut self, value: &str) {
        send(&mut self.core, &self.net, 0, value);
    }

    fn state(&self) -> TransactionState {
        self.core.transaction_state()
    }
}

fn offsets() -> GroupOffsets {
    GroupOffsets::new("g", BTreeMap::from([(TopicPartition::new("in", 0), 5.into())]))
}

#[test]
fn version_1_adds_partitions_and_groups_first_and_keeps_its_epoch() {
    for (version, force_v1) in [(0, false), (1, false), (2, true)] {
        let mut fixture = Fixture::open(version, force_v1);
        fixture.send("a");
        fixture.add(ErrorCode::ConcurrentTransactions);
        fixture.add(ErrorCode::None);
        let sent = fixture.produce(ErrorCode::None);
        assert_eq!((sent.version, stamps(&sent)), (11, vec![(7, 3, 0)]));
        assert!(batches(&sent)[0].1.header.is_transactional());
        fixture.core.send_offsets(offsets()).expect("open");
        fixture.core.commit_transaction().expect("open");
        let sent = fixture.only(ApiKey::AddOffsetsToTxn);
        fixture.answer(&sent, ResponseKind::AddOffsetsToTxn(Default::default()));
        assert_eq!(fixture.commit_offsets(ErrorCode::None).version, 4);
        assert_eq!(fixture.end(true, ErrorCode::None), 4);
        fixture.core.begin_transaction().expect("ready");
        fixture.send("b");
        fixture.add(ErrorCode::None);
        assert_eq!(stamps(&fixture.produce(ErrorCode::None)), [(7, 3, 1)]);
    }
}

#[test]
fn version_2_adds_nothing_and_takes_a_new_epoch_from_each_end() {
    let mut fixture = Fixture::open(2, false);
    fixture.send("a");
    fixture.produce(ErrorCode::ConcurrentTransactions);
    assert_eq!(fixture.produce(ErrorCode::None).version, 13);
    fixture.core.send_offsets(offsets()).expect("open");
    assert_eq!(fixture.commit_offsets(ErrorCode::None).version, 5);
    fixture.core.commit_transaction().expect("open");
    assert_eq!(fixture.end(true, ErrorCode::None), 5);
    fixture.core.begin_transaction().expect("ready");
    fixture.send("b");
    assert_eq!(stamps(&fixture.produce(ErrorCode::None)), [(7, 4, 0)]);
}

#[test]
fn a_commit_waits_for_its_records_and_cannot_become_an_abort() {
    let mut fixture = Fixture::open(2, false);
    fixture.send("a");
    fixture.core.commit_transaction().expect("open");
    fixture.produce(ErrorCode::None);
    let lost = fixture.only(ApiKey::EndTxn);
    fixture.net.cut(&mut fixture.core, lost.connection);
    assert!(fixture.core.abort_transaction().is_err(), "the commit may have succeeded");
    fixture.net.coordinator = 2;
    fixture.end(true, ErrorCode::None);
    assert_eq!(fixture.core.commit_transaction(), Ok(()), "a repeated commit reports the outcome");
    assert!(fixture.core.abort_transaction().is_err());
}

#[test]
fn a_failed_record_prevents_the_commit_and_the_abort_brings_a_new_epoch() {
    for code in [ErrorCode::InvalidProducerEpoch, ErrorCode::UnknownProducerId, ErrorCode::OutOfOrderSequenceNumber] {
        for version in [1, 2] {
            let mut fixture = Fixture::open(version, false);
            fixture.send("a");
            fixture.core.commit_transaction().expect("open");
            if version == 1 {
                fixture.add(ErrorCode::None);
            }
            fixture.produce(code);
            let error = fixture.core.commit_transaction().expect_err("a record has failed");
            assert!(error.is_abortable() && !error.is_fatal() && error.code() == Some(code), "{error}");
            fixture.core.abort_transaction().expect("abortable");
            fixture.end(false, ErrorCode::None);
            if version == 1 {
                assert_eq!(fixture.state(), TransactionState::Aborting);
                fixture.init((7, 3), 4);
            }
            fixture.core.begin_transaction().expect("ready");
            fixture.send("b");
            if version == 1 {
                fixture.add(ErrorCode::None);
            }
            assert_eq!(stamps(&fixture.produce(ErrorCode::None)), [(7, 4, 0)]);
        }
    }
}

#[test]
fn an_abort_waits_for_the_batch_in_flight_and_fails_the_others() {
    let mut fixture = Fixture::open(2, false);
    fixture.send("a");
    let sent = fixture.only(ApiKey::Produce);
    fixture.send("b");
    fixture.core.abort_transaction().expect("open");
    fixture.net.pass(&mut fixture.core, 100 * MILLI);
    assert!(fixture.net.sent.is_empty());
    fixture.answer(&sent, reply(&sent, ErrorCode::NotLeaderOrFollower, -1));
    fixture.end(false, ErrorCode::None);
    assert_eq!(outcomes(&mut fixture.core).iter().filter(|(_, result)| result.is_err()).count(), 2);
    assert_eq!((fixture.state(), fixture.core.buffered_bytes()), (TransactionState::Ready, 0));
}

#[test]
fn an_empty_transaction_needs_no_request() {
    let mut fixture = Fixture::open(1, false);
    fixture.core.commit_transaction().expect("open");
    fixture.net.run(&mut fixture.core);
    assert!(fixture.state() == TransactionState::Ready && fixture.net.sent.is_empty());
}

#[test]
fn a_transaction_that_never_reached_the_coordinator_is_aborted_by_a_new_epoch() {
    let mut fixture = Fixture::open(1, false);
    fixture.send("a");
    let lost = fixture.only(ApiKey::AddPartitionsToTxn);
    fixture.core.abort_transaction().expect("open");
    fixture.net.cut(&mut fixture.core, lost.connection);
    fixture.end(false, ErrorCode::InvalidTxnState);
    fixture.init((7, 3), 4);
    assert_eq!(fixture.state(), TransactionState::Ready);
}

#[test]
fn offsets_of_a_former_member_make_the_transaction_abortable() {
    let mut fixture = Fixture::open(2, false);
    fixture.core.send_offsets(offsets()).expect("open");
    fixture.core.commit_transaction().expect("open");
    fixture.commit_offsets(ErrorCode::NotCoordinator);
    fixture.commit_offsets(ErrorCode::IllegalGeneration);
    assert!(matches!(fixture.state(), TransactionState::MustAbort(_)));
    fixture.core.abort_transaction().expect("abortable");
    fixture.end(false, ErrorCode::None);
    assert_eq!(fixture.state(), TransactionState::Ready);
}

#[test]
fn a_fenced_producer_fails_for_good() {
    let mut fixture = Fixture::open(1, false);
    fixture.send("a");
    fixture.add(ErrorCode::ProducerFenced);
    assert!(outcomes(&mut fixture.core)[0].1.as_ref().is_err_and(ClientError::is_fatal));
    let error = fixture.core.abort_transaction().expect_err("fenced");
    assert!(error.is_fatal() && !error.is_abortable() && error.code() == Some(ErrorCode::ProducerFenced));
}

#[test]
fn a_group_and_a_transactional_id_of_one_name_have_their_own_coordinators() {
    let mut fixture = Fixture::open(2, false);
    fixture.net.coordinator = 2;
    fixture.core.send_offsets(offsets()).expect("open");
    assert_eq!(fixture.commit_offsets(ErrorCode::None).port, 9002);
    fixture.core.commit_transaction().expect("open");
    assert_eq!(fixture.only(ApiKey::EndTxn).port, 9001);
}
