//! Uses the client as Rust services do: by streams, `select!`, concurrent handlers and shutdown. Each test starts its own
//! brokers, unless `MILLRACE_KAFKA_BOOTSTRAP` has the addresses of a running cluster with the timers of [`SETTINGS`].

#![allow(clippy::unwrap_used)]

mod batches;
mod closing;
mod command;
mod examples;
mod jobs;
mod producing;
mod reading;
mod recreation;
mod running;
mod seeded;

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use futures_util::{FutureExt, StreamExt};
use millrace_client::admin::NewTopic;
use millrace_client::*;
use tokio::time::{sleep, timeout};

use crate::common::cluster::Cluster;

const SETTINGS: [&str; 11] = [
    "group.initial.rebalance.delay.ms=0",
    "group.min.session.timeout.ms=500",
    "group.consumer.min.heartbeat.interval.ms=100",
    "group.consumer.heartbeat.interval.ms=100",
    "group.consumer.min.session.timeout.ms=1000",
    "group.consumer.session.timeout.ms=8000",
    "group.consumer.assignment.interval.ms=0",
    "group.share.min.heartbeat.interval.ms=100",
    "group.share.heartbeat.interval.ms=100",
    "group.share.min.record.lock.duration.ms=1000",
    "offsets.topic.num.partitions=2",
];

/// The three ways in which a group rebalances.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Eager,
    Cooperative,
    Incremental,
}

const KINDS: [Kind; 3] = [Kind::Eager, Kind::Cooperative, Kind::Incremental];

/// A topic, and a group of the same name.
#[derive(Clone)]
struct Stage {
    bootstrap: String,
    name: String,
    kind: Kind,
    admin: Arc<Admin>,
    own: Option<Arc<Mutex<Cluster>>>,
}

const fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

/// Fails the test if `future` hangs.
async fn within<T>(future: impl Future<Output = T>) -> T {
    timeout(Duration::from_secs(120), future).await.expect("done in time")
}

/// Waits until `is_reached` holds.
async fn until(mut is_reached: impl AsyncFnMut() -> bool) {
    within(async {
        while !is_reached().await {
            sleep(ms(20)).await;
        }
    })
    .await;
}

/// Polls `future` once, and cancels it.
fn cancel<T>(future: impl Future<Output = T>) {
    assert!(future.now_or_never().is_none(), "the call has to wait");
}

fn number(record: &ConsumerRecord) -> u64 {
    record.value_text().trim().parse().unwrap()
}

impl Stage {
    async fn start(brokers: usize) -> Self {
        let replicas = format!("default.replication.factor={brokers}");
        let settings = [&SETTINGS[..], &["transaction.state.log.num.partitions=2", &replicas]].concat();
        let other = std::env::var("MILLRACE_KAFKA_BOOTSTRAP").ok();
        let own = other.is_none().then(|| Cluster::start(brokers, &[], &settings));
        let bootstrap = other.or_else(|| own.as_ref().map(Cluster::bootstrap)).unwrap();
        let admin = Arc::new(Admin::connect(ClientConfig::new(&bootstrap)).await.unwrap());
        Self { bootstrap, name: String::new(), kind: Kind::Eager, admin, own: own.map(|own| Arc::new(Mutex::new(own))) }
    }

    /// One broker, and a topic with the numbers below `count`.
    async fn with(partitions: i32, count: u64) -> Self {
        Self::start(1).await.topic(Kind::Eager, partitions, count).await
    }

    /// A further topic and group on the same brokers.
    async fn topic(&self, kind: Kind, partitions: i32, count: u64) -> Self {
        let name = format!("t{}", SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_nanos());
        let stage = Self { name, kind, ..self.clone() };
        stage.create(NewTopic::new(&stage.name, partitions)).await;
        stage.write(partitions, 0..count).await;
        stage
    }

    async fn create(&self, topic: NewTopic) {
        let topics = [topic];
        // A deleted topic of that name may still be going.
        until(async || self.admin.create_topics(&topics, false).await.unwrap()[0].1.is_ok()).await;
        self.admin.wait_for_topic(&topics[0].name, ms(60_000)).await.unwrap();
    }

