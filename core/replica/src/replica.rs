//! The state machine of a replica: dispatches each event to the component that handles it.

mod before_corrupt_range;
mod calls;
mod fetch;
mod invariants;
mod memory_reports;
mod offline;
mod produce;
mod raft_effects;
mod removal;
mod run_tasks;
mod settle;
mod start_and_stop;

use std::sync::Arc;
use std::time::Duration;

use millrace_pools::Owner;
use millrace_raft::{Conditions, Configuration, Event, Raft, ReplicaInstance, Settings};
use millrace_storage::{CorruptRangeWork, DiskError, Log, LogConfig, Recovery};
use millrace_tier::StoreHealth;
use millrace_types::{ErrorCode, Instant, Now, Offset, TopicPartition};

use self::invariants::StateBefore;
use crate::consensus;
use crate::core::Core;
use crate::corrupt_range::CorruptRangeRepair;
use crate::eligibility::Eligibility;
use crate::event::{ReplicaEffect, ReplicaEvent, StoreTicket};
use crate::fetching::FetchState;
use crate::force::Force;
use crate::hard_state::HardState;
use crate::integrity::IntegrityTasks;
use crate::job::JobResult;
use crate::lifecycle::{Lifecycle, Phase};
use crate::log::{LogWriter, Written};
use crate::members::Members;
use crate::memory::ReplicaMemory;
use crate::reopening::{OpenJobs, Reopening};
use crate::requests::{Requests, refuse};
use crate::reservation::Reservation;
use crate::send_budget::SendBudget;
use crate::serving::FetchServer;
use crate::settings::Replication;
use crate::space::DiskSpace;
use crate::state::{State, WriteGate};
use crate::task::Notice;
use crate::tasks::Tasks;
use crate::timer::Timer;
use crate::view::PartitionView;

/// The arguments for creating a replica.
#[derive(Debug)]
pub struct ReplicaParts {
    /// The partition.
    pub partition: TopicPartition,
    /// Its log, just opened.
    pub log: Log,
    /// The result of recovering the log.
    pub recovery: Recovery,
    /// The replica's identity: broker, data directory and incarnation.
    pub me: ReplicaInstance,
    /// The hard state of the replica in the write-ahead log.
    pub hard_state: HardState,
    /// The initial configuration, used if the hard state has none yet.
    pub first: Configuration,
    /// The settings of its replication.
    pub replication: Replication,
    /// The maximum bytes of records per response to a follower (`replica.fetch.max.bytes`). A single batch may exceed
    /// this limit.
    pub fetch_max_bytes: usize,
    /// Time between two checks of retention (`log.retention.check.interval.ms`).
    pub check_interval: Duration,
    /// The Raft timeouts, including `peer.session.timeout.ms`. The topic's settings override the other fields.
    pub timing: Settings,
    /// Tracks the bytes queued for each other broker, for backpressure on fetch responses.
    pub send_budget: Arc<SendBudget>,
    /// The free space of the broker's disk, which its copies share.
    pub space: Arc<DiskSpace>,
    /// Whether the broker's remote store is that of the cluster.
    pub store: Arc<StoreHealth>,
    /// The charges for its memory.
    pub memory: ReplicaMemory,
}

/// The state machine of one replica.
#[derive(Debug)]
pub struct Replica {
    /// The state shared by the components below.
    state: State,
    requests: Requests,
    fetching: FetchState,
    reservation: Reservation,
    serving: FetchServer,
    integrity: IntegrityTasks,
    corrupt_range: Option<Box<CorruptRangeRepair>>,
    tasks: Tasks,
    eligibility: Eligibility,
    members: Members,
    force: Force,
    reopening: Reopening,
    jobs: OpenJobs,
    timing: Box<Settings>,
    /// When a busy follower next writes its high watermark to the file `committed`.
    next_commit_note: Instant,
}

// The allocator's next size is 5 KiB, and a broker has up to 100,000 replicas. Box the state that is rarely there.
const _: () = assert!(size_of::<Replica>() <= 4_096);

