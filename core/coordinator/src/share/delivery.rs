//! The delivery state of one share group in one partition.
//!
//! ```text
//! never delivered --> (delayed) --> (behind its key) --> free --acquire--> locked --accept, gap--> finished
//!                                                         ^                 |  |                      ^
//!                                                         +-- (back-off) <--+  +--> (awaits dead letter) --+
//!                                                          release, lock expiry     reject, delivery limit
//! ```
//!
//! The states in parentheses need the settings of a queue. An offset below `next` that is not in a run, delayed or
//! parked is finished.
//!
//! A share group begins to read a topic at `share.auto.offset.reset`. It stores the topic's partition count at that
//! time, so that it can recognize partitions that are added later, and read them from their start (D10). Its state is
//! keyed by topic id, so a recreated topic starts afresh.
//!
//! A member's lock on a record ends in these cases. Queues have other rules (`locks.rs`).
//!
//! - The member releases the record.
//! - `share.record.lock.duration.ms` passes. A renewal (KIP-1222) or a new coordinator restarts that time.
//! - The member's share session or connection ends, or its heartbeats stop. Merely leaving the group ends no lock,
//!   because Kafka's client sends its last acknowledgements while it leaves.
//! - The partition gets a new leader, or the coordinator's answer that granted the lock does not reach the leader. The
//!   record may then never have been sent, so this delivery is not counted.

use std::ops::RangeInclusive;
use std::sync::Arc;

use millrace_mutation::mutation;
use millrace_types::{ErrorCode, Instant, Offset, Timestamp};

use super::acquire::Suspects;
use super::keys::Keys;
use super::leader::Leader;
use super::locks::Custody;
use super::parked::{Awaits, ParkedJob};
use super::queue::{Queue, Rules};
use crate::request::share::{AckType, Acknowledgement};

pub(super) type Offsets = RangeInclusive<Offset>;

/// Invariant: the runs ascend, do not overlap, and lie below `next`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Delivery {
    /// No offset from this one on has been delivered.
    pub(super) next: Offset,
    /// The records in flight.
    pub(super) runs: Vec<RecordRun>,
    /// The leader to whose log the offsets refer.
    pub(super) leader: Leader,
    /// The topic's number of partitions when the group began to read the topic; 0 if that is unknown.
    pub(super) first_partitions: i32,
    /// A version of the cluster metadata in which the topic exists. If a later version lacks the topic, it is deleted.
    pub(super) known_at: i64,
    /// The size of the latest record of this state.
    pub(super) stored_bytes: usize,
    /// Whether the state differs from its latest record.
    pub(super) has_changed: bool,
    /// The suspects of the latest portion. They are not stored, so a new coordinator counts those that are left.
    pub(super) suspects: Option<Suspects>,
    pub(super) queue: Queue,
}

/// Consecutive records in flight that have the same state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct RecordRun {
    pub(super) first: Offset,
    pub(super) last: Offset,
    /// How often the records have been acquired.
    pub(super) count: i16,
    /// `None` if no member holds the records.
    pub(super) lock: Option<Lock>,
    /// The reason why records without a lock are not free.
    pub(super) hold: Option<RecordState>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RecordState {
    /// The end of the back-off. The wall clock's time is stored, for the next coordinator.
    Backoff(Instant, Timestamp),
    /// An earlier record with the same key is in flight, or may be. This state is not stored.
    Key,
    /// The records were given up, and await their dead letters.
    DeadLetter(Cause),
}

/// The reason why a record was given up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// Its holder has rejected it.
    Rejected,
    /// It has reached the delivery limit.
    Exhausted,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Lock {
    pub(super) owner: Arc<str>,
    pub(super) until: Instant,
    /// `None` if the leader's call had no origin, or if a queue's partition has got another leader since.
    pub(super) response: Option<Response>,
    pub(super) custody: Custody,
}

