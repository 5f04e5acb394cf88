//! The operator of a queue, who also sends its jobs. One step follows the other, so a guard knows all jobs.
//!
//! Under faults a request can take effect long after its timeout, and a broker can have an old value of a guard. Each
//! command then counts as forced, and its exceptions last.

use std::collections::BTreeMap;

use millrace_support::SeededRng;
use millrace_types::{ErrorCode, Timestamp};

use super::requests::Resource::{Brokers, Group, Topic};
use super::requests::{self, Code, Command, Log};
use crate::invariant::jobs::{Conduct, Job, JobCase, Jobs, Plan};
use crate::ledger::{Hold, InFlight};
use crate::observed::{Value, Violation};
use crate::options::{DEAD_LETTERS, JOBS, JobsOptions, MAX_LOCKS, WORKERS};
use crate::world::tasks::Handle;
use crate::world::{Phase, World};

pub(super) const DONE: Code = Some(ErrorCode::None);
pub(super) const REFUSED: Code = Some(ErrorCode::PolicyViolation);
const ORDERING: &str = "share.ordering";
const LETTERS: &str = "errors.deadletterqueue.topic.name";
const ISOLATION: &str = "share.isolation.level";
const BACKOFF: &str = "share.retry.backoff.ms";
const NAMES: &str = "queue.names";
const POLICY: &str = "log.cleanup.policy";
const MODE: &str = "delivery.mode";

/// The states of the unfinished jobs before a command, and whether its guard protects each.
type Before = BTreeMap<Value, (InFlight, bool)>;

pub(super) struct Operator {
    pub(super) handle: Handle,
    pub(super) own: JobsOptions,
    /// How many more jobs may be slow or hang. It bounds the length of the run.
    pub(super) slow_jobs: u64,
    pub(super) rng: SeededRng,
}

pub(super) async fn run(handle: Handle, own: JobsOptions, rng: SeededRng) {
    let slow_jobs = if own.longest_ms > own.unit_ms { 2 } else { 3 };
    let mut operator = Operator { handle: handle.clone(), own, slow_jobs, rng };
    operator.ensure_letters().await;
    loop {
        match requests::set(&handle, Group, &own.group()).await {
            DONE => break,
            Some(ErrorCode::InvalidConfig) => return operator.fail("the queue's settings are refused".to_owned()),
            _ => handle.sleep(200_000).await,
        }
    }
    operator.logs().await;
    handle.until(|world| world.phase != Phase::Setup).await;
    if own.has_store && operator.rng.chance(70) {
        operator.require(&Command::Tier(true)).await;
    }
    for step in 0..operator.rng.between(8, 20) {
        let logs = operator.logs().await;
        if own.is_wide && step > 3 && operator.rng.chance(25) {
            operator.tend_letters(&logs).await;
        } else if step > 1 && operator.rng.chance(own.command_percent) {
            operator.operate(&logs).await;
        } else {
            let floods = step == 0 && operator.rng.chance(20);
            operator.send(&logs, floods).await;
        }
        handle.pause(250 * own.unit_ms).await;
    }
    // An empty queue must take and run jobs again, whatever has happened to it.
    operator.slow_jobs = 0;
    operator.drain().await;
    loop {
        let logs = operator.logs().await;
        let code = operator.send(&logs, false).await;
        operator.drain().await;
        if code == DONE {
            return handle.act(|world| world.history.jobs.is_over = true);
        }
    }
}

impl Operator {
    fn fail(&self, text: String) {
        self.handle.act(move |world| world.history.violated("simulator", text));
    }

    pub(super) async fn logs(&self) -> Vec<Log> {
        loop {
            requests::ensure(&self.handle, JOBS, self.own.partitions, &self.own.topic()).await;
            if let Some(logs) = self.handle.with(|world| requests::logs(world, JOBS)).await {
                return logs;
            }
            self.handle.sleep(200_000).await;
        }
    }

    async fn drain(&self) {
        let is_empty = |world: &mut World| {
            world.phase != Phase::Safety && world.history.jobs.all.values().all(|job| job.state.is_none())
        };
        loop {
            self.handle.sleep(100 * self.own.unit_ms).await;
            self.ensure_letters().await;
            if self.handle.with(is_empty).await {
                return;
            }
        }
    }

