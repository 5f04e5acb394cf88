//! The rules of job queues (`docs/design/groups.md`): back-off, delays, and order by key.
//!
//! A queue *admits* the new records of an offer before it hands any out. Each becomes a delayed job, a record that
//! waits for its key, or a free one. The coordinator then tells the leader which offsets it wants next.
//!
//! The free jobs of a queue can lie far apart in the log. So each answer of the coordinator has a *plan*, which lists
//! the offsets that the leader should offer next. A plan has up to 128 ranges of offsets: free jobs, records that the
//! queue has not read yet, and records whose keys a new coordinator has to learn.
//!
//! Admission must leave out no record, so it needs an offer that begins at or before the first record not yet admitted
//! (rule D3). Jobs that are already in flight may be offered in any order, since the coordinator tracks each of them
//! and cannot skip one. The leader decodes the individual records of a batch only if their keys or due times are
//! needed.

use std::sync::Arc;
use std::time::Duration;

use millrace_mutation::mutation;
use millrace_types::{Doubling, Instant, Now, Offset, Timestamp};

use super::delayed::DelayedRecords;
use super::delivery::{Delivery, Offsets, RecordRun, RecordState};
use super::keys::{KEY_BYTES, Keys};
use super::locks::EndedLocks;
use super::parked::{Awaits, Parked};
use crate::config::ShareSettings;
use crate::request::share::{Job, Offer, QueueOffer};
use crate::response::share::ReadPlan;
use crate::state::{DelayCapacity, SharePosition};

/// The most ranges of a plan. Competing members take the first ones, so it has more than one member wants.
const MAX_RANGES: usize = 128;
/// The fewest new offsets that a plan asks for. Delayed jobs and holes take no place among the records in flight.
const MIN_FRESH: i64 = 64;
/// The delayed jobs that a partition may have even without memory, so that one large queue does not stop all others.
/// Its leader takes new ones up to half this number.
pub(super) const OWN_DELAYED: usize = 512;
/// The longest wait for a due time. The wall clock may jump meanwhile.
const MAX_SLEEP: Duration = Duration::from_secs(1);

/// Statistics about the queues of a shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct QueueStats {
    /// The number of delayed jobs.
    pub delayed: usize,
    /// Their memory, and that of the parked jobs.
    pub delayed_bytes: usize,
    /// The number of jobs that await their dead letters.
    pub awaiting_dead_letters: usize,
    /// The number of records that were rejected or have reached the delivery limit, since the shard was loaded.
    pub given_up: u64,
    /// The number of dead letters that were written since then.
    pub dead_letters: u64,
}

/// The settings and the limits of one step.
#[derive(Debug, Clone, Copy)]
pub(super) struct Rules {
    pub(super) now: Now,
    pub(super) settings: ShareSettings,
    /// The version of the metadata with these settings.
    pub(super) version: i64,
    pub(super) delay_capacity: DelayCapacity,
    /// Whether [`OWN_DELAYED`] applies. It ends far above the pool's size, because many small queues add up.
    pub(super) spares_small_queues: bool,
    /// Whether half of that reserve is in use.
    pub(super) is_tight: bool,
    /// Whether there is memory for more parked jobs.
    pub(super) may_park: bool,
}

