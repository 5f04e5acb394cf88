//! Tests of the clients that hold for any Kafka cluster. Each starts a Millrace broker, unless
//! `MILLRACE_KAFKA_BOOTSTRAP` has the addresses of a running cluster.

#![allow(clippy::unwrap_used)]

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use millrace_client::admin::{ConfigChange, NewTopic, Resource};
use millrace_client::{
    Acks, Admin, Assignor, ClientConfig, Codec, Consumer, ConsumerConfig, OffsetReset, OffsetSpec, Producer,
    ProducerConfig, ProducerRecord, TopicPartition,
};
use millrace_client::{GroupProtocol, Isolation, KeyUpdate, LatestValues, TransactionConfig, TransactionalProducer};

use crate::common::cluster::Cluster;

/// Returns the bootstrap addresses, a fresh topic name, and the broker if the test has its own.
fn cluster(test: &str) -> (String, String, Option<Cluster>) {
    let topic = format!("{test}-{}", SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_micros());
    if let Ok(bootstrap) = std::env::var("MILLRACE_KAFKA_BOOTSTRAP") {
        return (bootstrap, topic, None);
    }
    let own = Cluster::start(1, &[], &["group.initial.rebalance.delay.ms=0"]);
    (own.bootstrap(), topic, Some(own))
}

async fn within<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(90), future).await.expect("done in time")
}

async fn create(bootstrap: &str, topic: &str, partitions: i32) -> Admin {
    let admin = Admin::connect(ClientConfig::new(bootstrap)).await.unwrap();
    for (_, outcome) in admin.create_topics(&[NewTopic::new(topic, partitions)], false).await.unwrap() {
        outcome.unwrap();
    }
    admin.wait_for_topic(topic, Duration::from_secs(20)).await.unwrap();
    admin
}

async fn send(producer: &Producer, topic: &str, values: impl IntoIterator<Item = String>) {
    let mut deliveries = Vec::new();
    for value in values {
        let record = ProducerRecord::to(topic).key(value.clone()).value(value).header("h", "1");
        deliveries.push(producer.send(record).await.unwrap());
    }
    for delivery in deliveries {
        delivery.await.unwrap();
    }
}

async fn receive(consumer: &Consumer, count: usize) -> BTreeSet<String> {
    let mut received = BTreeSet::new();
    while received.len() < count {
        for record in consumer.poll(Duration::from_secs(5)).await.unwrap() {
            let value = String::from_utf8(record.value.unwrap().to_vec()).unwrap();
            assert!(received.insert(value.clone()), "{value} was read twice");
        }
    }
    received
}

#[tokio::test]
async fn records_are_read_with_every_codec_and_acks() {
    let (bootstrap, topic, _own) = cluster("codecs");
    within(async {
        create(&bootstrap, &topic, 3).await;
        let mut sent = BTreeSet::new();
        for codec in [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
            for acks in [Acks::All, Acks::Leader, Acks::None] {
                let mut config = ProducerConfig::new(&bootstrap);
                config.codec = codec;
                config.acks = acks;
                config.idempotence = acks == Acks::All;
                let producer = Producer::connect(config).await.unwrap();
                let values: Vec<String> = (0..500).map(|n| format!("{codec:?} {acks:?} {n}")).collect();
                send(&producer, &topic, values.clone()).await;
                sent.extend(values);
                // With acks=0, leak the producer instead of closing it. Closing could lose records that have not
                // reached the socket yet.
                if acks != Acks::None {
                    producer.close().await.unwrap();
                } else {
                    producer.partitions(&topic).await.unwrap();
                    std::mem::forget(producer);
                }
            }
        }
        let mut config = ConsumerConfig::new(&bootstrap);
        config.offset_reset = OffsetReset::Earliest;
        let consumer = Consumer::connect(config).await.unwrap();
        consumer.assign(&(0..3).map(|p| TopicPartition::new(topic.as_str(), p)).collect::<Vec<_>>()).unwrap();
        assert_eq!(receive(&consumer, sent.len()).await, sent);
    })
    .await;
}

#[tokio::test]
async fn two_members_share_a_topic_with_each_assignor() {
    let (bootstrap, topic, _own) = cluster("groups");
    within(async {
        create(&bootstrap, &topic, 4).await;
        let producer = Producer::connect(ProducerConfig::new(&bootstrap)).await.unwrap();
        send(&producer, &topic, (0..100).map(|n| n.to_string())).await;
        for assignor in [Assignor::Range, Assignor::RoundRobin, Assignor::CooperativeSticky] {
            let mut config = ConsumerConfig::new(&bootstrap);
            config.group_id = Some(format!("{topic}-{assignor:?}"));
            config.offset_reset = OffsetReset::Earliest;
            config.assignors = vec![assignor];
            config.heartbeat_interval = Duration::from_millis(200);
            let first = Consumer::connect(config.clone()).await.unwrap();
            first.subscribe(&[&topic]).unwrap();
            assert_eq!(receive(&first, 100).await.len(), 100);
            assert_eq!(first.assignment().len(), 4);
            first.commit().await.unwrap();
            let second = Consumer::connect(config).await.unwrap();
            second.subscribe(&[&topic]).unwrap();
            while first.assignment().len() != 2 || second.assignment().len() != 2 {
                let (a, b) =
                    tokio::join!(first.poll(Duration::from_millis(100)), second.poll(Duration::from_millis(100)));
                assert!(a.unwrap().is_empty() && b.unwrap().is_empty(), "everything was committed");
            }
            first.close().await.unwrap();
            while second.assignment().len() != 4 {
                second.poll(Duration::from_millis(100)).await.unwrap();
            }
            second.close().await.unwrap();
        }
    })
    .await;
}

