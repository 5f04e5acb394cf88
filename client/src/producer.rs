//! The producer on tokio.

mod delivery;
mod secured;
mod transactional;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use metrics::Histogram;
use millrace_types::Now;
use tokio::runtime::Handle;
use tokio::sync::{Notify, oneshot};

pub use self::delivery::Delivery;
use self::delivery::{BatchOutcome, Outcome, UnobservedFailure};
pub use self::transactional::TransactionalProducer;
use crate::config::ProducerConfig;
use crate::core::producer::{BatchId, Counts, ProducerCore, ProducerEvent};
use crate::error::{ClientError, Result};
use crate::model::{PartitionDescription, ProducerRecord, RecordMetadata};
use crate::net::{Front, Host};
use crate::security::Secured;
use crate::statistics::{Labels, Level, Series, Total};
use crate::watchdog::Watchdog;

/// The counters, in the order of the fields of [`Counts`].
const TOTALS: [Series; 4] = [
    ("produced_records_total", "Records that a broker has acknowledged"),
    ("produced_bytes_total", "Bytes of the batches that a broker has acknowledged"),
    ("failed_records_total", "Records that were refused, or have timed out"),
    ("retried_batches_total", "Batches that were sent again"),
];
const BUFFERED: Series = ("buffered_bytes", "Bytes of the records that wait for their acknowledgement");
const DELIVERY: Series = ("delivery_seconds", "Time from the first record of a batch to its outcome");

/// The client's state machine, and the application calls that wait for its results.
struct ProducerFront {
    core: ProducerCore,
    batches: BTreeMap<BatchId, Arc<Outcome>>,
    unseen: Arc<UnobservedFailure>,
    totals: [Total; 4],
    buffered: Level,
    delivery: Histogram,
    watchdog: Watchdog,
    /// The number of calls that wait for the metadata of each topic, or for room in the buffer.
    awaited: BTreeMap<Arc<str>, usize>,
    flushes: BTreeMap<u64, oneshot::Sender<()>>,
    changed: Arc<Notify>,
}

impl Front for ProducerFront {
    type Machine = ProducerCore;

    const IS_WATCHED: bool = true;

    fn machine(&mut self) -> &mut ProducerCore {
        &mut self.core
    }

    fn deliver(&mut self, event: ProducerEvent) {
        // `send` fails only if the caller has dropped its future and no longer needs the result.
        match event {
            ProducerEvent::Batch(id, result) => {
                if let Some(waiting) = self.batches.remove(&id) {
                    let parts = self.core.parts(id);
                    let outcome = if parts.is_empty() {
                        BatchOutcome::Whole(result)
                    } else {
                        BatchOutcome::Parts(Arc::from(parts))
                    };
                    self.delivery.record(waiting.created.elapsed());
                    waiting.set(outcome);
                }
            }
            ProducerEvent::Flushed(flush) => {
                if let Some(waiting) = self.flushes.remove(&flush) {
                    let _ignored = waiting.send(());
                }
            }
            ProducerEvent::Changed => self.changed.notify_waiters(),
        }
    }

    fn watch(&mut self, now: Now) {
        self.unseen.report();
        let trouble = self.core.trouble(now.instant, self.awaited.keys().cloned().collect());
        self.watchdog.observe(now.instant, trouble);
    }

    fn lose_runtime(&mut self, now: Now) {
        let reason = "the tokio runtime in which the producer was created has ended";
        self.core.close_with(now, &ClientError::State { reason });
    }

    fn advanced(&mut self, _: Now, _: &Handle) {
        let Counts { records, bytes, failed_records, retries } = self.core.counts;
        let counts = [records, bytes, failed_records, retries];
        self.totals.iter_mut().zip(counts).for_each(|(total, count)| total.set(count));
        self.buffered.set(self.core.buffered_bytes() as f64);
    }
}

impl Drop for ProducerFront {
    fn drop(&mut self) {
        self.batches.values().for_each(|outcome| outcome.set(BatchOutcome::Whole(Err(ClientError::Closed))));
        self.unseen.report();
    }
}

/// Tells the watchdog of a call that waits, for as long as it exists.
struct Awaiting<'a>(&'a Host<ProducerFront>, Arc<str>);

impl<'a> Awaiting<'a> {
    fn new(host: &'a Host<ProducerFront>, topic: &Arc<str>) -> Self {
        host.peek(|front, _| *front.awaited.entry(Arc::clone(topic)).or_default() += 1);
        Self(host, Arc::clone(topic))
    }
}

impl Drop for Awaiting<'_> {
    fn drop(&mut self) {
        self.0.peek(|front, _| match front.awaited.get_mut(&self.1) {
            Some(calls @ 2..) => *calls -= 1,
            _ => drop(front.awaited.remove(&self.1)),
        });
    }
}

/// Sends records. Clones share their connections, their buffer and their producer id. When the last clone is dropped,
/// records that were not sent yet are lost, so call [`Producer::flush`] or [`Producer::close`] first.
#[derive(Clone)]
pub struct Producer {
    host: Arc<Host<ProducerFront>>,
    changed: Arc<Notify>,
    max_block: Duration,
}

