//! Produces records at a fixed rate, and measures their latencies and the gaps between their acknowledgements.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use millrace_client::{Delivery, Producer, ProducerConfig, ProducerRecord};
use millrace_driver::clock;
use millrace_driver::error::BenchError;
use millrace_driver::stats::Latencies;
use millrace_driver::stored::Stored;
use millrace_driver::values::Values;
use tokio::sync::mpsc::{Receiver, Sender, channel};
use tokio::time::{MissedTickBehavior, interval};

use super::Failover;

/// The capacity of the queue of unacknowledged records, chosen to be larger than a trial needs.
const UNACKNOWLEDGED: usize = 1 << 20;

/// The acknowledgements so far.
#[derive(Debug, Default)]
struct Acknowledged {
    /// Number of records that were acknowledged or have failed.
    count: u64,
    /// Time when a record was last acknowledged.
    last_ns: u64,
    /// The longest time in which no record was acknowledged.
    longest_ns: u64,
    /// Number of records that the client has failed to deliver.
    failed: u64,
    /// The latencies by the phase in which the records were sent.
    latencies: BTreeMap<&'static str, Latencies>,
}

/// A record that awaits its acknowledgement.
struct Pending {
    delivery: Delivery,
    sent_ns: u64,
    phase: Option<&'static str>,
}

/// The state that the producer's thread shares with the trials.
#[derive(Debug, Default)]
struct Progress {
    acknowledged: Mutex<Acknowledged>,
    changed: Condvar,
    phase: Mutex<Option<&'static str>>,
    sent: AtomicU64,
    stop: AtomicBool,
}

/// The record counts of a producer that has stopped.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Totals {
    /// The number of records sent, including those that failed.
    pub(crate) sent: u64,
    /// The number of records that the client has failed to deliver.
    pub(crate) failed: u64,
}

/// A producer on a thread of its own.
#[derive(Debug)]
pub(crate) struct Load {
    progress: Arc<Progress>,
    thread: JoinHandle<Result<(), BenchError>>,
}

