//! Tests of transactions in both versions of the protocol.

use std::collections::BTreeMap;

use super::*;
use crate::config::TransactionConfig;
use crate::model::{GroupOffsets, TopicPartition};

struct Scene {
    net: Net,
    core: ProducerCore,
}

impl Scene {
    /// A producer with id 7 and epoch 3 and an open transaction, on a cluster with this `transaction.version`.
    fn open(version: i16, force_v1: bool) -> Self {
        let mut net = Net::new(&[("t", &[(2, 1), (2, 1)])]);
        net.transaction_version = version;
        let transactions = TransactionConfig { force_v1, ..TransactionConfig::new("g") };
        let mut core = ProducerCore::transactional(config(), transactions, Random::new(1)).expect("valid");
        assert!(core.begin_transaction().is_err(), "not initialized");
        core.init_transactions().expect("usable");
        let mut scene = Self { net, core };
        scene.init((-1, -1), 3);
        assert!(scene.core.append(scene.net.now, &ProducerRecord::to("t")).is_err(), "no transaction is open");
        scene.core.begin_transaction().expect("ready");
        assert_eq!(scene.core.append(scene.net.now, &ProducerRecord::to("t")), Ok(None));
        scene.net.run(&mut scene.core);
        scene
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
        let mut scene = Scene::open(version, force_v1);
        scene.send("a");
        scene.add(ErrorCode::ConcurrentTransactions);
        scene.add(ErrorCode::None);
        let sent = scene.produce(ErrorCode::None);
        assert_eq!((sent.version, stamps(&sent)), (11, vec![(7, 3, 0)]));
        assert!(batches(&sent)[0].1.header.is_transactional());
        scene.core.send_offsets(offsets()).expect("open");
        scene.core.commit_transaction().expect("open");
        let sent = scene.only(ApiKey::AddOffsetsToTxn);
        scene.answer(&sent, ResponseKind::AddOffsetsToTxn(Default::default()));
        assert_eq!(scene.commit_offsets(ErrorCode::None).version, 4);
        assert_eq!(scene.end(true, ErrorCode::None), 4);
        scene.core.begin_transaction().expect("ready");
        scene.send("b");
        scene.add(ErrorCode::None);
        assert_eq!(stamps(&scene.produce(ErrorCode::None)), [(7, 3, 1)]);
    }
}

#[test]
fn version_2_adds_nothing_and_takes_a_new_epoch_from_each_end() {
    let mut scene = Scene::open(2, false);
    scene.send("a");
    scene.produce(ErrorCode::ConcurrentTransactions);
    assert_eq!(scene.produce(ErrorCode::None).version, 13);
    scene.core.send_offsets(offsets()).expect("open");
    assert_eq!(scene.commit_offsets(ErrorCode::None).version, 5);
    scene.core.commit_transaction().expect("open");
    assert_eq!(scene.end(true, ErrorCode::None), 5);
    scene.core.begin_transaction().expect("ready");
    scene.send("b");
    assert_eq!(stamps(&scene.produce(ErrorCode::None)), [(7, 4, 0)]);
}

#[test]
fn a_commit_waits_for_its_records_and_cannot_become_an_abort() {
    let mut scene = Scene::open(2, false);
    scene.send("a");
    scene.core.commit_transaction().expect("open");
    scene.produce(ErrorCode::None);
    let lost = scene.only(ApiKey::EndTxn);
    scene.net.cut(&mut scene.core, lost.connection);
    assert!(scene.core.abort_transaction().is_err(), "the commit may have succeeded");
    scene.net.coordinator = 2;
    scene.end(true, ErrorCode::None);
    assert_eq!(scene.core.commit_transaction(), Ok(()), "a repeated commit reports the outcome");
    assert!(scene.core.abort_transaction().is_err());
}

