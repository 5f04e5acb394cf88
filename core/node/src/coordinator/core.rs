//! The core of a coordinator: its phases, and how it handles each event.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use millrace_mutation::mutation;
use millrace_replica::{Acks, Core, PartitionAnswer, PartitionOp, PartitionView, ReplyTo};
use millrace_types::{Doubling, ErrorCode, Instant, LeaderEpoch, Now};

use super::early::EarlyRequests;
use super::event::{CoordinatorEffect, CoordinatorEvent, Effects};
use super::load::{Load, Progress, error_code};
use super::serve::{self, LoadedShard};
use super::shard::Shard;
use super::transactional;
use crate::call::{Answer, Call};

/// The initial and maximum interval between checks of whether this broker leads the partition.
///
/// The checks matter only just after startup, when a leader is elected within milliseconds. Later leader changes arrive
/// as [`CoordinatorEvent::View`].
const LEADER_POLL: Doubling = Doubling { first: Duration::from_millis(10), longest: Duration::from_secs(1) };

/// The shortest interval between two loads that follow failed appends. A loaded state can have records to append at
/// once, such as the abort of an overdue transaction. On a full disk, the coordinator would otherwise load and fail in a
/// busy loop.
const RELOAD_INTERVAL: Duration = Duration::from_millis(100);

/// The work that a coordinator has not finished, for the metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Backlog {
    /// Requests without a reply.
    pub waiting_requests: usize,
    /// The size in bytes of the records queued for appending.
    pub queued_bytes: usize,
    /// Whether the log is still being read.
    pub loading: bool,
}

/// The core of one coordinator.
#[derive(Debug)]
pub struct Coordinator<S: Shard> {
    view: Arc<PartitionView>,
    config: S::Config,
    commit_timeout: Duration,
    seed: u64,
    /// Whether this broker has led the partition at any time since the coordinator was created.
    has_led: bool,
    phase: Phase<S>,
    early: EarlyRequests<S::Request>,
    /// Whether all brokers answer probes (rule C4).
    pub(crate) may_probe: bool,
    /// The reads and refusals that wait for a leadership probe, by token. The replica limits their number.
    unconfirmed: BTreeMap<u64, (ReplyTo, Unconfirmed<S>)>,
    next_token: u64,
    /// The deadline of the most recently requested timer.
    timer: Instant,
    /// The earliest time for the load after the next failed append.
    next_reload: Instant,
}

#[derive(Debug)]
enum Unconfirmed<S: Shard> {
    Read(S::Request),
    /// A final refusal, with the leader epoch of the state that has caused it.
    Refusal(LeaderEpoch, S::Response),
}

#[derive(Debug)]
enum Phase<S: Shard> {
    /// The broker does not lead the partition.
    Waiting { check_again: Instant, pause: Duration },
    /// The broker leads in this epoch and is reading the log.
    Loading(LeaderEpoch, Box<Load<S>>),
    /// The broker leads in this epoch and has read the log.
    Serving(LeaderEpoch, Box<LoadedShard<S>>),
    /// The coordinator accepts no requests, and waits for the append in progress.
    Stopping(Box<LoadedShard<S>>),
    /// Nothing is in progress.
    Stopped,
}

impl<S: Shard> Coordinator<S> {
    /// Creates the coordinator for the partition of `view`. An append that is not committed within `commit_timeout`
    /// counts as failed.
    pub(crate) fn with_config(
        view: Arc<PartitionView>,
        config: S::Config,
        commit_timeout: Duration,
        seed: u64,
    ) -> Self {
        Self {
            view,
            config,
            commit_timeout,
            seed,
            has_led: false,
            phase: Phase::Stopped,
            early: EarlyRequests::new(),
            may_probe: false,
            unconfirmed: BTreeMap::new(),
            next_token: 0,
            timer: Instant::NEVER,
            next_reload: Instant::ZERO,
        }
    }

