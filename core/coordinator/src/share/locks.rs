//! The locks of a queue, which live while their workers do.
//!
//! A heartbeat touches no lock. When a lock's time ends, the coordinator looks at its worker's last heartbeat.
//!
//! In a queue, the worker's group heartbeats extend the lock beyond the *lock duration*,
//! `share.record.lock.duration.ms`. A delivery that *counts* uses up one of the job's attempts. Each item is an event,
//! and the time at which the lock then ends:
//!
//! - The worker sends heartbeats. The lock ends after `share.worker.max.lock.ms`. A new coordinator restarts that time.
//! - The worker is silent. The lock ends within a lock duration or 10 s, whichever is longer.
//! - The worker leaves the group, at least three heartbeat intervals into the job. The lock ends when its connection
//!   ends, the leader or coordinator changes, or `share.worker.max.lock.ms` has passed.
//! - The worker's connection ends. The lock ends after three heartbeat intervals, or 10 s if the connection was idle,
//!   unless a heartbeat comes.
//! - The worker fetches in a new share session. Clients drop the pending acknowledgements of the old session then. The
//!   lock ends within a lock duration.
//! - The worker fetches from a new leader. The lock ends after three heartbeat intervals, unless it renews the lock
//!   there. The delivery does not count.
//! - The worker closes its share session. The lock ends at once. The delivery does not count, since the worker has
//!   probably only fetched the job ahead. It does count if the worker got the job before its first acknowledgement, or
//!   if a closing worker returns the job for the second time. So a job that makes its workers quit still reaches the
//!   delivery limit.
//!
//! With order by key, a lock ends after a lock duration where the list says "after three heartbeat intervals".
//!
//! A worker may still *accept* a job, that is, acknowledge it as done, after its lock has ended (rule Q12). For this,
//! the coordinator remembers in memory which workers held each partition's last 1,024 ended locks.
//!
//! Heartbeat responses carry `share.worker.max.lock.ms` in the tagged field 10,021. Millrace's Rust client takes that
//! value as its default of `max.poll.interval.ms`.
//!
//! A worker is *stuck* if it neither renews the locks of its buffered jobs nor acknowledges any job for ten lock
//! durations. A worker with more than 270 buffered jobs has more time: one lock duration for every 27 jobs. If another
//! worker is idle, the coordinator frees the stuck worker's jobs, and does not count their deliveries. There are two
//! exceptions:
//!
//! - If all jobs are from one partition, the worker keeps the first `share.worker.concurrency` of them, which it is
//!   probably running.
//! - With order by key, the worker keeps all jobs, since it might still run a freed job after another worker has run
//!   the next job of that key.
//!
//! After the coordinator has freed a stuck worker's jobs, or any job has taken longer than a lock duration, the queue
//! lets no worker buffer jobs for ten lock durations: each holds only as many as it can run at once.

use std::collections::VecDeque;
use std::time::Duration;

use millrace_mutation::mutation;
use millrace_types::{Instant, Offset};

use super::ShareGroup;
use super::delivery::{Delivery, Lock, Offsets, RecordRun, Response};
use super::queue::Rules;
use crate::request::share::{AckType, Acknowledgement, LeaseCall};

/// The most ranges of each list of [`EndedLocks`].
const MAX_ENDED: usize = 1_024;
/// How long expired locks are reported after the last one.
const EXPIRY_MEMORY: Duration = Duration::from_secs(600);
/// A worker that asks only for other partitions for this long cannot reach the leader of its job.
const OUT_OF_REACH: Duration = Duration::from_secs(30);
/// The silence that a pause of a live worker may cause, however short the locks are.
const LONGEST_PAUSE: Duration = Duration::from_secs(10);
/// Clients close no connection as idle before this time.
const IDLE_AFTER: Duration = Duration::from_secs(15);

/// The part of a lock that only queues use. It is not stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Custody {
    /// The time of the delivery.
    pub(super) since: Instant,
    /// How many jobs the worker had acknowledged by then; `None` if another coordinator gave the lock.
    pub(super) done: Option<i64>,
    /// Whether the worker had a free handler for the job, which therefore lies in no buffer.
    pub(super) has_handler: bool,
    /// Whether the worker has left the group during the job, so that only its connection shows that it lives.
    has_left: bool,
    /// Whether the worker has renewed the lock in another session, and so may keep the job under a new leader.
    has_moved: bool,
    /// The worker's last fetch from the partition.
    seen: Instant,
    session: Session,
}

