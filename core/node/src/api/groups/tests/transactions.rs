//! Tests of `TxnOffsetCommit`. The test answers in place of both coordinators.

use kafka_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use millrace_cluster::calls::{RoutedAnswer, RoutedCall};
use millrace_coordinator::CommittedTopic;
use millrace_types::{Instant, TopicPartition, TransactionFlow};

use super::*;

const UNKNOWN_TOPIC: i16 = ErrorCode::UnknownTopicOrPartition.code();

fn coordinating() -> GroupApis {
    let mut apis = GroupApis::with_offsets_topic();
    apis.world.finalize();
    let image = apis.world.shared.directory.image();
    let topic = image.topic(CONSUMER_OFFSETS).expect("it is created").id;
    apis.world.start_replica(TopicPartition::new(topic, partition_of(&image, "g").expect("it has partitions")));
    apis.world.run();
    apis
}

/// Commits offsets of an unknown topic and of a known one, and returns the two error codes. The transaction's
/// coordinator answers with `verifications`, in turn. The group's coordinator answers with `written`.
fn commit_in_transaction(
    apis: &mut GroupApis,
    version: i16,
    verifications: &[ErrorCode],
    written: ErrorCode,
) -> Vec<i16> {
    let image = apis.world.shared.directory.image();
    let offsets = |name| {
        let id = image.topic(name).map_or(uuid::Uuid::from_u128(5), |known| known.id.0);
        let offset = TxnOffsetCommitRequestPartition::default().with_committed_offset(42);
        TxnOffsetCommitRequestTopic::default().with_name(topic(name)).with_topic_id(id).with_partitions(vec![offset])
    };
    let request =
        TxnOffsetCommitRequest::default().with_group_id(group("g")).with_topics(vec![offsets("x"), offsets("t")]);
    let mut body = bytes::BytesMut::new();
    kafka_protocol::protocol::Encodable::encode(&request, &mut body, version).unwrap();
    let body = body.freeze();
    let mut verifications = verifications.iter();
    let cx = &mut GroupApis::context(&apis.world, &mut apis.connection, &mut apis.out, version);
    let mut step = Poll::Ready((api(TxnOffsetCommitRequest::KEY).unwrap().handle)(cx, body).unwrap());
    if let Poll::Ready(Step::Wait(mut waiting)) = step {
        step = Poll::Pending;
        while step.is_pending() {
            step = match cx.out.calls.pop() {
                Some((token, Call::Routed(RoutedCall::Verify { flow, .. }))) => {
                    assert_eq!(flow == TransactionFlow::V2, version >= 5);
                    let answer = RoutedAnswer::from(*verifications.next().expect("no more questions"));
                    waiting.resume(cx, Event::Answer { token, answer: Answer::Routed(answer) })
                }
                Some((token, Call::Group(..))) if written != ErrorCode::None => {
                    waiting.resume(cx, Event::Answer { token, answer: Answer::Group(GroupResponse::Failed(written)) })
                }
                Some((token, Call::Group(_, GroupRequest::CommitInTransaction(request)))) => {
                    assert_eq!(request.connection, (version < 5).then_some(cx.connection.serial));
                    assert_eq!(request.knows_group_errors, version >= 6);
                    assert!(request.commit.topics.iter().any(|topic| &*topic.name == "t"));
                    let committed = CommittedTopic { name: "t".into(), partitions: vec![(0, ErrorCode::None)] };
                    waiting.resume(
                        cx,
                        Event::Answer { token, answer: Answer::Group(GroupResponse::Commit(vec![committed])) },
                    )
                }
                None if waiting.deadline() < Instant::NEVER => waiting.resume(cx, Event::Expired),
                other => panic!("{other:?}"),
            }
            .unwrap();
        }
    }
    let Poll::Ready(Step::Reply(frame)) = step else { panic!("a response is due") };
    let response = TxnOffsetCommitResponse::decode(&mut frame.to_bytes(), version).unwrap();
    response.topics.iter().map(|topic| topic.partitions[0].error_code).collect()
}

#[test]
fn a_failed_verification_gets_the_code_that_each_version_understands() {
    use ErrorCode::*;
    let mut apis = coordinating();
    for version in 0..=5 {
        let missing = if version >= 4 { TransactionAbortable } else { InvalidTxnState };
        for (verifications, expected) in [
            (&[None][..], None),
            (&[ConcurrentTransactions, ConcurrentTransactions, None], None),
            (&[ConcurrentTransactions; 10], CoordinatorLoadInProgress),
            (&[NotCoordinator], CoordinatorLoadInProgress),
            (&[ProducerFenced], InvalidProducerEpoch),
            (&[TransactionAbortable], missing),
        ] {
            let codes = commit_in_transaction(&mut apis, version, verifications, None);
            assert_eq!(codes, [UNKNOWN_TOPIC, expected.code()], "version {version} after {verifications:?}");
        }
    }
}

#[test]
fn version_6_names_topics_by_their_ids() {
    let codes = commit_in_transaction(&mut coordinating(), 6, &[ErrorCode::None], ErrorCode::None);
    assert_eq!(codes, [ErrorCode::UnknownTopicId.code(), 0]);
}

#[test]
fn an_open_transaction_of_an_earlier_epoch_is_fatal_in_no_version() {
    use ErrorCode::*;
    let mut apis = coordinating();
    let refusal = millrace_storage::AppendError::EarlierTransactionOpen(7).error_code();
    for (version, expected) in [(3, CoordinatorLoadInProgress), (4, TransactionAbortable)] {
        assert_eq!(commit_in_transaction(&mut apis, version, &[None], refusal), [UNKNOWN_TOPIC, expected.code()]);
    }
}

#[test]
fn a_broker_that_does_not_coordinate_the_group_asks_no_transaction_coordinator() {
    let mut apis = GroupApis::with_offsets_topic();
    apis.world.finalize();
    let codes = commit_in_transaction(&mut apis, 5, &[], ErrorCode::None);
    assert_eq!(codes, [UNKNOWN_TOPIC, ErrorCode::NotCoordinator.code()]);
}

#[test]
fn an_empty_group_id_is_refused_before_a_coordinator_is_asked() {
    let mut world = coordinating().world;
    let offsets = TxnOffsetCommitRequestTopic::default().with_name(topic("t"));
    let offsets = offsets.with_partitions(vec![TxnOffsetCommitRequestPartition::default()]);
    let connection = world.connect();
    let response = world.request(connection, 5, &TxnOffsetCommitRequest::default().with_topics(vec![offsets]));
    assert_eq!(response.topics[0].partitions[0].error_code, ErrorCode::InvalidGroupId.code());
}