impl Replica {
    /// The replica of a log that was just opened. It serves nothing before [`ReplicaEvent::Start`].
    #[must_use]
    pub fn new(parts: ReplicaParts) -> Self {
        let ReplicaParts { partition, log, recovery, me, mut hard_state, first, replication, timing, .. } = parts;
        // The cut outlasts a configuration that is dropped here.
        let first = Configuration { cut: hard_state.configuration.as_ref().and_then(|known| known.cut), ..first };
        hard_state.distrust_sole_vote(me, &first);
        let view = Arc::new(PartitionView::new(partition, log.view()));
        let repair =
            |found| Box::new(CorruptRangeRepair::new(found, hard_state.clone(), first.clone(), log.size_bytes()));
        let corrupt_range = recovery.corruption.clone().map(repair);
        let restored = hard_state.restored(&log, &recovery, first);
        let settings = consensus::settings(log.config(), replication, &timing);
        let lacks_epochs = hard_state.epochs != log.epoch_cache().entries();
        Self {
            state: State {
                raft: Raft::new(me, restored, settings, consensus::seed(partition, me)),
                log: LogWriter::new(log, Arc::clone(&view), recovery, lacks_epochs, parts.check_interval),
                lifecycle: Lifecycle::default(),
                replication,
                gate: WriteGate::default(),
                view,
                memory: Box::new(parts.memory),
                store: parts.store,
                timer: Timer::UNSET,
            },
            requests: Requests::default(),
            fetching: FetchState::default(),
            reservation: Reservation::new(parts.space),
            serving: FetchServer::new(parts.fetch_max_bytes, parts.send_budget),
            integrity: IntegrityTasks::default(),
            corrupt_range,
            tasks: Tasks::default(),
            eligibility: Eligibility::default(),
            members: Members::default(),
            force: Force::default(),
            reopening: Reopening::default(),
            jobs: OpenJobs::default(),
            timing: Box::new(timing),
            next_commit_note: Instant::ZERO,
        }
    }

    /// The view that other threads read. The host registers it in the broker's table of partitions before it delivers
    /// [`ReplicaEvent::Start`].
    #[must_use]
    pub fn view(&self) -> Arc<PartitionView> {
        Arc::clone(&self.state.view)
    }

    /// The partition.
    #[must_use]
    pub fn partition(&self) -> TopicPartition {
        self.state.partition()
    }

    /// The Raft state machine, for reading its status, configuration and pending fetch.
    #[must_use]
    pub const fn consensus(&self) -> &Raft {
        &self.state.raft
    }

    /// Takes the host's latest measurements, before the next event.
    pub fn set_conditions(&mut self, now: Instant, conditions: Arc<Conditions>) {
        self.state.log.set_flush_time(conditions.finished_flush);
        self.state.raft.set_conditions(now, conditions);
    }

    /// Takes the latest time at which the other brokers may not have heard this one, before the next event (rule R29).
    pub fn set_absent_at(&mut self, at: Instant) {
        self.state.log.set_absent_at(at);
        self.state.raft.set_absent_at(at);
    }

    /// Takes the milliseconds by which the wall clock of the next event may be ahead (rule V10).
    pub fn set_clock_doubt(&mut self, doubt: i64) {
        self.state.log.set_clock_doubt(doubt);
    }

    /// Charges the replica's memory to `owner` from now on.
    pub fn set_owner(&mut self, owner: &Owner) {
        self.state.memory.move_to(owner);
    }

    /// Lets a test change the consensus behind the replica's back.
    #[cfg(test)]
    pub(crate) const fn consensus_mut(&mut self) -> &mut Raft {
        &mut self.state.raft
    }

    /// Lets a test poison the log, as another thread would.
    #[cfg(test)]
    pub(crate) fn fail_log(&mut self, activity: millrace_storage::Activity, error: &DiskError) {
        let _noticed_at_the_next_event = self.state.log.fail(activity, error);
    }

    /// The producers that the log knows.
    #[must_use]
    pub fn producers(&self) -> Vec<millrace_storage::ProducerSummary> {
        self.state.log.stored().producers().collect()
    }

    /// Whether the replica is stopping or has stopped because it was reassigned away and is no longer a member. The
    /// host may then remove its data, but must keep the state returned by [`HardState::of_retired`].
    #[must_use]
    pub const fn is_retired(&self) -> bool {
        self.state.lifecycle.is_retired()
    }

    /// Whether all records of the log are durable. If not, the replica has failed, or has never flushed the records
    /// that recovery found. In that case the host does not write the clean-shutdown marker.
    #[must_use]
    pub fn is_flushed(&self) -> bool {
        let log = self.state.log.stored();
        log.flushed_offset() >= log.log_end()
    }

    /// Whether the handover before a shutdown is finished: the replica was asked to leave, and either does not lead or
    /// has no successor.
    #[must_use]
    pub fn has_handed_over(&self) -> bool {
        self.eligibility.has_left(&self.state)
    }

    /// When the follower retries its fetch after a failed append.
    #[cfg(test)]
    pub(crate) const fn refetch_at(&self) -> Instant {
        self.fetching.deadline()
    }