/// The state of the share session in which a lock was taken.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum Session {
    #[default]
    Open,
    /// Its connection ended at this time. The worker is dead, or has closed an idle connection.
    Cut(Instant),
    /// The worker has gone on with another one. Clients drop their acknowledgements then.
    Replaced,
}

/// The recent ends of a partition's locks. Only the latest of `accepted` are stored.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct EndedLocks {
    /// Jobs that a worker has lost, and that nobody has got since.
    pub(super) lapsed: VecDeque<(Offsets, Lock)>,
    /// Those of them whose dead letters were sent.
    dead: VecDeque<(Offsets, Lock)>,
    /// The hashes of the receipts with which holders have accepted jobs.
    pub(super) accepted: VecDeque<u64>,
    /// Jobs of which one delivery was not counted, because their worker closed.
    spared: VecDeque<Offsets>,
    /// The number of expired locks, and the time of the last one.
    expired: (i64, Instant),
}

pub(super) fn remember<T>(list: &mut VecDeque<T>, entry: T) {
    if list.len() >= MAX_ENDED {
        list.pop_front();
    }
    list.push_back(entry);
}

fn common(one: &Offsets, other: &Offsets) -> Option<Offsets> {
    Some(*one.start().max(other.start())..=*one.end().min(other.end())).filter(|both| !both.is_empty())
}

impl Custody {
    pub(super) fn new(now: Instant) -> Self {
        Self { since: now, seen: now, ..Self::default() }
    }

    /// Whether the job counts towards its worker's allowance. It does not if no acknowledgement can be expected.
    pub(super) fn occupies_worker(&self, now: Instant) -> bool {
        self.session != Session::Replaced && now.since(self.seen) < OUT_OF_REACH
    }

    /// Whether a heartbeat at the time `beat` shows that the job is still in good hands (queues Q11).
    #[mutation(ProlongForgottenLock => true)]
    fn is_confirmed_by(&self, beat: Instant) -> bool {
        match self.session {
            Session::Open => true,
            Session::Cut(at) => beat > at,
            Session::Replaced => false,
        }
    }
}

impl Lock {
    fn connection(&self) -> Option<u64> {
        self.response.map(|response| response.connection)
    }

    /// Gives the lock its full time again. In a queue, it also moves to the session of `caller`.
    pub(super) fn renewed(mut self, caller: &Self, rules: &Rules) -> Self {
        if rules.settings.is_queue && self.connection() != caller.connection() {
            self.custody.has_moved = true;
            // No response has this number, so the job never counts as unsent.
            self.response = caller.connection().map(|connection| Response { connection, number: u64::MAX });
        }
        self.until = caller.until;
        self.custody.session = Session::Open;
        self
    }

    /// The end of the lock if its worker's last heartbeat came at the time `beat` (queues Q10).
    #[mutation(ExpireLiveLock => self.until)]
    pub(super) fn prolonged_end(&self, beat: Option<Instant>, rules: &Rules) -> Instant {
        let connected = (self.custody.has_left && self.response.is_some()).then_some(rules.now.instant);
        let Some(beat) = beat.or(connected).filter(|at| self.custody.is_confirmed_by(*at)) else { return self.until };
        let silence = rules.settings.lock_duration.max(rules.grace()).max(LONGEST_PAUSE);
        beat.after(silence).min(self.custody.since.after(rules.settings.max_lock_duration))
    }
}

impl Rules {
    /// The time within which a live worker sends a heartbeat.
    fn grace(&self) -> Duration {
        self.settings.heartbeat_interval.saturating_mul(3)
    }
}

impl EndedLocks {
    pub(super) fn bytes(&self) -> usize {
        (self.lapsed.capacity() + self.dead.capacity()) * (size_of::<(Offsets, Lock)>() + 72)
            + self.spared.capacity() * size_of::<Offsets>()
            + self.accepted.capacity() * size_of::<u64>()
    }

    /// Notes that the dead letters of the jobs at the ascending `offsets` can no longer be stopped.
    pub(super) fn note_letters(&mut self, offsets: &[Offset]) {
        for (span, lock) in &self.lapsed {
            let near = offsets.iter().skip(offsets.partition_point(|at| at < span.start()));
            for &at in near.take_while(|at| span.contains(*at)) {
                if self.dead.iter().all(|(known, _)| !known.contains(&at)) {
                    remember(&mut self.dead, (at..=at, lock.clone()));
                }
            }
        }
    }

