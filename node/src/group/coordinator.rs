//! The core of a group coordinator: its phases, and how it handles each event.

use std::sync::Arc;
use std::time::Duration;

use millrace_coordinator::{GroupConfig, GroupRequest, GroupResponse, GroupShard};
use millrace_replica::{Acks, Core, PartitionAnswer, PartitionOp, PartitionView, ReplyTo};
use millrace_types::{ErrorCode, Instant, LeaderEpoch, Now};

use super::early::Early;
use super::event::{GroupEffect, GroupEvent};
use super::load::{Load, Progress};
use super::serve::{self, Serve};
use super::stats::GroupCoordinatorStats;
use crate::call::{Answer, Call};
use crate::settings::Settings;

/// The initial and maximum interval between checks of whether this broker leads the partition.
///
/// The checks matter only just after startup, when a leader is elected within milliseconds. Later leader changes arrive
/// as [`GroupEvent::View`].
const LEADER_POLL: Duration = Duration::from_millis(10);
const LEADER_POLL_MAX: Duration = Duration::from_secs(1);

/// The core of one group coordinator.
#[derive(Debug)]
pub struct GroupCoordinator {
    view: Arc<PartitionView>,
    config: GroupConfig,
    commit_timeout: Duration,
    seed: u64,
    /// Whether this broker has led the partition at any time since the coordinator was created.
    has_led: bool,
    phase: Phase,
    early: Early,
    next_token: u64,
    /// The deadline of the most recently requested timer.
    timer: Instant,
}

#[derive(Debug)]
enum Phase {
    /// The broker does not lead the partition.
    Waiting { check_again: Instant, pause: Duration },
    /// The broker leads in this epoch and is reading the log.
    Loading(LeaderEpoch, Box<Load>),
    /// The broker leads in this epoch and has read the log.
    Serving(LeaderEpoch, Box<Serve>),
    /// The coordinator accepts no requests, and waits for the append in progress.
    Stopping(Box<Serve>),
    /// Nothing is in progress.
    Stopped,
}

impl GroupCoordinator {
    /// Creates the coordinator for the partition of `view`. It stays idle until [`GroupEvent::Start`]. `seed` must be
    /// random, because member ids are generated from it.
    #[must_use]
    pub fn new(view: Arc<PartitionView>, settings: &Settings, seed: u64) -> Self {
        let config = GroupConfig {
            min_session_timeout: settings.group.min_session_timeout,
            max_session_timeout: settings.group.max_session_timeout,
            initial_rebalance_delay: settings.group.initial_rebalance_delay,
            max_group_size: settings.group.max_size,
            offset_metadata_max_bytes: settings.offsets.metadata_max_bytes,
            offsets_retention: settings.offsets.retention,
            offsets_retention_check_interval: settings.offsets.retention_check_interval,
            max_record_bytes: serve::max_record_bytes(&view.log),
            ..GroupConfig::default()
        };
        Self {
            view,
            config,
            commit_timeout: settings.offsets.commit_timeout,
            seed,
            has_led: false,
            phase: Phase::Stopped,
            early: Early::default(),
            next_token: 0,
            timer: Instant::NEVER,
        }
    }

