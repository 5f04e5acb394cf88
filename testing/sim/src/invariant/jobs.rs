//! Follows each job of a queue whose operator changes it. A violation shows the job's history and all commands.
//!
//! - `accounted`: a job ends only by its last worker's acceptance, by its dead letter, or by a command that may remove
//!   it. Its record stays until then, and it comes back only if the operator moves the group.
//! - `early`: no job is delivered before its due time, and only the operator shortens a back-off.
//! - `ordered`: no job is delivered while an earlier one of its key and partition is unfinished.
//! - `locked`: without faults, a live worker keeps its lock up to the queue's limit, unless its buffer is recalled.
//! - `redriven`: no job is delivered that another queue has sent again.

mod cases;
mod leases;
mod letters;
mod waiting;

pub use cases::{JobCase, JobCases};
pub use leases::Lease;
pub use letters::{Letter, Letters};

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use millrace_coordinator::LeaseCall;
use millrace_types::{Now, Offset, Timestamp, TopicId, TopicPartition};

use super::violation;
use crate::ledger::{DeliveryState, Hold, InFlight};
use crate::observed::{Value, Violation};
use crate::options::JobsOptions;
use crate::queue::Micros;

const FRESH: InFlight = InFlight { count: 0, holder: None, hold: None };

/// The behaviour of a job in the hands of a worker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Conduct {
    /// The worker accepts it.
    Succeeds,
    /// The worker releases it in this many runs.
    Fails(u64),
    /// The worker rejects it.
    IsRejected,
    /// Its first run kills the worker.
    Kills,
    /// After its first run, the worker leaves without a decision.
    Stops,
    /// The redrive of another queue has sent it, so no worker may get it.
    IsForeign,
}

/// A job, as its sender has drawn it.
#[derive(Debug, Clone, Copy)]
pub struct Plan {
    /// The key.
    pub key: u64,
    /// The timestamp.
    pub due: Timestamp,
    /// The time of the first run. Each later one takes a quarter of the previous one.
    pub time: Micros,
    /// The outcome of its runs.
    pub conduct: Conduct,
}

/// A committed job.
#[derive(Debug)]
pub struct Job {
    /// Its partition.
    pub partition: TopicPartition,
    /// Its offset.
    pub offset: Offset,
    /// The drawn properties.
    pub plan: Plan,
    /// The committed state; `None` while the job is finished.
    pub state: Option<InFlight>,
    /// Its past.
    pub past: Past,
}

/// The events of a job.
#[derive(Debug, Default)]
pub struct Past {
    /// Whether the job was done, dead or removed at some time.
    pub has_ended: bool,
    /// Whether a command may remove it.
    pub may_go: bool,
    /// Whether the operator has forced its delay off.
    pub may_be_early: bool,
    /// Whether the operator has forced compaction on while the job's key had a later job.
    pub may_be_compacted: bool,
    /// The last lease whose broker has tried to confirm it.
    pub lease: Option<Lease>,
    /// Whether its dead letter is committed.
    pub has_letter: bool,
    /// The member that had the last lock.
    pub last_holder: Option<String>,
    /// The member that has got the job from a poll and has not decided yet, with the time of that poll.
    pub runner: Option<(String, Micros)>,
    /// The members that have decided to accept it.
    pub acceptors: BTreeSet<String>,
    /// The number of runs that have begun.
    pub starts: u64,
    /// The number of runs that have reached their end.
    pub runs: u64,
    is_deleted: bool,
    /// Whether a worker has lost the lock. Its decision may then end its next lock.
    has_lapsed: bool,
    changed_at: Micros,
    free_since: Option<Micros>,
    lines: Vec<(Micros, String)>,
}

/// The exceptions that the operator has asked for.
#[derive(Debug, Clone, Copy, Default)]
pub struct Exceptions {
    /// The group may forget its state.
    pub resets: bool,
    /// Back-offs may end early.
    pub hurries: bool,
    /// The order by key has been switched.
    pub was_reordered: bool,
}

