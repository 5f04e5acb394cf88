//! Decides how many jobs a worker of a queue may hold.
//!
//! Clients ask for 500 records by default, and some ask again while they still work. A job in a client's buffer cannot
//! be taken back without running twice. So a worker holds only what it has been seen to finish within [`HORIZON`].
//!
//! A worker's *allowance* is the number of jobs that it finishes in that time, 500 ms, over all partitions. The
//! coordinator measures the rate at each acknowledgement: the jobs that the worker has acknowledged since that job's
//! delivery, divided by the time since then.
//!
//! - The allowance begins at one job, and grows at most eightfold with each round of fetching and acknowledging.
//! - It returns to one after a second in which the worker neither gets nor acknowledges a job.
//! - After a job that took more than 500 ms, it stays at one for the next 16 jobs.
//! - A worker may always hold `share.worker.concurrency` jobs, by default one, even if its allowance is lower.
//! - Some clients ask only for as many jobs as they can start at once: they subtract their running jobs from
//!   `max_records`. Such a client will not buffer the job, so its fetch gets one even if its allowance is used up.
//!
//! Some clients fetch ahead, and cannot acknowledge while that fetch waits. So if a worker holds jobs, its fetch waits
//! only for about an eighth of the time that its jobs take, between 4 and 256 ms.
//!
//! A busy worker could stay with one partition for ever, since the request that acknowledges one job also fetches the
//! next. So if another of its partitions has free jobs but has delivered none for a second, the worker gets its next
//! job from there.
//!
//! The coordinator cannot tell whether a consumer runs its jobs in parallel or only buffers them. So for a consumer
//! with a pool of threads, set `share.worker.concurrency` to the number of jobs that it runs at once.
//!
//! The rules Q8 to Q14, on pace, locks and parked jobs, apply from feature level 4 on, to groups that have one of the
//! queue settings.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use millrace_mutation::mutation;
use millrace_types::{Instant, TopicPartition};

use super::acquire::FetchLimit;
use super::delivery::{Delivery, Lock, Offsets, RecordRun};
use super::queue::Rules;
use super::{ShareContext, ShareGroup};
use crate::request::share::{AckType, LeaseCall, PartitionExchange};
use crate::response::share::PartitionExchanged;

/// The work that a worker may hold. The measured times include a round trip, so this must be several of them.
const HORIZON: Duration = Duration::from_millis(500);
/// A measurement justifies at most this many times the jobs that it covers.
const GROWTH: i64 = 8;
/// The jobs that come singly after a slow one. In a mix of both, a quick job says nothing about the next one.
const CAUTION: i64 = 16;
/// The idle time after which a worker begins with one job again.
const PACE_LIFETIME: Duration = Duration::from_secs(1);
/// The time without a delivery after which a partition with free jobs goes before the others.
const STARVED_AFTER: Duration = Duration::from_secs(1);
/// For how many lock durations a queue hands out jobs singly after one has outlasted a lock.
const SLOW_LOCKS: u32 = 10;
/// The lock durations without an acknowledgement after which a worker is stuck. By default that is Kafka's
/// `max.poll.interval.ms`.
const STUCK_LOCKS: u32 = 10;
/// A large buffer gets a lock's duration for so many of its jobs, which by default is a good second for each. Most
/// clients acknowledge none before they have run all.
const JOBS_PER_LOCK: u32 = 27;
/// The time within which the leader of an idle worker calls again.
const IDLE_CALLS: Duration = Duration::from_secs(10);

/// The measurements of a member. They are not stored.
#[derive(Debug, Default)]
pub(super) struct Pace {
    /// The number of jobs that the member has acknowledged.
    done: i64,
    allowance: i64,
    caution: i64,
    /// The greatest `max_records` of its fetches.
    asked: i64,
    /// The last time at which it got or acknowledged a job.
    active_at: Option<Instant>,
    /// How long it had held the jobs of its last acknowledgement.
    turnaround: Duration,
    /// A starved partition that it has asked for while it was busy, and the time of that call.
    turn: Option<(TopicPartition, Instant)>,
}

impl Pace {
    /// Notes that the worker had acknowledged `before` jobs at the time `since`.
    fn measure(&mut self, since: Instant, before: i64, now: Instant) {
        self.turnaround = now.since(since);
        let jobs = (self.done - before).max(1);
        let fit = u128::from(jobs.unsigned_abs()) * HORIZON.as_micros() / self.turnaround.as_micros().max(1);
        self.allowance = i64::try_from(fit).unwrap_or(i64::MAX).min(self.allowance.max(jobs.saturating_mul(GROWTH)));
        if fit == 0 {
            self.caution = CAUTION;
        }
    }

    fn quiet_for(&self, now: Instant) -> Duration {
        self.active_at.map_or(Duration::MAX, |at| now.since(at))
    }