/// The part of a delivery state that only queues use.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Queue {
    /// The group's settings of the same names, as of the version `Delivery::known_at` or a later one.
    pub(super) is_ordered: bool,
    pub(super) has_dead_letters: bool,
    pub(super) delayed: DelayedRecords,
    pub(super) parked: Parked,
    pub(super) ended: EndedLocks,
    /// How many due retries come into flight together.
    pub(super) portion: i64,
    /// Whether no new job was delivered since the last portion.
    pub(super) is_turn_of_new_jobs: bool,
    /// The first and the longest back-off that the waiting jobs were last compared with.
    pub(super) backoffs: Option<(Duration, Duration)>,
    /// Back-offs that end by this time may stand for locks (queues Q7). Only groups below feature level 4 make those.
    pub(super) held_until: Instant,
    /// The time of the last delivery.
    pub(super) served_at: Instant,
    /// The last fetch that has left a worker without any job.
    pub(super) idle_at: Option<Instant>,
    /// A log start below which only dead jobs are parked.
    pub(super) log_start: Offset,
    /// The offset to which the state was truncated since its latest record.
    pub(super) truncated_to: Option<Offset>,
    /// The number of unfinished offsets that have vanished from the log.
    pub(super) lost: i64,
    /// `None` without order by key.
    pub(super) keys: Option<Keys>,
    /// If there was no memory for the delayed job at `next`, the time at which it is due.
    pub(super) lacks_memory: Option<Timestamp>,
    /// The memory that is kept for the delayed jobs from `next` on, and the time at which that ends.
    pub(super) promised: (usize, Instant),
    /// The reason why the last dead letters could not be written.
    pub(super) problem: Option<Arc<str>>,
    /// The offset at which the next dead letters begin.
    pub(super) dead_letters_from: Offset,
    /// The records that were given up since the shard's statistics were last updated.
    pub(super) given_up: u64,
    /// This partition's part of those statistics.
    pub(super) counted: QueueStats,
    /// The memory that is charged for the records in flight and their keys.
    pub(super) charged: usize,
    /// The last fetch for a worker that is no member.
    pub(super) taken_at: Option<Instant>,
}

impl Rules {
    fn pause(&self, count: i16) -> Duration {
        let ShareSettings { backoff, max_backoff, .. } = self.settings;
        let pauses = Doubling { first: backoff, longest: max_backoff.max(backoff) };
        pauses.nth(u32::from((count - 1).clamp(0, 31).unsigned_abs()))
    }

    /// The pause after the delivery number `count` has failed (queues Q3).
    #[mutation(RetryAtOnce => None)]
    pub(super) fn backoff(&self, count: i16) -> Option<RecordState> {
        let pause = self.pause(count);
        let millis = Timestamp::try_from(pause.as_millis()).ok().filter(|millis| *millis > 0)?;
        Some(RecordState::Backoff(self.now.instant.after(pause), self.now.wall.saturating_add(millis)))
    }

    /// Whether a job waits for the end of its lock's time, although its worker can no longer acknowledge it (queues Q7).
    /// That worker may still run it, and would finish after the next job of the key.
    #[mutation(OvertakeLostWorker => false)]
    pub(super) fn awaits_lost_workers(&self) -> bool {
        self.settings.is_ordered
    }

    /// Whether delayed jobs without memory are passed. With order by key, later jobs depend on their keys.
    const fn allows_surplus(&self) -> bool {
        self.settings.is_queue && !self.settings.is_ordered && self.spares_small_queues
    }

    pub(super) fn hold_until(&self, end: Instant) -> RecordState {
        let millis = Timestamp::try_from(end.since(self.now.instant).as_millis()).unwrap_or(Timestamp::MAX);
        RecordState::Backoff(end, self.now.wall.saturating_add(millis))
    }

    /// The time of the monotonic clock at which the wall clock shows `due`, but at most `longest` from now.
    pub(super) fn instant_of(&self, due: Timestamp, longest: Duration) -> Instant {
        let wait = Duration::from_millis(u64::try_from(due.saturating_sub(self.now.wall)).unwrap_or(0));
        self.now.instant.after(wait.min(longest))
    }
}

/// Whether settings from metadata of this `version` may replace the stored ones (queues Q6). A new coordinator's
/// metadata may be behind. It would then drop the jobs that await their dead letters, and deliver keys out of order.
#[mutation(TrustOldSettings => true)]
fn is_current(version: i64, delivery: &Delivery) -> bool {
    version >= delivery.known_at
}

/// The offset from which a new coordinator must learn the keys of the records in flight (queues Q5).
#[mutation(ForgetKeys => Offset::MAX)]
fn unknown_from(delivery: &Delivery) -> Offset {
    delivery.runs.first().map_or(Offset::MAX, |run| run.first)
}

