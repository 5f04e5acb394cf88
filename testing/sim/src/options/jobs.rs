//! Options of the runs with slow jobs and an operator of their queue.
//!
//! With `--jobs`, jobs take milliseconds to hours, fail, and kill or hang their workers. Retention is short, and the
//! backlog bounded. An operator adds partitions, deletes records, the topic or the group, moves offsets, changes
//! settings, purges the queue and retries jobs at once. These commands run with and without force, which overrides the
//! queue's guard. A violation prints the job's history together with the operator's commands.
//!
//! Three of five runs with `--jobs` have no faults of brokers or networks. They also check:
//!
//! - `idle`: no due job waits while a worker is idle (Q9, Q13), for longer than 2 s plus two heartbeat intervals and
//!   two fetch waits. A job may wait for an earlier job of its key, or because the limit of records in flight is
//!   reached. A job in a worker's buffer counts as running.
//! - `paced`: a new worker, whose pace is unknown, gets no more jobs in its first poll than any simulated worker can
//!   run at once (Q8).
//! - `locked`, `hung`: a lock lasts while its worker lives, up to the queue's limit, and not much longer (Q10). In a
//!   queue without order by key, a stuck worker may lose the jobs in its buffer after ten lock durations.
//! - `accepted`: a worker's acceptance finishes the job even after the lock has expired, unless the job was delivered
//!   again or given up meanwhile (Q12).
//! - `guarded`: a command that would drop jobs or break their order succeeds only with force. A command is never
//!   refused if it is forced or affects no job (Q15).
//! - `obeyed`: a purge removes the unfinished jobs, although it may leave those that a worker has received. A retry
//!   ends the back-off of failed jobs.
//!
//! Runs whose jobs take minutes or hours use one broker with slow timers; one seed in 50 has jobs of hours. A sweep of
//! 1,000 seeds fails if one of the cases that it counts was never reached.
//!
//! In runs with an odd seed, the operator does more:
//!
//! - It redrives, deletes offsets, switches compaction and tiering, and changes or deletes the dead-letter topic.
//! - It commits a consumer group's offsets under the queue's name, which must fail.
//! - In runs without faults, it changes the brokers' retention and cleanup policy, and deletes and recreates the queue.
//! - In runs with faults, it elects preferred leaders while the partitions of jobs, dead letters and the coordinator
//!   are reassigned.
//!
//! These runs also have HTTP workers, for which the brokers run their services. They are no members of the group, and
//! hold each job by a *lease*, a lock that they renew. The operator sends the requests of the `millrace queue` commands
//! itself, since its checks need the outcome of each.

use std::time::Duration;

use millrace_support::SeededRng;

use super::{ClusterOptions, DEAD_LETTERS, FaultOptions, MAX_LOCKS, Options, TieredOptions};

/// The topic of the jobs. It is no permanent topic, since the operator deletes it.
pub const JOBS: &str = "jobs";
const MINUTES_MS: u64 = 180_000;
const HOURS_MS: u64 = 7_200_000;

/// The options of a run with slow jobs.
#[derive(Debug, Clone, Copy, Default)]
pub struct JobsOptions {
    /// The longest time of a job whose worker does not hang.
    pub longest_ms: u64,
    /// The scale of delays, back-offs, retention and the operator's pauses.
    pub unit_ms: u64,
    /// `share.heartbeat.interval.ms`.
    pub heartbeat_ms: u64,
    /// The workers' `fetch.max.wait.ms`.
    pub fetch_wait_ms: u64,
    /// `share.record.lock.duration.ms`. The operator may double it.
    pub lock_ms: u64,
    /// `share.worker.max.lock.ms`.
    pub max_lock_ms: u64,
    /// `share.retry.backoff.ms`.
    pub backoff_ms: u64,
    /// The number of workers.
    pub workers: u64,
    /// The number of further workers, which hold their jobs by leases over HTTP.
    pub holders: u64,
    /// The number of partitions with which the topic is created.
    pub partitions: i32,
    /// The percentage of the operator's steps that are commands. The others send jobs.
    pub command_percent: u64,
    /// Whether `share.ordering` is `key`.
    pub is_ordered: bool,
    /// Whether the topic is scheduled.
    pub is_scheduled: bool,
    /// Whether records expire long before their jobs are finished.
    pub expires: bool,
    /// Whether a few jobs exceed `queue.max.bytes`.
    pub is_bounded: bool,
    /// Whether brokers and networks have no faults. Only then do requests have a known end, and waits a limit.
    pub is_calm: bool,
    /// Whether the operator also tends the dead letters, and changes the kind of the topic.
    pub is_wide: bool,
    /// Whether the brokers have a remote store.
    pub has_store: bool,
}