    /// How many of the `asked` jobs a worker gets that has `held` ones already (queues Q8).
    #[mutation(IgnorePace => asked)]
    fn grant(&self, asked: i64, held: i64, concurrency: i64) -> i64 {
        let allowance = if self.caution > 0 { concurrency } else { self.allowance.max(concurrency) };
        // A client that subtracts its running jobs from its request has a free handler, and does not fetch ahead.
        let has_handler = asked + held == self.asked;
        (allowance - held).max(i64::from(has_handler)).min(asked)
    }
}

impl Delivery {
    /// The runs that are locked for `member`.
    pub(super) fn held_by(&self, member: &str) -> impl Iterator<Item = &RecordRun> {
        self.runs.iter().filter(move |run| run.lock.as_ref().is_some_and(|lock| &*lock.owner == member))
    }

    fn is_starved(&self, now: Instant) -> bool {
        now.since(self.queue.served_at) >= STARVED_AFTER && self.first_available().is_some()
    }
}

impl ShareGroup {
    /// Measures the pace of `member` by the acknowledgements of a call, before they are applied.
    pub(super) fn measure(&mut self, member: &str, requests: &[PartitionExchange], rules: &Rules) {
        let now = rules.now.instant;
        let Some(pace) = self.members.get_mut(member).map(|member| &mut member.pace) else { return };
        let mut oldest: Option<(Instant, i64)> = None;
        for request in requests {
            let Some(delivery) = self.partitions.get(&request.partition) else { continue };
            for one in request.acknowledgements.iter().filter(|one| one.ack != AckType::Renew) {
                for run in delivery.overlapping(&one.offsets) {
                    let Some(lock) = run.lock.as_ref().filter(|lock| &*lock.owner == member) else { continue };
                    let jobs = run.part(*one.offsets.start(), *one.offsets.end()).len();
                    pace.done += jobs;
                    pace.caution = (pace.caution - jobs).max(0);
                    pace.active_at = Some(now);
                    oldest = oldest.into_iter().chain(lock.custody.done.map(|done| (lock.custody.since, done))).min();
                }
            }
        }
        if let Some((since, before)) = oldest {
            pace.measure(since, before, now);
            if now.since(since) >= rules.settings.lock_duration {
                self.note_slow_job(rules);
            }
        }
    }

    fn note_slow_job(&mut self, rules: &Rules) {
        self.slow_until = rules.now.instant.after(rules.settings.lock_duration.saturating_mul(SLOW_LOCKS));
    }

    /// Takes the buffers from the workers that have got stuck while another one idles in `partition` (queues Q8). With
    /// order by key they stay, since their workers would run the jobs behind their successors.
    #[mutation(KeepStuckBuffer)]
    pub(super) fn reclaim_buffers(&mut self, partition: TopicPartition, work: &mut ShareContext<'_, '_>) {
        let now = work.env.now.instant;
        let settings = work.settings;
        let Some(delivery) = self.partitions.get(&partition) else { return };
        let Some(idle_at) = delivery.queue.idle_at.filter(|at| now.since(*at) < IDLE_CALLS) else { return };
        let is_ordered = settings.is_ordered || delivery.queue.is_ordered;
        if !settings.is_queue || is_ordered || !settings.may_renew {
            return;
        }
        let may_be_stuck = |lock: &&Lock| {
            let member = self.members.get(&lock.owner);
            // The jobs of a dead worker fail instead, so that a job that kills workers uses up its deliveries.
            lock.until <= now
                && lock.custody.since < idle_at
                && lock.prolonged_end(member.and_then(|it| it.last_beat), &work.rules()) > now
        };
        let locks = delivery.runs.iter().filter_map(|run| run.lock.as_ref());
        let owners: BTreeSet<Arc<str>> = locks.filter(may_be_stuck).map(|lock| lock.owner.clone()).collect();
        for owner in owners {
            self.reclaim(&owner, work);
        }
    }

    /// Whether `owner` has had the time for a buffer of so many `jobs`. A slow worker looks like a hung one, and would
    /// run the jobs too.
    fn is_stuck(&self, owner: &str, jobs: i64, rules: &Rules) -> bool {
        let runs = self.partitions.values().flat_map(|delivery| delivery.held_by(owner));
        // A new coordinator has no measurements, and a worker that has left is no member.
        let served_at = runs.filter_map(|run| run.lock.as_ref()).map(|lock| lock.custody.since).max();
        let active_at = served_at.max(self.members.get(owner).and_then(|member| member.pace.active_at));
        let locks = u32::try_from(jobs).unwrap_or(u32::MAX).div_ceil(JOBS_PER_LOCK).max(STUCK_LOCKS);
        active_at.is_some_and(|at| rules.now.instant.since(at) >= rules.settings.lock_duration.saturating_mul(locks))
    }

