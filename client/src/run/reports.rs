//! Tells the log and the metrics how the handlers of a run fare.

use std::sync::Arc;
use std::time::Duration;

use metrics::{Counter, Histogram};

use super::Failure;
use crate::config::RunConfig;
use crate::error::ClientError;
use crate::model::ConsumerRecord;
use crate::statistics::{Labels, Series};

const SECONDS: Series = ("handler_seconds", "Time of a call of the handler; calls that never wait are sampled");
const FAILURES: Series = ("failed_handlers_total", "Calls of the handler that have failed, panicked or timed out");
const SLOW: Series = ("slow_handlers_total", "Calls of the handler that have taken 10 s, or half of their timeout");
const SKIPPED: Series = ("skipped_records_total", "Records that the hook has taken after their last attempt");

/// A handler is slow after this time, unless the run has its own timeout.
const SLOW_HANDLER: Duration = Duration::from_secs(10);

pub(crate) struct Reports {
    seconds: Histogram,
    failures: Counter,
    slow: Counter,
    skipped: Counter,
    /// The time after which a handler is slow.
    pub(crate) patience: Duration,
}

impl Reports {
    pub(crate) fn new(labels: &Labels, config: &RunConfig) -> Self {
        Self {
            seconds: labels.histogram(SECONDS),
            failures: labels.counter(FAILURES),
            slow: labels.counter(SLOW),
            skipped: labels.counter(SKIPPED),
            patience: config.timeout.map_or(SLOW_HANDLER, |timeout| timeout / 2),
        }
    }

    pub(crate) fn took(&self, time: Duration) {
        self.seconds.record(time);
    }

    pub(crate) fn slow(&self, record: &ConsumerRecord) {
        self.slow.increment(1);
        let ConsumerRecord { topic, partition, offset, .. } = record;
        tracing::warn!(%topic, partition, offset, time = ?self.patience, "a handler is still running");
    }

    pub(crate) fn slow_hook(&self, record: &ConsumerRecord) {
        self.slow.increment(1);
        let ConsumerRecord { topic, partition, offset, .. } = record;
        tracing::warn!(%topic, partition, offset, time = ?self.patience, "the hook of a failed record is still running");
    }

    /// Takes the time for which handlers have kept the task of the run from everything else.
    pub(crate) fn occupied(&self, time: Duration) {
        if time >= self.patience {
            self.slow.increment(1);
            tracing::warn!(?time, "a handler has blocked its thread: give such work to spawn_blocking");
        }
    }

    pub(crate) fn failed(&self, record: &ConsumerRecord, attempts: u32, failure: &Failure) {
        self.failures.increment(1);
        let ConsumerRecord { topic, partition, offset, .. } = record;
        let is_permanent = failure.is_permanent();
        tracing::warn!(%topic, partition, offset, attempts, is_permanent, %failure, "a handler has failed");
    }

    pub(crate) fn skipped(&self, record: &ConsumerRecord) {
        self.skipped.increment(1);
        let ConsumerRecord { topic, partition, offset, .. } = record;
        tracing::warn!(%topic, partition, offset, "the hook has taken a record that has failed, and the run goes on");
    }
}

/// The error that ends a run at `record`.
pub(crate) fn handler_failed(record: &ConsumerRecord, attempts: u32, reason: &str) -> ClientError {
    let topic = Arc::clone(&record.topic);
    let reason = Arc::from(reason);
    ClientError::HandlerFailed { topic, partition: record.partition, offset: record.offset, attempts, reason }
}

/// The error that ends a run whose hook has failed too. `reason` is the handler's failure.
pub(crate) fn hook_failed(record: &ConsumerRecord, attempts: u32, reason: &str, failure: &Failure) -> ClientError {
    handler_failed(record, attempts, &format!("{reason}; then the hook has failed: {failure}"))
}