impl Delivery {
    /// Finds the loaded back-offs that may stand for locks. They have no mark, but the others are usually parked.
    pub(super) fn find_held_jobs(&mut self, rules: &Rules) {
        let lock = rules.settings.lock_duration;
        let is_ordered = self.queue.is_ordered;
        let latest = rules.now.instant.after(lock);
        let may_shorten = rules.settings.is_queue && is_current(rules.version, self);
        for run in self.runs.iter_mut().filter(|_| is_ordered) {
            let Some(RecordState::Backoff(end, _)) = &mut run.hold else { continue };
            // A lock seems longer if this wall clock is behind that of the previous coordinator.
            if *end <= latest || (may_shorten && rules.pause(run.count) <= lock) {
                *end = latest.min(*end);
                self.queue.held_until = self.queue.held_until.max(*end);
            }
        }
    }

    /// Adapts the state to the group's settings, and returns the rules that apply to it.
    pub(super) fn configure(&mut self, mut rules: Rules) -> Rules {
        let wanted = (rules.settings.is_ordered, rules.settings.has_dead_letters);
        if wanted != (self.queue.is_ordered, self.queue.has_dead_letters) && is_current(rules.version, self) {
            (self.queue.is_ordered, self.queue.has_dead_letters) = wanted;
            self.known_at = rules.version;
            self.has_changed = true;
            if !self.queue.has_dead_letters {
                self.finish_parked(&[0..=Offset::MAX], |job| job.awaits == Awaits::DeadLetter);
                self.edit(&[0..=Offset::MAX], |run, _| Some(run).filter(|run| !run.awaits_dead_letter()));
            }
        }
        rules.settings.is_ordered = self.queue.is_ordered;
        rules.settings.has_dead_letters = self.queue.has_dead_letters;
        if self.queue.is_ordered != self.queue.keys.is_some() {
            self.queue.delayed.set_ordered(self.queue.is_ordered);
            self.queue.keys = None;
            self.unblock(&[0..=Offset::MAX]);
            if self.queue.is_ordered {
                let mut keys = Keys::default();
                keys.known_to = unknown_from(self);
                // A record that was delivered before is the first of its key.
                let hold =
                    |run: &RecordRun| if run.is_free() && run.count == 0 { Some(RecordState::Key) } else { run.hold };
                self.edit(&[keys.known_to..=Offset::MAX], |run, _| Some(RecordRun { hold: hold(&run), ..run }));
                self.queue.keys = Some(keys);
                self.index_parked();
            }
        }
        if !rules.settings.is_queue && rules.awaits_lost_workers() {
            self.queue.held_until = self.queue.held_until.max(rules.now.instant.after(rules.settings.lock_duration));
        }
        let backoffs = Some((rules.settings.backoff, rules.settings.max_backoff));
        if rules.settings.is_queue && self.queue.backoffs != backoffs && is_current(rules.version, self) {
            self.queue.backoffs = backoffs;
            self.known_at = rules.version;
            self.shorten_backoffs(&rules, |count| rules.pause(count));
        }
        let has_memory = self.has_memory(&rules) || rules.allows_surplus();
        self.queue.lacks_memory.take_if(|due| has_memory || *due <= rules.now.wall);
        rules
    }

    /// Ends the back-offs that are over, parks the jobs that wait, and puts due jobs in flight as far as there is room.
    pub(super) fn advance(&mut self, rules: &Rules) {
        let is_over =
            |run: &RecordRun| matches!(run.hold, Some(RecordState::Backoff(until, _)) if until <= rules.now.instant);
        if self.runs.iter().any(is_over) {
            self.edit(&[0..=Offset::MAX], |run, _| {
                Some(if is_over(&run) { RecordRun { hold: None, ..run } } else { run })
            });
        }
        self.park(rules);
        self.recall(rules);
        self.shed_delayed(rules);
        if self.queue.promised.1 <= rules.now.instant {
            self.queue.promised.0 = 0;
        }
        self.has_changed |= self.queue.parked.surplus.begin_reading(rules.now.wall);
        if self.queue.delayed.next_due().is_none_or(|due| due > rules.now.wall) {
            return;
        }
        let due = self.queue.delayed.take_due(rules.now.wall, usize::try_from(self.room(rules)).unwrap_or(0));
        let runs = due.into_iter().map(|job| self.enter(job)).collect();
        self.insert(runs);
        self.park(rules);
    }