    /// The settings of the consensus.
    pub(crate) fn settings(&self) -> Settings {
        let of_topic = consensus::settings(self.state.log.stored().config(), self.state.replication, &self.timing);
        Settings { kept_copies: self.members.kept_copies(), ..of_topic }
    }

    /// Dispatches an event to the component that handles it.
    fn route(&mut self, now: Now, event: ReplicaEvent, out: &mut Vec<ReplicaEffect>) {
        match event {
            ReplicaEvent::Start => self.start(now, out),
            ReplicaEvent::Call { from, op } => self.call(now, from, op, out),
            ReplicaEvent::Calls(calls) => self.calls(now, calls, out),
            ReplicaEvent::Cancel { from } => {
                self.requests.cancel(from);
                self.notify_tasks(Notice::Cancelled(from), out);
            }
            ReplicaEvent::Flushed { upto, result, .. } => self.flushed(now, upto, result, out),
            ReplicaEvent::WriteDone { token, result } => self.write_done(now, token, result, out),
            ReplicaEvent::JobDone(result) => self.job_done(now, result, out),
            ReplicaEvent::HardStateRead(stored) => self.hard_state_read(now, *stored, out),
            ReplicaEvent::Stored(ticket, _) => {
                self.jobs.end();
                self.complete_for_task(now, event, out);
                if ticket == StoreTicket::Repair {
                    self.integrity.wake(now.instant);
                    self.wake_corrupt_range(now);
                }
            }
            ReplicaEvent::Answered(_) => self.complete_for_task(now, event, out),
            ReplicaEvent::Timer => self.state.timer = Timer::UNSET,
            ReplicaEvent::Configure { log, replication } => self.configure(now, *log, replication, out),
            ReplicaEvent::Peer { envelope, records } => self.receive(now, *envelope, records, out),
            ReplicaEvent::SessionUp(peer) => self.session_changed(now, peer.key.broker, Event::SessionUp(peer), out),
            ReplicaEvent::SessionDown { broker, last_frame } => {
                self.session_changed(now, broker, Event::SessionDown { broker, last_frame }, out);
            }
            ReplicaEvent::HoldCampaign(holds) => self.deliver_running(now, Event::HoldCampaign(holds), out),
            ReplicaEvent::Refetch => self.deliver_running(now, Event::Refetch, out),
            ReplicaEvent::Hint { leader, epoch } => self.deliver_running(now, Event::Hint { leader, epoch }, out),
            ReplicaEvent::Transfer { to } => self.deliver_running(now, Event::Transfer { to }, out),
            ReplicaEvent::Target(target) => self.retarget(now, target, out),
            ReplicaEvent::Retire(retires) => self.state.lifecycle.set_retires(retires),
            ReplicaEvent::Change(change) => self.deliver_running(now, Event::Change(change), out),
            ReplicaEvent::Force { token, .. } if self.repairs_corrupt_range() && !self.state.is_alone() => {
                self.force_past_corrupt_range(token, out)
            }
            ReplicaEvent::Force { token, voters } => {
                if let Some(event) = self.force.request(now, token, &voters, self.members.target(), &self.state, out) {
                    self.deliver(now, event, out);
                }
            }
            ReplicaEvent::ProcessHangs(hangs) => self.eligibility.process_hangs(hangs),
            ReplicaEvent::DiskFull => self.eligibility.disk_full(),
            ReplicaEvent::Leave => self.eligibility.leave(),
            ReplicaEvent::Stop => self.stop(now, out),
        }
    }

    /// Passes the result of a disk job to the component that has started it.
    fn job_done(&mut self, now: Now, result: JobResult, out: &mut Vec<ReplicaEffect>) {
        self.jobs.end();
        match result {
            JobResult::Reopened(done, hard_state) => self.log_reopened(now, done, *hard_state, out),
            JobResult::Prepared(prepared) => self.state.log.allocated(prepared),
            JobResult::Integrity(result) => {
                if let Err(failed) = self.integrity.done(now, result, &mut self.state, out) {
                    self.give_up(failed, out);
                }
            }
            JobResult::CorruptRange(done) => self.corrupt_range_done(now, done, out),
            JobResult::Compacted(result) => {
                let removal_limit = self.removal_limit();
                if let Some(offset) = self.state.log.pass_done(now, result, removal_limit, out) {
                    self.integrity.check_later(offset);
                }
            }
            JobResult::Truncated(done) => match self.state.log.truncated(now, done, out) {
                Ok(Some(start)) => self.deliver_running(now, Event::LogStart { start }, out),
                Ok(None) => {}
                Err(failed) => self.give_up(failed, out),
            },
            JobResult::Searched(epoch, found) => self.requests.searched(epoch, found, &mut self.state, out),
            JobResult::SetAside(result) => self.state.log.set_aside_done(now, result, out),
            JobResult::Snapshot(token, snapshot) => self.serving.send_tail(token, snapshot, &self.state, out),
            JobResult::TailStored(stored) => {
                if let Some(pause) = self.state.log.tail_stored(stored, out) {
                    self.fetching.pause_until(now.instant.after(pause));
                    self.deliver_running(now, Event::AppendRefused, out);
                }
            }
            JobResult::Task(_) => self.complete_for_task(now, ReplicaEvent::JobDone(result), out),
            JobResult::Warmed { token } => {
                if let Some(served) = self.serving.resume_warmed(token, &self.state, &mut self.integrity, out) {
                    self.deliver(now, served, out);
                }
            }
        }
    }

