//! The rules of job queues. They add to those of `delivered`, and take keys, times and outcomes from the ledgers.
//!
//! - `early`: no job is delivered before some broker's clock has shown its due time, or the end of its back-off.
//! - `ordered`: with order by key, no job is delivered while an earlier one of its key is unfinished.
//! - `dead_lettered`: a job that is given up is finished only after its dead letter is committed. Only such jobs have
//!   dead letters, and a dead letter has its job's record.

use std::collections::BTreeSet;

use millrace_client::{Header, ShareRecord};
use millrace_types::{Offset, Timestamp, TransactionOutcome};

use super::violation;
use crate::ledger::{DeliveryState, Entry, Hold, InFlight, Kind, Ledger, Record};
use crate::observed::{Part, Violation};
use crate::options::{QueueOptions, TABLE};

/// The facts by which the change of one partition's state is judged.
#[derive(Debug, Clone, Copy)]
pub struct Facts<'a> {
    /// The partition.
    pub part: &'a Part,
    /// Its committed records.
    pub ledger: &'a Ledger,
    /// The settings.
    pub own: QueueOptions,
    /// Whether the topic is scheduled.
    pub is_scheduled: bool,
    /// The latest time that any broker's clock has shown.
    pub wall: Timestamp,
    /// Whether wall clocks jump. A back-off is measured by a monotonic clock.
    pub has_jumps: bool,
}

/// The jobs that were given up, and their dead letters.
#[derive(Debug, Default)]
pub struct DeadLetters {
    /// The jobs whose committed state was "awaits its dead letter", with the delivery count and whether they were
    /// rejected.
    dead: BTreeSet<(Part, Offset, i16, bool)>,
    written: BTreeSet<(Part, Offset)>,
}

impl Facts<'_> {
    /// Whether the record at `offset` may be missing from the log.
    fn may_be_gone(&self, offset: Offset) -> bool {
        let is_removable = |(entry, record): (&Entry, &Record)| {
            entry.excuse.is_some()
                || entry.outcome == Some(TransactionOutcome::Abort)
                || self.ledger.is_removable(record)
        };
        offset < self.ledger.start || (self.part.topic == TABLE && self.ledger.record(offset).is_some_and(is_removable))
    }

    /// Whether the group may pass over `offset` without a delivery.
    #[must_use]
    pub fn may_skip(&self, offset: Offset) -> bool {
        let Some((_, entry)) = self.ledger.entries.range(..=offset).next_back() else {
            return self.may_be_gone(offset);
        };
        let is_hidden = entry.excuse.is_some() || entry.outcome == Some(TransactionOutcome::Abort);
        self.may_be_gone(offset) || matches!(entry.batch.kind, Kind::Marker(_)) || (self.own.is_committed && is_hidden)
    }

    /// Checks a job that goes from `old` to `new`.
    ///
    /// # Errors
    /// The job comes early, or overtakes another one.
    pub fn check_step(
        &self,
        offset: Offset,
        old: &InFlight,
        new: &InFlight,
        state: &DeliveryState,
    ) -> Result<(), Violation> {
        let part = self.part;
        let wall = self.wall;
        // A new coordinator limits each back-off by its own wall clock, which may be behind.
        let has_ended = !matches!(new.hold, Some(Hold::Backoff(_)));
        if matches!(old.hold, Some(Hold::Backoff(end)) if end > wall && has_ended && !self.has_jumps) {
            return violation("early", format!("{part} {offset} goes from {old:?} to {new:?} at {wall}"));
        }
        if new.holder.is_none() {
            return Ok(());
        }
        let Some((entry, record)) = self.ledger.record(offset) else {
            return violation("stored", format!("{part} {offset} is locked, but is no committed record"));
        };
        let due = entry.batch.timestamps[usize::try_from(offset - entry.batch.offsets.start).unwrap_or(0)];
        if self.is_scheduled && due > wall {
            return violation("early", format!("{part} {offset} is due at {due}, and is delivered at {wall}"));
        }
        let is_in_the_way = |(at, other): &(&Offset, &InFlight)| {
            // A new coordinator cannot learn the key of a record that is gone.
            let is_moot =
                other.holder.is_none() && matches!(other.hold, Some(Hold::Dead { .. })) && self.may_be_gone(**at);
            !is_moot && self.ledger.record(**at).is_some_and(|(_, earlier)| earlier.key == record.key)
        };
        match state.in_flight.range(..offset).find(is_in_the_way).filter(|_| self.own.is_ordered) {
            Some(earlier) => violation("ordered", format!("{part} {offset} is delivered before {earlier:?}")),
            None => Ok(()),
        }
    }

    /// Checks the state `new` of a job whose delivery has failed.
    ///
    /// # Errors
    /// The job has no back-off.
    pub fn check_failure(&self, offset: Offset, new: &InFlight) -> Result<(), Violation> {
        if self.own.backoff_ms == 0 || new.hold.is_some() {
            return Ok(());
        }
        violation("early", format!("{} {offset} has failed, and is {new:?} at once", self.part))
    }
}

