//! The rules of share groups. The checker follows the group's committed states, and compares each change with what the
//! members have received and decided.
//!
//! - `finished`: a record is finished only by its holder's acceptance or rejection, at the delivery limit, or by its
//!   deletion. It stays finished.
//! - `counted`: each delivery raises the record's count by one, up to the limit. Only a new leader or a lost response
//!   takes a delivery back. The records in flight have a limit too.
//! - `stored`: each delivery and each confirmed acceptance is committed before its response. So no record is delivered
//!   after a confirmed acceptance, and no two members get a record by one lock.
//! - `locked`: a lock lasts for its whole time, while its session, its member and its leader do.
//!
//! In a queue, the last holder may also accept a job after its lock, and the close of a session may take a delivery
//! back. Without order, so may the recall of a stuck worker's buffer. A lock outlasts its leader, and a refused
//! acknowledgement applies its valid parts.
//!
//! After a log has lost records, its offsets have new ones. The checker then judges that partition by its final log.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::AddAssign;

use millrace_client::Acknowledgement;
use millrace_types::{LeaderEpoch, Offset, Timestamp, TopicPartition};

use super::queued::{DeadLetters, Facts};
use super::{FinalLog, violation};
use crate::ledger::{DeliveryState, Hold, InFlight, ShareLog};
use crate::observed::{Part, Partition, Value, Violation};
use crate::options::{MAX_LOCKS, ShareOptions};
use crate::queue::Micros;

/// Counts the events of a share group, to show which cases a sweep has reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Shared {
    /// Records that their holder has accepted or rejected.
    pub decided: u64,
    /// Records that were given up at the delivery limit.
    pub exhausted: u64,
    /// Deliveries of a record after its first one.
    pub redelivered: u64,
    /// Acknowledgements that came after their lock had ended.
    pub late: u64,
    /// Acknowledgements whose lock was checked for its duration.
    pub timely: u64,
    /// Workers that the poison record has ended.
    pub poisoned: u64,
    /// Partitions that were added while the group read their topic.
    pub added: u64,
    /// The times that the group went back, because a log had lost records.
    pub rewound: u64,
    /// Jobs of a queue that were delivered after a delay.
    pub delayed: u64,
    /// Deliveries after a back-off.
    pub backed_off: u64,
    /// Jobs that were finished by their dead letter.
    pub dead_lettered: u64,
}

impl AddAssign for Shared {
    fn add_assign(&mut self, other: Self) {
        self.decided += other.decided;
        self.exhausted += other.exhausted;
        self.redelivered += other.redelivered;
        self.late += other.late;
        self.timely += other.timely;
        self.poisoned += other.poisoned;
        self.added += other.added;
        self.rewound += other.rewound;
        self.delayed += other.delayed;
        self.backed_off += other.backed_off;
        self.dead_lettered += other.dead_lettered;
    }
}

impl fmt::Display for Shared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            decided,
            exhausted,
            redelivered,
            late,
            timely,
            poisoned,
            added,
            rewound,
            delayed,
            backed_off,
            dead_lettered,
        } = self;
        write!(
            f,
            "{decided} shared records accepted or rejected, {exhausted} exhausted, {redelivered} delivered again, \
             {timely} acknowledged within their lock, {late} after it, {poisoned} workers poisoned, \
             {added} partitions added, {rewound} rewound, {delayed} delayed, {backed_off} backed off, {dead_lettered} lettered"
        )
    }
}

/// One lock of one record.
#[derive(Debug)]
struct Grant {
    member: String,
    count: i16,
    leader_epoch: LeaderEpoch,
    is_received: bool,
    /// When the end of the lock was committed.
    ended: Option<Micros>,
}

/// The story of one record.
#[derive(Debug, Default)]
struct Story {
    grants: Vec<Grant>,
    /// The members that have decided to accept or reject the record.
    finishers: Vec<(String, Acknowledgement)>,
    /// The values that they have seen. They differ only if the log has lost a record at this offset.
    finished_values: Vec<Value>,
    has_reached_limit: bool,
}

impl Story {
    /// Forgets the last lock, so that its member must not get the record by it. Returns false if that has happened.
    fn take_back(&mut self) -> bool {
        self.grants.pop_if(|grant| !grant.is_received).is_some()
    }
}