    fn draw_job(&mut self, wall: Timestamp) -> Plan {
        let own = self.own;
        let rng = &mut self.rng;
        let is_slow = self.slow_jobs > 0 && rng.chance(15);
        self.slow_jobs -= u64::from(is_slow);
        let time = match is_slow {
            true if rng.chance(30) => rng.between(1_000 * own.max_lock_ms, 1_400 * own.max_lock_ms),
            true => rng.between(500 * own.longest_ms, 1_000 * own.longest_ms),
            false => 1_000 + ((1_000 * own.longest_ms) >> rng.between(4, 24)),
        };
        let conduct = match rng.below(100) {
            0..8 => Conduct::Fails(1),
            8..11 => Conduct::Fails(u64::MAX),
            11..15 => Conduct::IsRejected,
            15..17 => Conduct::Kills,
            17..19 => Conduct::Stops,
            _ => Conduct::Succeeds,
        };
        let delay = if own.is_scheduled && rng.chance(25) { rng.below(own.unit_ms) } else { 0 };
        Plan { key: rng.below(5), due: wall + delay.cast_signed(), time, conduct }
    }

    /// Sends a batch. If it `floods`, it begins with more waiting jobs than there are places in flight.
    pub(super) async fn send(&mut self, logs: &[Log], floods: bool) -> Code {
        let wall = self.handle.with(|world| world.now.wall).await;
        let conduct = if self.own.is_ordered { Conduct::Succeeds } else { Conduct::Fails(1) };
        let mut plans = vec![Plan { key: 5, due: wall, time: 1_000, conduct }; usize::from(floods) * (MAX_LOCKS + 20)];
        if let Some(first) = plans.first_mut().filter(|_| self.own.is_ordered) {
            first.time = 1_000 * self.own.longest_ms;
            self.slow_jobs -= 1;
        }
        for _ in 0..self.rng.pick(&[1, 1, 3, 8]) {
            plans.push(self.draw_job(wall));
        }
        let log = self.rng.pick(logs);
        self.append(log, plans, None).await
    }

    /// Sends new jobs, or those of the redrive of `queue`.
    pub(super) async fn append(&self, log: Log, plans: Vec<Plan>, queue: Option<&str>) -> Code {
        let enter = move |world: &mut World| {
            let jobs: BTreeMap<_, _> = plans.into_iter().map(|plan| (world.history.new_value(), plan)).collect();
            world.history.jobs.sent.extend(jobs.clone());
            jobs
        };
        let jobs = self.handle.with(enter).await;
        let code = requests::produce(&self.handle, log, &jobs, queue).await;
        self.handle.act(move |world| {
            world.history.acks += u64::from(code == DONE);
            world.history.jobs.cases.count(JobCase::Full, code == REFUSED);
        });
        self.settle(code).await;
        code
    }

    /// Waits until a request has had its effect on all brokers, unless they have faults.
    async fn settle(&self, code: Code) {
        let is_open = self.own.is_calm && matches!(code, None | Some(ErrorCode::RequestTimedOut));
        self.handle.sleep(if is_open { 5_000_000 } else { 50_000 }).await;
    }

