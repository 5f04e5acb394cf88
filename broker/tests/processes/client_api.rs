//! Tests the client's pattern subscriptions, transactional offsets and `LatestValues` against a broker.

use std::time::Duration;

use millrace_client::admin::NewTopic;
use millrace_client::{
    Admin, ClientConfig, ClientError, Consumer, ConsumerConfig, GroupProtocol, KeyUpdate, LatestValues, OffsetReset,
    ProducerConfig, ProducerRecord, TransactionConfig, TransactionalProducer,
};
use tempfile::tempdir;

use crate::common::numbers::runtime;
use crate::common::{Broker, DEADLINE};

/// Runs `test` with the address of a new broker, a client for administration, and a transactional producer.
fn with_broker(test: impl AsyncFnOnce(&str, Admin, TransactionalProducer)) {
    let directory = tempdir().expect("a directory");
    let settings = ["offsets.topic.num.partitions=1", "transaction.state.log.num.partitions=1"];
    let broker = Broker::start(directory.path(), &settings);
    let address = broker.address.to_string();
    let run = async {
        let admin = Admin::connect(ClientConfig::new(&address)).await.expect("connected");
        let producer = TransactionalProducer::connect(ProducerConfig::new(&address), TransactionConfig::new("writer"));
        test(&address, admin, producer.await.expect("initialized")).await;
    };
    runtime().block_on(async { tokio::time::timeout(DEADLINE, run).await }).expect("the test ends");
}

async fn create(admin: &Admin, topic: &str) {
    let outcomes = admin.create_topics(&[NewTopic::new(topic, 1)], false).await.expect("answered");
    assert!(outcomes.iter().all(|(_, outcome)| outcome.is_ok()), "{outcomes:?}");
    admin.wait_for_topic(topic, DEADLINE).await.expect("the topic has a leader");
}

/// Begins a transaction and writes these keys and values. A missing value deletes its key.
async fn write(producer: &mut TransactionalProducer, topic: &str, records: &[(&'static str, Option<&'static str>)]) {
    producer.begin().expect("no transaction is open");
    for (key, value) in records {
        let record = ProducerRecord { value: value.map(Into::into), ..ProducerRecord::to(topic).key(*key) };
        producer.send(record).await.expect("accepted").await.expect("written");
    }
}

#[test]
fn a_member_with_a_pattern_commits_its_offsets_in_a_transaction() {
    with_broker(async |address, admin, mut producer| {
        for topic in ["other", "input-1"] {
            create(&admin, topic).await;
            write(&mut producer, topic, &[("a", Some("1"))]).await;
            producer.commit().await.expect("committed");
        }
        let mut config = ConsumerConfig::new(address);
        config.group_id = Some("g".into());
        config.auto_commit = false;
        config.offset_reset = OffsetReset::Earliest;
        config.isolation = millrace_client::Isolation::ReadCommitted;
        let consumer = Consumer::connect_with(config, GroupProtocol::consumer()).await.expect("connected");
        consumer.subscribe_pattern("input-.*").expect("the protocol has patterns");
        while consumer.poll(Duration::from_secs(1)).await.expect("fetched").is_empty() {}
        let assignment = consumer.assignment();
        assert!(assignment.iter().map(|partition| &*partition.topic).eq(["input-1"]), "{assignment:?}");

        producer.begin().expect("no transaction is open");
        producer.send_offsets(consumer.group_offsets().expect("a member")).await.expect("staged");
        producer.commit().await.expect("committed");
        let committed = consumer.committed(&assignment).await.expect("stable offsets");
        assert!(committed.get(&assignment[0]).is_some_and(|at| at.offset > 0), "{committed:?}");
        producer.close().await.expect("closed");
        consumer.close().await.expect("left");
    });
}

#[test]
fn latest_values_are_committed_values_of_one_topic() {
    with_broker(async |address, admin, mut producer| {
        create(&admin, "table").await;
        write(&mut producer, "table", &[("a", Some("1")), ("b", Some("2")), ("a", Some("3")), ("b", None)]).await;
        producer.commit().await.expect("committed");
        // The coordinator admits this transaction only after it has written the marker of the previous one.
        write(&mut producer, "table", &[("a", Some("aborted"))]).await;
        producer.abort().await.expect("aborted");
        let connect = || LatestValues::connect(ConsumerConfig::new(address), "table", 1 << 20);
        let mut following = connect().await.expect("connected");
        assert!(matches!(following.next().await, Ok(KeyUpdate::Value(record)) if record.value_text() == "3"));
        assert_eq!(following.next().await, Ok(KeyUpdate::CaughtUp));
        write(&mut producer, "table", &[("a", None)]).await;
        producer.commit().await.expect("committed");
        assert!(matches!(following.next().await, Ok(KeyUpdate::Deleted(record)) if record.key_text() == "a"));

        admin.delete_topics(&["table"]).await.expect("answered");
        create(&admin, "table").await;
        for _ in 0..2 {
            let error = following.next().await.expect_err("the topic is another one");
            assert!(matches!(error, ClientError::State { reason } if reason.contains("created again")), "{error}");
        }
        assert_eq!(connect().await.expect("connected").next().await, Ok(KeyUpdate::CaughtUp));
    });
}
