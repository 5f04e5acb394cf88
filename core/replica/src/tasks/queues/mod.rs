//! Retention spares unfinished jobs, and producers are refused while a queue has too many (queues Q16).
//!
//! A leader remembers no position of a queue, because that can move back. It first finds expired records, on its disk
//! or in the store, then asks every queue, and deletes the records that all have finished. Followers and mirrors only
//! follow a leader's log start offset. The same answers give the size of each backlog.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use millrace_mutation::mutation;
use millrace_storage::{AppendError, QueueConfig};
use millrace_types::shell::fill;
use millrace_types::{Instant, LeaderEpoch, Offset};

use crate::apps::{AppAnswer, AppQuestion, QueueQuestion, UnfinishedJobs};
use crate::call::{Caller, ReplyTo};
use crate::event::{ReplicaEffect, ReplicaEvent};
use crate::log::Entry;
use crate::requests::Next;
use crate::state::State;
use crate::task::{Context, Notice, Task};

/// The time between two measurements of a growing log. Producers can pass the bound by their writes in this time.
const PAUSE: Duration = Duration::from_millis(250);
/// The time between two rounds while a queue is full or does not answer.
const LONG_PAUSE: Duration = Duration::from_secs(1);
/// A later answer counts as none.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The task of a topic that has or had queues.
#[derive(Debug, Default)]
pub(super) struct Queues {
    /// Present while this replica leads, and the topic has queues.
    backlogs: Option<Backlogs>,
}

/// The measurements of one leader.
#[derive(Debug, Default)]
struct Backlogs {
    epoch: LeaderEpoch,
    /// The end of the expired records about which no round has asked yet.
    expired: Option<Offset>,
    /// The log end offset at which every backlog was last within the bound.
    measured: Option<Offset>,
    round: Option<Round>,
    next_round: Instant,
}

/// One question to each queue.
#[derive(Debug)]
struct Round {
    asked: Instant,
    /// The end of the records that had expired before the questions.
    expired: Option<Offset>,
    answers: BTreeMap<Arc<str>, Option<UnfinishedJobs>>,
}

impl Task for Queues {
    fn deadline(&self, state: &State) -> Instant {
        self.backlogs.as_ref().map_or(Instant::NEVER, |backlogs| backlogs.deadline(state))
    }

    fn complete(&mut self, event: ReplicaEvent, _cx: &mut Context<'_>) -> ControlFlow<Next, ReplicaEvent> {
        let ReplicaEvent::Answered(AppAnswer::Queue(question, jobs)) = event else {
            return ControlFlow::Continue(event);
        };
        if let Some(backlogs) = &mut self.backlogs {
            backlogs.answered(&question, jobs);
        }
        ControlFlow::Break(Next::Nothing)
    }

    fn notice(&mut self, notice: Notice, state: &mut State, _out: &mut Vec<ReplicaEffect>) {
        match (notice, &mut self.backlogs) {
            (Notice::Configured, Some(backlogs)) => backlogs.begin_again(),
            (Notice::Reopened, _) => state.view.set_queue_refusal(None),
            _ => {}
        }
    }

    /// Refuses a new batch while a queue is full. Markers and the dead letters of coordinators pass, since jobs wait for
    /// them. So does a retry, whose producer would take a stored job for a refused one.
    fn before_append(&mut self, from: ReplyTo, entry: &Entry, state: &State) -> Result<(), AppendError> {
        let log = state.log.stored();
        if log.config().queues.is_some()
            && let Entry::Batches { batches, .. } = entry
            && let Some(text) = state.view.queue_refusal()
            && !matches!(from.caller, Caller::GroupCoordinator(_) | Caller::Calls)
            && !log.is_repeated(batches)
        {
            return Err(AppendError::Policy(text.as_str().into()));
        }
        Ok(())
    }

    /// Expired records go only when a later round has shown that all queues have finished them.
    fn revise_expired(&mut self, expired: Option<Offset>, cx: &mut Context<'_>) -> Option<Offset> {
        let state = &*cx.state;
        let config = state.log.stored().config().queues.as_deref();
        let led = state.view.leader_epoch();
        if self.backlogs.take_if(|backlogs| config.is_none() || led != Some(backlogs.epoch)).is_some() {
            state.view.set_queue_refusal(None);
        }
        let Some(config) = config else { return expired };
        let epoch = led?;
        let backlogs = self.backlogs.get_or_insert_with(|| Backlogs { epoch, ..Backlogs::default() });
        backlogs.expired = backlogs.expired.max(expired);
        backlogs.advance(cx.now.instant, config, state, cx.out)
    }
}

impl Backlogs {
    /// Ends or begins a round, if that is due. Returns the end of the expired and finished records.
    fn advance(
        &mut self,
        now: Instant,
        config: &QueueConfig,
        state: &State,
        out: &mut Vec<ReplicaEffect>,
    ) -> Option<Offset> {
        let is_due = self.deadline(state) <= now;
        let is_complete = |round: &Round| config.names.iter().all(|name| round.answers.contains_key(name));
        if let Some(round) = self.round.take_if(|round| is_due || is_complete(round)) {
            return self.conclude(now, &round, config, state);
        }
        if is_due {
            self.ask(now, config, state, out);
        }
        None
    }