    /// Draws a command, and for a harmful setting also the command that restores it.
    fn draw_command(&mut self, logs: &[Log]) -> (Command, Option<Command>) {
        let own = self.own;
        let rng = &mut self.rng;
        let log = rng.pick(logs);
        let offset = rng.between(0, log.end.cast_unsigned()).cast_signed();
        let command = match rng.below(if own.is_calm { 17 } else { 14 }) {
            0 => Command::AddPartitions(JOBS, i32::try_from(logs.len() + 1).unwrap_or(1)),
            1 | 2 => Command::DeleteRecords(log, offset),
            3 => Command::DeleteTopic(log.partition.topic),
            4 | 5 => Command::Move(log, rng.pick(&[-1, offset, offset, log.end])),
            6 => Command::DeleteGroup,
            7 => Command::Purge(logs.to_vec()),
            8 | 9 => Command::RetryNow,
            10..14 => {
                let (resource, key, values) = rng.pick(&[
                    (Group, BACKOFF, [0, own.unit_ms / 2]),
                    (Group, "share.delivery.count.limit", [1, 5]),
                    (Group, "share.record.lock.duration.ms", [own.lock_ms, 2 * own.lock_ms]),
                    (Group, "share.worker.concurrency", [1, 2]),
                    (Topic, "retention.ms", [1, own.unit_ms]),
                    (Topic, if own.is_scheduled { "retention.ms" } else { "retention.bytes" }, [1, 1_000]),
                    (Topic, "queue.max.bytes", [1_000, 1 << 20]),
                ]);
                Command::Set(resource, key, rng.pick(&values).to_string())
            }
            _ => {
                let (resource, key, values) = rng.pick(&[
                    (Group, ORDERING, if own.is_ordered { ["none", "key"] } else { ["key", "key"] }),
                    (Group, LETTERS, ["", DEAD_LETTERS]),
                    (Group, ISOLATION, ["read_committed", "read_uncommitted"]),
                    (Topic, NAMES, ["other", WORKERS]),
                    (Topic, MODE, ["immediate", if own.is_scheduled { "scheduled" } else { "immediate" }]),
                ]);
                let [change, undo] = values.map(|value| Command::Set(resource, key, value.to_owned()));
                return (change, Some(undo));
            }
        };
        (command, None)
    }

    /// Draws a command that only wide runs have. Under faults, a harmful setting could come after its undoing.
    async fn draw_wide_command(&mut self, logs: &[Log]) -> (Command, Option<Command>) {
        let is_tiered = self.handle.with(|world| Some(world.newest.as_deref()?.topic(JOBS)?.is_tiered())).await;
        let own = self.own;
        let is_tiered = is_tiered == Some(true);
        if own.has_store && (own.is_calm || !is_tiered) && self.rng.chance(60) {
            return (Command::Tier(!is_tiered), None);
        }
        match self.rng.below(if own.is_calm { 15 } else { 7 }) {
            0 | 1 => (Command::DeleteOffsets, None),
            2 => (Command::Set(Group, "share.worker.max.jobs", self.rng.pick(&[1, 3]).to_string()), None),
            3 => (Command::Commit(self.rng.pick(logs)), None),
            4 => (Command::DeleteCommit(self.rng.pick(logs)), None),
            5 | 6 if !own.is_calm => (Command::Elect, None),
            5..8 => {
                let (key, values) =
                    self.rng.pick(&[(POLICY, ["compact", "delete"]), ("log.retention.bytes", ["1", "-1"])]);
                let [change, undo] = values.map(|value| Command::Set(Brokers, key, value.to_owned()));
                (change, Some(undo))
            }
            8 => (Command::Replace, None),
            9..12 => (Command::DeleteQueue, Some(Command::CreateQueue)),
            _ => (Command::Compact, Some(Command::Set(Topic, "cleanup.policy", "delete".to_owned()))),
        }
    }

    async fn operate(&mut self, logs: &[Log]) {
        let is_wide = self.own.is_wide && self.rng.chance(50);
        let (command, undo) = if is_wide { self.draw_wide_command(logs).await } else { self.draw_command(logs) };
        let compacts = matches!(command, Command::Compact | Command::Set(_, POLICY, _));
        let is_forced = self.rng.chance(if compacts { 80 } else { 40 });
        let resets =
            matches!(command, Command::Move(..) | Command::DeleteGroup | Command::DeleteOffsets | Command::DeleteQueue);
        if is_forced {
            self.set_guards(false).await;
        }
        if resets {
            self.handle.act(|world| world.pause_workers(true));
            self.handle.sleep(1_000 * self.own.fetch_wait_ms + 200_000).await;
        }
        let code = self.checked(command.clone(), is_forced).await;
        if self.own.is_wide && matches!(command, Command::DeleteGroup) {
            // The queue has no group now, so its id looks free.
            let log = self.rng.pick(logs);
            self.checked(Command::Commit(log), is_forced).await;
        }
        if let Some(undo) = undo.filter(|_| if resets { code == DONE } else { code != REFUSED }) {
            // The cleaner needs time for a pass.
            self.handle.pause(if compacts { 1_000 } else { 250 } * self.own.unit_ms).await;
            self.require(&undo).await;
        }
        if resets {
            self.handle.act(|world| world.pause_workers(false));
        }
        if is_forced {
            self.logs().await;
            self.set_guards(true).await;
        }
    }

