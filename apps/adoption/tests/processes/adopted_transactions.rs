//! A sink that commits after its own checkpoint, as Flink's does, moves to another cluster.

use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{EndTxnRequest, FindCoordinatorRequest, InitProducerIdRequest, ProduceRequest};
use millrace_protocol::{BatchBuilder, Codec};
use millrace_types::ErrorCode;

use crate::common::shell::start;
use crate::common::{Broker, text, until};

const RETRIED: [ErrorCode; 3] =
    [ErrorCode::NotCoordinator, ErrorCode::CoordinatorLoadInProgress, ErrorCode::ConcurrentTransactions];

fn checkpoint(broker: &Broker, id: &str, value: &str) -> EndTxnRequest {
    checkpoint_in(broker, "out", id, value)
}

/// Writes one record to `topic` in a new transaction, and returns the request that commits it.
pub(crate) fn checkpoint_in(broker: &Broker, topic: &str, id: &str, value: &str) -> EndTxnRequest {
    let mut client = broker.connect();
    let init = InitProducerIdRequest::default().with_transactional_id(Some(text(id).into()));
    let init = init.with_transaction_timeout_ms(900_000);
    let given = until("a producer id", || {
        client.call(&FindCoordinatorRequest::default().with_key_type(1).with_key(text(id)), 1);
        Some(client.call(&init, 1)).filter(|given| given.error_code == 0)
    });
    let now = i64::try_from(std::time::UNIX_EPOCH.elapsed().expect("after 1970").as_millis()).expect("a time");
    let batch = BatchBuilder::new(now, Codec::None).producer(given.producer_id.0, given.producer_epoch, 0);
    let batch = batch.push(None, Some(value.as_bytes())).transactional().build().expect("a batch");
    let rows = vec![PartitionProduceData::default().with_records(Some(batch))];
    let topics = vec![TopicProduceData::default().with_name(text(topic).into()).with_partition_data(rows)];
    let write = ProduceRequest::default().with_transactional_id(Some(text(id).into())).with_topic_data(topics);
    let write = write.with_acks(-1).with_timeout_ms(30_000);
    until("the write", || (client.call(&write, 12).responses[0].partition_responses[0].error_code == 0).then_some(()));
    let commit = EndTxnRequest::default().with_transactional_id(text(id).into()).with_committed(true);
    commit.with_producer_id(given.producer_id).with_producer_epoch(given.producer_epoch)
}

pub(crate) fn answer(broker: &Broker, commit: &EndTxnRequest, version: i16) -> ErrorCode {
    let code = || ErrorCode::from_code(broker.connect().call(commit, version).error_code);
    until("the coordinator", || Some(code()).filter(|code| !RETRIED.contains(code)))
}

#[test]
fn a_forced_promotion_names_the_aborted_transaction_and_lets_its_sink_start() {
    let (_theirs, old, source) = start();
    let (_ours, new, here) = start();
    source.run("topic create out --partitions 1", 0);
    let open = checkpoint(&old, "sink-0-1", "a");
    here.run(&format!("adopt --from {}", source.0), 0);
    until("the mirror", || here.run("topic list", 0).contains("out").then_some(()));
    here.run("adopt verify", 0);
    let told = here.run("adopt promote --all --accept-loss", 0);
    assert!(told.contains("Aborted transactions") && told.contains(&open.producer_id.0.to_string()), "{told}");
    here.run("adopt end", 0);
    let next = checkpoint(&new, "sink-0-2", "b");
    assert_eq!([answer(&new, &open, 2), answer(&new, &next, 2)], [ErrorCode::ProducerFenced, ErrorCode::None]);
}

#[test]
fn a_checkpointed_transaction_commits_after_the_move_and_a_repeated_commit_after_its_end() {
    let (_theirs, old, source) = start();
    let (_ours, new, here) = start();
    source.run("topic create out --partitions 1", 0);
    let saved = [("sink-0-1", "a", 2), ("sink-0-2", "b", 5), ("sink-0-3", "c", 2)].map(|(id, value, version)| {
        let commit = checkpoint(&old, id, value);
        assert_eq!(answer(&old, &commit, version), ErrorCode::None);
        commit
    });
    // The partition has a marker of this producer from the source's coordinator.
    let open = checkpoint(&old, "sink-0-3", "d");
    here.run(&format!("adopt --from {}", source.0), 0);
    until("the mirror", || here.run("topic list", 0).contains("out").then_some(()));
    assert!(here.run("adopt promote --all --still 1s --waive open-transactions", 0).contains("id sink-0-3"));
    assert_eq!(answer(&new, &open, 2), ErrorCode::None);
    let read = "consume out --from-beginning --exit-at-end --read-committed --format %v,";
    until("the marker", || (here.run(read, 0) == "a,b,c,d,").then_some(()));
    here.run("adopt return --all", 0);
    assert_eq!(answer(&old, &open, 2), ErrorCode::InvalidTxnState, "the return has aborted the source's copy");
    assert_eq!(source.run(read, 0), "a,b,c,d,");

    here.run("adopt end", 0);
    let unknown = open.with_transactional_id(text("sink-0-0").into());
    assert_eq!([answer(&new, &saved[0], 2), answer(&new, &saved[1], 5)], [ErrorCode::None; 2]);
    assert_eq!([answer(&new, &saved[2], 2), answer(&new, &unknown, 2)], [ErrorCode::ProducerFenced; 2]);
}