/// The response that brings locked records to their member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Response {
    pub(super) connection: u64,
    pub(super) number: u64,
}

impl RecordRun {
    /// The part of the run that lies within `first..=last`.
    pub(super) fn part(&self, first: Offset, last: Offset) -> Self {
        Self { first: first.max(self.first), last: last.min(self.last), ..self.clone() }
    }

    pub(super) const fn len(&self) -> i64 {
        self.last - self.first + 1
    }

    /// Records that have never been delivered.
    pub(super) const fn fresh(first: Offset, last: Offset, hold: Option<RecordState>) -> Self {
        Self { first, last, count: 0, lock: None, hold }
    }

    pub(super) const fn is_free(&self) -> bool {
        self.lock.is_none() && self.hold.is_none()
    }

    /// Whether a worker may be running the records. A new leader turns their lock into a back-off (queues Q7).
    pub(super) const fn may_run(&self) -> bool {
        self.lock.is_some() || matches!(self.hold, Some(RecordState::Backoff(..)))
    }

    pub(super) const fn awaits_dead_letter(&self) -> bool {
        matches!(self.hold, Some(RecordState::DeadLetter(_)))
    }

    /// Ends the lock for another delivery, or gives the records up if they have reached the delivery limit.
    fn released(self, rules: &Rules, given_up: &mut u64) -> Option<Self> {
        if may_be_delivered_again(self.count, rules.settings.delivery_limit) {
            return Some(Self { lock: None, hold: rules.backoff(self.count), ..self });
        }
        self.given_up(Cause::Exhausted, rules, given_up)
    }

    fn given_up(self, cause: Cause, rules: &Rules, given_up: &mut u64) -> Option<Self> {
        *given_up += self.len().unsigned_abs();
        needs_dead_letter(rules).then_some(Self { lock: None, hold: Some(RecordState::DeadLetter(cause)), ..self })
    }
}

/// A job that is given up stays in flight until its dead letter is committed (queues Q1).
#[mutation(DropDeadJob => false)]
fn needs_dead_letter(rules: &Rules) -> bool {
    rules.settings.has_dead_letters
}

/// Without a limit, a record that crashes its consumers would be delivered for ever (share groups D4).
#[mutation(DeliverWithoutLimit => true)]
fn may_be_delivered_again(count: i16, limit: i16) -> bool {
    count < limit
}

/// Only the holder of a lock may acknowledge the record (share groups D2). A member whose lock has expired could
/// otherwise release a record that another member is processing.
#[mutation(AcknowledgeWithoutLock => true)]
fn is_locked_by(run: &RecordRun, member: &str) -> bool {
    run.lock.as_ref().is_some_and(|lock| &*lock.owner == member)
}

/// Whether a member may release records that it does not hold, which changes nothing (share groups D11). A call whose
/// answer was lost may have released them, and another member may have acquired them since.
#[mutation(RefuseRepeatedRelease => false)]
fn may_release_again(run: &RecordRun, is_repeat: bool) -> bool {
    is_repeat || run.lock.is_none()
}

impl Delivery {
    /// The lowest offset that is not finished: Kafka's share-partition start offset.
    pub(super) fn start(&self) -> Offset {
        let in_flight = self.runs.first().map_or(self.next, |run| run.first);
        self.queue.delayed.first().into_iter().chain(self.queue.parked.first()).fold(in_flight, Offset::min)
    }

    /// The number of finished offsets, counted from offset 0.
    pub(super) fn finished(&self) -> i64 {
        let Queue { delayed, parked, .. } = &self.queue;
        self.next - self.in_flight() - (delayed.len() + parked.len() + parked.surplus.len()) as i64
    }

