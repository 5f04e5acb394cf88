//! A transactional producer that remembers what it has committed, and checks it with a `read_committed` consumer.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use millrace_client::{
    ClientConfig, Consumer, ConsumerConfig, GroupOffsets, Isolation, OffsetAndMetadata, OffsetReset, ProducerConfig,
    ProducerRecord, TopicPartition, TransactionConfig, TransactionalProducer,
};

use super::DEADLINE;
use super::numbers::{PARTITIONS, TOPIC};

/// Each transaction writes its number to every partition, and commits that number as an offset of the writer's group.
pub struct Writer {
    /// The transactional id, the group id, and the key of the records.
    name: &'static str,
    producer: TransactionalProducer,
    number: i64,
    committed: Vec<i64>,
}

fn retry_quickly(config: &mut ClientConfig) {
    config.reconnect_backoff = Duration::from_millis(10);
    config.retry_backoff = Duration::from_millis(10);
    config.reconnect_backoff_max = Duration::from_millis(50);
    config.retry_backoff_max = Duration::from_millis(50);
}

impl Writer {
    /// Connects a producer. With `force_v1` it uses the transaction protocol from before KIP-890.
    pub async fn connect(bootstrap: &str, name: &'static str, force_v1: bool) -> Self {
        let mut config = ProducerConfig::new(bootstrap);
        let mut transactions = TransactionConfig::new(name);
        retry_quickly(&mut config.client);
        transactions.force_v1 = force_v1;
        let producer = TransactionalProducer::connect(config, transactions).await.expect("initialized");
        Self { name, producer, number: 0, committed: Vec::new() }
    }

    /// Begins a transaction, and waits until its records and its offset are acknowledged.
    pub async fn write(&mut self) {
        self.number += 1;
        self.producer.begin().expect("the previous transaction has ended");
        for partition in 0..PARTITIONS {
            let record = ProducerRecord::to(TOPIC).partition(partition).key(self.name).value(self.number.to_string());
            drop(self.producer.send(record).await.expect("accepted"));
        }
        let offsets = BTreeMap::from([(TopicPartition::new(TOPIC, 0), OffsetAndMetadata::from(self.number))]);
        self.producer.send_offsets(GroupOffsets::new(self.name, offsets)).await.expect("staged");
        self.producer.flush().await.expect("written");
    }

    /// Adds a record for another topic to the open transaction.
    pub async fn write_also(&mut self, topic: &str) {
        let delivery = self.producer.send(ProducerRecord::to(topic).value("x")).await.expect("accepted");
        delivery.await.expect("written");
    }

    /// Commits the transaction. Its markers may still be on their way afterwards.
    pub async fn commit(&mut self) {
        self.producer.commit().await.expect("committed");
        self.committed.push(self.number);
    }

    /// Aborts the transaction.
    pub async fn abort(&mut self) {
        self.producer.abort().await.expect("aborted");
    }

    /// Checks that every partition shows exactly the committed numbers, and that the group has the last one.
    pub async fn check(&self, bootstrap: &str) {
        let mut config = ConsumerConfig::new(bootstrap);
        retry_quickly(&mut config.client);
        config.isolation = Isolation::ReadCommitted;
        config.offset_reset = OffsetReset::Earliest;
        let mut of_group = config.clone();
        of_group.group_id = Some(self.name.to_owned());
        of_group.auto_commit = false;
        let partitions: Vec<_> = (0..PARTITIONS).map(|partition| TopicPartition::new(TOPIC, partition)).collect();
        let member = Consumer::connect(of_group).await.expect("a valid configuration");
        let offsets = member.committed(&partitions).await.expect("stable offsets");
        assert!(offsets.values().map(|at| &at.offset).eq(self.committed.last()), "{}: {offsets:?}", self.name);

        let consumer = Consumer::connect(config).await.expect("a valid configuration");
        consumer.assign(&partitions).expect("not subscribed");
        let mut found: BTreeMap<i32, Vec<i64>> = (0..PARTITIONS).map(|partition| (partition, Vec::new())).collect();
        let began = Instant::now();
        while found.values().any(|numbers| numbers.last() < self.committed.last()) {
            assert!(began.elapsed() < DEADLINE, "{}: a transaction stays open: {found:?}", self.name);
            for record in consumer.poll(Duration::from_secs(1)).await.expect("fetched") {
                let number = std::str::from_utf8(&record.value.expect("a value")).expect("text").parse();
                if record.key.is_some_and(|key| key == self.name) {
                    found.entry(record.partition).or_default().push(number.expect("a number"));
                }
            }
        }
        assert!(found.values().all(|numbers| *numbers == self.committed), "{}: {found:?}", self.name);
    }
}