/// A member's decision about one delivery.
#[derive(Debug, Clone)]
pub struct Decided {
    /// The member's id.
    pub member: String,
    /// The delivery count.
    pub count: i16,
    /// The lock began at this time or later.
    pub asked: Micros,
    /// The time of the decision.
    pub at: Micros,
}

/// Everything that the share group has done.
#[derive(Debug, Default)]
pub struct Deliveries {
    /// The latest committed state of each partition.
    pub states: BTreeMap<Part, DeliveryState>,
    /// The end of the part of `__consumer_offsets` and of the dead-letter topic that the checker has read.
    pub read_to: BTreeMap<TopicPartition, Offset>,
    /// The group's committed records.
    pub log: ShareLog,
    /// The members that have asked to close a share session.
    pub closers: BTreeSet<String>,
    /// Whether a new leader may end the locks of a queue too, as it does before the finalization of an upgrade.
    pub is_upgrading: bool,
    /// The dead letters.
    pub dead_letters: DeadLetters,
    /// The latest time that any broker's wall clock has shown.
    pub wall: Timestamp,
    /// When the last removal of each member was committed.
    pub removed: BTreeMap<String, Micros>,
    /// The added partitions have this number or a higher one. `None` unless the group read their topic before.
    pub added_from: Option<Part>,
    /// The cases that the run has reached.
    pub counts: Shared,
    /// The offset from which the group must read each partition.
    beginnings: BTreeMap<Part, Offset>,
    stories: BTreeMap<(Part, Offset), Story>,
}

impl Deliveries {
    /// Checks the next committed state of `part`, whose log has the history `log`.
    ///
    /// # Errors
    /// The first violation.
    pub fn commit(
        &mut self,
        part: &Part,
        log: &Partition,
        state: DeliveryState,
        own: &ShareOptions,
        facts: Option<Facts<'_>>,
        now: Micros,
    ) -> Result<(), Violation> {
        let before = self.states.insert(part.clone(), state.clone());
        let before = before.unwrap_or_else(|| self.beginning(part, &state, own));
        if state.places > MAX_LOCKS {
            return violation("counted", format!("{part} has {} records in flight", state.places));
        }
        let last = state.in_flight.iter().filter(|(_, record)| record.count >= own.delivery_limit);
        last.for_each(|(offset, _)| self.stories.entry((part.clone(), *offset)).or_default().has_reached_limit = true);
        if log.may_have_lost {
            self.counts.rewound += u64::from(state.next < before.next);
            return Ok(());
        }
        if state.next < before.next {
            return violation("finished", format!("{part} goes back from {} to {}", before.next, state.next));
        }
        if let Some(offset) = state.in_flight.keys().find(|at| is_finished(&before, **at)) {
            return violation("finished", format!("{part} {offset} was finished, and is in flight again"));
        }
        let fresh = InFlight { count: 0, holder: None, hold: None };
        let is_queue = own.queue.is_some();
        let keeps_locks = is_queue && before.leader_epoch > 0 && !self.is_upgrading;
        let ends_locks = state.leader_epoch > before.leader_epoch && !keeps_locks;
        let known = before.in_flight.iter().map(|(offset, old)| (*offset, old));
        for (offset, old) in known.chain((before.next..state.next).map(|offset| (offset, &fresh))) {
            let new = state.in_flight.get(&offset);
            if new == Some(old) && !ends_locks {
                continue;
            }
            let story = self.stories.entry((part.clone(), offset)).or_default();
            story.grants.last_mut().into_iter().for_each(|grant| _ = grant.ended.get_or_insert(now));
            let Some(new) = new else {
                self.check_end(part, log, offset, old, own, facts)?;
                continue;
            };
            let count = old.count + i16::from(new.holder.is_some());
            let is_void = story.grants.last().is_some_and(|grant| {
                grant.leader_epoch < state.leader_epoch
                    || own.queue.is_some_and(|queue| !queue.is_ordered || self.closers.contains(&grant.member))
            });
            let is_undone = old.holder.is_some() && new.count == count - 1 && (is_void || story.take_back());
            if (new.count != count && !is_undone) || new.count > own.delivery_limit {
                return violation("counted", format!("{part} {offset} goes from {old:?} to {new:?}: {story:?}"));
            }
            if let Some(member) = new.holder.clone() {
                self.counts.redelivered += u64::from(!story.grants.is_empty());
                let leader_epoch = state.leader_epoch;
                story.grants.push(Grant { member, count: new.count, leader_epoch, is_received: false, ended: None });
            }
            if let Some(facts) = facts {
                self.check_job(facts, offset, old, new, own, is_undone)?;
                facts.check_step(offset, old, new, &state)?;
            }
        }
        Ok(())
    }

