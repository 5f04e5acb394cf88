//! Decides when to flush the log. One flush runs at a time, and the next one covers everything appended meanwhile.

use std::time::Duration;

use millrace_storage::{FlushWork, Log};
use millrace_types::{Instant, Now};

/// Tracks the flush in progress, if any.
#[derive(Debug, Default)]
pub(crate) struct Flushing {
    is_running: bool,
    /// Number of flushes that were begun.
    begun: u64,
    /// Whether the next flush is due regardless of the topic's policy.
    is_wanted: bool,
}

impl Flushing {
    pub(crate) const fn is_running(&self) -> bool {
        self.is_running
    }

    /// The sequence number of the flush in progress, if any.
    pub(crate) fn running(&self) -> Option<u64> {
        self.is_running.then_some(self.begun)
    }

    /// Returns the next flush if none is in progress, and either the topic's flush policy or a segment roll requires
    /// one.
    pub(crate) fn take_due(&self, log: &mut Log, now: Now) -> Option<FlushWork> {
        let unflushed = log.unflushed_records();
        if self.is_running || unflushed == 0 {
            return None;
        }
        let is_due = self.is_wanted || unflushed >= log.config().flush_messages || self.deadline(log) <= now.instant;
        if is_due { log.take_flush() } else { log.take_rolled_flush() }
    }

    /// The moment at which the oldest unflushed append has waited for `flush.ms`.
    pub(crate) fn deadline(&self, log: &Log) -> Instant {
        match log.unflushed_since() {
            Some(since) if !self.is_running => after_long_ms(since, log.config().flush_ms),
            _ => Instant::NEVER,
        }
    }

    pub(crate) const fn want(&mut self) {
        self.is_wanted = true;
    }

    /// A flush has begun.
    pub(crate) fn begin(&mut self) {
        debug_assert!(!self.is_running, "one flush at a time");
        (self.is_running, self.is_wanted) = (true, false);
        self.begun += 1;
    }

    /// The flush has ended.
    pub(crate) const fn end(&mut self) {
        self.is_running = false;
    }
}

/// Returns `start` plus `ms` milliseconds. Returns [`Instant::NEVER`] if `ms` is negative or `i64::MAX`, which mean
/// "never" in Kafka's configs.
fn after_long_ms(start: Instant, ms: i64) -> Instant {
    match u64::try_from(ms) {
        Ok(ms) if ms < i64::MAX.unsigned_abs() => start.after(Duration::from_millis(ms)),
        _ => Instant::NEVER,
    }
}