    /// Returns the state, if it is loaded.
    pub(crate) fn shard(&self) -> Option<&S> {
        match &self.phase {
            Phase::Serving(_, serve) | Phase::Stopping(serve) => Some(&serve.shard),
            Phase::Waiting { .. } | Phase::Loading(..) | Phase::Stopped => None,
        }
    }

    /// Returns the settings of the next load, and the state if it is being served, so that both can be changed.
    pub(crate) fn config_and_shard(&mut self) -> (&mut S::Config, Option<&mut S>) {
        let shard = if let Phase::Serving(_, serve) = &mut self.phase { Some(&mut serve.shard) } else { None };
        (&mut self.config, shard)
    }

    /// The host calls this before each event. A load that replays any record takes more than one event.
    pub(crate) fn set_clock_doubt(&mut self, doubt: i64) {
        match &mut self.phase {
            Phase::Loading(_, load) => load.shard.set_clock_doubt(doubt),
            Phase::Serving(_, serve) | Phase::Stopping(serve) => serve.shard.set_clock_doubt(doubt),
            Phase::Waiting { .. } | Phase::Stopped => {}
        }
    }

    /// Returns the work that the coordinator has not finished.
    pub(crate) fn backlog(&self) -> Backlog {
        match &self.phase {
            Phase::Waiting { .. } | Phase::Loading(..) => {
                Backlog { loading: !self.is_elsewhere(), ..Backlog::default() }
            }
            Phase::Serving(_, serve) | Phase::Stopping(serve) => Backlog {
                waiting_requests: serve.waiting() + self.unconfirmed.len(),
                queued_bytes: serve.queued_bytes(),
                loading: false,
            },
            Phase::Stopped => Backlog::default(),
        }
    }

    fn token(&mut self) -> u64 {
        self.next_token += 1;
        self.next_token
    }

    /// Whether clients should look for their coordinator on another broker: this broker does not lead the partition,
    /// and has either lost the leadership or knows of another leader.
    fn is_elsewhere(&self) -> bool {
        self.view.leader_epoch().is_none() && (self.has_led || self.view.leader().is_some())
    }

    /// Begins to load the log if this broker leads the partition; otherwise schedules another check.
    ///
    /// The log end cannot move during the load: the coordinator is the only writer, and has no append in progress in
    /// this epoch.
    fn begin_load(&mut self, now: Now) {
        let Some(epoch) = self.view.leader_epoch() else {
            let pause = match self.phase {
                Phase::Waiting { pause, .. } => LEADER_POLL.after(pause),
                _ => LEADER_POLL.first,
            };
            self.phase = Phase::Waiting { check_again: now.instant.after(pause), pause };
            return;
        };
        self.has_led = true;
        // Member ids are generated from the seed, and clients may still hold ids from before this load. Advance the
        // seed so that new members get different ids.
        self.seed = self.seed.wrapping_mul(0x5851_f42d_4c95_7f2d).wrapping_add(1);
        let mut shard = S::create(&self.config, epoch, self.seed);
        shard.set_max_record_bytes(serve::max_record_bytes(&self.view.log));
        self.phase = Phase::Loading(epoch, Box::new(Load::new(shard, &self.view)));
    }

    /// Reacts to leadership changes. Starts loading when this broker becomes the leader.
    ///
    /// When the leader epoch in which this broker loaded the state ends, the coordinator drops the state. It would
    /// become stale as soon as the next leader appends to the log. Waiting requests get `NOT_COORDINATOR`.
    fn follow_leadership(&mut self, now: Now, out: &mut Effects<S>) {
        let leads = self.view.leader_epoch();
        match &self.phase {
            Phase::Loading(epoch, _) | Phase::Serving(epoch, _) if leads != Some(*epoch) => {}
            Phase::Waiting { .. } if leads.is_some() => {}
            _ => return,
        }
        match std::mem::replace(&mut self.phase, Phase::Stopped) {
            Phase::Serving(epoch, serve) => {
                tracing::info!(partition = %self.view.partition, epoch, "leader epoch ended; unloading the coordinator of {}", S::TOPIC);
                self.load_again(now, *serve, ErrorCode::NotCoordinator, out);
            }
            _ => self.begin_load(now),
        }
    }