    /// Sends a command, and judges its answer and its effect.
    async fn checked(&self, command: Command, is_forced: bool) -> Code {
        let sent = command.clone();
        let before = self.handle.with(move |world| permit(&mut world.history.jobs, &sent, is_forced)).await;
        let code = self.command(&command).await;
        self.handle.act(move |world| {
            world.check_jobs();
            let result = judge(&mut world.history.jobs, &command, is_forced, code, &before);
            world.history.check(result);
        });
        code
    }

    async fn set_guards(&self, is_on: bool) {
        self.require(&Command::Set(Topic, "queue.guard.enable", is_on.to_string())).await;
        self.require(&Command::Set(Group, "share.guard.enable", is_on.to_string())).await;
    }

    /// Sends a command that only a fault may keep from succeeding.
    pub(super) async fn require(&self, command: &Command) {
        let code = self.command(command).await;
        if self.own.is_calm && code != DONE {
            self.fail(format!("{command:?} gets {code:?}"));
        }
    }

    pub(super) async fn command(&self, command: &Command) -> Code {
        self.note(format!("operator: {command:?}"));
        let code = command.send(&self.handle).await;
        self.note(format!("operator: the error code is {code:?}"));
        self.settle(code).await;
        code
    }

    fn note(&self, line: String) {
        self.handle.act(move |world| {
            let at = world.micros();
            world.trace.line(at, format_args!("{line}"));
            world.history.jobs.commands.push((at, line));
        });
    }
}

impl World {
    /// Stops or starts the workers, since only an empty group can be moved or deleted.
    fn pause_workers(&mut self, is_paused: bool) {
        let jobs = &mut self.history.jobs;
        jobs.is_paused = is_paused;
        jobs.exceptions.resets = is_paused || !jobs.own.is_calm;
        for seat in 0..self.seats.len() {
            self.with_client(seat, |_| {});
        }
    }
}

impl Command {
    fn removes(&self, job: &Job) -> bool {
        match self {
            Self::DeleteRecords(log, end) | Self::Move(log, end) => job.partition == log.partition && job.offset < *end,
            Self::Purge(logs) => logs.iter().any(|log| job.partition == log.partition && job.offset < log.end),
            Self::DeleteTopic(_) | Self::Set(_, LETTERS | NAMES, _) | Self::DeleteQueue | Self::Tier(false) => true,
            _ => false,
        }
    }

    /// Whether the command needs force while `job` is unfinished.
    fn harms(&self, job: &Job, jobs: &Jobs) -> bool {
        let is_begun = jobs.begun.contains(&job.partition);
        match self {
            Self::Purge(_) => false,
            Self::Move(log, ..0) => is_begun && job.partition == log.partition,
            Self::Move(..) => is_begun && self.removes(job),
            Self::DeleteGroup | Self::DeleteOffsets => is_begun,
            Self::AddPartitions(..) | Self::Set(_, ORDERING, _) => jobs.own.is_ordered,
            Self::Set(_, MODE, _) => jobs.own.is_scheduled,
            Self::Set(_, ISOLATION, _) => true,
            _ => self.removes(job),
        }
    }
}

