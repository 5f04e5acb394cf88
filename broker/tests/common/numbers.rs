//! An idempotent producer that sends numbers, and the check that each of them is in the log once and in order.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use millrace_client::{ConsumerConfig, Delivery, OffsetReset, OffsetSpec, Producer, ProducerConfig};
use millrace_client::{ProducerRecord, Security, TopicPartition};

use super::DEADLINE;

/// The topic that the test producer writes to.
pub const TOPIC: &str = "numbers";
/// The number of partitions of the test topic.
pub const PARTITIONS: i32 = 4;

/// Returns the number in the environment variable `name`, or `default`.
pub fn setting(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |value| value.parse().expect("a number"))
}

/// The producer's results so far: acknowledged records, and any fatal error.
#[derive(Default)]
struct Known {
    /// The number that each acknowledged record carries as its value, keyed by partition and offset.
    acknowledged: BTreeMap<(i32, i64), u64>,
    /// The error that has stopped the producer.
    failed: Option<String>,
}

/// The producer's progress, shared with the test thread that injects faults.
#[derive(Default)]
pub struct Progress {
    known: Mutex<Known>,
    changed: Condvar,
    stop: AtomicBool,
}

impl Progress {
    /// Waits until at least `count` records are acknowledged in total, and returns the actual number.
    pub fn await_acknowledged(&self, count: usize) -> usize {
        let lacking = |known: &mut Known| known.acknowledged.len() < count && known.failed.is_none();
        let known = self.known.lock().expect("no panic");
        let (known, waited) = self.changed.wait_timeout_while(known, DEADLINE, lacking).expect("no panic");
        let found = known.acknowledged.len();
        assert!(known.failed.is_none(), "the producer failed: {:?}", known.failed);
        assert!(!waited.timed_out(), "{found} instead of {count} acknowledged after {DEADLINE:?}");
        found
    }

    fn update(&self, change: impl FnOnce(&mut Known)) {
        change(&mut self.known.lock().expect("no panic"));
        self.changed.notify_all();
    }
}

/// Returns a runtime for clients on the calling thread.
pub fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime")
}

/// Starts a producer thread that sends as fast as possible until it is stopped, and then waits for all
/// acknowledgements. Joining the thread yields the number of records sent.
pub fn produce(bootstrap: &str, progress: &Arc<Progress>) -> JoinHandle<u64> {
    produce_with(bootstrap, &Security::new(), progress)
}

/// Like [`produce`], for a secured listener.
pub fn produce_with(bootstrap: &str, security: &Security, progress: &Arc<Progress>) -> JoinHandle<u64> {
    let mut config = ProducerConfig::new(bootstrap);
    config.linger = Duration::from_millis(1);
    config.batch_size = 8 << 10;
    // Keep the producer's buffer small. Then few records are left over from one injected fault when the next one hits.
    config.buffer_memory = 256 << 10;
    config.delivery_timeout = DEADLINE * 2;
    config.client.reconnect_backoff = Duration::from_millis(10);
    config.client.reconnect_backoff_max = Duration::from_millis(50);
    // A request to a paused broker must time out, and be retried elsewhere, before the test's time limit.
    config.client.request_timeout = Duration::from_secs(2);
    config.client.retry_backoff = Duration::from_millis(10);
    config.client.retry_backoff_max = Duration::from_millis(50);
    let config = security.secure(config);
    let progress = Arc::clone(progress);
    std::thread::spawn(move || {
        let sent = runtime().block_on(async {
            let producer = config.connect().await.expect("a valid configuration");
            let (deliveries, outcomes) = tokio::sync::mpsc::channel(1 << 14);
            let (sent, ()) = tokio::join!(send(&producer, deliveries, &progress), collect(outcomes, &progress));
            sent
        });
        progress.update(|_| ());
        sent
    })
}

async fn send(producer: &Producer, to: tokio::sync::mpsc::Sender<(u64, Delivery)>, progress: &Progress) -> u64 {
    let padding = "x".repeat(400);
    for number in 0u64.. {
        if progress.stop.load(Ordering::Acquire) {
            producer.flush().await.expect("open");
            return number;
        }
        let partition = i32::try_from(number % PARTITIONS.unsigned_abs() as u64).expect("small");
        let length = usize::try_from(number * 37 % 400).expect("small");
        let value = format!("{number} {}", &padding[..length]);
        match producer.send(ProducerRecord::to(TOPIC).partition(partition).value(value)).await {
            Ok(delivery) => to.send((number, delivery)).await.expect("collected"),
            Err(error) => {
                progress.update(|known| known.failed = Some(format!("send of {number}: {error}")));
                return number;
            }
        }
    }
    unreachable!("numbers do not end")
}