/// All jobs of a run.
#[derive(Debug, Default)]
pub struct Jobs {
    /// The run's options.
    pub own: JobsOptions,
    /// The jobs that were sent, and are not committed yet.
    pub sent: BTreeMap<Value, Plan>,
    /// The committed jobs.
    pub all: BTreeMap<Value, Job>,
    /// The partitions for which the group has a state.
    pub begun: BTreeSet<TopicPartition>,
    /// The topics whose deletion may take effect at any time.
    pub doomed: BTreeSet<TopicId>,
    /// The partition numbers and end offsets of removals that may take effect at any time. Their requests name the
    /// topic, so they can reach its successor.
    pub overdue: Vec<(i32, Offset)>,
    /// The wall time of the last check of the waits.
    pub wall: Timestamp,
    /// The exceptions in force.
    pub exceptions: Exceptions,
    /// The members that wait for a job, each with the beginning of its wait.
    pub idle: BTreeMap<String, Micros>,
    /// The members that have died or left, each with that time.
    pub gone: BTreeMap<String, Micros>,
    /// The holder ids of the leases whose calls never reach the coordinator.
    pub unheard: BTreeSet<String>,
    /// Whether the workers must stay out of the group.
    pub is_paused: bool,
    /// Whether the operator has finished.
    pub is_over: bool,
    /// The dead letters.
    pub letters: Letters,
    /// The operator's commands and their results.
    pub commands: Vec<(Micros, String)>,
    /// The cases that the run has reached.
    pub cases: JobCases,
}

impl Job {
    /// Adds a line to the job's history.
    pub fn note(&mut self, now: Now, line: String) {
        self.past.lines.push((now.instant.as_micros(), line));
    }

    /// The member that has the lock.
    #[must_use]
    pub fn holder(&self) -> Option<&String> {
        self.state.as_ref()?.holder.as_ref()
    }

    fn precedes(&self, other: &Self) -> bool {
        self.partition == other.partition && self.offset < other.offset
    }

    /// Judges the end of a job that had the state `old`.
    fn end(&mut self, old: &InFlight, age_ms: u64, own: &JobsOptions, cases: &mut JobCases) -> Result<(), Breach> {
        let past = &mut self.past;
        if std::mem::replace(&mut past.has_ended, true) {
            return Ok(());
        }
        if past.last_holder.as_ref().is_some_and(|member| past.acceptors.contains(member)) {
            cases.count(JobCase::Done, true);
            cases.count(JobCase::Leased, past.last_holder.as_deref().is_some_and(LeaseCall::is_holder));
            cases.count(JobCase::Slow, old.holder.is_some() && age_ms > 2 * own.lock_ms);
            cases.count(JobCase::Hour, old.holder.is_some() && age_ms >= 3_600_000);
            cases.count(JobCase::Late, old.holder.is_none());
        } else if past.has_letter && matches!(old.hold, Some(Hold::Dead { .. })) {
            cases.count(JobCase::Dead, true);
        } else if past.may_go {
            cases.count(JobCase::Removed, true);
        } else {
            return Err(("accounted", "ends without an acceptance by its last worker, a dead letter or a command"));
        }
        Ok(())
    }
}

/// The name of an invariant, and the end of a sentence about the job that breaks it.
type Breach = (&'static str, &'static str);

impl Jobs {
    /// Reports a violation by the job `value`.
    ///
    /// # Errors
    /// Always.
    pub fn blame(&self, value: Value, invariant: &'static str, text: impl fmt::Display) -> Result<(), Violation> {
        let Some(job) = self.all.get(&value) else { return violation(invariant, format!("job {value} {text}")) };
        let mut lines: Vec<_> = job.past.lines.iter().chain(&self.commands).collect();
        lines.sort_by_key(|(at, _)| *at);
        let lines: Vec<String> = lines.iter().map(|(at, line)| format!("{at:>12} {line}")).collect();
        let Job { partition, offset, plan, .. } = job;
        let own = self.own;
        let lines = lines.join("\n");
        violation(invariant, format!("job {value} at {partition} {offset} {text}\n  {plan:?}\n  {own:?}\n{lines}"))
    }