    /// Returns the run of a job that comes into flight.
    pub(super) fn enter(&mut self, job: Job) -> RecordRun {
        let is_free =
            self.queue.keys.as_mut().is_none_or(|keys| job.offset < keys.known_to && keys.add(job.offset, job.key));
        RecordRun::fresh(job.offset, job.offset, (!is_free).then_some(RecordState::Key))
    }

    /// How many more records may be in flight.
    pub(super) fn room(&self, rules: &Rules) -> i64 {
        rules.settings.max_locks - self.in_flight()
    }

    /// The next time at which the state changes by itself.
    pub(super) fn deadline(&self, rules: &Rules) -> Option<Instant> {
        let end = |run: &RecordRun| match run.hold {
            Some(RecordState::Backoff(until, _)) => Some(until),
            _ => Some(run.lock.as_ref()?.until),
        };
        let due = self.queue.delayed.next_due().filter(|_| self.room(rules) > 0);
        let due = due.into_iter().chain(self.next_recall(rules)).chain(self.queue.parked.surplus.next_due());
        let promise = (self.queue.promised.0 > 0).then_some(self.queue.promised.1);
        self.runs.iter().filter_map(end).chain(promise).chain(due.map(|due| rules.instant_of(due, MAX_SLEEP))).min()
    }

    /// Returns the offsets whose keys are to be learned next, or `Err` while a lost record may be running.
    fn unknown_keys(&self) -> Result<Option<Offset>, ()> {
        let Some(keys) = &self.queue.keys else { return Ok(None) };
        let Some(run) = self.overlapping(&(keys.known_to..=Offset::MAX)).next() else { return Ok(None) };
        let first = run.first.max(keys.known_to);
        if keys.lost == Some(first) && run.may_run() { Err(()) } else { Ok(Some(first)) }
    }

    /// Whether new records must wait. The backlog of a key is admitted in portions, and not after each of its jobs.
    pub(super) fn is_full(&self, rules: &Rules) -> bool {
        let room = self.room(rules);
        let limit = rules.settings.max_locks;
        room <= 0 || (room < limit / 32 && self.count(|run| run.hold == Some(RecordState::Key)) > limit / 2)
    }

    fn may_admit(&self, rules: &Rules) -> bool {
        !self.is_full(rules) && self.queue.lacks_memory.is_none() && self.unknown_keys() == Ok(None)
    }

    /// The first offset below `next` whose key or due time the leader is to read.
    fn first_to_inspect(&self, rules: &Rules) -> Option<Offset> {
        self.unknown_keys().ok().flatten().or_else(|| self.wanted_surplus(rules).next())
    }

    /// The lowest offset that the next offer should have.
    pub(super) fn position(&self, rules: &Rules) -> SharePosition {
        let in_flight = self.first_available().into_iter().chain(self.first_to_inspect(rules)).min();
        in_flight
            .or_else(|| self.may_admit(rules).then_some(self.next))
            .map_or(SharePosition::Blocked, SharePosition::At)
    }

    /// Lists the free records, those with unknown keys, and new ones. It also lists the successors of the jobs that
    /// `member` holds, so that one call can finish a job and acquire the next one of its key.
    pub(super) fn plan(&self, member: &str, wait_exponent: u8, rules: &Rules) -> ReadPlan {
        let inspect_from = self.unknown_keys().ok().flatten().unwrap_or(self.next);
        let from = |run: &RecordRun| if run.is_free() { run.first } else { run.first.max(inspect_from) };
        let wanted = self.runs.iter().map(|run| from(run)..=run.last).filter(|offsets| !offsets.is_empty());
        let fresh =
            self.may_admit(rules).then(|| self.next..=self.next.saturating_add(self.room(rules).max(MIN_FRESH) - 1));
        let held = || self.held_by(member);
        let successors =
            self.queue.keys.iter().flat_map(|keys| held().flat_map(|run| keys.successors(run.first..=run.last)));
        let mut successors = successors.take(MAX_RANGES / 4).peekable();
        let awaits_member = successors.peek().is_some() || wait_exponent > 0;
        let mut ranges: Vec<Offsets> = wanted.chain(fresh).take(MAX_RANGES).collect();
        let successors: Vec<Offsets> = successors.filter(|at| !covers(&ranges, *at)).map(|at| at..=at).collect();
        ranges.extend(successors);
        ranges.extend(self.wanted_surplus(rules).map(|at| at..=at));
        ranges.sort_by_key(|range| *range.start());
        ReadPlan {
            ranges,
            inspect_from: self.first_to_inspect(rules).unwrap_or(self.next),
            needs_keys: self.queue.is_ordered,
            room: self.delay_capacity(rules),
            awaits_member,
            wait_exponent,
        }
    }