    /// Answers the waiting requests with an error, and reads the log again.
    fn load_again(&mut self, now: Now, mut serve: LoadedShard<S>, error: ErrorCode, out: &mut Effects<S>) {
        self.begin_load(now);
        if let Phase::Loading(_, load) = &mut self.phase {
            for topics in serve.forgotten() {
                load.forget(topics);
            }
            load.shard.inherit(&mut serve.shard);
        }
        serve.abandon(error, out);
    }

    /// A deposed coordinator commits no write, but it would answer a read with the state before its successor's writes.
    fn request(&mut self, now: Now, from: ReplyTo, request: S::Request, out: &mut Effects<S>) {
        if !(self.may_probe && matches!(self.phase, Phase::Serving(..)) && S::needs_confirmation(&request)) {
            return self.admit(now, from, request, out);
        }
        self.probe(from, Unconfirmed::Read(request), PartitionOp::Measure, out);
    }

    /// A deposed coordinator would refuse a client that has continued at its successor (transactions T16).
    fn confirm_refusals(&mut self, out: &mut Effects<S>) {
        let (epoch, refusals) = match &mut self.phase {
            Phase::Serving(epoch, serve) => (Some(*epoch), std::mem::take(&mut serve.refusals)),
            Phase::Stopping(serve) => (None, std::mem::take(&mut serve.refusals)),
            Phase::Waiting { .. } | Phase::Loading(..) | Phase::Stopped => return,
        };
        for (to, response) in refusals {
            match epoch {
                None => out.push(CoordinatorEffect::Answer { to, response: S::failed(ErrorCode::NotCoordinator) }),
                Some(epoch) if self.confirms_refusals() => {
                    self.probe(to, Unconfirmed::Refusal(epoch, response), PartitionOp::Confirm, out);
                }
                Some(_) => out.push(CoordinatorEffect::Answer { to, response }),
            }
        }
    }

    #[mutation(RefuseAsDeposedCoordinator => false)]
    fn confirms_refusals(&self) -> bool {
        self.may_probe
    }

    fn probe(&mut self, to: ReplyTo, waiting: Unconfirmed<S>, op: PartitionOp, out: &mut Effects<S>) {
        let token = self.token();
        self.unconfirmed.insert(token, (to, waiting));
        out.push(CoordinatorEffect::Call { token, call: Call::Partition(self.view.partition, op) });
    }

    fn on_probe(&mut self, now: Now, to: ReplyTo, waiting: Unconfirmed<S>, answer: &Answer, out: &mut Effects<S>) {
        let leads = self.view.leader_epoch();
        let is_confirmed = match answer {
            Answer::Partition(PartitionAnswer::Point(_)) => true,
            // Only a sole voter still leads after its log has failed, and it has no successor.
            Answer::Partition(PartitionAnswer::Failed(ErrorCode::KafkaStorageError)) => leads.is_some(),
            _ => false,
        };
        let response = match waiting {
            _ if !is_confirmed => S::failed(failure(answer)),
            Unconfirmed::Read(request) => return self.admit(now, to, request, out),
            Unconfirmed::Refusal(epoch, response) if leads == Some(epoch) => response,
            // The probe has confirmed a later leadership, and another broker may have led in between.
            Unconfirmed::Refusal(..) => S::failed(ErrorCode::NotCoordinator),
        };
        out.push(CoordinatorEffect::Answer { to, response });
    }

    fn admit(&mut self, now: Now, from: ReplyTo, request: S::Request, out: &mut Effects<S>) {
        let is_elsewhere = self.is_elsewhere();
        let error = match &mut self.phase {
            Phase::Serving(_, serve) => {
                serve.shard.set_max_record_bytes(serve::max_record_bytes(&self.view.log));
                return serve.request(now, from, request, out);
            }
            Phase::Waiting { .. } if is_elsewhere => ErrorCode::NotCoordinator,
            Phase::Waiting { .. } | Phase::Loading(..) => {
                if self.early.push(now.instant, from, request) {
                    return;
                }
                self.load_error()
            }
            Phase::Stopping(_) | Phase::Stopped => ErrorCode::NotCoordinator,
        };
        out.push(CoordinatorEffect::Answer { to: from, response: S::failed(error) });
    }