impl JobsOptions {
    /// Returns the broker settings, as keys and values.
    #[must_use]
    pub fn broker(&self) -> Vec<(&'static str, String)> {
        let cleaner = [("log.cleaner.backoff.ms", self.unit_ms / 10), ("log.cleaner.dedupe.buffer.size", 65_536)];
        let least = ["group.share.min.session.timeout.ms", "group.share.min.heartbeat.interval.ms"]
            .map(|key| (key, self.heartbeat_ms.min(1_000)));
        let all = least.into_iter().chain(cleaner.into_iter().filter(|_| self.is_wide));
        all.map(|(key, value)| (key, value.to_string())).collect()
    }

    /// Returns the first settings of the group.
    #[must_use]
    pub fn group(&self) -> Vec<(&'static str, String)> {
        vec![
            ("share.auto.offset.reset", "earliest".to_owned()),
            ("share.heartbeat.interval.ms", self.heartbeat_ms.to_string()),
            ("share.session.timeout.ms", (self.lock_ms * 3 / 2).to_string()),
            ("share.record.lock.duration.ms", self.lock_ms.to_string()),
            ("share.worker.max.lock.ms", self.max_lock_ms.to_string()),
            ("share.partition.max.record.locks", MAX_LOCKS.to_string()),
            ("share.delivery.count.limit", "3".to_owned()),
            ("share.retry.backoff.ms", self.backoff_ms.to_string()),
            ("share.retry.backoff.max.ms", self.unit_ms.to_string()),
            ("share.ordering", if self.is_ordered { "key" } else { "none" }.to_owned()),
            ("errors.deadletterqueue.topic.name", DEAD_LETTERS.to_owned()),
            ("errors.deadletterqueue.copy.record.enable", "true".to_owned()),
        ]
    }

    /// Returns the first settings of the topic.
    #[must_use]
    pub fn topic(&self) -> Vec<(&'static str, String)> {
        let short = (self.unit_ms / 10).to_string();
        vec![
            ("queue.names", super::WORKERS.to_owned()),
            ("queue.max.bytes", if self.is_bounded { "1000" } else { "-1" }.to_owned()),
            ("delivery.mode", if self.is_scheduled { "scheduled" } else { "immediate" }.to_owned()),
            ("retention.ms", if self.expires { short.clone() } else { "-1".to_owned() }),
            ("segment.ms", short),
            ("flush.messages", "1".to_owned()),
        ]
    }

    /// The time in which an idle worker gets a free job, even of a partition that it has yet to hear of.
    #[must_use]
    pub const fn max_wait_ms(&self) -> u64 {
        2_000 + 2 * (self.heartbeat_ms + self.fetch_wait_ms)
    }
}