    /// Returns statistics for the metrics.
    #[must_use]
    pub fn stats(&self) -> GroupCoordinatorStats {
        match &self.phase {
            Phase::Waiting { .. } | Phase::Loading(..) => {
                GroupCoordinatorStats { loading: !self.is_elsewhere(), ..GroupCoordinatorStats::default() }
            }
            Phase::Serving(_, serve) | Phase::Stopping(serve) => GroupCoordinatorStats {
                groups: serve.shard.len(),
                members: serve.shard.members(),
                offsets: serve.shard.offsets(),
                waiting_requests: serve.waiting(),
                queued_bytes: serve.queued_bytes(),
                loading: false,
            },
            Phase::Stopped => GroupCoordinatorStats::default(),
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
                Phase::Waiting { pause, .. } => LEADER_POLL_MAX.min(2 * pause),
                _ => LEADER_POLL,
            };
            self.phase = Phase::Waiting { check_again: now.instant.after(pause), pause };
            return;
        };
        self.has_led = true;
        // Member ids are generated from the seed, and clients may still hold ids from before this load. Advance the
        // seed so that new members get different ids.
        self.seed = self.seed.wrapping_mul(0x5851_f42d_4c95_7f2d).wrapping_add(1);
        let shard = GroupShard::new(self.config.clone(), self.seed);
        self.phase = Phase::Loading(epoch, Box::new(Load::new(shard, &self.view)));
    }

    /// Reacts to leadership changes. Starts loading when this broker becomes the leader.
    ///
    /// When the leader epoch in which this broker loaded the groups ends, the coordinator drops the groups. They would
    /// become stale as soon as the next leader appends to the log. Waiting requests get `NOT_COORDINATOR`.
    fn follow_leadership(&mut self, now: Now, out: &mut Vec<GroupEffect>) {
        let leads = self.view.leader_epoch();
        match &self.phase {
            Phase::Loading(epoch, _) | Phase::Serving(epoch, _) if leads != Some(*epoch) => {}
            Phase::Waiting { .. } if leads.is_some() => {}
            _ => return,
        }
        match std::mem::replace(&mut self.phase, Phase::Stopped) {
            Phase::Serving(epoch, serve) => {
                tracing::info!(partition = %self.view.partition, epoch, "leader epoch ended; unloading consumer groups");
                self.load_again(now, *serve, ErrorCode::NotCoordinator, out);
            }
            _ => self.begin_load(now),
        }
    }

    /// Answers the waiting requests with an error, and reads the log again.
    fn load_again(&mut self, now: Now, serve: Serve, error: ErrorCode, out: &mut Vec<GroupEffect>) {
        self.begin_load(now);
        if let Phase::Loading(_, load) = &mut self.phase {
            serve.forgotten().for_each(|topics| load.forget(topics));
        }
        serve.abandon(error, out);
    }

    fn request(&mut self, now: Now, from: ReplyTo, request: GroupRequest, out: &mut Vec<GroupEffect>) {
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
                ErrorCode::CoordinatorLoadInProgress
            }
            Phase::Stopping(_) | Phase::Stopped => ErrorCode::NotCoordinator,
        };
        out.push(GroupEffect::Answer { to: from, response: GroupResponse::Failed(error) });
    }

    /// Handles the requests that were queued during the load. Serves them once the log is loaded. Refuses them if they
    /// have waited too long, or if the coordinator has moved to another broker or is stopping.
    fn settle_early(&mut self, now: Now, out: &mut Vec<GroupEffect>) {
        let refuse = |from, error| GroupEffect::Answer { to: from, response: GroupResponse::Failed(error) };
        let late = self.early.expire(now.instant).into_iter();
        out.extend(late.map(|(from, _)| refuse(from, ErrorCode::CoordinatorLoadInProgress)));
        let is_elsewhere = self.is_elsewhere();
        match &mut self.phase {
            Phase::Loading(..) => {}
            Phase::Waiting { .. } if !is_elsewhere => {}
            Phase::Serving(_, serve) => {
                self.early.take().into_iter().for_each(|(from, request)| serve.request(now, from, request, out));
            }
            Phase::Waiting { .. } | Phase::Stopping(_) | Phase::Stopped => {
                out.extend(self.early.take().into_iter().map(|(from, _)| refuse(from, ErrorCode::NotCoordinator)));
            }
        }
    }

    fn answer(&mut self, now: Now, token: u64, answer: Answer, out: &mut Vec<GroupEffect>) {
        match &mut self.phase {
            Phase::Loading(_, load) => {
                let watched = load.resume(token);
                if watched && !matches!(answer, Answer::Partition(PartitionAnswer::Advanced)) {
                    load.pause(now);
                }
            }
            Phase::Serving(_, serve) | Phase::Stopping(serve) if serve.appending == Some(token) => match answer {
                Answer::Partition(PartitionAnswer::Produced { base_offset, .. }) => serve.committed(base_offset, out),
                answer => self.fail(now, failure(&answer), out),
            },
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
    fn fail(&mut self, now: Now, error: ErrorCode, out: &mut Vec<GroupEffect>) {
        tracing::warn!(partition = %self.view.partition, %error, "cannot append group records to __consumer_offsets");
        match std::mem::replace(&mut self.phase, Phase::Stopped) {
            Phase::Serving(_, serve) => self.load_again(now, *serve, error, out),
            Phase::Stopping(serve) => {
                serve.abandon(error, out);
                out.push(GroupEffect::Stopped);
            }
            other => self.phase = other,
        }
    }

    fn stop(&mut self, out: &mut Vec<GroupEffect>) {
        match std::mem::replace(&mut self.phase, Phase::Stopped) {
            Phase::Serving(_, mut serve) => {
                serve.drain(ErrorCode::CoordinatorNotAvailable, out);
                self.phase = Phase::Stopping(serve);
            }
            Phase::Stopping(serve) => self.phase = Phase::Stopping(serve),
            Phase::Waiting { .. } | Phase::Loading(..) | Phase::Stopped => out.push(GroupEffect::Stopped),
        }
    }

    /// Runs after every event. Depending on the phase, continues the load, answers queued requests, appends records and
    /// deletes checkpointed records. Then sets the timer.
    fn advance(&mut self, now: Now, out: &mut Vec<GroupEffect>) {
        match &mut self.phase {
            Phase::Waiting { check_again, .. } if *check_again <= now.instant => {
                self.begin_load(now);
                self.load(now, out);
            }
            Phase::Loading(..) => self.load(now, out),
            Phase::Serving(..) => {}
            Phase::Stopping(serve) if serve.appending.is_none() => {
                self.phase = Phase::Stopped;
                out.push(GroupEffect::Stopped);
            }
            Phase::Waiting { .. } | Phase::Stopping(_) | Phase::Stopped => {}
        }
        self.settle_early(now, out);
        self.append(now, out);
        self.delete(out);
        self.set_timer(now, out);
    }

    fn load(&mut self, now: Now, out: &mut Vec<GroupEffect>) {
        let token = self.token();
        let Phase::Loading(_, load) = &mut self.phase else { return };
        if load.step(now, &self.view, token, out) != Progress::Done {
            return;
        }
        let Phase::Loading(epoch, load) = std::mem::replace(&mut self.phase, Phase::Stopped) else { return };
        self.phase = Phase::Serving(epoch, Box::new(load.into_serve(now, out)));
    }

    /// Appends the queued records, unless an append is in progress.
    fn append(&mut self, now: Now, out: &mut Vec<GroupEffect>) {
        let token = self.token();
        let Phase::Serving(_, serve) = &mut self.phase else { return };
        match serve.next_batch(now) {
            None => {}
            Some(Ok(batches)) => {
                serve.appending = Some(token);
                let deadline = now.instant.after(self.commit_timeout);
                let op = PartitionOp::Produce { batches, acks: Acks::All, deadline };
                out.push(GroupEffect::Call { token, call: Call::Partition(self.view.partition, op) });
            }
            Some(Err(fault)) => {
                tracing::error!(partition = %self.view.partition, %fault, "cannot build a valid batch for __consumer_offsets");
                self.fail(now, ErrorCode::UnknownServerError, out);
            }
        }
    }

    /// Once a checkpoint is fully committed, asks the replica to delete the records that precede it.
    fn delete(&mut self, out: &mut Vec<GroupEffect>) {
        let token = self.token();
        let Phase::Serving(_, serve) = &mut self.phase else { return };
        if let Some(before) = serve.checkpoint.begin_deletion(token) {
            let op = PartitionOp::DeleteRecords { before, deadline: Instant::NEVER };
            out.push(GroupEffect::Call { token, call: Call::Partition(self.view.partition, op) });
        }
    }

    fn set_timer(&mut self, now: Now, out: &mut Vec<GroupEffect>) {
        let at = match &self.phase {
            Phase::Waiting { check_again, .. } => *check_again,
            Phase::Loading(_, load) => load.wakes_at(now),
            Phase::Serving(_, serve) => serve.shard.next_deadline(),
            Phase::Stopping(_) | Phase::Stopped => Instant::NEVER,
        };
        let at = at.min(self.early.deadline());
        if at != self.timer {
            self.timer = at;
            out.push(GroupEffect::Timer(at));
        }
    }
}

impl Core for GroupCoordinator {
    type Event = GroupEvent;
    type Effect = GroupEffect;

    fn step(&mut self, now: Now, event: GroupEvent, out: &mut Vec<GroupEffect>) {
        self.follow_leadership(now, out);
        match event {
            GroupEvent::Start => {
                if matches!(self.phase, Phase::Stopped) {
                    self.begin_load(now);
                }
            }
            GroupEvent::Request { from, request } => self.request(now, from, request, out),
            GroupEvent::Answer { token, answer } => self.answer(now, token, answer, out),
            GroupEvent::Warmed { token } => {
                if let Phase::Loading(_, load) = &mut self.phase {
                    load.resume(token);
                }
            }
            GroupEvent::Forget(topics) => match &mut self.phase {
                Phase::Loading(_, load) => load.forget(&topics),
                Phase::Serving(_, serve) => serve.forget(now, topics, out),
                Phase::Waiting { .. } | Phase::Stopping(_) | Phase::Stopped => {}
            },
            GroupEvent::View => {}
            GroupEvent::Timer => {
                self.timer = Instant::NEVER;
                if let Phase::Serving(_, serve) = &mut self.phase {
                    serve.timer(now, out);
                }
            }
            GroupEvent::Stop => self.stop(out),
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
        Answer::Partition(_) | Answer::Group(_) | Answer::Metadata(_) | Answer::Elected(_) => {
            ErrorCode::UnknownServerError
        }
    };
    match error {
        ErrorCode::NotLeaderOrFollower | ErrorCode::KafkaStorageError => ErrorCode::NotCoordinator,
        ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge | ErrorCode::InvalidFetchSize => {
            ErrorCode::UnknownServerError
        }
        _ => ErrorCode::CoordinatorNotAvailable,
    }
}