    /// Forgets the offsets from `end` on, which count as never delivered then.
    pub(super) fn truncate(&mut self, end: Offset) {
        self.finish_parked(&[end..=Offset::MAX], |_| true);
        self.edit(&[end..=Offset::MAX], |_, _| None);
        self.queue.delayed.truncate(end);
        self.queue.parked.remove_surplus(&(end..=Offset::MAX));
        self.queue.ended.truncate(end);
        self.queue.promised.0 = 0;
        self.suspects = None;
        self.queue.truncated_to = Some(end);
        self.has_changed = true;
        self.next = self.next.min(end);
        self.queue.log_start = self.queue.log_start.min(end);
    }

    /// Adds runs between the others.
    pub(super) fn insert(&mut self, mut runs: Vec<RecordRun>) {
        if !runs.is_empty() {
            runs.append(&mut self.runs);
            runs.sort_by_key(|run| run.first);
            runs.into_iter().for_each(|run| self.push(run));
            self.has_changed = true;
        }
    }

    pub(super) fn in_flight(&self) -> i64 {
        self.runs.iter().map(RecordRun::len).sum()
    }

    /// The number of records in the runs that `is_counted` selects.
    pub(super) fn count(&self, is_counted: impl Fn(&RecordRun) -> bool) -> i64 {
        self.runs.iter().filter(|run| is_counted(run)).map(RecordRun::len).sum()
    }

    pub(super) fn first_available(&self) -> Option<Offset> {
        self.runs.iter().find(|run| run.is_free()).map(|run| run.first)
    }

    pub(super) fn overlapping(&self, offsets: &Offsets) -> impl Iterator<Item = &RecordRun> {
        let from = self.runs.partition_point(|run| run.last < *offsets.start());
        let last = *offsets.end();
        self.runs.iter().skip(from).take_while(move |run| run.first <= last)
    }

    /// Appends a run, and merges it into the last one if both have the same state.
    pub(super) fn push(&mut self, run: RecordRun) {
        match self.runs.last_mut() {
            Some(last)
                if last.last + 1 == run.first
                    && (last.count, &last.lock, last.hold) == (run.count, &run.lock, run.hold) =>
            {
                last.last = run.last;
            }
            _ => self.runs.push(run),
        }
    }

    /// Replaces the records in flight that lie in one of the ascending `spans`. `change` gets each such part of a run
    /// and the index of its span, and returns `None` to finish the part.
    pub(super) fn edit(&mut self, spans: &[Offsets], mut change: impl FnMut(RecordRun, usize) -> Option<RecordRun>) {
        if spans.is_empty() {
            return;
        }
        let old = std::mem::take(&mut self.runs);
        let mut finished = Vec::new();
        for run in &old {
            let mut rest = run.first;
            let from = spans.partition_point(|span| *span.end() < run.first);
            for (at, span) in spans.iter().enumerate().skip(from).take_while(|(_, span)| *span.start() <= run.last) {
                let part = run.part(*span.start(), *span.end());
                if rest < part.first {
                    self.push(run.part(rest, part.first - 1));
                }
                rest = part.last + 1;
                let offsets = part.first..=part.last;
                match change(part, at) {
                    Some(changed) => self.push(changed),
                    None if self.queue.keys.is_some() => finished.push(offsets),
                    None => {}
                }
            }
            if rest <= run.last {
                self.push(run.part(rest, run.last));
            }
        }
        self.has_changed |= old != self.runs;
        let heads = self.queue.keys.as_mut().map(|keys| Keys::finish(keys, &finished));
        self.unblock(&heads.unwrap_or_default());
    }

    /// Frees the records in `spans` that waited for their keys.
    pub(super) fn unblock(&mut self, spans: &[Offsets]) {
        for span in spans {
            let free = |job: ParkedJob| Some(ParkedJob { awaits: Awaits::Place, ..job });
            self.queue.parked.edit(span, |job| job.awaits == Awaits::Key, free);
        }
        self.edit(spans, |run, _| Some(RecordRun { hold: run.hold.filter(|hold| *hold != RecordState::Key), ..run }));
    }