    fn flushed(&mut self, now: Now, upto: Offset, result: Result<(), DiskError>, out: &mut Vec<ReplicaEffect>) {
        match self.state.log.flushed(upto, result) {
            Ok(Some(upto)) => {
                self.deliver_running(now, Event::Flushed { upto }, out);
                self.state.log.release_writes(out);
            }
            Ok(None) => {}
            Err(failed) => self.give_up(failed, out),
        }
    }

    fn write_done(&mut self, now: Now, token: u64, result: Result<(), DiskError>, out: &mut Vec<ReplicaEffect>) {
        match self.state.log.write_done(token, result) {
            Ok(Written::Consensus { token }) => {
                self.deliver_running(now, Event::WriteDone { token }, out);
                self.refetch_if_written(now, out);
            }
            Ok(Written::Copied) => self.refetch_if_written(now, out),
            Ok(Written::Truncated { end }) => self.deliver_running(now, Event::TruncationDone { end }, out),
            Ok(Written::TruncateToCorruption) => self.start_truncated(now, out),
            Ok(Written::BeforeCorruptRange) if self.corrupt_range.as_ref().is_some_and(|range| range.gives_up) => {
                self.work_on_corrupt_range(now, CorruptRangeWork::GiveUp, out)
            }
            Ok(Written::BeforeCorruptRange) => {
                if let Some(corrupt_range) = &mut self.corrupt_range {
                    corrupt_range.resume(now.instant, false);
                }
            }
            Ok(Written::LogStart { start }) => {
                self.raise_log_start(now, start, out);
                self.requests.deletions.durable(token);
            }
            Ok(Written::Tiered(state)) => self.state.log.set_tier_state(now, state),
            Ok(Written::Skip) => self.state.log.truncate(out),
            Ok(Written::Other) => {}
            Err(failed) => {
                if let Some(from) = self.requests.deletions.failed(token) {
                    refuse(out, from, ErrorCode::KafkaStorageError);
                }
                self.give_up(failed, out);
            }
        }
    }

    fn configure(&mut self, now: Now, log: LogConfig, replication: Replication, out: &mut Vec<ReplicaEffect>) {
        self.state.log.configure(self.members.log_config(log));
        self.notify_tasks(Notice::Configured, out);
        self.state.replication = replication;
        self.wake_corrupt_range(now);
        self.configure_consensus(now, out);
    }

    fn retarget(&mut self, now: Now, target: crate::TargetVoters, out: &mut Vec<ReplicaEffect>) {
        let before = self.members.kept_copies();
        self.members.set_target(target);
        if self.members.kept_copies() != before {
            let of_topic = self.members.topic_config(self.state.log.stored().config());
            self.state.log.configure(self.members.log_config(of_topic));
            self.configure_consensus(now, out);
        }
    }

    fn configure_consensus(&mut self, now: Now, out: &mut Vec<ReplicaEffect>) {
        if matches!(self.state.lifecycle.phase(), Phase::Opened | Phase::Running | Phase::Stopping) {
            self.deliver(now, Event::Configure(self.settings()), out);
        }
    }
}

impl Core for Replica {
    type Event = ReplicaEvent;
    type Effect = ReplicaEffect;

    fn step(&mut self, now: Now, event: ReplicaEvent, out: &mut Vec<ReplicaEffect>) {
        let before = StateBefore::of(&self.state);
        let first_effect = out.len();
        self.route(now, event, out);
        if self.state.reported_violation(&before).is_none() {
            self.settle(now, out);
        }
        if let Some(violation) = self.state.new_violation(&before) {
            self.stop_for(violation, first_effect, out);
            self.settle(now, out);
        }
        self.jobs.begin(&mut out[first_effect..]);
        self.reopen_if_failed(now, out);
        self.check(&before);
    }
}
