//! Tests of the tokio clients against an in-memory broker, over real sockets.

#![allow(clippy::unwrap_used, clippy::expect_used)]

mod addresses;
mod first_attempts;
mod guide;
mod recipes;
mod statistics;
mod trouble;

use std::collections::BTreeSet;
use std::future::Future;
use std::time::Duration;

use futures_util::{FutureExt, StreamExt, pin_mut};
use millrace_client::{
    Admin, ClientConfig, ClientError, Codec, Consumer, ConsumerConfig, OffsetReset, Producer, ProducerConfig,
    ProducerRecord, TopicPartition,
};
use millrace_fake::Server;

/// Fails the test if `future` hangs.
async fn within<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(30), future).await.expect("done in time")
}

async fn until(is_reached: impl Fn() -> bool) {
    within(async {
        while !is_reached() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    })
    .await;
}

fn partitions() -> Vec<TopicPartition> {
    (0..Server::PARTITIONS).map(|partition| TopicPartition::new("t", partition)).collect()
}

async fn send(producer: &Producer, values: impl IntoIterator<Item = String>) {
    let mut deliveries = Vec::new();
    for value in values {
        deliveries.push(producer.send(ProducerRecord::to("t").key(value.clone()).value(value)).await.unwrap());
    }
    for delivery in deliveries {
        delivery.await.unwrap();
    }
}

fn from_the_start(broker: &Server) -> ConsumerConfig {
    let mut config = ConsumerConfig::new(&broker.bootstrap());
    config.offset_reset = OffsetReset::Earliest;
    config
}

#[tokio::test]
async fn a_broker_without_the_api_has_no_streams_group() {
    within(async {
        let broker = Server::start();
        let admin = Admin::connect(ClientConfig::new(&broker.bootstrap())).await.unwrap();
        assert!(admin.describe_streams_group("g").await.unwrap().is_none());
    })
    .await;
}

#[tokio::test]
async fn produced_records_are_consumed_with_every_codec() {
    within(async {
        let broker = Server::start();
        let mut sent = BTreeSet::new();
        for codec in [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
            let mut config = ProducerConfig::new(&broker.bootstrap());
            config.codec = codec;
            config.idempotence = false;
            let producer = Producer::connect(config).await.unwrap();
            let values: Vec<String> = (0..200).map(|n| format!("{codec:?} {n}")).collect();
            send(&producer, values.clone()).await;
            sent.extend(values);
            producer.close().await.unwrap();
        }
        let consumer = Consumer::connect(from_the_start(&broker)).await.unwrap();
        consumer.assign(&partitions()).unwrap();
        let stream = consumer.stream();
        pin_mut!(stream);
        let mut received = BTreeSet::new();
        while received.len() < sent.len() {
            let record = stream.next().await.unwrap().unwrap();
            let value = String::from_utf8(record.value.unwrap().to_vec()).unwrap();
            assert!(received.insert(value.clone()), "{value} was read twice");
        }
        assert_eq!(received, sent);
    })
    .await;
}

#[tokio::test]
async fn a_lost_response_duplicates_no_record() {
    within(async {
        let broker = Server::start();
        let producer = Producer::connect(ProducerConfig::new(&broker.bootstrap())).await.unwrap();
        for round in 0..5 {
            broker.with(|kafka| {
                kafka.loses_next_produce = true;
                kafka.forgets_batches = true;
            });
            send(&producer, (0..20).map(|n| format!("{round}-{n}"))).await;
        }
        assert_eq!(broker.records("t"), 100);
    })
    .await;
}

#[tokio::test]
async fn send_waits_while_the_buffer_is_full() {
    within(async {
        let broker = Server::start();
        broker.with(|kafka| kafka.holds_produce = true);
        let mut config = ProducerConfig::new(&broker.bootstrap());
        config.buffer_memory = 8192;
        config.batch_size = 2048;
        config.max_request_size = 4096;
        let producer = Producer::connect(config).await.unwrap();
        producer.partitions("t").await.unwrap();
        let record = ProducerRecord::to("t").partition(0).value(vec![1u8; 1000]);
        let mut accepted = 0;
        let refused = loop {
            match producer.try_send(&record) {
                Ok(_) => accepted += 1,
                Err(error) => break error,
            }
        };
        assert_eq!((refused, accepted), (ClientError::BufferFull, 7));
        let waiting = producer.send(record);
        pin_mut!(waiting);
        assert!(waiting.as_mut().now_or_never().is_none(), "the buffer is full");
        broker.with(|kafka| kafka.holds_produce = false);
        waiting.await.unwrap().await.unwrap();
        producer.flush().await.unwrap();
        assert_eq!((broker.records("t"), producer.buffered_bytes()), (8, 0));
    })
    .await;
}

