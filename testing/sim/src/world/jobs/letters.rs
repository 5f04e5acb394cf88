//! The operator's redrives, and the commands for the dead-letter topic.

use millrace_types::{Offset, TopicPartition};

use super::operator::{DONE, Operator, REFUSED};
use super::requests::Resource::{Brokers, Letters};
use super::requests::{self, Command, Log};
use crate::invariant::jobs::{Conduct, JobCase, Jobs, Plan};
use crate::options::{DEAD_LETTERS, WORKERS};
use crate::world::World;

const TAKES: &str = "errors.deadletterqueue.group.enable";
const RETENTION: &str = "retention.ms";
const DEFAULT_RETENTION: &str = "log.retention.ms";
const GUARD: &str = "queue.guard.enable";

impl Operator {
    pub(super) async fn ensure_letters(&self) {
        let settings = [(TAKES, "true".to_owned()), ("flush.messages", "1".to_owned())];
        requests::ensure(&self.handle, DEAD_LETTERS, 1, &settings).await;
    }

    /// Takes a step that concerns dead letters. `logs` are those of the jobs.
    pub(super) async fn tend_letters(&mut self, logs: &[Log]) {
        self.ensure_letters().await;
        let (found, due) = self.handle.with(|world| (requests::logs(world, DEAD_LETTERS), world.now.wall)).await;
        let Some(all) = found else { return };
        let letters = self.rng.pick(&all);
        let log = self.rng.pick(logs);
        let plan = |conduct| Plan { key: 0, due, time: 1_000, conduct };
        if self.rng.chance(50) {
            // This job dies at about the time of the command.
            self.append(log, vec![plan(Conduct::IsRejected)], None).await;
        }
        match self.rng.below(if self.own.is_calm { 12 } else { 9 }) {
            0..3 => {
                let conduct = self.rng.pick(&[Conduct::Succeeds, Conduct::Fails(1), Conduct::IsRejected]);
                self.redrive(letters, logs, plan(conduct)).await;
            }
            3 => self.redrive(letters, &[], plan(Conduct::Succeeds)).await,
            4 => _ = self.append(log, vec![plan(Conduct::IsForeign)], Some("other")).await,
            5 => {
                let count = i32::try_from(all.len() + 1).unwrap_or(1);
                self.change_letters(Command::AddPartitions(DEAD_LETTERS, count), None).await;
            }
            6 => {
                let end = self.rng.between(0, letters.end.cast_unsigned()).cast_signed();
                self.change_letters(Command::DeleteRecords(letters, end), None).await;
            }
            7 | 8 => self.change_letters(Command::DeleteTopic(letters.partition.topic), None).await,
            _ => {
                let has_own = |world: &mut World| {
                    Some(world.newest.as_deref()?.topic(DEAD_LETTERS)?.overrides.contains_key(RETENTION))
                };
                let inherits = self.handle.with(has_own).await == Some(false);
                let all = [
                    (Letters, TAKES, ["false", "true"]),
                    (Letters, RETENTION, ["1", "-1"]),
                    (Letters, "max.message.bytes", ["100", "1048588"]),
                    (Brokers, DEFAULT_RETENTION, ["1", "-1"]),
                ];
                let (resource, key, values) = self.rng.pick(&all[..3 + usize::from(inherits)]);
                let [change, undo] = values.map(|value| Command::Set(resource, key, value.to_owned()));
                self.change_letters(change, Some(undo)).await;
            }
        }
    }

    /// Sends the jobs of `letters` to their partitions, and then stores the progress. Without `logs`, that discards
    /// them. Each becomes a new job with its old key, and otherwise follows `plan`.
    async fn redrive(&self, letters: Log, logs: &[Log], plan: Plan) {
        for &log in logs {
            let plans = move |world: &mut World| -> Vec<Plan> {
                let jobs = &world.history.jobs;
                let open = jobs.letters.open.range((letters.partition, 0)..(letters.partition, letters.end));
                let dead = open.filter_map(|(_, letter)| jobs.all.get(&letter.job?));
                let own = dead.filter(|job| job.partition.partition == log.partition.partition);
                own.map(|job| Plan { key: job.plan.key, ..plan }).collect()
            };
            let plans = self.handle.with(plans).await;
            if plans.is_empty() {
                continue;
            }
            if self.append(log, plans, Some(WORKERS)).await != DONE {
                return;
            }
            self.handle.act(|world| world.history.jobs.cases.count(JobCase::Redriven, true));
        }
        self.command(&Command::Move(letters, letters.end)).await;
    }

