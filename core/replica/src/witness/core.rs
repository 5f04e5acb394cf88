//! The state machine of a witness: delivers events to Raft and carries out the resulting effects.

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_mutation::mutation;
use millrace_raft::{Configuration, Effect, Event, FlushMode, Raft, ReplicaInstance, Settings};
use millrace_storage::wal;
use millrace_storage::{Activity, DiskError, Failure};
use millrace_types::{ErrorCode, Instant, Now, Offset, TopicPartition};

use super::hard_state::{restored, stored};
use crate::call::PartitionAnswer;
use crate::consensus::seed;
use crate::core::Core;
use crate::event::{ForceRefusal, ReplicaEffect, ReplicaEvent};
use crate::hard_state::HardState;
use crate::reopening::Reopening;

/// The state machine of a witness, a voter that stores no records.
#[derive(Debug)]
pub struct Witness {
    partition: TopicPartition,
    raft: Raft,
    phase: Phase,
    /// The writes that are not durable yet, by token.
    pending: BTreeMap<u64, Purpose>,
    last_token: u64,
    /// The wake-up time last requested from the host.
    timer: Instant,
    /// Whether to stop as soon as the configuration no longer includes this member.
    retires: bool,
    /// Whether the witness is stopping or has stopped because it was removed from the partition.
    retired: bool,
    reopening: Reopening,
    session_timeout: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Opened,
    Running,
    /// A write has failed, or an invariant is violated: the witness drops out of the consensus until it opens
    /// again.
    Failed,
    Stopping,
    Stopped,
}

/// The purpose of a write.
#[derive(Debug, Clone, Copy)]
enum Purpose {
    /// A write that Raft requested with this token.
    Consensus(u64),
    /// The leader has deleted records below this offset.
    LogStart(Offset),
}

impl Witness {
    /// Creates the witness `me` of a partition. `hard_state` is its state in the write-ahead log. `first` is the
    /// initial configuration, used if the hard state has none. `session_timeout` is how long another broker may be
    /// silent (`peer.session.timeout.ms`).
    #[must_use]
    pub fn new(
        partition: TopicPartition,
        me: ReplicaInstance,
        hard_state: &HardState,
        first: Configuration,
        session_timeout: Duration,
    ) -> Self {
        let settings = settings(session_timeout);
        let raft = Raft::new(me, restored(hard_state, first), settings, seed(partition, me));
        Self {
            partition,
            raft,
            phase: Phase::Opened,
            pending: BTreeMap::new(),
            last_token: 0,
            timer: Instant::NEVER,
            retires: false,
            retired: false,
            reopening: Reopening::default(),
            session_timeout,
        }
    }

    /// The partition.
    #[must_use]
    pub const fn partition(&self) -> TopicPartition {
        self.partition
    }

    /// Whether the witness is stopping or has stopped because it was reassigned away and is no longer a member.
    #[must_use]
    pub const fn is_retired(&self) -> bool {
        self.retired
    }

    /// The Raft state machine of the witness.
    #[must_use]
    pub const fn consensus(&self) -> &Raft {
        &self.raft
    }

    fn deliver(&mut self, now: Now, event: Event, out: &mut Vec<ReplicaEffect>) {
        if !matches!(self.phase, Phase::Running | Phase::Stopping) {
            return;
        }
        let mut effects = Vec::new();
        self.raft.step(now.instant, event, &mut effects);
        let write = |effect: &Effect| if let Effect::Write { token, .. } = effect { Some(*token) } else { None };
        let early: Vec<u64> = if counts_at_once() { effects.iter().filter_map(write).collect() } else { Vec::new() };
        for effect in effects {
            self.carry_out(effect, out);
        }
        for token in early {
            self.deliver(now, Event::WriteDone { token }, out);
        }
    }