    async fn producer(&self) -> Producer {
        Producer::connect_within(ProducerConfig::new(&self.bootstrap), ms(60_000)).await.unwrap()
    }

    /// The record of 100 bytes for `number`, in one of the first `partitions`.
    fn record(&self, partitions: i32, number: u64) -> ProducerRecord {
        ProducerRecord::to(&*self.name).partition((number % partitions as u64) as i32).value(format!("{number:100}"))
    }

    async fn write(&self, partitions: i32, numbers: Range<u64>) {
        let producer = self.producer().await;
        for number in numbers {
            drop(producer.send(self.record(partitions, number)).await.unwrap());
        }
        producer.close().await.unwrap();
    }

    fn partition(&self, index: i32) -> TopicPartition {
        TopicPartition::new(&*self.name, index)
    }

    fn consumer(&self, change: impl FnOnce(&mut ConsumerConfig)) -> Consumer {
        let mut config = ConsumerConfig::new(&self.bootstrap);
        config.group_id = Some(self.name.clone());
        config.offset_reset = OffsetReset::Earliest;
        config.heartbeat_interval = ms(100);
        config.fetch_max_wait = ms(100);
        config.allow_auto_create_topics = false;
        config.assignors = vec![if self.kind == Kind::Eager { Assignor::Range } else { Assignor::CooperativeSticky }];
        change(&mut config);
        let is_incremental = self.kind == Kind::Incremental && config.group_id.is_some();
        let protocol = if is_incremental { GroupProtocol::consumer() } else { GroupProtocol::Classic };
        Consumer::connect_lazy_with(config, protocol).unwrap()
    }

    fn member(&self, change: impl FnOnce(&mut ConsumerConfig)) -> Consumer {
        let consumer = self.consumer(change);
        consumer.subscribe(&[&self.name]).unwrap();
        consumer
    }

    fn listening(&self, listener: Listener, change: impl FnOnce(&mut ConsumerConfig)) -> (Consumer, Arc<Listener>) {
        let consumer = self.consumer(change);
        let listener = Arc::new(listener);
        consumer.subscribe_with(&[&self.name], listener.clone()).unwrap();
        (consumer, listener)
    }

    async fn committed(&self) -> i64 {
        self.admin.group_offsets(&self.name).await.unwrap().values().map(|it| it.offset).sum()
    }

    async fn transactional(&self, id: usize) -> TransactionalProducer {
        let config = TransactionConfig::new(format!("{}-{id}", self.name));
        let producer = TransactionalProducer::connect_lazy(ProducerConfig::new(&self.bootstrap), config).unwrap();
        producer.init().await.unwrap();
        producer
    }
}

fn manual(config: &mut ConsumerConfig) {
    config.auto_commit = false;
}

async fn poll(consumer: &Consumer, count: usize) -> Vec<ConsumerRecord> {
    let mut records = Vec::new();
    while records.len() < count {
        records.extend(within(consumer.poll(Duration::MAX)).await.unwrap());
    }
    records
}

/// Takes `load` to get ready for new partitions, and commits before it gives partitions up.
#[derive(Default)]
struct Listener {
    load: Duration,
    calls: Mutex<Vec<&'static str>>,
}

impl Listener {
    fn calls(&self) -> Vec<&'static str> {
        self.calls.lock().unwrap().clone()
    }
}

impl RebalanceListener for Listener {
    fn assigned<'a>(&'a self, _: &'a Consumer, _: &'a [TopicPartition]) -> BoxFuture<'a, ()> {
        self.calls.lock().unwrap().push("assigned");
        sleep(self.load).boxed()
    }

    fn revoked<'a>(&'a self, consumer: &'a Consumer, _: &'a [TopicPartition]) -> BoxFuture<'a, ()> {
        self.calls.lock().unwrap().push("revoked");
        consumer.commit().map(drop).boxed()
    }

    fn lost<'a>(&'a self, _: &'a Consumer, _: &'a [TopicPartition]) -> BoxFuture<'a, ()> {
        self.calls.lock().unwrap().push("lost");
        async {}.boxed()
    }
}