#[tokio::test]
async fn topics_are_created_changed_and_deleted() {
    let (bootstrap, topic, _own) = cluster("admin");
    within(async {
        let admin = create(&bootstrap, &topic, 2).await;
        let again = admin.create_topics(&[NewTopic::new(topic.as_str(), 2)], false).await.unwrap();
        assert!(again[0].1.is_err(), "the topic exists");
        for (_, outcome) in admin.create_partitions(&[(&topic, 3)], false).await.unwrap() {
            outcome.unwrap();
        }
        let resource = Resource::Topic(topic.clone());
        let change = ConfigChange::Set("retention.ms".to_owned(), "12345678".to_owned());
        for (_, outcome) in admin.alter_configs(&[(resource.clone(), vec![change])], false).await.unwrap() {
            outcome.unwrap();
        }
        // A Kafka broker learns of the change after its controller has answered.
        let retention = loop {
            let configs = admin.describe_configs(std::slice::from_ref(&resource)).await.unwrap().remove(0).1.unwrap();
            if let Some(set) = configs.into_iter().find(|config| config.name == "retention.ms" && !config.is_default) {
                break set;
            }
        };
        assert_eq!(retention.value.as_deref(), Some("12345678"));
        assert!(admin.list_topics().await.unwrap().iter().any(|listed| listed.name == topic));
        for (_, outcome) in admin.delete_topics(&[&topic]).await.unwrap() {
            outcome.unwrap();
        }
    })
    .await;
}

#[tokio::test]
async fn offsets_are_looked_up_committed_and_deleted() {
    let (bootstrap, topic, _own) = cluster("offsets");
    within(async {
        let admin = create(&bootstrap, &topic, 1).await;
        let producer = Producer::connect(ProducerConfig::new(&bootstrap)).await.unwrap();
        for n in 0..10 {
            let record = ProducerRecord::to(topic.as_str()).timestamp(1_700_000_000_000 + n * 1000).value("v");
            drop(producer.send(record).await.unwrap());
        }
        producer.close().await.unwrap();
        let partition = TopicPartition::new(topic.as_str(), 0);
        for (spec, expected) in [
            (OffsetSpec::Earliest, 0),
            (OffsetSpec::Latest, 10),
            (OffsetSpec::Timestamp(1_700_000_003_500), 4),
            (OffsetSpec::Timestamp(1_800_000_000_000), -1),
        ] {
            let found = admin.offsets(&BTreeMap::from([(partition.clone(), spec)])).await.unwrap().remove(0).1.unwrap();
            assert_eq!(found.offset, expected, "{spec:?}");
        }
        let deleted = admin.delete_records(&BTreeMap::from([(partition.clone(), 3)])).await.unwrap();
        assert_eq!(deleted[0].1, Ok(3));
        let group = format!("{topic}-group");
        let offsets = BTreeMap::from([(partition.clone(), 5.into())]);
        for (_, outcome) in admin.alter_group_offsets(&group, &offsets).await.unwrap() {
            outcome.unwrap();
        }
        assert_eq!(admin.group_offsets(&group).await.unwrap()[&partition].offset, 5);
        assert!(admin.list_groups().await.unwrap().iter().any(|listed| listed.group == group));
        assert_eq!(admin.describe_groups(&[&group]).await.unwrap()[0].1.as_ref().unwrap().state, "Empty");
        for (_, outcome) in admin.delete_group_offsets(&group, std::slice::from_ref(&partition)).await.unwrap() {
            outcome.unwrap();
        }
        assert!(!admin.group_offsets(&group).await.unwrap().contains_key(&partition));
    })
    .await;
}

async fn transactional(bootstrap: &str, id: &str, force_v1: bool) -> TransactionalProducer {
    let mut transactions = TransactionConfig::new(id);
    transactions.force_v1 = force_v1;
    TransactionalProducer::connect(ProducerConfig::new(bootstrap), transactions).await.unwrap()
}

/// Begins a transaction with one record, and waits until the record is in the log.
async fn begin_with(producer: &mut TransactionalProducer, topic: &str, value: &str) {
    producer.begin().unwrap();
    let record = ProducerRecord::to(topic).key(value.to_owned()).value(value.to_owned());
    producer.send(record).await.unwrap().await.unwrap();
}