    fn carry_out(&mut self, effect: Effect, out: &mut Vec<ReplicaEffect>) {
        match effect {
            Effect::Write { token, records } => {
                let tp = self.partition;
                let records = records.iter().flat_map(|record| stored(tp, record)).collect();
                self.write(records, Purpose::Consensus(token), out);
            }
            Effect::Send { to, message } => {
                out.push(ReplicaEffect::Send { to, message, records: bytes::Bytes::new(), catch_up: false });
            }
            Effect::RaiseLogStart { start } => {
                let record = wal::Record::LogStart { tp: self.partition, offset: start };
                self.write(vec![record], Purpose::LogStart(start), out);
            }
            Effect::Configured(members) => {
                tracing::debug!(partition = %self.partition, version = members.id.version, "configuration changed");
            }
            Effect::Serve { .. }
            | Effect::Append { .. }
            | Effect::Truncate { .. }
            | Effect::Reset { .. }
            | Effect::Skip { .. } => {
                debug_assert!(false, "a witness has no log: {effect:?}");
            }
            // No client reads from a witness, and it never leads.
            Effect::HighWatermark(_)
            | Effect::Leadership { .. }
            | Effect::InSync(_)
            | Effect::ChangeRefused(_)
            | Effect::TransferRefused { .. }
            | Effect::Recovered => {}
        }
    }

    fn write(&mut self, records: Vec<wal::Record>, purpose: Purpose, out: &mut Vec<ReplicaEffect>) {
        self.last_token += 1;
        self.pending.insert(self.last_token, purpose);
        out.push(ReplicaEffect::WriteWal { token: self.last_token, records });
    }

    fn write_done(&mut self, now: Now, token: u64, result: Result<(), DiskError>, out: &mut Vec<ReplicaEffect>) {
        let Some(purpose) = self.pending.remove(&token) else { return };
        if let Some(error) = failure(result) {
            self.deliver(now, Event::Poisoned, out);
            self.fail();
            let failure = Failure::new(Activity::WriteAheadLog, error);
            if self.phase == Phase::Failed && self.reopening.is_news(&failure) {
                self.reopening.fail(now.instant, self.partition, failure, out);
            }
            return;
        }
        match purpose {
            Purpose::Consensus(token) => self.deliver(now, Event::WriteDone { token }, out),
            Purpose::LogStart(start) => self.deliver(now, Event::LogStart { start }, out),
        }
    }

    /// Tells the consensus of a session. That of a failed witness only keeps the news for its successor.
    fn session_changed(&mut self, now: Now, event: Event, out: &mut Vec<ReplicaEffect>) {
        match self.phase {
            Phase::Failed => self.raft.step(now.instant, event, &mut Vec::new()),
            _ => self.deliver(now, event, out),
        }
    }

    /// Begins anew with the state that the write-ahead log has (rule R28).
    fn reopen(&mut self, now: Now, stored: Result<wal::HardState, DiskError>, out: &mut Vec<ReplicaEffect>) {
        let mut hard_state = match stored {
            _ if !self.reopening.is_working() => return,
            Ok(stored) => HardState::from(&stored),
            Err(error) => {
                return self.reopening.fail(
                    now.instant,
                    self.partition,
                    Failure::new(Activity::WriteAheadLog, error),
                    out,
                );
            }
        };
        hard_state.recovering |= self.raft.status().recovering;
        let restored = restored(&hard_state, self.raft.configuration().clone());
        let seed = seed(self.partition, self.raft.me());
        self.raft = self.raft.reopened(restored, settings(self.session_timeout), seed, false);
        self.phase = Phase::Running;
        self.reopening.succeed(now.instant, self.partition, false, out);
        self.deliver(now, Event::Start, out);
    }

    /// Marks the witness as failed. A stopping witness continues to stop.
    fn fail(&mut self) {
        if self.phase == Phase::Running {
            self.phase = Phase::Failed;
        }
    }

    /// Whether all hard state writes have completed, which a witness waits for before it stops.
    #[mutation(WitnessStopsAtOnce => true)]
    fn is_drained(&self) -> bool {
        self.pending.is_empty()
    }

    fn settle(&mut self, now: Now, out: &mut Vec<ReplicaEffect>) {
        if self.raft.deadline() <= now.instant {
            self.deliver(now, Event::Timer, out);
        }
        if self.retires && matches!(self.phase, Phase::Running | Phase::Failed) && self.raft.is_outside() {
            self.phase = Phase::Stopping;
            self.retired = true;
        }
        if self.phase == Phase::Stopping && self.is_drained() {
            self.phase = Phase::Stopped;
            out.push(ReplicaEffect::Stopped);
        }
        if matches!(self.phase, Phase::Stopping | Phase::Stopped) || self.raft.violation().is_some() {
            self.reopening.cancel();
        }
        self.reopening.begin_if_due(now.instant, self.pending.is_empty(), None, out);
        let next = if self.phase == Phase::Running { self.raft.deadline() } else { self.reopening.deadline() };
        if next < self.timer {
            self.timer = next;
            out.push(ReplicaEffect::Timer(next));
        }
    }
}