    /// Notes that the job `value` is committed.
    pub fn appended(&mut self, value: Value, partition: TopicPartition, offset: Offset, now: Now) {
        let Some(plan) = self.sent.remove(&value) else { return };
        let may_go = self.overdue.iter().any(|(number, end)| *number == partition.partition && offset < *end);
        let may_go = may_go || plan.conduct == Conduct::IsForeign;
        let past = Past { may_go, changed_at: now.instant.as_micros(), ..Past::default() };
        let mut job = Job { partition, offset, plan, state: Some(FRESH), past };
        job.note(now, format!("is committed at the wall time {}", now.wall));
        self.all.insert(value, job);
    }

    /// Checks the jobs whose records are gone, by themselves or `with_topic`.
    ///
    /// # Errors
    /// One of them is unfinished, and no command may remove it.
    pub fn deleted(&mut self, is_gone: impl Fn(&Job) -> bool, with_topic: bool, now: Now) -> Result<(), Violation> {
        let mut lost = None;
        for (value, job) in self.all.iter_mut().filter(|(_, job)| is_gone(job)) {
            job.state.take_if(|_| with_topic);
            if std::mem::replace(&mut job.past.is_deleted, true) {
                continue;
            }
            job.note(now, format!("its {} is deleted", if with_topic { "topic" } else { "record" }));
            self.cases.count(if job.past.has_ended { JobCase::Deleted } else { JobCase::Removed }, true);
            let may_go = job.past.may_go || (with_topic && self.doomed.contains(&job.partition.topic));
            if !job.past.has_ended && !may_go {
                lost = Some(*value);
            }
            job.past.has_ended = true;
            job.past.may_go = true;
        }
        lost.map_or(Ok(()), |value| self.blame(value, "accounted", "is unfinished, and deleted without force"))
    }

    /// Checks the next committed state of `partition`.
    ///
    /// # Errors
    /// The first violation.
    pub fn commit(
        &mut self,
        partition: TopicPartition,
        state: Option<&DeliveryState>,
        now: Now,
    ) -> Result<(), Violation> {
        self.begun.remove(&partition);
        self.begun.extend(state.map(|_| partition));
        let mut changes = Vec::new();
        for (value, job) in self.all.iter_mut().filter(|(_, job)| job.partition == partition) {
            let new = match state {
                Some(state) if job.offset < state.next => state.in_flight.get(&job.offset).cloned(),
                _ => Some(FRESH),
            };
            if new != job.state {
                job.note(now, new.as_ref().map_or_else(|| "is finished".to_owned(), |new| format!("is {new:?}")));
                changes.push((*value, std::mem::replace(&mut job.state, new)));
            }
        }
        for (value, old) in changes {
            self.step(value, old, now).or_else(|(invariant, text)| self.blame(value, invariant, text))?;
            self.check_order(value)?;
        }
        Ok(())
    }