fn reader(bootstrap: &str, group: &str) -> ConsumerConfig {
    let mut config = ConsumerConfig::new(bootstrap);
    config.group_id = Some(group.to_owned());
    config.auto_commit = false;
    config.offset_reset = OffsetReset::Earliest;
    config.isolation = Isolation::ReadCommitted;
    config
}

#[tokio::test]
async fn transactions_commit_abort_and_fence_in_both_versions() {
    for (force_v1, protocol) in [(true, GroupProtocol::Classic), (false, GroupProtocol::consumer())] {
        let (bootstrap, topic, _own) = cluster("transactions");
        within(async {
            create(&bootstrap, &topic, 1).await;
            let mut old = transactional(&bootstrap, &topic, force_v1).await;
            begin_with(&mut old, &topic, "aborted").await;
            old.abort().await.unwrap();
            begin_with(&mut old, &topic, "first").await;
            old.commit().await.unwrap();
            begin_with(&mut old, &topic, "fenced").await;
            let mut new = transactional(&bootstrap, &topic, force_v1).await;
            assert!(old.commit().await.unwrap_err().is_fatal());

            let consumer = Consumer::connect_with(reader(&bootstrap, &topic), protocol).await.unwrap();
            consumer.subscribe(&[&topic]).unwrap();
            for commits in [false, true] {
                assert_eq!(receive(&consumer, 1).await, BTreeSet::from(["first".to_owned()]));
                begin_with(&mut new, &topic, &format!("commits: {commits}")).await;
                new.send_offsets(consumer.group_offsets().unwrap()).await.unwrap();
                if commits { new.commit().await } else { new.abort().await }.unwrap();
                consumer.rewind();
            }
            assert_eq!(receive(&consumer, 1).await, BTreeSet::from(["commits: true".to_owned()]));
            new.close().await.unwrap();
            consumer.close().await.unwrap();
        })
        .await;
    }
}

#[tokio::test]
async fn members_of_the_consumer_protocol_share_the_topics_of_a_pattern() {
    let (bootstrap, topic, _own) = cluster("pattern");
    within(async {
        create(&bootstrap, &topic, 4).await;
        let producer = Producer::connect(ProducerConfig::new(&bootstrap)).await.unwrap();
        send(&producer, &topic, (0..100).map(|n| n.to_string())).await;
        let member = async || {
            let member = Consumer::connect_with(reader(&bootstrap, &topic), GroupProtocol::consumer()).await.unwrap();
            member.subscribe_pattern(&format!("{topic}.*")).unwrap();
            member
        };
        let first = member().await;
        receive(&first, 100).await;
        first.commit().await.unwrap();
        let second = member().await;
        while first.assignment().len() != 2 || second.assignment().len() != 2 {
            let (a, b) = tokio::join!(first.poll(Duration::from_millis(100)), second.poll(Duration::from_millis(100)));
            assert!(a.unwrap().is_empty() && b.unwrap().is_empty(), "everything was committed");
        }
        first.close().await.unwrap();
        while second.assignment().len() != 4 {
            second.poll(Duration::from_millis(100)).await.unwrap();
        }
    })
    .await;
}

#[tokio::test]
async fn the_latest_values_come_once_and_changes_follow() {
    let (bootstrap, topic, _own) = cluster("latest");
    within(async {
        create(&bootstrap, &topic, 3).await;
        let mut producer = transactional(&bootstrap, &topic, false).await;
        let mut write = async |writes: &[(&'static str, Option<&'static str>)]| {
            producer.begin().unwrap();
            for (key, value) in writes {
                let record = ProducerRecord { value: value.map(Into::into), ..ProducerRecord::to(&*topic).key(*key) };
                drop(producer.send(record).await.unwrap());
            }
            producer.commit().await.unwrap();
        };
        write(&[("a", Some("1")), ("b", Some("2")), ("a", Some("3")), ("b", None)]).await;
        // A commit is answered before its markers are written, so its records become visible later.
        let consumer = Consumer::connect(reader(&bootstrap, &topic)).await.unwrap();
        consumer.assign(&[0, 1, 2].map(|partition| TopicPartition::new(&*topic, partition))).unwrap();
        let mut visible = 0;
        while visible < 4 {
            visible += consumer.poll(Duration::from_secs(5)).await.unwrap().len();
        }
        // The partitions end with transaction markers, which the reader has to pass without getting a record.
        let mut values = LatestValues::connect(ConsumerConfig::new(&bootstrap), &topic, 1 << 20).await.unwrap();
        assert!(matches!(values.next().await, Ok(KeyUpdate::Value(record)) if record.value_text() == "3"));
        assert_eq!(values.next().await, Ok(KeyUpdate::CaughtUp));
        write(&[("a", None)]).await;
        assert!(matches!(values.next().await, Ok(KeyUpdate::Deleted(record)) if record.key_text() == "a"));
        assert!(LatestValues::connect(ConsumerConfig::new(&bootstrap), "no-such-topic", 1).await.is_err());
    })
    .await;
}