#[tokio::test]
async fn a_group_continues_from_its_committed_offsets() {
    within(async {
        let broker = Server::start();
        let producer = Producer::connect(ProducerConfig::new(&broker.bootstrap())).await.unwrap();
        send(&producer, (0..10).map(|n| format!("first {n}"))).await;
        for (round, expected) in [("first", 10), ("second", 5)] {
            let mut config = from_the_start(&broker);
            config.group_id = Some("g".to_owned());
            let consumer = Consumer::connect(config).await.unwrap();
            consumer.subscribe(&["t"]).unwrap();
            let mut received = 0;
            while received < expected {
                for record in consumer.poll(Duration::from_secs(5)).await.unwrap() {
                    assert!(record.value.unwrap().starts_with(round.as_bytes()));
                    received += 1;
                }
            }
            assert_eq!(consumer.assignment(), partitions());
            consumer.close().await.unwrap();
            send(&producer, (0..5).map(|n| format!("second {n}"))).await;
        }
    })
    .await;
}

#[tokio::test]
async fn records_that_a_stream_has_not_returned_are_neither_committed_nor_lost() {
    within(async {
        let broker = Server::start();
        let producer = Producer::connect(ProducerConfig::new(&broker.bootstrap())).await.unwrap();
        send(&producer, (0..30).map(|n| n.to_string())).await;
        let mut received = BTreeSet::new();
        for _ in 0..3 {
            let mut config = from_the_start(&broker);
            config.group_id = Some("g".to_owned());
            let consumer = Consumer::connect(config).await.unwrap();
            consumer.subscribe(&["t"]).unwrap();
            for _ in 0..2 {
                let taken = consumer.stream().take(5).map(|record| record.unwrap().value.unwrap());
                received.extend(taken.collect::<Vec<_>>().await);
            }
            consumer.close().await.unwrap();
        }
        assert_eq!(received.len(), 30);
    })
    .await;
}

#[tokio::test]
async fn a_time_out_may_be_infinite() {
    within(async {
        let broker = Server::start();
        let producer = Producer::connect(ProducerConfig::new(&broker.bootstrap())).await.unwrap();
        send(&producer, ["a".to_owned()]).await;
        let mut config = from_the_start(&broker);
        config.group_id = Some("g".to_owned());
        config.max_poll_interval = Duration::MAX;
        let consumer = Consumer::connect(config).await.unwrap();
        consumer.subscribe(&["t"]).unwrap();
        assert_eq!(consumer.poll(Duration::MAX).await.unwrap().len(), 1);
        consumer.close().await.unwrap();
    })
    .await;
}

#[tokio::test]
async fn a_poll_that_waits_longer_than_max_poll_interval_stays_in_the_group() {
    within(async {
        let broker = Server::start();
        let mut config = from_the_start(&broker);
        config.group_id = Some("g".to_owned());
        config.max_poll_interval = Duration::from_millis(900);
        config.fetch_max_wait = Duration::from_millis(50);
        let consumer = Consumer::connect(config).await.unwrap();
        consumer.subscribe(&["t"]).unwrap();
        assert!(consumer.poll(Duration::from_millis(2_500)).await.unwrap().is_empty());
        assert_eq!(consumer.assignment(), partitions());
        consumer.close().await.unwrap();
    })
    .await;
}

#[tokio::test]
async fn the_error_contains_the_address_of_an_unreachable_cluster() {
    within(async {
        // Bind a port and release it at once, to get an address on which nothing listens.
        let port = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
        let mut config = ClientConfig::new(&format!("127.0.0.1:{port}"));
        config.api_timeout = Duration::from_millis(300);
        config.request_timeout = Duration::from_millis(300);
        let error = Admin::connect(config).await.unwrap().list_topics().await.unwrap_err();
        assert!(error.is_retriable() && error.to_string().contains(&port.to_string()), "{error}");
    })
    .await;
}

#[tokio::test]
async fn a_closed_client_returns_closed() {
    within(async {
        let broker = Server::start();
        let producer = Producer::connect(ProducerConfig::new(&broker.bootstrap())).await.unwrap();
        let clone = producer.clone();
        producer.close().await.unwrap();
        assert_eq!(clone.send(ProducerRecord::to("t")).await.unwrap_err(), ClientError::Closed);
        let consumer = Consumer::connect(from_the_start(&broker)).await.unwrap();
        let stream = consumer.stream();
        pin_mut!(stream);
        consumer.close().await.unwrap();
        assert!(stream.next().await.is_none(), "the stream ends");
    })
    .await;
}

#[test]
fn the_readme_has_the_example_of_the_documentation() {
    let readme = include_str!("../../README.md");
    let root = include_str!("../../src/lib.rs");
    let example = root.split("//! ```\n").find(|block| block.contains("async fn main")).unwrap();
    let lines = example.lines().map(|line| line.strip_prefix("//! ").unwrap_or_default());
    let shown: Vec<&str> = lines.filter(|line| !line.trim_start().starts_with("# ")).collect();
    assert!(shown.len() > 10 && readme.contains(&shown.join("\n")), "{shown:#?}");
    let excerpt = include_str!("../../../README.md").split("```rust\n").nth(1).unwrap().split("```").next().unwrap();
    // The excerpt makes its settings in its first line.
    assert!(excerpt.lines().skip(1).all(|line| shown.iter().any(|whole| whole.trim() == line)), "{excerpt}");
}