impl DeadLetters {
    /// Notes that a job awaits its dead letter.
    pub fn given_up(&mut self, part: &Part, offset: Offset, count: i16, is_rejected: bool) {
        self.dead.insert((part.clone(), offset, count, is_rejected));
    }

    /// Whether the job has a committed dead letter.
    #[must_use]
    pub fn has(&self, part: &Part, offset: Offset) -> bool {
        self.written.contains(&(part.clone(), offset))
    }

    /// Returns the partition and the offset that a dead letter names.
    #[must_use]
    pub fn origin(headers: &[Header]) -> Option<(Part, Offset)> {
        Some((
            Part::new(about(headers, "topic")?, about(headers, "partition")?.parse().ok()?),
            about(headers, "offset")?.parse().ok()?,
        ))
    }

    /// Notes and checks a committed dead letter about `offset`. Without `facts`, the job's log may have lost records.
    ///
    /// # Errors
    /// The job was not given up, or the dead letter has another record.
    pub fn write(
        &mut self,
        part: Part,
        offset: Offset,
        dead_letter: &Record,
        headers: &[Header],
        facts: Option<Facts<'_>>,
    ) -> Result<(), Violation> {
        self.written.insert((part.clone(), offset));
        let Some(facts) = facts else { return Ok(()) };
        let count = about(headers, "delivery.count").and_then(|count| count.parse().ok()).unwrap_or(-1);
        let is_rejected = about(headers, "message") == Some("Offset rejected by client.");
        if !self.dead.contains(&(part.clone(), offset, count, is_rejected)) {
            return violation("lettered", format!("{part} {offset} was not given up, but has the letter {headers:?}"));
        }
        let is_bare = dead_letter.key.is_none() && dead_letter.value.is_none();
        let is_copy = facts
            .ledger
            .record(offset)
            .is_some_and(|(_, job)| (&job.key, &job.value) == (&dead_letter.key, &dead_letter.value));
        if if facts.own.copies { is_copy || (is_bare && facts.may_be_gone(offset)) } else { is_bare } {
            return Ok(());
        }
        violation("lettered", format!("the letter of {part} {offset} is {dead_letter:?}"))
    }
}

fn about<'a>(headers: &'a [Header], name: &str) -> Option<&'a str> {
    let header = headers.iter().find(|header| header.key.strip_prefix("__dlq.errors.") == Some(name))?;
    str::from_utf8(header.value.as_deref()?).ok()
}

/// Checks the bytes of a job that a poll has returned.
///
/// # Errors
/// The log has another record there, or an aborted one that the group must not see.
pub fn check_received(ledger: Option<&Ledger>, job: &ShareRecord, own: &QueueOptions) -> Result<(), Violation> {
    let is_right = ledger.and_then(|ledger| ledger.record(job.offset)).is_some_and(|(entry, record)| {
        let is_visible =
            !own.is_committed || entry.excuse.is_some() || entry.outcome == Some(TransactionOutcome::Commit);
        is_visible && (&record.key, &record.value) == (&job.key, &job.value)
    });
    if is_right { Ok(()) } else { violation("reads", format!("a worker has received {job:?}")) }
}