    /// Finishes all offsets below `offset` that have never been delivered.
    pub(super) fn pass(&mut self, offset: Offset) {
        self.has_changed |= offset > self.next;
        self.next = self.next.max(offset);
    }

    /// Applies all acknowledgements of the owner of `lock`, or none. Offsets that are finished or released already are
    /// ignored, so that acknowledgements whose answer was lost can be repeated. Without a `lock`, the member holds no
    /// record. A queue applies the valid ones in any case, since their jobs would otherwise run again.
    pub(super) fn acknowledge(
        &mut self,
        lock: Option<&Lock>,
        is_repeat: bool,
        all: &[Acknowledgement],
        rules: &Rules,
    ) -> ErrorCode {
        if let Some(lock) = lock {
            self.accept_late(&lock.owner, all);
        }
        let own = |run: &RecordRun| lock.filter(|lock| is_locked_by(run, &lock.owner));
        let is_valid = |one: &Acknowledgement| {
            let is_done = |run: &RecordRun| match one.ack {
                AckType::Release => may_release_again(run, is_repeat),
                AckType::Reject => run.awaits_dead_letter(),
                AckType::Finish | AckType::Renew => false,
            };
            let mut parked = self.queue.parked.within(one.offsets.clone());
            let is_rejected = |job: &ParkedJob| one.ack == AckType::Reject && job.awaits == Awaits::DeadLetter;
            *one.offsets.end() < self.next
                && !self.queue.delayed.overlaps(&one.offsets)
                && lock.is_none_or(|lock| !self.queue.ended.is_too_late(&lock.owner, one))
                && (one.ack == AckType::Release || parked.all(is_rejected))
                && self.overlapping(&one.offsets).all(|run| own(run).is_some() || is_done(run))
        };
        let result = if all.iter().all(is_valid) { ErrorCode::None } else { ErrorCode::InvalidRecordState };
        if result != ErrorCode::None && !rules.settings.is_queue {
            return result;
        }
        let spans: Vec<Offsets> = all.iter().map(|one| one.offsets.clone()).collect();
        let mut given_up = 0;
        self.edit(&spans, |run, at| match own(&run).zip(all.get(at).map(|one| one.ack)) {
            None => Some(run),
            Some((_, AckType::Finish)) => None,
            Some((_, AckType::Reject)) => run.given_up(Cause::Rejected, rules, &mut given_up),
            Some((_, AckType::Release)) => run.released(rules, &mut given_up),
            Some((new, AckType::Renew)) => Some(RecordRun { lock: run.lock.map(|old| old.renewed(new, rules)), ..run }),
        });
        self.queue.given_up += given_up;
        result
    }

    /// Releases the records whose lock `is_over`.
    pub(super) fn release(&mut self, rules: &Rules, is_over: impl Fn(&Lock) -> bool) {
        if rules.settings.is_queue {
            self.lapse(&is_over);
        }
        let mut given_up = 0;
        self.edit(&[0..=Offset::MAX], |run, _| {
            if run.lock.as_ref().is_some_and(&is_over) { run.released(rules, &mut given_up) } else { Some(run) }
        });
        self.queue.given_up += given_up;
    }

    /// Releases the records whose lock `is_void`, and does not count their delivery. They then wait for their `hold`.
    pub(super) fn take_back(&mut self, is_void: impl Fn(&Lock) -> bool, hold: impl Fn(&Lock) -> Option<RecordState>) {
        let is_affected = |run: &RecordRun| run.lock.as_ref().is_some_and(&is_void);
        if self.runs.iter().any(is_affected) {
            let undo = |run: RecordRun| RecordRun {
                count: (run.count - 1).max(0),
                hold: run.lock.as_ref().and_then(&hold),
                lock: None,
                ..run
            };
            self.edit(&[0..=Offset::MAX], |run, _| Some(if is_affected(&run) { undo(run) } else { run }));
        }
    }
}