    /// Checks that the record at `offset`, which had the state `old`, may be finished.
    fn check_end(
        &mut self,
        part: &Part,
        log: &Partition,
        offset: Offset,
        old: &InFlight,
        own: &ShareOptions,
        facts: Option<Facts<'_>>,
    ) -> Result<(), Violation> {
        let story = self.stories.entry((part.clone(), offset)).or_default();
        let has_dead_letters = own.queue.is_some_and(|queue| queue.dead_letters_after_ms.is_some());
        let is_decided = |(member, decision): &(String, Acknowledgement)| {
            old.holder.as_ref() == Some(member) && (*decision == Acknowledgement::Accept || !has_dead_letters)
        };
        let last = story.grants.last().filter(|_| own.queue.is_some());
        if last.is_some_and(|grant| story.finishers.contains(&(grant.member.clone(), Acknowledgement::Accept))) {
            self.counts.decided += 1;
        } else if matches!(old.hold, Some(Hold::Dead { .. })) {
            self.counts.dead_lettered += 1;
            if !self.dead_letters.has(part, offset) {
                return violation("lettered", format!("{part} {offset} is finished without its letter: {story:?}"));
            }
        } else if story.finishers.iter().any(is_decided) {
            self.counts.decided += 1;
        } else if old.holder.is_some() && old.count >= own.delivery_limit && !has_dead_letters {
            self.counts.exhausted += 1;
        } else if offset >= log.trim_asked && !facts.is_some_and(|facts| facts.may_skip(offset)) {
            return violation("finished", format!("{part} {offset} is finished after {old:?}: {story:?}"));
        }
        Ok(())
    }

    /// Checks the rules of queues for a job that goes from `old` to `new`.
    fn check_job(
        &mut self,
        facts: Facts<'_>,
        offset: Offset,
        old: &InFlight,
        new: &InFlight,
        own: &ShareOptions,
        is_undone: bool,
    ) -> Result<(), Violation> {
        let part = facts.part;
        let was_dead = matches!(old.hold, Some(Hold::Dead { .. }));
        if let Some(Hold::Dead { is_rejected }) = new.hold.filter(|_| !was_dead) {
            let finishers = self.stories.get(&(part.clone(), offset)).map_or(&[][..], |story| &story.finishers);
            let rejects = |(member, decision): &(String, _)| {
                old.holder.as_ref() == Some(member) && *decision == Acknowledgement::Reject
            };
            if if is_rejected { !finishers.iter().any(rejects) } else { new.count < own.delivery_limit } {
                return violation("lettered", format!("{part} {offset} is given up after {old:?}"));
            }
            self.dead_letters.given_up(part, offset, new.count, is_rejected);
        }
        if was_dead && new != old {
            return violation("lettered", format!("{part} {offset} goes from {old:?} to {new:?}"));
        }
        self.counts.delayed += u64::from(old.hold == Some(Hold::Delayed) && new.hold != old.hold);
        self.counts.backed_off += u64::from(matches!(old.hold, Some(Hold::Backoff(_))) && new.hold != old.hold);
        if old.holder.is_some() && !is_undone {
            facts.check_failure(offset, new)?;
        }
        Ok(())
    }

    /// Checks that each record in the final `log` of `part` is accepted, rejected or exhausted.
    ///
    /// # Errors
    /// The group has skipped a record.
    pub fn check_final(&self, part: &Part, log: &FinalLog) -> Result<(), Violation> {
        for (offset, value) in log.records.range(self.beginnings.get(part).copied().unwrap_or(0)..) {
            let story = self.stories.get(&(part.clone(), *offset));
            if !story.is_some_and(|story| story.has_reached_limit || story.finished_values.contains(value)) {
                return violation("finished", format!("the group has skipped {value} at {part} {offset}: {story:?}"));
            }
        }
        Ok(())
    }