    fn load_error(&self) -> ErrorCode {
        error_code(&self.view, matches!(&self.phase, Phase::Loading(_, load) if load.is_refused()))
    }

    /// Handles the requests that were queued during the load. Serves them once the log is loaded. Refuses them if they
    /// have waited too long, or if the coordinator has moved to another broker or is stopping.
    fn settle_early(&mut self, now: Now, out: &mut Effects<S>) {
        let refuse = |from, error| CoordinatorEffect::Answer { to: from, response: S::failed(error) };
        let late = self.early.expire(now.instant).into_iter();
        out.extend(late.map(|(from, _)| refuse(from, self.load_error())));
        let is_elsewhere = self.is_elsewhere();
        match &mut self.phase {
            Phase::Loading(..) => {}
            Phase::Waiting { .. } if !is_elsewhere => {}
            Phase::Serving(..) => {
                for (from, read) in self.early.take_if(S::makes_room) {
                    self.admit(now, from, read, out);
                }
                for (from, request) in self.early.take() {
                    self.request(now, from, request, out);
                }
            }
            Phase::Waiting { .. } | Phase::Stopping(_) | Phase::Stopped => {
                out.extend(self.early.take().into_iter().map(|(from, _)| refuse(from, ErrorCode::NotCoordinator)));
            }
        }
    }

    fn answer(&mut self, now: Now, token: u64, answer: Answer, out: &mut Effects<S>) {
        if let Some((to, waiting)) = self.unconfirmed.remove(&token) {
            return self.on_probe(now, to, waiting, &answer, out);
        }
        match &mut self.phase {
            Phase::Loading(_, load) => {
                let watched = load.resume(token);
                if watched && !matches!(answer, Answer::Partition(PartitionAnswer::Advanced)) {
                    load.pause(now);
                }
            }
            Phase::Serving(_, serve) if serve.writes.contains(token) => {
                serve.writes.set_result(token, transactional::result(&answer).ok_or_else(|| failure(&answer)));
                if let Err(error) = serve.take_written(out) {
                    self.fail(now, error, out);
                }
            }
            // The request of this write was answered with an error when the stop began.
            Phase::Stopping(serve) if serve.writes.contains(token) => {
                serve.writes.set_result(token, Err(ErrorCode::CoordinatorNotAvailable));
                while serve.writes.pop_result().is_some() {}
            }
            Phase::Serving(_, serve) | Phase::Stopping(serve) if serve.appending == Some(token) => match answer {
                Answer::Partition(PartitionAnswer::Produced { base_offset, .. }) => serve.committed(base_offset, out),
                answer => self.fail(now, failure(&answer), out),
            },
            Phase::Serving(_, serve) if serve.has_called(token) => serve.answer(now, token, answer, out),
            Phase::Serving(_, serve) => {
                let is_done = matches!(answer, Answer::Partition(PartitionAnswer::Deleted { .. }));
                if serve.checkpoint.end_deletion(token) && !is_done {
                    tracing::warn!(partition = %self.view.partition, ?answer, "cannot delete the __consumer_offsets records before a checkpoint; the next checkpoint tries again");
                }
            }
            Phase::Stopping(_) | Phase::Waiting { .. } | Phase::Stopped => {}
        }
    }

    /// Reloads the state from the log after a failed append, because it is unknown which uncommitted records reached
    /// the log.
    fn fail(&mut self, now: Now, error: ErrorCode, out: &mut Effects<S>) {
        tracing::warn!(partition = %self.view.partition, %error, "cannot append records to {}", S::TOPIC);
        match std::mem::replace(&mut self.phase, Phase::Stopped) {
            Phase::Serving(_, serve) => {
                self.load_again(now, *serve, error, out);
                if let Phase::Loading(_, load) = &mut self.phase {
                    load.pause_until(self.next_reload);
                }
                self.next_reload = self.next_reload.max(now.instant).after(RELOAD_INTERVAL);
            }
            Phase::Stopping(serve) => {
                serve.abandon(error, out);
                out.push(CoordinatorEffect::Stopped);
            }
            other => self.phase = other,
        }
    }