    /// Forgets all that was found under the previous settings.
    fn begin_again(&mut self) {
        self.expired = None;
        self.measured = None;
        self.round = None;
    }

    fn answered(&mut self, question: &QueueQuestion, jobs: Option<UnfinishedJobs>) {
        if let Some(round) = &mut self.round
            && (question.epoch, question.asked) == (self.epoch, round.asked)
        {
            round.answers.insert(Arc::clone(&question.queue), jobs);
        }
    }

    fn deadline(&self, state: &State) -> Instant {
        match &self.round {
            Some(round) => round.asked.after(TIMEOUT),
            None if self.expired.is_some() || self.measured != Some(state.log.stored().log_end()) => self.next_round,
            None if state.view.needs_delay_room.load(Ordering::Relaxed) => self.next_round,
            None => Instant::NEVER,
        }
    }

    /// Begins a round, unless nothing has expired and the whole log is within the bound.
    fn ask(&mut self, now: Instant, config: &QueueConfig, state: &State, out: &mut Vec<ReplicaEffect>) {
        self.next_round = now.after(PAUSE);
        let needs_room = state.view.needs_delay_room.swap(false, Ordering::Relaxed);
        if !needs_room && self.expired.is_none() && bytes_from(0, state) <= config.max_bytes {
            return self.take_jobs(state);
        }
        self.round = Some(Round { asked: now, expired: self.expired.take(), answers: BTreeMap::new() });
        for queue in config.names.iter().cloned() {
            let question = QueueQuestion { queue, epoch: self.epoch, asked: now };
            out.push(ReplicaEffect::Ask(AppQuestion::Queue(Box::new(question))));
        }
    }

    /// Decides about producers, and returns the end of the expired and finished records. A queue without an answer
    /// keeps all records, and neither begins nor ends a refusal.
    fn conclude(&mut self, now: Instant, round: &Round, config: &QueueConfig, state: &State) -> Option<Offset> {
        let answers = || config.names.iter().map(|name| (name, round.answers.get(name).copied().flatten()));
        let largest = answers().filter_map(|(name, jobs)| Some((backlog_bytes(jobs?, state), name))).max();
        let start = answers().try_fold(Offset::MAX, |start, (_, jobs)| Some(start.min(jobs?.start)));
        let limit = config.max_bytes;
        let partition = state.partition();
        self.measured = None;
        if let Some((bytes, queue)) = largest.filter(|(bytes, _)| *bytes > limit) {
            if state.view.queue_refusal().is_none() {
                tracing::warn!(%partition, %queue, bytes, limit, "a queue is full, so the partition refuses new jobs");
            }
            let text = format!(
                "Queue {queue} is full: its unfinished jobs in partition {} take about {bytes} bytes, and \
                 queue.max.bytes is {limit}. Producers are refused until workers catch up. Add workers, raise that \
                 key of the topic, or drop the jobs with `millrace queue purge GROUP`.",
                partition.partition
            );
            state.view.set_queue_refusal(Some(fill(&text, &[("GROUP", queue)])));
        } else if start.is_some() {
            self.take_jobs(state);
        }
        if self.measured.is_none() {
            self.next_round = now.after(LONG_PAUSE);
        }
        Some(finished_part(round.expired?, start)).filter(|end| *end > state.log.stored().log_start())
    }

    /// Notes that every backlog is within the bound.
    fn take_jobs(&mut self, state: &State) {
        self.measured = Some(state.log.stored().log_end());
        if state.view.queue_refusal().is_some() {
            tracing::info!(partition = %state.partition(), "the partition takes new jobs again");
            state.view.set_queue_refusal(None);
        }
    }
}

#[mutation(DeleteUnfinishedJobs => expired)]
fn finished_part(expired: Offset, start: Option<Offset>) -> Offset {
    expired.min(start.unwrap_or(0))
}

/// Estimates the size of unfinished jobs. Finished ones between them do not count, or one job for next week would stop
/// the producers of a busy queue.
fn backlog_bytes(jobs: UnfinishedJobs, state: &State) -> u64 {
    let unread = bytes_from(jobs.next, state);
    let read = bytes_from(jobs.start, state).saturating_sub(unread);
    unread.saturating_add(fraction(read, jobs.between, jobs.next.saturating_sub(jobs.start)))
}

/// Estimates the size of the records from `offset` on, in both tiers.
fn bytes_from(offset: Offset, state: &State) -> u64 {
    let log = state.log.stored();
    let start = log.log_start();
    let offset = offset.max(log.log_start());
    let stored = state.view.tier_status().and_then(|status| status.remote_bytes).unwrap_or(0);
    let remote = fraction(stored, log.local_start() - offset, log.tiered().offset - start);
    remote.saturating_add(log.estimate_bytes_from(offset))
}

/// Returns `bytes * part / whole`, within `0..=bytes`.
fn fraction(bytes: u64, part: i64, whole: i64) -> u64 {
    let whole = whole.max(1);
    u64::try_from(i128::from(bytes) * i128::from(part.clamp(0, whole)) / i128::from(whole)).unwrap_or(bytes)
}
