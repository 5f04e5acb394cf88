//! The delivery state of one share group in one partition.
//!
//! ```text
//! never delivered --acquire--> locked --accept, reject, gap; or released at the delivery limit--> finished
//!                               |  ^
//!       release, lock expiry    v  | acquire
//!                             available
//! ```
//!
//! Only locked and available records take memory. An offset below `next` that is in no run is finished.

use std::ops::RangeInclusive;
use std::sync::Arc;

use millrace_mutation::mutation;
use millrace_types::{ErrorCode, Instant, LeaderEpoch, Offset};

use crate::request::share::{Acknowledgement, Offer};
use crate::state::SharePosition;

type Offsets = RangeInclusive<Offset>;

/// Invariant: the runs ascend, do not overlap, and lie below `next`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Delivery {
    /// No offset from this one on has been delivered.
    pub(super) next: Offset,
    /// The records in flight.
    pub(super) runs: Vec<Run>,
    /// The newest leader epoch in which a leader has called.
    pub(super) leader_epoch: LeaderEpoch,
    /// A version of the cluster metadata in which the topic exists. If a later version lacks the topic, it is deleted.
    pub(super) known_at: i64,
    /// The size of the latest record of this state.
    pub(super) stored_bytes: usize,
    /// Whether the state differs from its latest record.
    pub(super) has_changed: bool,
}

/// Consecutive records in flight that have the same state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Run {
    pub(super) first: Offset,
    pub(super) last: Offset,
    /// How often the records have been acquired.
    pub(super) count: i16,
    /// `None` if the records are available for another delivery.
    pub(super) lock: Option<Lock>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Lock {
    pub(super) owner: Arc<str>,
    pub(super) until: Instant,
}

impl Run {
    /// The part of the run that lies within `first..=last`.
    fn part(&self, first: Offset, last: Offset) -> Self {
        Self { first: first.max(self.first), last: last.min(self.last), ..self.clone() }
    }

    const fn len(&self) -> i64 {
        self.last - self.first + 1
    }

    /// Makes the records available again, or finishes them if they have reached the delivery limit.
    fn released(self, limit: i16) -> Option<Self> {
        may_be_delivered_again(self.count, limit).then_some(Self { lock: None, ..self })
    }
}

/// Without a limit, a record that crashes its consumers would be delivered for ever (share groups S4).
#[mutation(DeliverWithoutLimit => true)]
fn may_be_delivered_again(count: i16, limit: i16) -> bool {
    count < limit
}

/// Only the holder of a lock may acknowledge the record (share groups S2). A member whose lock has expired could
/// otherwise release a record that another member is processing.
#[mutation(AcknowledgeWithoutLock => true)]
fn is_locked_by(run: &Run, member: &str) -> bool {
    run.lock.as_ref().is_some_and(|lock| &*lock.owner == member)
}

/// An offer is used only if it begins at or before the first record that waits for delivery (share groups S3). Taking a
/// later offer would pass over records that the leader has not read.
#[mutation(TakeOfferBehindPosition => true)]
fn leaves_nothing_out(offer: &Offer, position: Offset) -> bool {
    offer.from <= position
}

impl Delivery {
    /// The lowest offset that is not finished: Kafka's share-partition start offset.
    pub(super) fn start(&self) -> Offset {
        self.runs.first().map_or(self.next, |run| run.first)
    }

    fn in_flight(&self) -> i64 {
        self.runs.iter().map(Run::len).sum()
    }

    fn first_available(&self) -> Option<Offset> {
        self.runs.iter().find(|run| run.lock.is_none()).map(|run| run.first)
    }

    /// Where the next delivery begins, if at most `max_locks` records may be in flight.
    pub(super) fn position(&self, max_locks: i64) -> SharePosition {
        let fresh = || (self.in_flight() < max_locks).then_some(self.next);
        self.first_available().or_else(fresh).map_or(SharePosition::Blocked, SharePosition::At)
    }