impl std::fmt::Debug for Producer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Producer").finish_non_exhaustive()
    }
}

impl Producer {
    /// Creates a producer, and waits up to 2.5 seconds until it has reached the cluster. That is enough for a broker
    /// that is just starting. Must be called inside a tokio runtime.
    ///
    /// [`Producer::connect_within`] takes a custom timeout. [`Producer::connect_lazy`] does not wait.
    ///
    /// For TLS or a login, see [`Security::secure`](crate::Security::secure).
    ///
    /// # Errors
    /// The configuration is invalid, or the cluster cannot be reached. The error says why, for example that the
    /// connection was refused or that the server does not speak the Kafka protocol.
    pub async fn connect(config: ProducerConfig) -> Result<Self> {
        Secured::plain(config).connect().await
    }

    /// Creates a producer, and waits up to `timeout` until it has reached the cluster.
    ///
    /// # Errors
    /// The same errors as [`Producer::connect`].
    pub async fn connect_within(config: ProducerConfig, timeout: Duration) -> Result<Self> {
        Secured::plain(config).connect_within(timeout).await
    }

    /// Creates a producer that connects in the background.
    ///
    /// While the cluster is unreachable, `send` waits up to `max_block`, and buffered records wait up to
    /// `delivery_timeout`. Must be called inside a tokio runtime.
    ///
    /// # Errors
    /// The configuration is invalid. If no broker can be reached, the first record fails with that error.
    pub fn connect_lazy(config: ProducerConfig) -> Result<Self> {
        Secured::plain(config).connect_lazy()
    }

    fn start(
        core: ProducerCore,
        Secured { config, security, partitioner, creates_topics, .. }: &Secured<ProducerConfig>,
    ) -> Result<Self> {
        let changed = Arc::new(Notify::new());
        let id = &config.client.client_id;
        let labels = Labels::new(id, None);
        let front = ProducerFront {
            core: core.with_partitioner(partitioner.clone()).creating_topics(*creates_topics),
            batches: BTreeMap::new(),
            unseen: Arc::default(),
            totals: TOTALS.map(|name| labels.total(name)),
            buffered: labels.level(BUFFERED),
            delivery: labels.histogram(DELIVERY),
            watchdog: Watchdog::new(format!("producer {id}"), &labels),
            awaited: BTreeMap::new(),
            flushes: BTreeMap::new(),
            changed: Arc::clone(&changed),
        };
        Ok(Self { host: Host::start(front, &config.client, security)?, changed, max_block: config.max_block })
    }

    /// Sends `record`, and waits until the broker has acknowledged it. Concurrent calls share their batches, but a loop
    /// of them waits for each record in turn: use [`Producer::send`] there.
    ///
    /// A call that is cancelled may still write its record.
    ///
    /// # Errors
    /// The errors of [`Producer::send`], or the record was refused or has timed out.
    pub async fn deliver(&self, record: ProducerRecord) -> Result<RecordMetadata> {
        self.send(record).await?.await
    }

    /// Adds `record` to the buffer, and returns a future for its outcome. **The record is not delivered yet**: await that
    /// future too, or call [`Producer::deliver`]. Waits if the topic's metadata is not known yet or the buffer is full.
    ///
    /// Cancel-safe: a call that has not returned has added no record.
    ///
    /// # Errors
    /// The record is invalid, or the wait has taken longer than `max_block`.
    pub async fn send(&self, record: ProducerRecord) -> Result<Delivery> {
        self.send_all(std::slice::from_ref(&record)).await
    }

    /// Sends records of one partition as one batch: all are written, at consecutive offsets, or none. The future has
    /// the offset of the first. A later record without a key or partition follows the first. Cancel-safe like
    /// [`Producer::send`].
    ///
    /// # Errors
    /// The errors of [`Producer::send`], or there is no record, or the records have different partitions.
    pub async fn send_atomic(&self, records: Vec<ProducerRecord>) -> Result<Delivery> {
        self.send_all(&records).await
    }

    async fn send_all(&self, records: &[ProducerRecord]) -> Result<Delivery> {
        // In most cases the record can be appended immediately, which needs no timer.
        match self.append(records) {
            Ok(Some(delivery)) => return Ok(delivery),
            Ok(None) | Err(ClientError::BufferFull) => {}
            Err(error) => return Err(error),
        }
        let _awaiting = records.first().map(|record| Awaiting::new(&self.host, &record.topic));
        let what = |cause| ClientError::timeout("waiting for the topic's metadata or for space in the buffer", cause);
        let waited = tokio::time::timeout(self.max_block, self.append_when_possible(records)).await;
        waited.unwrap_or_else(|_| {
            let cause = self.host.peek(|front, _| front.core.topic_error(&records.first()?.topic));
            match cause {
                Some(cause) => Err(what(Some(cause))),
                // This attempt finds the reason, and its record counts if it succeeds.
                None => self.append(records).map_err(|error| what(Some(error)))?.ok_or_else(|| what(None)),
            }
        })
    }

