//! Decides when to flush the log.
//!
//! If acknowledgements wait for flushes, each append asks for one at once. The host merges those that have not begun, so
//! no record misses a group. Other logs have one flush at a time, and the next covers everything appended meanwhile.

use std::time::Duration;

use millrace_mutation::mutation;
use millrace_storage::{FlushWork, Log};
use millrace_types::{Instant, Now, Offset};

/// Tracks the flushes that are not answered yet.
#[derive(Debug, Default)]
pub(crate) struct PendingFlushes {
    /// The end offset of the last of them. They are answered in order, and an answer stands for the earlier ones too.
    awaited_end: Option<Offset>,
    /// Whether that is the flush of a start. It must not share its fate with newer records (`FlushWork::rewritten`).
    is_rewritten: bool,
    /// The number of answers so far.
    answers: u64,
    /// Whether the next flush is due regardless of the topic's policy.
    is_wanted: bool,
}

impl PendingFlushes {
    pub(crate) const fn is_running(&self) -> bool {
        self.awaited_end.is_some()
    }

    /// If a flush is in progress, a number that changes with each answer.
    pub(crate) fn running(&self) -> Option<u64> {
        self.is_running().then_some(self.answers)
    }

    /// Whether a flush may be requested before the previous one is answered.
    #[mutation(FlushOneAtATime => false)]
    fn may_overlap(&self, log: &Log) -> bool {
        log.config().flush_messages <= 1 && !self.is_rewritten
    }

    /// Returns the next flush if either the topic's flush policy or a segment roll requires one.
    pub(crate) fn take_due(&self, log: &mut Log, now: Now) -> Option<FlushWork> {
        let unflushed = log.unflushed_records();
        if unflushed == 0 {
            return None;
        }
        if let Some(awaited) = self.awaited_end
            && (awaited >= log.log_end() || !self.may_overlap(log))
        {
            return None;
        }
        let is_due = self.is_wanted || unflushed >= log.config().flush_messages || self.deadline(log) <= now.instant;
        if is_due { log.take_flush() } else { log.take_rolled_flush() }
    }

    /// The moment at which the oldest unflushed append has waited for `flush.ms`.
    pub(crate) fn deadline(&self, log: &Log) -> Instant {
        match log.unflushed_since() {
            Some(since) if !self.is_running() => after_long_ms(since, log.config().flush_ms),
            _ => Instant::NEVER,
        }
    }

    /// Makes the next flush due.
    pub(crate) const fn want(&mut self) {
        self.is_wanted = true;
    }

    /// Notes that `work` has been requested.
    pub(crate) const fn begin(&mut self, work: &FlushWork) {
        self.awaited_end = Some(work.upto);
        self.is_rewritten = work.rewritten;
        self.is_wanted = false;
    }

    /// The flushes up to `upto` have ended.
    pub(crate) fn end(&mut self, upto: Offset) {
        self.awaited_end.take_if(|end| *end <= upto);
        self.answers += 1;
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