    /// When the oldest lock expires.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.runs.iter().filter_map(|run| Some(run.lock.as_ref()?.until)).min()
    }

    fn overlapping(&self, offsets: &Offsets) -> impl Iterator<Item = &Run> {
        let (from, last) = (self.runs.partition_point(|run| run.last < *offsets.start()), *offsets.end());
        self.runs.iter().skip(from).take_while(move |run| run.first <= last)
    }

    /// Appends a run, and merges it into the last one if both have the same state.
    fn push(&mut self, run: Run) {
        match self.runs.last_mut() {
            Some(last) if last.last + 1 == run.first && (last.count, &last.lock) == (run.count, &run.lock) => {
                last.last = run.last;
            }
            _ => self.runs.push(run),
        }
    }

    /// Replaces the records in flight that lie in one of the ascending `spans`. `change` gets each such part of a run
    /// and the index of its span, and returns `None` to finish the part.
    fn edit(&mut self, spans: &[Offsets], mut change: impl FnMut(Run, usize) -> Option<Run>) {
        let old = std::mem::take(&mut self.runs);
        for run in &old {
            let (mut rest, from) = (run.first, spans.partition_point(|span| *span.end() < run.first));
            for (at, span) in spans.iter().enumerate().skip(from).take_while(|(_, span)| *span.start() <= run.last) {
                let part = run.part(*span.start(), *span.end());
                if rest < part.first {
                    self.push(run.part(rest, part.first - 1));
                }
                rest = part.last + 1;
                change(part, at).into_iter().for_each(|changed| self.push(changed));
            }
            if rest <= run.last {
                self.push(run.part(rest, run.last));
            }
        }
        self.has_changed |= old != self.runs;
    }

    /// Finishes all offsets below `offset` that have never been delivered.
    fn pass(&mut self, offset: Offset) {
        self.has_changed |= offset > self.next;
        self.next = self.next.max(offset);
    }

    /// Applies all of a member's acknowledgements, or none. Offsets that are finished already are ignored, so that an
    /// acknowledgement whose answer was lost can be repeated.
    pub(super) fn acknowledge(&mut self, member: &str, verdicts: &[Acknowledgement], limit: i16) -> ErrorCode {
        let spans: Vec<Offsets> = verdicts.iter().map(|verdict| verdict.offsets.clone()).collect();
        let is_held =
            |span: &Offsets| *span.end() < self.next && self.overlapping(span).all(|run| is_locked_by(run, member));
        if !spans.iter().all(is_held) {
            return ErrorCode::InvalidRecordState;
        }
        self.edit(&spans, |run, at| run.released(limit).filter(|_| verdicts.get(at).is_some_and(|v| v.releases)));
        ErrorCode::None
    }

    /// Releases the records whose lock `is_over`.
    pub(super) fn release(&mut self, limit: i16, is_over: impl Fn(&Lock) -> bool) {
        let change =
            |run: Run, _| if run.lock.as_ref().is_some_and(&is_over) { run.released(limit) } else { Some(run) };
        self.edit(&[0..=Offset::MAX], change);
    }

    /// Follows the partition's leader: finishes the records that the log has deleted, and releases all locks if the
    /// leader is new.
    ///
    /// Clients do not acknowledge records of a previous leader, and that leader may have died before it sent them. So
    /// their delivery is not counted.
    pub(super) fn follow(&mut self, leader_epoch: LeaderEpoch, log_start: Offset) {
        if leader_epoch > self.leader_epoch {
            self.leader_epoch = leader_epoch;
            let undo = |run: Run| Run { count: run.count - i16::from(run.lock.is_some()), lock: None, ..run };
            self.edit(&[0..=Offset::MAX], |run, _| Some(undo(run)));
        }
        if log_start > self.start() {
            self.edit(&[0..=log_start - 1], |_, _| None);
            self.pass(log_start);
        }
    }

    /// Locks records of `offer`, the lowest offsets first, and returns them with their delivery counts.
    ///
    /// `wanted` is the number of records that the member still wants, and is reduced. It is checked only between
    /// batches, because the member gets whole batches anyway. `max_locks` is a hard limit.
    pub(super) fn acquire(
        &mut self,
        offer: &Offer,
        lock: &Lock,
        wanted: &mut i64,
        max_locks: i64,
    ) -> Vec<(Offsets, i16)> {
        if !leaves_nothing_out(offer, self.first_available().unwrap_or(self.next)) {
            return Vec::new();
        }
        self.edit(&holes(offer), |run, _| run.lock.is_some().then_some(run));
        let locked = |run: Run| Run { count: run.count.saturating_add(1), lock: Some(lock.clone()), ..run };
        let mut taken = Self::default();
        let (mut room, mut reached) = (max_locks - self.in_flight(), offer.to);
        for batch in &offer.batches {
            let (first, last) = (*batch.start(), *batch.end());
            if *wanted <= 0 {
                reached = first;
                break;
            }
            for run in self.overlapping(batch).filter(|run| run.lock.is_none()) {
                let run = locked(run.part(first, last));
                *wanted -= run.len();
                taken.push(run);
            }
            let first = first.max(self.next);
            let size = (last - first + 1).max(0);
            // A batch is cut at the limit only if the member would otherwise get nothing.
            let fresh = if size <= room || taken.runs.is_empty() { size.min(room.max(0)) } else { 0 };
            if fresh > 0 {
                let run = Run { first, last: first + fresh - 1, count: 0, lock: None };
                taken.push(locked(run.clone()));
                self.pass(run.last + 1);
                self.runs.push(run);
                (room, *wanted) = (room - fresh, *wanted - fresh);
            }
            if fresh < size {
                reached = first;
                break;
            }
        }
        self.pass(reached);
        let spans: Vec<Offsets> = taken.runs.iter().map(|run| run.first..=run.last).collect();
        self.edit(&spans, |run, _| Some(locked(run)));
        taken.runs.into_iter().map(|run| (run.first..=run.last, run.count)).collect()
    }
}

/// Returns the offsets of `offer` that are in none of its batches.
fn holes(offer: &Offer) -> Vec<Offsets> {
    let starts = std::iter::once(offer.from).chain(offer.batches.iter().map(|batch| batch.end() + 1));
    let ends = offer.batches.iter().map(|batch| *batch.start()).chain([offer.to]);
    starts.zip(ends).filter(|(start, end)| start < end).map(|(start, end)| start..=end - 1).collect()
}