    fn has_memory(&self, rules: &Rules) -> bool {
        // An ordered queue needs the keys of its surplus, so it spends the reserve on whole jobs.
        let has_reserve =
            self.queue.delayed.len() < OWN_DELAYED || (rules.settings.is_queue && rules.settings.is_ordered);
        rules.delay_capacity != DelayCapacity::Full || (rules.spares_small_queues && has_reserve)
    }

    /// The room for the delayed jobs of this partition.
    pub(super) fn delay_capacity(&self, rules: &Rules) -> DelayCapacity {
        let jobs = self.queue.delayed.len() + self.queue.parked.surplus.len();
        match rules.delay_capacity {
            _ if self.queue.lacks_memory.is_some() => DelayCapacity::Full,
            // Any record may follow a delayed job of its key. The rest of the reserve is for those that are written.
            _ if rules.settings.is_queue && rules.is_tight && self.queue.delayed.followers() >= OWN_DELAYED => {
                DelayCapacity::Full
            }
            DelayCapacity::Scarce | DelayCapacity::Full if jobs >= OWN_DELAYED / 2 => DelayCapacity::Scarce,
            _ => DelayCapacity::Ample,
        }
    }

    /// Learns the keys of the records in flight in the order of their offsets, as far as `offer` has them. The records
    /// below `log_start` count as having none, unless they may still run.
    pub(super) fn learn_keys(&mut self, offer: Option<(&Offer, &QueueOffer)>, log_start: Offset) {
        let Some(mut keys) = self.queue.keys.take_if(|keys| keys.known_to < Offset::MAX) else { return };
        let unknown = keys.known_to..=Offset::MAX;
        let mut records = self.overlapping(&unknown).flat_map(|run| (run.first..=run.last).map(move |at| (at, run)));
        let mut heads = Vec::new();
        let mut known_to = Offset::MAX;
        for (offset, run) in records.by_ref().filter(|(offset, _)| unknown.contains(offset)) {
            if offset < log_start && run.may_run() {
                known_to = offset;
                keys.lost = Some(offset);
                break;
            } else if offset < log_start {
                continue;
            }
            let Some((offer, planned)) = offer.filter(|(offer, planned)| {
                planned.has_keys && offset >= planned.inspected_from && offer.read_end(offset) > offset
            }) else {
                known_to = offset;
                break;
            };
            if run.may_run() && !covers(&offer.batches, offset) {
                known_to = offset;
                keys.lost = Some(offset);
                break;
            }
            if keys.add(offset, planned.job(offset).key) {
                heads.push(offset..=offset);
            }
        }
        drop(records);
        keys.known_to = known_to;
        self.queue.keys = Some(keys);
        self.unblock(&heads);
    }