    async fn change_letters(&mut self, command: Command, undo: Option<Command>) {
        let is_forced = self.rng.chance(40);
        let is_calm = self.own.is_calm;
        if is_forced {
            self.require(&Command::Set(Letters, GUARD, "false".to_owned())).await;
        }
        let sent = command.clone();
        let before = self.handle.with(move |world| permit(&mut world.history.jobs, &sent, is_forced)).await;
        let finished = self.handle.with(|world| count_if_finished(&world.history.jobs)).await;
        let code = self.command(&command).await;
        self.handle.act(move |world| {
            world.check_jobs();
            let jobs = &mut world.history.jobs;
            jobs.cases.count(JobCase::LettersGuarded, code == REFUSED);
            let is_harmless =
                before.is_none() && !jobs.letters.open.keys().any(|(log, offset)| harms(&command, *log, *offset));
            // A deletion is also refused for jobs that could die during it.
            let had_jobs = finished.is_none() || finished != count_if_finished(jobs);
            let is_harmless = is_harmless && !(had_jobs && matches!(command, Command::DeleteTopic(_)));
            let is_wrong =
                if code == REFUSED { is_forced || is_harmless } else { code == DONE && before == Some(true) };
            if is_calm && is_wrong {
                let text = format!("the last command meets {:?}: {:?}", jobs.letters, jobs.commands);
                world.history.violated("guarded", text);
            }
        });
        // Jobs that die meanwhile must wait for their letters.
        self.handle.pause(500 * self.own.unit_ms).await;
        self.ensure_letters().await;
        if let Some(undo) = undo {
            self.require(&undo).await;
        }
        if is_forced {
            self.require(&Command::Set(Letters, GUARD, "true".to_owned())).await;
        }
        if is_calm {
            self.handle.act(|world| {
                let letters = &mut world.history.jobs.letters;
                letters.is_exposed = false;
                letters.is_doomed = false;
            });
        }
    }
}

/// The number of jobs so far, if all of them are finished.
fn count_if_finished(jobs: &Jobs) -> Option<usize> {
    jobs.all.values().all(|job| job.state.is_none()).then_some(jobs.all.len())
}

/// Whether `command` needs force while a letter is open at this place.
fn harms(command: &Command, partition: TopicPartition, offset: Offset) -> bool {
    match command {
        Command::DeleteRecords(log, end) => partition == log.partition && offset < *end,
        Command::DeleteTopic(_) | Command::Set(_, TAKES | RETENTION | DEFAULT_RETENTION, _) => true,
        _ => false,
    }
}

/// Tells the checker what `command` may do. Returns `None` if it harms no letter, and else whether it must be refused.
fn permit(jobs: &mut Jobs, command: &Command, is_forced: bool) -> Option<bool> {
    let letters = &mut jobs.letters;
    let is_calm = jobs.own.is_calm;
    let deletes = matches!(command, Command::DeleteTopic(_));
    letters.is_doomed |= deletes && (is_forced || !is_calm);
    letters.is_exposed |=
        letters.is_doomed || !is_calm || matches!(command, Command::Set(_, RETENTION | DEFAULT_RETENTION, _));
    let mut is_guarded = None;
    for (_, letter) in letters.open.iter_mut().filter(|((log, offset), _)| harms(command, *log, *offset)) {
        letter.may_go |= (is_forced || !is_calm) && !matches!(command, Command::Set(_, TAKES, _));
        is_guarded = is_guarded.max(Some(!is_forced && !letter.may_go));
    }
    is_guarded
}