impl Core for Witness {
    type Event = ReplicaEvent;
    type Effect = ReplicaEffect;

    fn step(&mut self, now: Now, event: ReplicaEvent, out: &mut Vec<ReplicaEffect>) {
        let has_violation = self.raft.violation().is_some();
        let refusal =
            |to| ReplicaEffect::Answer { to, answer: PartitionAnswer::Failed(ErrorCode::NotLeaderOrFollower) };
        match event {
            ReplicaEvent::Start if self.phase == Phase::Opened => {
                self.phase = Phase::Running;
                self.deliver(now, Event::Start, out);
            }
            ReplicaEvent::Call { from, .. } => out.push(refusal(from)),
            ReplicaEvent::Calls(calls) => out.extend(calls.iter().map(|(from, _)| refusal(*from))),
            ReplicaEvent::WriteDone { token, result } => self.write_done(now, token, result, out),
            ReplicaEvent::HardStateRead(stored) => self.reopen(now, *stored, out),
            // Ignore peers once the witness has been removed from the partition. Its stored epochs and log end offset
            // are about to be deleted, so it must not use them to vote or acknowledge.
            ReplicaEvent::Peer { .. } if self.retired => {}
            ReplicaEvent::Peer { envelope, .. } => self.deliver(now, Event::Receive(*envelope), out),
            ReplicaEvent::SessionUp(peer) => self.session_changed(now, Event::SessionUp(peer), out),
            ReplicaEvent::SessionDown { broker, last_frame } => {
                self.session_changed(now, Event::SessionDown { broker, last_frame }, out);
            }
            ReplicaEvent::Refetch => self.deliver(now, Event::Refetch, out),
            ReplicaEvent::Hint { leader, epoch } => self.deliver(now, Event::Hint { leader, epoch }, out),
            // Only a data replica can force a configuration, since a witness has no records to continue from.
            ReplicaEvent::Force { token, .. } => {
                out.push(ReplicaEffect::Forced { token, result: Err(ForceRefusal::NotHere) });
            }
            ReplicaEvent::Retire(retires) => self.retires = retires,
            ReplicaEvent::Timer => self.timer = Instant::NEVER,
            ReplicaEvent::Stop if self.phase != Phase::Stopped => self.phase = Phase::Stopping,
            // A witness ignores these events, which concern a log or leadership.
            ReplicaEvent::Start
            | ReplicaEvent::Cancel { .. }
            | ReplicaEvent::Flushed { .. }
            | ReplicaEvent::JobDone(_)
            | ReplicaEvent::Stored(..)
            | ReplicaEvent::Configure { .. }
            | ReplicaEvent::Transfer { .. }
            | ReplicaEvent::Target(_)
            | ReplicaEvent::Change(_)
            | ReplicaEvent::HoldCampaign(_)
            | ReplicaEvent::ProcessHangs(_)
            | ReplicaEvent::Answered(_)
            | ReplicaEvent::DiskFull
            | ReplicaEvent::Leave
            | ReplicaEvent::Stop => {}
        }
        self.settle(now, out);
        if !has_violation && let Some(violation) = self.raft.violation() {
            tracing::error!(partition = %self.partition, %violation, "an invariant is violated; the witness stops until the process restarts");
            self.fail();
            out.push(ReplicaEffect::Violated(violation));
        }
    }
}

/// Whether a hard state write counts as done before it is durable. Always false, except under a mutation.
#[mutation(WitnessBeforeDurable => true)]
fn counts_at_once() -> bool {
    false
}

/// Returns the error of a failed write, after which the witness drops out of the consensus.
#[mutation(WitnessTrustsFailedWrite => None)]
fn failure(write: Result<(), DiskError>) -> Option<DiskError> {
    write.err()
}

/// The Raft settings of a witness. It stores its log position in the write-ahead log, and acknowledges a position only
/// once that write is durable.
fn settings(session_timeout: Duration) -> Settings {
    Settings { flush: FlushMode::Durable, session_timeout, ..Settings::default() }
}