/// Tells the checker what `command` may do.
fn permit(jobs: &mut Jobs, command: &Command, is_forced: bool) -> Before {
    let state = |(value, job): (&Value, &Job)| Some((*value, (job.state.clone()?, command.harms(job, jobs))));
    let before: Before = jobs.all.iter().filter_map(state).collect();
    let is_forced = is_forced || !jobs.own.is_calm;
    for (value, job) in &mut jobs.all {
        let is_exposed = is_forced || before.get(value).is_some_and(|(_, is_guarded)| !is_guarded);
        job.past.may_go |= is_exposed && command.removes(job);
        job.past.may_be_early |= is_forced && matches!(command, Command::Set(_, MODE, _));
    }
    match *command {
        Command::Compact if is_forced && !jobs.own.is_scheduled => jobs.allow_compaction(),
        Command::DeleteTopic(id) if is_forced => jobs.doomed.extend([id]),
        Command::DeleteRecords(log, end) | Command::Move(log, end) if !jobs.own.is_calm => {
            jobs.overdue.push((log.partition.partition, end));
        }
        Command::Set(_, ORDERING, _) => jobs.exceptions.was_reordered |= is_forced || !jobs.own.is_ordered,
        // A lower back-off reaches a partition only with its next change, so the exception has no end.
        Command::Set(_, BACKOFF, _) | Command::RetryNow => jobs.exceptions.hurries = true,
        _ => {}
    }
    before
}

/// Checks the answer `code` of a command, and its effect.
fn judge(jobs: &mut Jobs, command: &Command, is_forced: bool, code: Code, before: &Before) -> Result<(), Violation> {
    jobs.cases.count(JobCase::Refused, code == REFUSED);
    jobs.cases.count(if is_forced { JobCase::Forced } else { JobCase::Allowed }, code == DONE);
    jobs.exceptions.was_reordered |= code != REFUSED && matches!(command, Command::Set(_, ORDERING, _));
    match command {
        Command::Compact if code == DONE && (!is_forced || jobs.own.is_scheduled) => {
            let text = format!("jobs are compacted that are delayed or guarded: {:?}", jobs.commands);
            return Err(Violation { invariant: "guarded", text });
        }
        Command::Compact => jobs.cases.count(JobCase::Compacted, code == DONE),
        Command::Tier(false) => jobs.cases.count(JobCase::Untiered, code == DONE),
        Command::Commit(_) | Command::DeleteCommit(_) if code == DONE => {
            let text = format!("a consumer group has the queue's id: {:?}", jobs.commands);
            return Err(Violation { invariant: "guarded", text });
        }
        Command::Commit(_) => jobs.cases.count(JobCase::CommitRefused, code == Some(ErrorCode::GroupIdNotFound)),
        Command::Elect => jobs.cases.count(JobCase::Elected, code == DONE),
        Command::Set(Brokers, ..) => jobs.cases.count(JobCase::Inherited, code == DONE),
        Command::DeleteQueue => jobs.cases.count(JobCase::QueueDeleted, code == DONE),
        Command::DeleteOffsets => jobs.cases.count(JobCase::Forgotten, code == DONE),
        _ => {}
    }
    // Dead jobs also keep their queue from leaving the dead-letter topic.
    let is_harmless =
        before.is_empty() && (jobs.letters.open.is_empty() || !matches!(command, Command::Set(_, LETTERS, _)));
    let is_harmless = is_harmless || matches!(command, Command::Replace | Command::Set(Brokers, ..));
    // Without their topic, the jobs to come would lose their delays.
    let is_harmless = is_harmless && !(jobs.own.is_scheduled && matches!(command, Command::DeleteTopic(_)));
    if jobs.own.is_calm && code == REFUSED && (is_forced || is_harmless) {
        let text = format!("a command is refused that is forced or meets no job: {:?}", jobs.commands);
        return Err(Violation { invariant: "guarded", text });
    }
    for (value, (old, is_guarded)) in before.iter().filter(|_| jobs.own.is_calm && code == DONE) {
        let Some(job) = jobs.all.get(value).filter(|job| !job.past.has_ended) else { continue };
        let is_ignored = match command {
            // With order by key, a purge leaves the running jobs.
            Command::Purge(_) => command.removes(job) && job.past.last_holder.is_none(),
            Command::RetryNow => {
                let is_later = matches!(old.hold, Some(Hold::Backoff(end)) if end > jobs.wall);
                is_later && old.count > 0 && job.state.as_ref() == Some(old)
            }
            _ => false,
        };
        if is_ignored {
            return jobs.blame(*value, "obeyed", "is untouched by the last command");
        }
        if *is_guarded && !is_forced {
            return jobs.blame(*value, "guarded", "is harmed by the last command, which was not forced");
        }
    }
    Ok(())
}