    /// Admits the new records of `offer`, batch by batch, until `wanted` records are free.
    pub(super) fn admit(&mut self, offer: &Offer, planned: &QueueOffer, wanted: i64, rules: &Rules) {
        let is_inspected = planned.inspected_from <= self.next && (planned.has_keys || !self.queue.is_ordered);
        if !is_inspected || !self.may_admit(rules) {
            return;
        }
        let end = offer.read_end(self.next);
        let mut room = self.room(rules);
        let mut free = self.count(|run| run.is_free() && (run.count == 0 || !rules.settings.is_queue));
        for batch in offer.batches.iter().take_while(|batch| *batch.start() < end) {
            if free >= wanted {
                return;
            }
            let first = self.next.max(*batch.start());
            let size = (batch.end() - first + 1).min(room);
            // Jobs without keys and due times are admitted as one run.
            if size > 0 && planned.jobs.is_empty() && self.queue.keys.is_none() {
                self.push(RecordRun::fresh(first, first + size - 1, None));
                self.pass(first + size);
                room -= size;
                free += size;
            }
            for offset in self.next.max(*batch.start())..=*batch.end() {
                self.pass(offset);
                let job = planned.job(offset);
                if let Some(due) =
                    self.queue.delayed.due_of_key(job.key).max(Some(job.due).filter(|due| *due > rules.now.wall))
                {
                    if self.has_memory(rules) {
                        let both = self.queue.promised.0 + self.queue.delayed.bytes();
                        self.queue.delayed.push(job);
                        self.queue.promised.0 = both.saturating_sub(self.queue.delayed.bytes());
                        if job.due <= rules.now.wall {
                            self.queue.delayed.mark_follower(offset);
                        }
                    } else if rules.allows_surplus() {
                        self.add_surplus(job);
                    } else {
                        self.queue.lacks_memory = Some(due);
                        return;
                    }
                } else if room > 0 {
                    let run = self.enter(job);
                    room -= 1;
                    free += i64::from(run.is_free());
                    self.push(run);
                } else {
                    return;
                }
                self.pass(offset + 1);
            }
        }
        self.pass(end);
    }

    /// The memory for the keys of the records in flight, and for those of the parked jobs.
    pub(super) fn key_bytes(&self) -> (usize, usize) {
        let all = self.queue.keys.as_ref().map_or(0, Keys::bytes);
        let parked = all.min(self.queue.parked.len() * KEY_BYTES);
        (all - parked, parked)
    }

    /// Brings this partition's part of the shard's statistics up to date.
    pub(super) fn report(&mut self, all: &mut QueueStats) {
        let dead = usize::try_from(self.count(RecordRun::awaits_dead_letter)).unwrap_or(0);
        let (_, keys) = self.key_bytes();
        let Queue { delayed, parked, given_up, counted, promised, .. } = &mut self.queue;
        let new = QueueStats {
            delayed: delayed.len() + parked.surplus.len(),
            delayed_bytes: delayed.bytes() + parked.bytes() + keys + promised.0,
            awaiting_dead_letters: dead + parked.count(Awaits::DeadLetter),
            ..*counted
        };
        all.delayed = all.delayed - counted.delayed + new.delayed;
        all.delayed_bytes = all.delayed_bytes - counted.delayed_bytes + new.delayed_bytes;
        all.awaiting_dead_letters =
            all.awaiting_dead_letters - counted.awaiting_dead_letters + new.awaiting_dead_letters;
        all.given_up += std::mem::take(given_up);
        *counted = new;
    }
}

/// Whether one of the ascending `spans` has `offset`.
pub(super) fn covers(spans: &[Offsets], offset: Offset) -> bool {
    spans.get(spans.partition_point(|span| *span.end() < offset)).is_some_and(|span| span.contains(&offset))
}

impl Offer {
    pub(super) fn unread(&self) -> &[Offsets] {
        self.planned.as_ref().map_or(&[], |planned| &planned.unread)
    }

    /// The first offset from `offset` on that the leader has not read.
    pub(super) fn read_end(&self, offset: Offset) -> Offset {
        let unread = self.unread();
        let end = unread.get(unread.partition_point(|span| *span.end() < offset)).map_or(self.to, |span| *span.start());
        if offset < self.from { offset } else { end.max(offset) }
    }
}

impl QueueOffer {
    pub(super) fn job(&self, offset: Offset) -> Job {
        let listed = self.jobs.binary_search_by_key(&offset, |job| job.offset).ok().and_then(|at| self.jobs.get(at));
        listed.copied().unwrap_or(Job { offset, due: 0, key: Job::NO_KEY })
    }
}