    /// The state before the first one of a partition. A group may begin anywhere only if it asks for the latest offset
    /// of a partition that is older than its subscription.
    fn beginning(&mut self, part: &Part, first: &DeliveryState, own: &ShareOptions) -> DeliveryState {
        let is_added = self.added_from.as_ref().is_some_and(|from| from.topic == part.topic && from <= part);
        self.counts.added += u64::from(is_added);
        let start = first.in_flight.keys().next().map_or(first.next, |offset| *offset);
        let next = if own.from_earliest || is_added { 0 } else { start };
        self.beginnings.insert(part.clone(), next);
        DeliveryState { next, ..DeliveryState::default() }
    }

    /// Checks a record that a poll has returned to `member`.
    ///
    /// # Errors
    /// No committed lock explains the delivery.
    pub fn received(&mut self, record: &(Part, Offset), member: &str, count: i16) -> Result<(), Violation> {
        let (part, offset) = record;
        let story = self.stories.entry((part.clone(), *offset)).or_default();
        match story
            .grants
            .iter_mut()
            .find(|grant| (&*grant.member, grant.count, grant.is_received) == (member, count, false))
        {
            Some(grant) => grant.is_received = true,
            None => {
                return violation("stored", format!("{member} gets {part} {offset} as delivery {count}: {story:?}"));
            }
        }
        Ok(())
    }

    /// Records a member's decision to accept or reject `value`, before the member sends it.
    pub fn finish(&mut self, record: &(Part, Offset), member: &str, decision: Acknowledgement, value: Option<Value>) {
        let story = self.stories.entry(record.clone()).or_default();
        story.finishers.push((member.to_owned(), decision));
        story.finished_values.extend(value);
    }

    /// Checks an acknowledgement that the broker has confirmed.
    ///
    /// # Errors
    /// The record is accepted or rejected, but the committed state still has it.
    pub fn confirmed(&self, record: &(Part, Offset), decision: Acknowledgement) -> Result<(), Violation> {
        let (part, offset) = record;
        let state = self.states.get(part);
        let is_dead = |state: &DeliveryState| {
            state.in_flight.get(offset).is_some_and(|job| matches!(job.hold, Some(Hold::Dead { .. })))
        };
        let is_stored = |state| is_finished(state, *offset) || (decision == Acknowledgement::Reject && is_dead(state));
        if decision == Acknowledgement::Release || state.is_some_and(is_stored) {
            return Ok(());
        }
        violation("stored", format!("{decision:?} of {part} {offset} is confirmed, but the state is {state:?}"))
    }

    /// Checks the lock of a record whose acknowledgement the coordinator has confirmed or `is_refused`. Either answer
    /// shows that the member's session has lasted until then, except in a queue.
    ///
    /// # Errors
    /// The lock has ended before the member's decision, or was not honoured, although its time was not over.
    pub fn answered(
        &mut self,
        record: &(Part, Offset),
        decided: &Decided,
        is_refused: bool,
        own: &ShareOptions,
        now: Micros,
    ) -> Result<(), Violation> {
        self.counts.late += u64::from(is_refused);
        let (Some(story), Some(state)) = (self.stories.get(record), self.states.get(&record.0)) else { return Ok(()) };
        let mut grants = story.grants.iter().filter(|it| (&it.member, it.count) == (&decided.member, decided.count));
        // After a change of the leader, a member can have two locks with one count.
        let (Some(grant), None) = (grants.next(), grants.next()) else { return Ok(()) };
        // A queue without order ends a lock three heartbeat intervals after its connection.
        let grace = own.queue.filter(|queue| !queue.is_ordered).map(|_| 3 * (own.session_timeout_ms / 5).min(1_000));
        // The clock of a coordinator is at most 2 % fast.
        let is_over = now >= decided.asked + own.lock_ms.min(grace.unwrap_or(u64::MAX)) * 970;
        let was_removed = self.removed.get(&decided.member).is_some_and(|at| *at >= decided.asked);
        if is_over || was_removed || state.leader_epoch > grant.leader_epoch {
            return Ok(());
        }
        self.counts.timely += 1;
        let is_ignored = is_refused && (own.queue.is_none() || grant.ended.is_none());
        if is_ignored || grant.ended.is_some_and(|at| at < decided.at) {
            let (part, offset) = record;
            return violation("locked", format!("{part} {offset}: {decided:?} is refused: {is_refused}; {story:?}"));
        }
        Ok(())
    }
}

fn is_finished(state: &DeliveryState, offset: Offset) -> bool {
    offset < state.next && !state.in_flight.contains_key(&offset)
}