    fn stop(&mut self, out: &mut Effects<S>) {
        for (to, _) in std::mem::take(&mut self.unconfirmed).into_values() {
            out.push(CoordinatorEffect::Answer { to, response: S::failed(ErrorCode::NotCoordinator) });
        }
        match std::mem::replace(&mut self.phase, Phase::Stopped) {
            Phase::Serving(_, mut serve) => {
                serve.drain(ErrorCode::CoordinatorNotAvailable, out);
                self.phase = Phase::Stopping(serve);
            }
            Phase::Stopping(serve) => self.phase = Phase::Stopping(serve),
            Phase::Waiting { .. } | Phase::Loading(..) | Phase::Stopped => out.push(CoordinatorEffect::Stopped),
        }
    }

    /// Runs after every event. Depending on the phase, continues the load, answers queued requests, appends records and
    /// deletes checkpointed records. Then sets the timer.
    fn advance(&mut self, now: Now, out: &mut Effects<S>) {
        // The end of a stop would drop them.
        self.confirm_refusals(out);
        match &mut self.phase {
            Phase::Waiting { check_again, .. } if *check_again <= now.instant => {
                self.begin_load(now);
                self.load(now, out);
            }
            Phase::Loading(..) => self.load(now, out),
            Phase::Serving(..) => {}
            Phase::Stopping(serve) if !serve.is_appending() => {
                self.phase = Phase::Stopped;
                out.push(CoordinatorEffect::Stopped);
            }
            Phase::Waiting { .. } | Phase::Stopping(_) | Phase::Stopped => {}
        }
        self.view.set_load_refused(matches!(&self.phase, Phase::Loading(_, load) if load.is_refused()));
        self.settle_early(now, out);
        self.call(out);
        self.append(now, out);
        self.delete(out);
        self.confirm_refusals(out);
        self.set_timer(now, out);
    }

    fn load(&mut self, now: Now, out: &mut Effects<S>) {
        let token = self.token();
        let Phase::Loading(_, load) = &mut self.phase else { return };
        let progress = load.step(now, &self.view, token, out);
        if matches!(progress, Progress::Yield | Progress::Wait) {
            return;
        }
        let Phase::Loading(epoch, load) = std::mem::replace(&mut self.phase, Phase::Stopped) else { return };
        if progress == Progress::Done {
            self.phase = Phase::Serving(epoch, Box::new(load.into_serve(now, out)));
            return;
        }
        self.begin_load(now);
        if let Phase::Loading(_, next) = &mut self.phase {
            next.succeed(*load);
        }
    }

    /// Makes the calls that the shard has queued.
    fn call(&mut self, out: &mut Effects<S>) {
        let Phase::Serving(_, serve) = &mut self.phase else { return };
        while let Some(call) = serve.next_call(self.next_token + 1) {
            self.next_token += 1;
            out.push(CoordinatorEffect::Call { token: self.next_token, call });
        }
    }

    /// Appends the writes of transactions that are due, or else the queued records if no append is in progress.
    fn append(&mut self, now: Now, out: &mut Effects<S>) {
        let deadline = now.instant.after(self.commit_timeout);
        loop {
            let token = self.token();
            let Phase::Serving(_, serve) = &mut self.phase else { return };
            let op = if let Some(write) = serve.next_transactional(token) {
                transactional::operation(write, now, deadline)
            } else {
                let Some(batches) = serve.next_batch(now, &self.view) else { return };
                serve.appending = Some(token);
                batches.map(|batches| PartitionOp::Produce {
                    batches,
                    token: None,
                    at: None,
                    acks: Acks::All,
                    deadline,
                })
            };
            match op {
                Ok(op) => out.push(CoordinatorEffect::Call { token, call: Call::Partition(self.view.partition, op) }),
                Err(fault) => {
                    tracing::error!(partition = %self.view.partition, %fault, "cannot build a valid batch for {}", S::TOPIC);
                    let error = ErrorCode::UnknownServerError;
                    serve.writes.set_result(token, Err(error));
                    // If earlier writes are in flight, the load begins with the last of their answers.
                    if serve.appending.is_some() || serve.take_written(out).is_err() {
                        self.fail(now, error, out);
                    }
                    return;
                }
            }
        }
    }