impl Options {
    /// Replaces the clients by a queue with slow jobs. Jobs of minutes and hours get one broker with slow timers, since
    /// the cost of a run is the number of its events.
    pub(super) fn draw_jobs(&mut self, rng: &mut SeededRng) {
        let (longest_ms, heartbeat_ms, fetch_wait_ms, lock_ms) = match rng.below(100) {
            0..25 => (20, 200, 500, 1_000),
            25..85 => (6_000, 200, 500, 1_000),
            85..98 => (MINUTES_MS, 1_000, 2_000, 30_000),
            _ => (HOURS_MS, 10_000, 5_000, 30_000),
        };
        let unit_ms = longest_ms.clamp(2_000, MINUTES_MS);
        let is_long = longest_ms >= MINUTES_MS;
        let brokers = if is_long { 1 } else { rng.pick(&[1, 3, 3]) };
        self.cluster = ClusterOptions {
            founded: true,
            brokers,
            offsets_replicas: brokers,
            wire_delay: (50, 1_000),
            // Only faults move a leader.
            timeout: Some(Duration::from_secs(86_400)),
            ..ClusterOptions::default()
        };
        if is_long {
            self.cluster.sessions.session_timeout = Duration::from_secs(4);
            self.cluster.sessions.keepalive = Duration::from_secs(1);
        }
        let drawn = self.faults;
        let has_faults = rng.chance(40);
        let mean = |drawn: u64| if has_faults && drawn > 0 { unit_ms } else { 0 };
        self.faults = FaultOptions {
            kill_ms: mean(drawn.kill_ms),
            power_ms: mean(drawn.power_ms),
            stop_ms: mean(drawn.stop_ms),
            reset_ms: mean(drawn.reset_ms) / 8,
            wire_ms: mean(drawn.wire_ms) / 4,
            outage_ms: mean(drawn.outage_ms),
            pause_ms: mean(drawn.pause_ms),
            transfer_ms: mean(drawn.transfer_ms) / 8,
            ..FaultOptions::none()
        };
        self.topics.truncate(1);
        for topic in &mut self.topics {
            topic.partitions = 1;
            topic.replicas = brokers;
            topic.min_in_sync = 1;
        }
        self.delay = (50, 200);
        self.flush_delay = (500, 3_000);
        self.mailbox_delay = 20;
        self.clients = [0; 4];
        self.offsets_partitions = 1;
        self.segment_divisor = 1;
        self.safety_ms = rng.between(unit_ms, 3 * unit_ms);
        self.check_interval_ms = unit_ms / 10;
        self.jobs = Some(JobsOptions {
            longest_ms,
            unit_ms,
            heartbeat_ms,
            fetch_wait_ms,
            lock_ms,
            max_lock_ms: longest_ms.max(unit_ms) * 5 / 4,
            backoff_ms: rng.pick(&[0, 50, unit_ms / 4, unit_ms]),
            workers: rng.between(1, if is_long { 3 } else { 4 }),
            partitions: rng.pick(&[1, 2, 3]),
            command_percent: rng.pick(&[0, 25, 50, 50]),
            is_ordered: rng.chance(50),
            is_scheduled: rng.chance(50),
            expires: rng.chance(50),
            is_bounded: rng.chance(25),
            is_calm: self.faults.is_calm(),
            ..JobsOptions::default()
        });
    }

    /// Gives the odd seeds leases, a store and further commands, from a random stream of their own.
    pub(super) fn widen_jobs(&mut self, seed: u64) {
        let Some(mut own) = self.jobs.filter(|_| seed % 2 == 1) else { return };
        let rng = &mut SeededRng::new(!seed);
        own.is_wide = true;
        own.command_percent = 50;
        // Each take is several requests, and a store is swept often. Long runs would have too many events.
        own.holders = if own.longest_ms < HOURS_MS { rng.pick(&[0, 1, 1, 2]) } else { 0 };
        own.has_store = own.longest_ms < MINUTES_MS && rng.chance(35);
        // One member stays, since only members bring a deleted group back.
        own.workers = own.workers.saturating_sub(own.holders).max(1);
        let local_retention = ("local.retention.ms", 1);
        let drawn = self.draw_tiers(rng);
        let tiered = TieredOptions { local_retention, cache_bytes: 1 << 20, toggles: false, ..drawn };
        self.jobs = Some(own);
        self.tiered = own.has_store.then_some(tiered);
        // A new leader ends the locks of members, which a run without faults would report.
        if !own.is_calm && self.cluster.brokers > 1 && rng.chance(60) {
            self.cluster.moves_ms = own.unit_ms / 8;
        }
    }

    /// The options of the slow jobs, whether they run alone or through an upgrade.
    pub(crate) fn slow_jobs(&self) -> Option<JobsOptions> {
        self.upgrade.map_or(self.jobs, |own| Some(own.jobs))
    }

    /// Whether the checkers of tiered storage run. They need ledgers, which the topic of slow jobs lacks.
    pub(crate) const fn checks_tiers(&self) -> bool {
        self.tiered.is_some() && self.jobs.is_none()
    }
}