impl Load {
    /// Starts to send copies of `record` with new values of its size, `rate` per second. Returns once the first
    /// `rate` records have been acknowledged.
    pub(crate) fn start(config: ProducerConfig, record: ProducerRecord, rate: u64) -> Result<Self, BenchError> {
        let progress = Arc::<Progress>::default();
        let written = Arc::clone(&progress);
        let thread = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
            let runtime = runtime.map_err(|_| BenchError::Worker)?;
            runtime.block_on(produce(config, record, rate, written))
        });
        let load = Self { progress, thread };
        load.await_acknowledged(rate, super::TIMEOUT)?;
        Ok(load)
    }

    /// Starts a new measurement of the longest gap between acknowledgements. Returns the number of records sent so far.
    pub(crate) fn begin(&self) -> u64 {
        let mut acknowledged = self.lock();
        acknowledged.longest_ns = 0;
        self.progress.sent.load(Ordering::Acquire)
    }

    /// The longest gap between acknowledgements since [`Load::begin`]. The time since the last acknowledgement counts
    /// as a gap too.
    pub(crate) fn longest(&self) -> Duration {
        let acknowledged = self.lock();
        let current = clock::now_ns().saturating_sub(acknowledged.last_ns);
        Duration::from_nanos(acknowledged.longest_ns.max(current))
    }

    /// Counts the records that are sent from now on for `phase`, however late they are acknowledged.
    pub(super) fn enter(&self, phase: Option<&'static str>) {
        *self.progress.phase.lock().unwrap_or_else(PoisonError::into_inner) = phase;
    }

    /// The latencies of the records of `phase` that were acknowledged or have failed.
    pub(super) fn latencies(&self, phase: &str) -> Latencies {
        self.lock().latencies.get(phase).cloned().unwrap_or_default()
    }

    /// Waits until the first `count` records sent have been acknowledged or have failed. Times out after `timeout`.
    pub(super) fn await_acknowledged(&self, count: u64, timeout: Duration) -> Result<(), BenchError> {
        let lacking = |acknowledged: &mut Acknowledged| acknowledged.count < count && !self.thread.is_finished();
        let waited = self.progress.changed.wait_timeout_while(self.lock(), timeout, lacking);
        let (acknowledged, _) = waited.unwrap_or_else(PoisonError::into_inner);
        if acknowledged.count >= count {
            return Ok(());
        }
        let what = format!("{} of {count} acknowledgements", acknowledged.count);
        Err(BenchError::Timeout { what, seconds: timeout.as_secs() })
    }

    /// Stops the producer once all its records are acknowledged or have failed.
    pub(crate) fn finish(self) -> Result<Totals, BenchError> {
        self.progress.stop.store(true, Ordering::Release);
        self.thread.join().map_err(|_| BenchError::Worker)??;
        let acknowledged = self.progress.acknowledged.lock().unwrap_or_else(PoisonError::into_inner);
        Ok(Totals { sent: acknowledged.count, failed: acknowledged.failed })
    }

    /// Stops the only producer of a new topic, and fails unless the topic has each record.
    pub(crate) fn finish_stored(self, bootstrap: &str, topic: &str) -> Result<(), BenchError> {
        let sent = self.finish()?.sent;
        Stored::from_start(bootstrap, topic).require(sent..=sent)
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Acknowledged> {
        self.progress.acknowledged.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The producer's settings.
pub(super) fn producer_config(options: &Failover) -> Result<ProducerConfig, BenchError> {
    let mut config = ProducerConfig::new(&options.bootstrap);
    config.linger = Duration::ZERO;
    config.client.request_timeout = options.request_timeout;
    config.client.connect_timeout = options.request_timeout;
    config.client.retry_backoff = options.retry_backoff;
    config.client.retry_backoff_max = options.retry_backoff;
    config.client.reconnect_backoff = options.retry_backoff;
    config.client.reconnect_backoff_max = options.retry_backoff.max(Duration::from_millis(100));
    config.validate()?;
    Ok(config)
}

async fn produce(
    config: ProducerConfig,
    record: ProducerRecord,
    rate: u64,
    progress: Arc<Progress>,
) -> Result<(), BenchError> {
    let producer = Producer::connect(config).await?;
    let (deliveries, outcomes) = channel(UNACKNOWLEDGED);
    let (sent, ()) = tokio::join!(send(&producer, &record, rate, deliveries, &progress), collect(outcomes, &progress));
    sent
}

async fn send(
    producer: &Producer,
    record: &ProducerRecord,
    rate: u64,
    deliveries: Sender<Pending>,
    progress: &Progress,
) -> Result<(), BenchError> {
    let mut tick = interval(Duration::from_nanos(1_000_000_000 / rate.max(1)).max(Duration::from_nanos(1)));
    tick.set_missed_tick_behavior(MissedTickBehavior::Burst);
    let mut values = Values::new(1);
    let size = record.value.as_ref().map_or(0, bytes::Bytes::len);
    while !progress.stop.load(Ordering::Acquire) {
        let sent_ns = clock::next_due(&mut tick).await;
        let phase = *progress.phase.lock().unwrap_or_else(PoisonError::into_inner);
        let delivery = producer.send(record.clone().value(values.value(size))).await?;
        progress.sent.fetch_add(1, Ordering::AcqRel);
        if deliveries.send(Pending { delivery, sent_ns, phase }).await.is_err() {
            break;
        }
    }
    producer.flush().await?;
    Ok(())
}

async fn collect(mut outcomes: Receiver<Pending>, progress: &Progress) {
    while let Some(Pending { delivery, sent_ns, phase }) = outcomes.recv().await {
        let outcome = delivery.await;
        let now = clock::now_ns();
        let mut acknowledged = progress.acknowledged.lock().unwrap_or_else(PoisonError::into_inner);
        if outcome.is_err() {
            acknowledged.failed += 1;
        }
        if let Some(phase) = phase {
            acknowledged.latencies.entry(phase).or_default().record_ns(now.saturating_sub(sent_ns));
        }
        let before = if acknowledged.count == 0 { now } else { acknowledged.last_ns };
        acknowledged.longest_ns = acknowledged.longest_ns.max(now.saturating_sub(before));
        acknowledged.last_ns = if outcome.is_ok() { now } else { before };
        acknowledged.count += 1;
        drop(acknowledged);
        progress.changed.notify_all();
    }
}