#[test]
fn a_failed_record_prevents_the_commit_and_the_abort_brings_a_new_epoch() {
    for code in [ErrorCode::InvalidProducerEpoch, ErrorCode::UnknownProducerId, ErrorCode::OutOfOrderSequenceNumber] {
        for version in [1, 2] {
            let mut scene = Scene::open(version, false);
            scene.send("a");
            scene.core.commit_transaction().expect("open");
            if version == 1 {
                scene.add(ErrorCode::None);
            }
            scene.produce(code);
            let error = scene.core.commit_transaction().expect_err("a record has failed");
            assert!(error.is_abortable() && !error.is_fatal() && error.code() == Some(code), "{error}");
            scene.core.abort_transaction().expect("abortable");
            scene.end(false, ErrorCode::None);
            if version == 1 {
                assert_eq!(scene.state(), TransactionState::Aborting);
                scene.init((7, 3), 4);
            }
            scene.core.begin_transaction().expect("ready");
            scene.send("b");
            if version == 1 {
                scene.add(ErrorCode::None);
            }
            assert_eq!(stamps(&scene.produce(ErrorCode::None)), [(7, 4, 0)]);
        }
    }
}

#[test]
fn an_abort_waits_for_the_batch_in_flight_and_fails_the_others() {
    let mut scene = Scene::open(2, false);
    scene.send("a");
    let sent = scene.only(ApiKey::Produce);
    scene.send("b");
    scene.core.abort_transaction().expect("open");
    scene.net.pass(&mut scene.core, 100 * MILLI);
    assert!(scene.net.sent.is_empty());
    scene.answer(&sent, reply(&sent, ErrorCode::NotLeaderOrFollower, -1));
    scene.end(false, ErrorCode::None);
    assert_eq!(outcomes(&mut scene.core).iter().filter(|(_, result)| result.is_err()).count(), 2);
    assert_eq!((scene.state(), scene.core.buffered_bytes()), (TransactionState::Ready, 0));
}

#[test]
fn an_empty_transaction_needs_no_request() {
    let mut scene = Scene::open(1, false);
    scene.core.commit_transaction().expect("open");
    scene.net.run(&mut scene.core);
    assert!(scene.state() == TransactionState::Ready && scene.net.sent.is_empty());
}

#[test]
fn a_transaction_that_never_reached_the_coordinator_is_aborted_by_a_new_epoch() {
    let mut scene = Scene::open(1, false);
    scene.send("a");
    let lost = scene.only(ApiKey::AddPartitionsToTxn);
    scene.core.abort_transaction().expect("open");
    scene.net.cut(&mut scene.core, lost.connection);
    scene.end(false, ErrorCode::InvalidTxnState);
    scene.init((7, 3), 4);
    assert_eq!(scene.state(), TransactionState::Ready);
}

#[test]
fn offsets_of_a_former_member_make_the_transaction_abortable() {
    let mut scene = Scene::open(2, false);
    scene.core.send_offsets(offsets()).expect("open");
    scene.core.commit_transaction().expect("open");
    scene.commit_offsets(ErrorCode::NotCoordinator);
    scene.commit_offsets(ErrorCode::IllegalGeneration);
    assert!(matches!(scene.state(), TransactionState::MustAbort(_)));
    scene.core.abort_transaction().expect("abortable");
    scene.end(false, ErrorCode::None);
    assert_eq!(scene.state(), TransactionState::Ready);
}

#[test]
fn a_fenced_producer_fails_for_good() {
    let mut scene = Scene::open(1, false);
    scene.send("a");
    scene.add(ErrorCode::ProducerFenced);
    assert!(outcomes(&mut scene.core)[0].1.as_ref().is_err_and(ClientError::is_fatal));
    let error = scene.core.abort_transaction().expect_err("fenced");
    assert!(error.is_fatal() && !error.is_abortable() && error.code() == Some(ErrorCode::ProducerFenced));
}

#[test]
fn a_group_and_a_transactional_id_of_one_name_have_their_own_coordinators() {
    let mut scene = Scene::open(2, false);
    scene.net.coordinator = 2;
    scene.core.send_offsets(offsets()).expect("open");
    assert_eq!(scene.commit_offsets(ErrorCode::None).port, 9002);
    scene.core.commit_transaction().expect("open");
    assert_eq!(scene.only(ApiKey::EndTxn).port, 9001);
}