    async fn append_when_possible(&self, records: &[ProducerRecord]) -> Result<Delivery> {
        loop {
            let changed = self.changed.notified();
            tokio::pin!(changed);
            // Register for notifications before calling the core, so that no change in between is missed.
            changed.as_mut().enable();
            match self.append(records) {
                Ok(Some(delivery)) => return Ok(delivery),
                Ok(None) | Err(ClientError::BufferFull) => {}
                Err(error) => return Err(error),
            }
            // `with` runs the state machine even with an empty closure. That sends the waiting batches and requests the
            // metadata.
            self.host.with(|_, _| ());
            changed.await;
        }
    }

    /// Adds `record` to the buffer like [`Producer::send`], but never waits.
    ///
    /// # Errors
    /// [`ClientError::BufferFull`] if the buffer is full, [`ClientError::State`] if the topic's metadata is not known
    /// yet, and the errors of [`Producer::send`].
    pub fn try_send(&self, record: &ProducerRecord) -> Result<Delivery> {
        let missing = || {
            self.host.with(|_, _| ());
            ClientError::State { reason: "the topic's metadata is not known yet" }
        };
        self.append(std::slice::from_ref(record))?.ok_or_else(missing)
    }

    fn append(&self, records: &[ProducerRecord]) -> Result<Option<Delivery>> {
        let mut front = self.host.locked();
        let now = front.now;
        let appended = front.core.append_atomic(now, records);
        // After a missing permission, the state machine has to run in order to refresh the topic's metadata.
        if appended.as_ref().is_err_and(ClientError::is_unauthorized) {
            front.advance();
        }
        let Some((appended, record)) = appended?.zip(records.first()) else { return Ok(None) };
        let ProducerFront { batches, unseen, .. } = &mut *front;
        let outcome = batches.entry(appended.batch).or_insert_with(|| Outcome::new(record, &appended, unseen));
        let delivery = Delivery::new(outcome, &appended);
        if appended.wake {
            front.advance();
        }
        Ok(Some(delivery))
    }

    /// Sends all buffered records without further delay, and waits until each is acknowledged or has failed.
    ///
    /// Cancel-safe: the records are still sent, and the next flush returns their error.
    ///
    /// # Errors
    /// A record has failed since the last flush, and its [`Delivery`] was dropped without returning that error. The
    /// error is that of the first such record.
    pub async fn flush(&self) -> Result<()> {
        self.flushed().await?;
        self.host.peek(|front, _| front.unseen.take())
    }

    async fn flushed(&self) -> Result<()> {
        let (send, receive) = oneshot::channel();
        self.host.with(|front, _| {
            let flush = front.core.flush();
            front.flushes.insert(flush, send);
        });
        receive.await.map_err(|_| ClientError::Closed)
    }

    /// Returns the partitions of `topic`. Waits until they are known. Cancel-safe: it changes nothing.
    ///
    /// # Errors
    /// The topic's metadata is still unknown after `max_block`, or the broker reports a non-retriable error for the
    /// topic.
    pub async fn partitions(&self, topic: &str) -> Result<Vec<PartitionDescription>> {
        let topic: Arc<str> = Arc::from(topic);
        let _awaiting = Awaiting::new(&self.host, &topic);
        let known = tokio::time::timeout(self.max_block, self.partitions_when_known(&topic)).await;
        known.unwrap_or_else(|_| {
            let cause = self.host.peek(|front, _| front.core.topic_error(&topic));
            Err(ClientError::timeout("waiting for the topic's metadata", cause))
        })
    }

    async fn partitions_when_known(&self, topic: &Arc<str>) -> Result<Vec<PartitionDescription>> {
        loop {
            let changed = self.changed.notified();
            tokio::pin!(changed);
            changed.as_mut().enable();
            let Some(partitions) = self.host.with(|front, now| front.core.partitions(now, topic))? else {
                changed.await;
                continue;
            };
            return Ok(partitions.iter().zip(0..).map(|(partition, number)| partition.describe(number)).collect());
        }
    }

    /// Returns the error that keeps buffered records from being sent: a partition has no leader, or a connection is
    /// missing. The producer keeps trying, so the error may be gone a moment later.
    #[must_use]
    pub fn obstacle(&self) -> Option<ClientError> {
        self.host.peek(|front, _| front.core.obstacle())
    }

    /// Returns the number of buffer bytes in use.
    #[must_use]
    pub fn buffered_bytes(&self) -> usize {
        self.host.peek(|front, _| front.core.buffered_bytes())
    }

    /// Flushes the buffer and closes the connections. Other clones can no longer send records.
    ///
    /// Cancel-safe: the producer still flushes and closes.
    ///
    /// # Errors
    /// The error of [`Producer::flush`]. The producer is closed nevertheless.
    pub async fn close(self) -> Result<()> {
        let host = Arc::clone(&self.host);
        host.peek(|front, _| front.core.refuse_records());
        let flushed = host.spawn(async move { self.flushed().await.inspect(|()| self.shut()) });
        flushed.await?;
        host.peek(|front, _| front.unseen.take())
    }

    fn shut(&self) {
        self.host.with(|front, now| front.core.close(now));
        self.host.shut();
    }
}