    /// Whether `one` accepts a job that `member` has lost, and whose dead letter was sent (queues Q12).
    pub(super) fn is_too_late(&self, member: &str, one: &Acknowledgement) -> bool {
        one.ack == AckType::Finish
            && self.dead.iter().any(|(span, lock)| common(span, &one.offsets).is_some() && &*lock.owner == member)
    }

    /// The ended locks of the jobs at `offsets` that nobody has got since.
    pub(super) fn lapsed_at(&self, offsets: &Offsets) -> impl Iterator<Item = &Lock> {
        self.lapsed.iter().filter(move |(span, _)| common(span, offsets).is_some()).map(|(_, lock)| lock)
    }

    /// Forgets the jobs from `end` on, which will be delivered anew.
    pub(super) fn truncate(&mut self, end: Offset) {
        self.dead.retain(|(span, _)| *span.start() < end);
        self.accepted.clear();
        self.contest(&(end..=Offset::MAX));
    }

    pub(super) fn expired(&self, now: Instant) -> i64 {
        if now.since(self.expired.1) < EXPIRY_MEMORY { self.expired.0 } else { 0 }
    }

    /// Ends the claims of previous workers to the jobs at `offsets` (queues Q12).
    #[mutation(AcceptContestedJob)]
    pub(super) fn contest(&mut self, offsets: &Offsets) {
        if self.lapsed.iter().all(|(span, _)| common(span, offsets).is_none()) {
            return;
        }
        let sides = [0..=offsets.start() - 1, offsets.end().saturating_add(1)..=Offset::MAX];
        for (span, lock) in std::mem::take(&mut self.lapsed) {
            for rest in sides.iter().filter_map(|side| common(&span, side)) {
                remember(&mut self.lapsed, (rest, lock.clone()));
            }
        }
    }
}

impl ShareGroup {
    /// Lets the long jobs of a leaving `member` live with their connection. Clients leave after `max.poll.interval.ms`,
    /// and still acknowledge afterwards.
    pub(super) fn note_leave(&mut self, member: &str, rules: &Rules) {
        for lock in self.partitions.values_mut().flat_map(Delivery::locks_mut).filter(|lock| &*lock.owner == member) {
            let is_long = rules.now.instant.since(lock.custody.since) >= rules.grace();
            lock.custody.has_left = is_long && lock.custody.session == Session::Open;
        }
    }

    /// Ends that for the locks whose session `is_over`, also in partitions that the session has dropped.
    pub(super) fn note_end(&mut self, is_over: impl Fn(&Lock) -> bool) {
        for lock in self.partitions.values_mut().flat_map(Delivery::locks_mut).filter(|lock| is_over(lock)) {
            lock.custody.has_left = false;
        }
    }
}

impl Delivery {
    pub(super) fn locks_mut(&mut self) -> impl Iterator<Item = &mut Lock> {
        self.runs.iter_mut().filter_map(|run| run.lock.as_mut())
    }

    /// Prolongs the locks whose time has ended, given the last heartbeat of each worker, and counts the others.
    pub(super) fn prolong(&mut self, rules: &Rules, last_beat: impl Fn(&str) -> Option<Instant>) {
        let now = rules.now.instant;
        for lock in self.locks_mut().filter(|lock| lock.until <= now && rules.settings.may_renew) {
            lock.until = lock.prolonged_end(last_beat(&lock.owner), rules);
        }
        let has_expired = |lock: &Lock| lock.until <= now && lock.response.is_some();
        let expired = self.count(|run| run.lock.as_ref().is_some_and(has_expired));
        if expired > 0 {
            self.queue.ended.expired = (self.queue.ended.expired(now) + expired, now);
        }
    }

    /// Prepares the release of the locks that are over. Those of a previous leader may be unsent, and do not count.
    pub(super) fn lapse(&mut self, is_over: impl Fn(&Lock) -> bool) {
        for run in &self.runs {
            if let Some(lock) = run.lock.as_ref().filter(|lock| is_over(lock)) {
                remember(&mut self.queue.ended.lapsed, (run.first..=run.last, lock.clone()));
            }
        }
        self.take_back(|lock| lock.response.is_none() && is_over(lock), |_| None);
    }

