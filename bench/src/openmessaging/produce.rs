//! The producers of a run.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use millrace_client::{ClientError, Delivery, Producer, ProducerConfig, ProducerRecord, RecordMetadata};
use millrace_driver::clock::now_ns;
use millrace_driver::error::BenchError;
use millrace_driver::generator::SEND_LAG;
use millrace_driver::security::secure;
use millrace_driver::values::Stamp;

use super::file::WorkloadFile;
use super::options::{OpenMessaging, Pace};
use super::shared::{Shared, buffer_bytes};

pub(super) const UNANSWERED: &str = "unanswered records";

/// The most records of all producers together that wait for an acknowledgement.
const PENDING_MAX: usize = 1_000_000;
/// The backlog per group at which producers with [`Pace::Sustained`] wait.
const SUSTAINED_BYTES: usize = 32 << 20;
/// Time after the end in which a producer still sends the records that were due before it.
const CATCH_UP_NS: u64 = 2_000_000_000;
/// The longest sleep. The end of the load can move meanwhile.
const SLEEP_MAX: Duration = Duration::from_millis(100);
const RETRY: Duration = Duration::from_millis(1);

/// Connects an idempotent producer, and waits for the metadata of its topic.
pub(super) async fn connect(
    options: &OpenMessaging,
    file: &WorkloadFile,
    bootstrap: &str,
    topic: &str,
) -> Result<Producer, BenchError> {
    let mut config = ProducerConfig::new(bootstrap);
    config.codec = options.codec.into();
    config.linger = options.linger;
    config.batch_size = options.batch_size as usize;
    config.buffer_memory =
        buffer_bytes(config.buffer_memory, file.producers(), file.record_size).max(config.batch_size);
    let producer = secure(config).connect().await?;
    producer.partitions(topic).await?;
    Ok(producer)
}

/// A record that waits for its acknowledgement.
struct Pending(Stamp, Delivery);

type Answer = (Stamp, Result<RecordMetadata, ClientError>);

impl Future for Pending {
    type Output = Answer;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Answer> {
        let Self(stamp, delivery) = self.get_mut();
        delivery.poll_unpin(context).map(|result| (*stamp, result))
    }
}

/// One producer and its part of the schedule.
pub(super) struct Sender {
    shared: Arc<Shared>,
    producer: Producer,
    topic: Arc<str>,
    index: usize,
    sent: u64,
    /// In the order of sending, a slow partition would add to the latencies of the others.
    pending: FuturesUnordered<Pending>,
}

impl Sender {
    pub(super) fn new(shared: Arc<Shared>, producer: Producer, topic: &str, index: usize) -> Self {
        Self { shared, producer, topic: topic.into(), index, sent: 0, pending: FuturesUnordered::new() }
    }

    /// Sends until the end of the load, and waits for the answers. Returns the number of sent records.
    pub(super) async fn run(mut self) -> u64 {
        while let Some(wait) = self.step() {
            if !wait.is_zero() {
                tokio::select! {
                    Some(answer) = self.pending.next() => self.settle(answer),
                    () = tokio::time::sleep(wait) => {}
                }
            } else if self.sent.is_multiple_of(64) {
                tokio::task::yield_now().await;
            }
            while let Some(answer) = self.pending.next().now_or_never().flatten() {
                self.settle(answer);
            }
        }
        let timeout = self.shared.plan.timeout;
        while let Ok(Some(answer)) = tokio::time::timeout(timeout, self.pending.next()).await {
            self.settle(answer);
        }
        for Pending(stamp, _) in &self.pending {
            self.shared.latency(self.index, "ack", stamp.due, now_ns());
        }
        self.shared.outcome(self.index).fault(UNANSWERED, self.pending.len() as u64);
        self.shared.abandon(self.index, self.sent, now_ns());
        self.sent
    }

    /// Sends a record if it can. Returns the time until the next attempt, or `None` at the end.
    fn step(&mut self) -> Option<Duration> {
        let Shared { plan, records, ledger, tally, .. } = &*self.shared;
        let now = now_ns();
        let until = self.shared.until();
        let file = &plan.file;
        let number = self.sent * file.producers() as u64 + self.index as u64;
        let due = match plan.pace {
            Pace::Rate(rate) => tally.window.start.saturating_add((number as f64 * 1e9 / rate) as u64),
            Pace::Unlimited | Pace::Sustained => now,
        };
        if due >= until || now >= until + CATCH_UP_NS {
            return None;
        }
        if due > now {
            return Some(Duration::from_nanos(due - now).min(SLEEP_MAX));
        }
        let backlog_max = (SUSTAINED_BYTES / file.record_size * file.groups_per_topic) as u64;
        let is_ahead = plan.pace == Pace::Sustained && ledger.backlog() > backlog_max;
        if is_ahead || self.pending.len() >= PENDING_MAX / file.producers() {
            return Some(RETRY);
        }
        let stamp = Stamp { due, number };
        let mut record = ProducerRecord::to(Arc::clone(&self.topic)).value(records.value(stamp));
        record.key = records.key(number).cloned();
        match self.producer.try_send(&record) {
            Ok(delivery) => self.pending.push(Pending(stamp, delivery)),
            Err(ClientError::BufferFull | ClientError::State { .. }) => return Some(RETRY),
            Err(error) => {
                self.shared.outcome(self.index).fault(&error.to_string(), 1);
                self.shared.end_at(now);
                return None;
            }
        }
        if matches!(plan.pace, Pace::Rate(_)) {
            self.shared.latency(self.index, SEND_LAG, due, now);
        }
        self.sent += 1;
        Some(Duration::ZERO)
    }

    fn settle(&self, answer: Answer) {
        let (stamp, result) = answer;
        let shared = &self.shared;
        let now = now_ns();
        let file = &shared.plan.file;
        shared.latency(self.index, "ack", stamp.due, now);
        match result.map(|written| shared.ledger.acknowledge(self.index % file.topics, written.partition, stamp)) {
            // The tally's own window can end later than the load.
            Ok(Ok(())) => {
                shared.tally.add(if now < shared.until() { now } else { u64::MAX }, 1, file.record_size as u64)
            }
            Ok(Err(fault)) => shared.outcome(self.index).fault(fault, 1),
            Err(error) => shared.outcome(self.index).undelivered(&error),
        }
    }
}