    /// Once a checkpoint is fully committed, asks the replica to delete the records that precede it.
    fn delete(&mut self, out: &mut Effects<S>) {
        let token = self.token();
        let Phase::Serving(_, serve) = &mut self.phase else { return };
        if let Some(before) = serve.checkpoint.begin_deletion(token) {
            let op = PartitionOp::DeleteRecords { before, deadline: Instant::NEVER };
            out.push(CoordinatorEffect::Call { token, call: Call::Partition(self.view.partition, op) });
        }
    }

    fn set_timer(&mut self, now: Now, out: &mut Effects<S>) {
        let at = match &self.phase {
            Phase::Waiting { check_again, .. } => *check_again,
            Phase::Loading(_, load) => load.wakes_at(now),
            Phase::Serving(_, serve) => serve.shard.next_deadline(),
            Phase::Stopping(_) | Phase::Stopped => Instant::NEVER,
        };
        let at = at.min(self.early.deadline());
        if at != self.timer {
            self.timer = at;
            out.push(CoordinatorEffect::Timer(at));
        }
    }
}

impl<S: Shard> Core for Coordinator<S> {
    type Event = CoordinatorEvent<S::Request>;
    type Effect = CoordinatorEffect<S::Response>;

    fn step(&mut self, now: Now, event: Self::Event, out: &mut Effects<S>) {
        self.follow_leadership(now, out);
        match event {
            CoordinatorEvent::Start => {
                if matches!(self.phase, Phase::Stopped) {
                    self.begin_load(now);
                }
            }
            CoordinatorEvent::Request { from, request } => self.request(now, from, request, out),
            CoordinatorEvent::Answer { token, answer } => self.answer(now, token, answer, out),
            CoordinatorEvent::Warmed { token } => {
                if let Phase::Loading(_, load) = &mut self.phase {
                    load.resume(token);
                }
            }
            CoordinatorEvent::Forget(topics) => match &mut self.phase {
                Phase::Loading(_, load) => load.forget(&topics),
                Phase::Serving(_, serve) => serve.forget(now, topics, out),
                Phase::Waiting { .. } | Phase::Stopping(_) | Phase::Stopped => {}
            },
            CoordinatorEvent::View => {}
            CoordinatorEvent::Timer => {
                self.timer = Instant::NEVER;
                if let Phase::Serving(_, serve) = &mut self.phase {
                    serve.timer(now, out);
                }
            }
            CoordinatorEvent::Stop => self.stop(out),
        }
        self.advance(now, out);
    }
}

/// Maps a failed append to the error code for the waiting requests, as Kafka's coordinator does: `NOT_COORDINATOR` if
/// another broker may have taken over, and `COORDINATOR_NOT_AVAILABLE` if this coordinator may recover. Size errors
/// become `UNKNOWN_SERVER_ERROR`.
fn failure(answer: &Answer) -> ErrorCode {
    let error = match answer {
        Answer::Partition(PartitionAnswer::Refused { error, .. }) => error.error_code(),
        Answer::Partition(PartitionAnswer::Failed(error)) | Answer::Gone(error) => *error,
        _ => ErrorCode::UnknownServerError,
    };
    match error {
        ErrorCode::NotLeaderOrFollower | ErrorCode::KafkaStorageError => ErrorCode::NotCoordinator,
        ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge | ErrorCode::InvalidFetchSize => {
            ErrorCode::UnknownServerError
        }
        _ => ErrorCode::CoordinatorNotAvailable,
    }
}
