//! Tests the client's share consumer against a broker.

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_client::Acknowledgement::{Accept, Reject, Release};
use millrace_client::admin::{ConfigChange, NewTopic, Resource};
use millrace_client::{
    AcknowledgementMode, Admin, ClientConfig, Producer, ProducerConfig, ProducerRecord, ShareConfig, ShareConsumer,
    ShareRecord,
};
use tempfile::tempdir;

use crate::common::numbers::runtime;
use crate::common::shell::Shell;
use crate::common::{Broker, DEADLINE};

/// Creates the topic `jobs`, and lets the group `g` read it from its start.
async fn prepare(address: &str) -> Producer {
    let admin = Admin::connect(ClientConfig::new(address)).await.expect("connected");
    admin.create_topics(&[NewTopic::new("jobs", 1)], false).await.expect("answered");
    let earliest = vec![ConfigChange::Set("share.auto.offset.reset".into(), "earliest".into())];
    let outcomes = admin.alter_configs(&[(Resource::Group("g".into()), earliest)], false).await.expect("answered");
    assert!(outcomes.iter().all(|(_, outcome)| outcome.is_ok()), "{outcomes:?}");
    Producer::connect(ProducerConfig::new(address)).await.expect("connected")
}

async fn produce(producer: &Producer, values: &[&'static str]) {
    for value in values {
        producer.send(ProducerRecord::to("jobs").value(*value)).await.expect("accepted").await.expect("written");
    }
}

async fn member(address: &str, mode: AcknowledgementMode) -> ShareConsumer {
    let mut config = ShareConfig::new(address, "g");
    config.acknowledgement_mode = mode;
    config.fetch_max_wait = Duration::from_millis(50);
    let consumer = ShareConsumer::connect(config).await.expect("connected");
    consumer.subscribe(&["jobs"]).expect("subscribed");
    consumer
}

/// Polls, and checks the values and the delivery counts.
async fn poll(consumer: &mut ShareConsumer, expected: &[(&str, i16)]) -> Vec<ShareRecord> {
    let records = consumer.poll(DEADLINE).await.expect("fetched");
    let found: BTreeMap<_, _> = records.iter().map(|record| (record.value_text(), record.delivery_count)).collect();
    assert_eq!(found, expected.iter().map(|(value, count)| ((*value).into(), *count)).collect());
    records
}

#[test]
fn members_of_a_share_group_accept_release_and_reject_records() {
    let directory = tempdir().expect("a directory");
    let broker = Broker::start(directory.path(), &["offsets.topic.num.partitions=1"]);
    let address = broker.address.to_string();
    let run = async {
        let producer = prepare(&address).await;
        produce(&producer, &["a", "b", "c", "d"]).await;
        let mut first = member(&address, AcknowledgementMode::Explicit).await;
        let records = poll(&mut first, &[("a", 1), ("b", 1), ("c", 1), ("d", 1)]).await;
        for (record, decision) in records.iter().zip([Accept, Release, Reject]) {
            first.acknowledge(record, decision).expect("in hand");
        }
        assert_eq!(first.commit().await.expect("open").into_values().collect::<Vec<_>>(), [Ok(())]);

        // The first member still holds `d`, and releases it when it closes.
        let mut second = member(&address, AcknowledgementMode::Implicit).await;
        poll(&mut second, &[("b", 2)]).await;
        first.close().await.expect("closed");
        poll(&mut second, &[("d", 2)]).await;
        produce(&producer, &["e"]).await;
        poll(&mut second, &[("e", 1)]).await;
        second.close().await.expect("the polls have accepted their predecessors' records");

        let mut third = member(&address, AcknowledgementMode::Implicit).await;
        poll(&mut third, &[("e", 2)]).await;
        assert_eq!(third.commit().await.expect("open").into_values().collect::<Vec<_>>(), [Ok(())]);
        assert_eq!(third.unsubscribe().await, Ok(BTreeMap::new()));
        produce(&producer, &["f"]).await;
        third.subscribe(&["jobs"]).expect("subscribed");
        poll(&mut third, &[("f", 1)]).await;
    };
    runtime().block_on(async { tokio::time::timeout(DEADLINE, run).await }).expect("the test ends");
}

#[test]
fn a_command_creates_a_share_group_at_an_offset_and_moves_it() {
    let directory = tempdir().expect("a directory");
    let broker = Broker::start(directory.path(), &["offsets.topic.num.partitions=1"]);
    let shell = Shell(broker.address.to_string());
    runtime().block_on(async { produce(&prepare(&shell.0).await, &["a", "b", "c"]).await });
    let reads = |expected: &[(&str, i16)]| {
        runtime().block_on(async {
            let mut consumer = member(&shell.0, AcknowledgementMode::Implicit).await;
            poll(&mut consumer, expected).await;
            consumer.commit().await.expect("open");
            consumer.close().await.expect("closed");
        });
    };
    shell.run("group reset-offsets g --topic jobs --to-offset 2 --share", 0);
    reads(&[("c", 1)]);
    assert_eq!(shell.run("group reset-offsets g --shift-by -2", 0), "jobs-0: 3 -> 1\n");
    reads(&[("b", 1), ("c", 1)]);
    let mistaken = shell.run("group reset-offsets g --to-offset 1700000000000 --dry-run", 0);
    assert!(mistaken.contains("looks like a time"), "{mistaken}");
}