    /// Finishes the jobs that `member` accepts after its lock has ended (queues Q12).
    #[mutation(RefuseLateAcceptance)]
    pub(super) fn accept_late(&mut self, member: &str, all: &[Acknowledgement]) {
        let start = self.start();
        let mut spans = Vec::new();
        self.queue.ended.lapsed.retain(|(span, _)| *span.end() >= start);
        for (span, _) in self.queue.ended.lapsed.iter().filter(|(_, lock)| &*lock.owner == member) {
            let near = all.iter().skip(all.partition_point(|one| one.offsets.end() < span.start()));
            let parts = near.map_while(|one| Some((common(span, &one.offsets)?, one.ack)));
            spans.extend(parts.filter(|(_, ack)| *ack == AckType::Finish).map(|(part, _)| part));
        }
        spans.sort_by_key(|span: &Offsets| *span.start());
        self.edit(&spans, |_, _| None);
        self.finish_parked(&spans, |_| true);
    }

    /// Notes a fetch of `caller`, which shows in which session the worker is.
    pub(super) fn note_fetch(&mut self, caller: &Lock, rules: &Rules) {
        if LeaseCall::is_holder(&caller.owner) {
            return self.note_take(&caller.owner, rules.now.instant);
        }
        let now = rules.now.instant;
        let mut has_changed = false;
        for lock in self.locks_mut().filter(|lock| lock.owner == caller.owner) {
            if lock.connection() == caller.connection() {
                lock.custody.seen = now;
                lock.custody.session = Session::Open;
            } else if lock.custody.session != Session::Replaced {
                lock.custody.session = Session::Replaced;
                has_changed = true;
                if rules.awaits_lost_workers() {
                    lock.until = caller.until;
                } else if lock.response.is_none() && !lock.custody.has_moved {
                    lock.until = lock.until.min(now.after(rules.grace()));
                }
            }
        }
        self.has_changed |= has_changed;
    }

    /// Ends the locks of a lost connection soon, unless their worker sends another heartbeat.
    pub(super) fn note_cut(&mut self, rules: &Rules, is_cut: impl Fn(&Lock) -> bool) {
        let now = rules.now.instant;
        let mut has_changed = false;
        for lock in self.locks_mut().filter(|lock| is_cut(lock) && lock.custody.session != Session::Replaced) {
            lock.custody.session = Session::Cut(now);
            has_changed = true;
            let pause = if now.since(lock.custody.seen) < IDLE_AFTER { Duration::ZERO } else { LONGEST_PAUSE };
            // The previous end may come before the next heartbeat.
            lock.until = now.after(rules.grace().max(pause));
        }
        self.has_changed |= has_changed;
    }

    /// Takes back the jobs that a closing worker has probably fetched ahead, and does not count their delivery. That
    /// covers neither a worker's first job nor a job's second time, so a job that ends its workers still dies.
    pub(super) fn spare(&mut self, caller: &Lock, all: &[Acknowledgement], rules: &Rules) {
        let before = std::mem::take(&mut self.queue.ended.spared);
        let mut spared = before.clone();
        let is_ahead = |lock: &Lock| {
            (&lock.owner, lock.connection()) == (&caller.owner, caller.connection()) && lock.custody.done > Some(0)
        };
        // Some clients release their buffer, which looks like a failure. So those jobs keep their back-off.
        let mut spans = Vec::new();
        let mut from = 0;
        for one in all {
            spans.push((from..=one.offsets.start() - 1, false));
            spans.extend((one.ack == AckType::Release).then(|| (one.offsets.clone(), true)));
            from = one.offsets.end().saturating_add(1);
        }
        spans.push((from..=Offset::MAX, false));
        let (spans, pauses): (Vec<Offsets>, Vec<bool>) = spans.into_iter().filter(|(span, _)| !span.is_empty()).unzip();
        self.edit(&spans, |run, at| {
            let offsets = run.first..=run.last;
            if !run.lock.as_ref().is_some_and(is_ahead) || before.iter().any(|it| common(it, &offsets).is_some()) {
                return Some(run);
            }
            remember(&mut spared, offsets);
            let hold = if pauses.get(at) == Some(&true) { rules.backoff(run.count - 1) } else { None };
            Some(RecordRun { count: (run.count - 1).max(0), lock: None, hold, ..run })
        });
        let start = self.start();
        spared.retain(|span| *span.end() >= start);
        self.queue.ended.spared = spared;
    }
}