    /// Judges a job that has left the state `old`.
    fn step(&mut self, value: Value, old: Option<InFlight>, now: Now) -> Result<(), Breach> {
        let own = self.own;
        let at = now.instant.as_micros();
        let Exceptions { resets, hurries, was_reordered } = self.exceptions;
        let Some(job) = self.all.get_mut(&value) else { return Ok(()) };
        let age_ms = (at - std::mem::replace(&mut job.past.changed_at, at)) / 1_000;
        let Some(old) = old else {
            self.cases.count(JobCase::Repeated, true);
            // A new leader takes the group back if it cannot verify the end of a purge.
            let may_return = resets || (job.past.may_go && !own.is_calm);
            return if may_return { Ok(()) } else { Err(("accounted", "was finished, and is back")) };
        };
        // A replica can commit a letter after its broker has dropped the topic, where the checker does not see it.
        job.past.has_letter |= self.letters.is_doomed && matches!(old.hold, Some(Hold::Dead { .. }));
        let Some(new) = job.state.clone() else { return job.end(&old, age_ms, &own, &mut self.cases) };
        if own.is_calm {
            job.check_lease_end(&old, &new, at, &mut self.cases)?;
        }
        let past = &mut job.past;
        let runner = past.runner.as_ref().map(|(member, _)| member);
        if runner.is_some_and(|member| old.holder.as_ref() == Some(member) && !self.gone.contains_key(member)) {
            let is_recalled = new.count < old.count && (was_reordered || !own.is_ordered);
            let least_ms = if is_recalled { own.max_lock_ms.min(10 * own.lock_ms) } else { own.max_lock_ms };
            // The checker sees both ends of the lock only at their commits.
            if own.is_calm && !past.has_lapsed && age_ms + 100 < least_ms {
                return Err(("locked", "loses its lock, although its worker lives and has not decided"));
            }
            past.has_lapsed = true;
        }
        // A late renewal takes the job out of its back-off (queues Q12).
        let is_renewed = new.holder == past.last_holder && new.holder.as_deref().is_some_and(LeaseCall::is_holder);
        let may_hurry = resets || hurries || past.is_deleted || past.may_be_compacted || is_renewed;
        if !may_hurry && matches!(old.hold, Some(Hold::Backoff(end)) if end > now.wall) {
            return Err(("early", "leaves its back-off before the end"));
        }
        if new.holder.is_some() {
            past.last_holder = new.holder;
            past.free_since = None;
            if job.plan.conduct == Conduct::IsForeign {
                return Err(("redriven", "is delivered, although it belongs to another queue"));
            }
            if job.plan.due > now.wall && !past.may_be_early {
                return Err(("early", "is delivered before it is due"));
            }
        }
        Ok(())
    }

    /// Checks the job `value` after `member` has accepted its delivery `count`.
    ///
    /// # Errors
    /// The acceptance has not counted, although nobody has got the job since.
    pub fn check_accepted(&self, value: Value, member: &str, count: i16, is_confirmed: bool) -> Result<(), Violation> {
        let Some(job) = self.all.get(&value).filter(|job| self.own.is_calm && !job.past.may_go) else { return Ok(()) };
        // The letter of a dead job may be on its way, and the acceptance is then refused (queues Q12).
        let alive = job.state.as_ref().filter(|state| is_confirmed || !matches!(state.hold, Some(Hold::Dead { .. })));
        let is_open = alive.is_some_and(|state| state.count == count && state.holder.is_none());
        if is_open && job.past.last_holder.as_deref() == Some(member) {
            return self.blame(value, "accepted", "is unfinished after an uncontested acceptance");
        }
        Ok(())
    }

    /// Allows the removal of each job whose key has a later one in its partition.
    pub fn allow_compaction(&mut self) {
        let mut keys = BTreeSet::new();
        let mut all: Vec<&mut Job> = self.all.values_mut().collect();
        all.sort_by_key(|job| job.offset);
        for job in all.into_iter().rev().filter(|job| !keys.insert((job.partition, job.plan.key))) {
            job.past.may_go = true;
            job.past.may_be_compacted = true;
        }
    }

    fn check_order(&self, value: Value) -> Result<(), Violation> {
        let is_ordered = self.own.is_ordered && !self.exceptions.was_reordered;
        let Some(job) = self.all.get(&value).filter(|job| is_ordered && job.holder().is_some()) else { return Ok(()) };
        let is_in_the_way = |other: &Job| {
            other.precedes(job) && other.plan.key == job.plan.key && other.state.is_some() && !other.past.is_deleted
        };
        match self.all.iter().find(|(_, other)| is_in_the_way(other)) {
            Some((earlier, _)) => self.blame(*earlier, "ordered", format!("is overtaken by offset {}", job.offset)),
            None => Ok(()),
        }
    }
}