    /// Frees the buffer of `owner` if it is stuck, and does not count the deliveries. Its first job stays, as it
    /// probably runs. Which one is first is unknown among several partitions.
    fn reclaim(&mut self, owner: &str, work: &mut ShareContext<'_, '_>) {
        let is_buffered =
            |run: &RecordRun| run.lock.as_ref().is_some_and(|lock| &*lock.owner == owner && !lock.custody.has_handler);
        let counts = self.partitions.iter().map(|(at, delivery)| (*at, delivery.count(is_buffered)));
        let counts: Vec<(TopicPartition, i64)> = counts.filter(|(_, jobs)| *jobs > 0).collect();
        let jobs: i64 = counts.iter().map(|(_, jobs)| *jobs).sum();
        if jobs <= work.settings.concurrency || !self.is_stuck(owner, jobs, &work.rules()) {
            return;
        }
        self.note_slow_job(&work.rules());
        let kept = if counts.len() == 1 { work.settings.concurrency } else { 0 };
        for (partition, _) in counts {
            let Some(delivery) = self.partitions.get_mut(&partition) else { continue };
            let mut runs: Vec<&RecordRun> = delivery.runs.iter().filter(|run| is_buffered(run)).collect();
            runs.sort_by_key(|run| run.lock.as_ref().map(|lock| lock.custody.since));
            let offsets = runs.into_iter().flat_map(|run| run.first..=run.last);
            let mut spans: Vec<Offsets> = offsets.skip(usize::try_from(kept).unwrap_or(0)).map(|at| at..=at).collect();
            spans.sort_by_key(|span| *span.start());
            // A lock without a response ends like one whose jobs were never sent.
            let void = |lock: Lock| Lock { until: Instant::ZERO, response: None, ..lock };
            delivery.edit(&spans, |run, _| Some(RecordRun { lock: run.lock.map(void), ..run }));
            self.release(partition, work, |lock, _| lock.until == Instant::ZERO);
        }
    }

    /// Lowers `demand` to what its worker may get.
    pub(super) fn ration(&mut self, demand: &mut FetchLimit, rules: &Rules) {
        if LeaseCall::is_holder(&demand.lock.owner) {
            return demand.grant_to_holder(rules.now.instant);
        }
        let member = demand.lock.owner.clone();
        let now = rules.now.instant;
        let Some(pace) = self.members.get_mut(&member).map(|member| &mut member.pace) else { return };
        let runs = self.partitions.values().flat_map(|delivery| delivery.held_by(&member));
        let occupies = |run: &&RecordRun| run.lock.as_ref().is_some_and(|lock| lock.custody.occupies_worker(now));
        let held = runs.filter(occupies).map(RecordRun::len).sum::<i64>();
        let quiet = pace.quiet_for(now);
        if quiet >= PACE_LIFETIME || now < self.slow_until {
            pace.allowance = 0;
        }
        pace.asked = pace.asked.max(demand.wanted);
        demand.wanted =
            pace.grant(demand.wanted, held, rules.settings.concurrency).min((rules.settings.max_jobs - held).max(0));
        demand.lock.custody.done = Some(pace.done);
        demand.lock.custody.has_handler = pace.caution > 0 || pace.allowance <= rules.settings.concurrency;
        let is_starved = |at: &TopicPartition| self.partitions.get(at).is_some_and(|it| it.is_starved(now));
        pace.turn = pace.turn.filter(|(at, seen)| now.since(*seen) < HORIZON && is_starved(at));
        demand.granted = demand.wanted;
        demand.turn = pace.turn.map(|(at, _)| at);
        if held > 0 {
            let wait = quiet.max(pace.turnaround) / 8;
            demand.wait_exponent = u8::try_from((wait.as_millis() / 2).clamp(2, 128).ilog2()).unwrap_or(1);
        } else if demand.turn.is_some() {
            demand.wait_exponent = 2;
        } else if quiet < PACE_LIFETIME && self.partitions.values().any(|it| it.first_available().is_some()) {
            // Some clients fetch from one leader at a time, and would wait at one without jobs.
            demand.wait_exponent = 3;
        }
    }

    /// Notes which partitions have served a fetch, and which one is next. A worker with one place would otherwise stay
    /// with one leader, since the call that frees the place also fills it.
    pub(super) fn take_turns(
        &mut self,
        demand: &FetchLimit,
        requests: &[PartitionExchange],
        results: &[PartitionExchanged],
        now: Instant,
    ) {
        let is_idle = demand.granted > 0 && demand.wait_exponent == 0 && !demand.has_records;
        for request in requests.iter().filter(|_| is_idle) {
            if let Some(delivery) = self.partitions.get_mut(&request.partition) {
                delivery.queue.idle_at = Some(now);
            }
        }
        let Some(pace) = self.members.get_mut(&demand.lock.owner).map(|member| &mut member.pace) else { return };
        for (request, result) in requests.iter().zip(results).filter(|(_, result)| result.plan.is_some()) {
            let rival = pace.turn.and_then(|(at, _)| self.partitions.get(&at)).map(|it| it.queue.served_at);
            let Some(delivery) = self.partitions.get_mut(&request.partition) else { continue };
            let is_oldest = rival.is_none_or(|rival| delivery.queue.served_at <= rival);
            if !result.acquired.is_empty() {
                delivery.queue.served_at = now;
                pace.active_at = Some(now);
            } else if demand.granted == 0 && is_oldest && delivery.is_starved(now) {
                pace.turn = Some((request.partition, now));
            }
        }
    }
}