async fn collect(mut outcomes: tokio::sync::mpsc::Receiver<(u64, Delivery)>, progress: &Progress) {
    while let Some((number, delivery)) = outcomes.recv().await {
        let outcome = delivery.await;
        progress.update(|known| match outcome {
            Ok(at) => {
                let earlier = known.acknowledged.insert((at.partition, at.offset), number);
                if let Some(earlier) = earlier {
                    known.failed = Some(format!("{earlier} and {number} both at {}-{}", at.partition, at.offset));
                }
            }
            Err(error) => known.failed = Some(format!("delivery of {number}: {error}")),
        });
    }
}

/// Consumes every partition from the beginning to the end, and returns each partition's (offset, number) pairs.
pub fn consume(bootstrap: &str) -> BTreeMap<i32, Vec<(i64, u64)>> {
    consume_with(bootstrap, &Security::new())
}

/// Like [`consume`], for a secured listener.
pub fn consume_with(bootstrap: &str, security: &Security) -> BTreeMap<i32, Vec<(i64, u64)>> {
    let mut config = ConsumerConfig::new(bootstrap);
    config.offset_reset = OffsetReset::Earliest;
    runtime().block_on(async {
        let consumer = security.secure(config).connect().await.expect("a valid configuration");
        let partitions: Vec<_> = (0..PARTITIONS).map(|partition| TopicPartition::new(TOPIC, partition)).collect();
        let latest = partitions.iter().map(|partition| (partition.clone(), OffsetSpec::Latest)).collect();
        let ends = consumer.offsets(&latest).await.expect("the end offsets");
        consumer.assign(&partitions).expect("not subscribed");
        let mut found: BTreeMap<i32, Vec<(i64, u64)>> = (0..PARTITIONS).map(|number| (number, Vec::new())).collect();
        let lacking = |found: &BTreeMap<i32, Vec<(i64, u64)>>| {
            let next = |partition: &TopicPartition| found[&partition.partition].last().map_or(0, |(at, _)| at + 1);
            ends.iter().any(|(partition, end)| next(partition) < end.offset)
        };
        let mut last_record = Instant::now();
        while lacking(&found) {
            let records = consumer.poll(Duration::from_secs(1)).await.expect("fetched");
            let silent = last_record.elapsed();
            assert!(silent < DEADLINE, "no record for {silent:?}, though the ends are {ends:?}");
            if !records.is_empty() {
                last_record = Instant::now();
            }
            for record in records {
                let value = record.value.expect("a value");
                let text = std::str::from_utf8(&value).expect("text");
                let number = text.split(' ').next().expect("a number").parse().expect("a number");
                found.get_mut(&record.partition).expect("assigned").push((record.offset, number));
            }
        }
        found
    })
}

/// Stops the producer and waits for all acknowledgements. Returns the acknowledged numbers by partition and offset, and
/// the number of sent records.
pub fn finish(progress: &Progress, producer: JoinHandle<u64>) -> (BTreeMap<(i32, i64), u64>, u64) {
    progress.stop.store(true, Ordering::Release);
    let begun = Instant::now();
    while !producer.is_finished() {
        assert!(begun.elapsed() < DEADLINE, "the producer still waits for acknowledgements after {DEADLINE:?}");
        let known = progress.known.lock().expect("no panic");
        drop(progress.changed.wait_timeout(known, Duration::from_millis(100)).expect("no panic"));
    }
    let sent = producer.join().expect("no panic");
    let known = std::mem::take(&mut *progress.known.lock().expect("no panic"));
    assert_eq!(known.failed, None);
    assert_eq!(known.acknowledged.len() as u64, sent, "everything that was sent is acknowledged in the end");
    (known.acknowledged, sent)
}

/// Checks that the log has exactly the acknowledged records, without gaps, once each and in order.
pub fn check(found: &BTreeMap<i32, Vec<(i64, u64)>>, acknowledged: &BTreeMap<(i32, i64), u64>, sent: u64) {
    let mut count = 0;
    for (partition, records) in found {
        for ((offset, number), expected) in records.iter().zip(0..) {
            assert_eq!(*offset, expected, "the offsets of partition {partition} have a gap before {number}");
            assert_eq!(
                acknowledged.get(&(*partition, *offset)),
                Some(number),
                "the acknowledged record at {partition}-{offset}, and the one in the log"
            );
        }
        for pair in records.windows(2) {
            assert!(pair[0].1 < pair[1].1, "out of order or doubled in partition {partition}: {pair:?}");
        }
        count += records.len() as u64;
    }
    assert_eq!(count, sent, "records in the log, and records sent");
}
