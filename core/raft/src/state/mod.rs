//! The state that all roles share. Each part is a separate type, and only its own methods change it.

mod candidacy;
mod copying;
mod election;
mod epoch_history;
mod facts;
mod log;
mod members;
mod recovery;
mod restored;
mod send;
mod sessions;
mod speeds;
mod volatile;
mod writes;

use std::sync::Arc;

use millrace_types::{Instant, LeaderEpoch, Random};

pub(crate) use election::restraint;
pub(crate) use log::Log;
pub use restored::Restored;
pub(crate) use sessions::Fence;
pub(crate) use writes::Continuation;

use crate::conditions::Conditions;
use crate::counters::Counters;
use crate::effect::{Effect, Record};
use crate::identity::{ReplicaInstance, ReplicaKey};
use crate::settings::Settings;
use crate::violation::InvariantViolation;
use copying::CompactionState;
use election::ElectionState;
use members::Members;
use recovery::Recovery;
use sessions::Sessions;
use writes::Writes;

/// The state of a replica apart from its role.
#[derive(Debug, Clone)]
pub(crate) struct State {
    me: ReplicaInstance,
    is_witness: bool,
    settings: Settings,
    random: Random,
    /// The WAL records that must be durable before the replica joins the consensus.
    start_records: Vec<Record>,
    is_started: bool,
    /// Whether a write or flush has failed, or an invariant is violated.
    is_poisoned: bool,
    violation: Option<InvariantViolation>,
    /// Whether the host has marked this replica as ineligible to lead, for example because its disk hangs or is full.
    is_ineligible: bool,
    /// The number of the last stream that this process has asked for.
    streams: u32,
    /// `None` if the host measures nothing.
    pub(crate) conditions: Option<Arc<Conditions>>,
    /// The latest time at which the other voters may not have heard this broker (rule R29).
    pub(crate) absent_at: Instant,
    pub(crate) election: ElectionState,
    pub(crate) log: Log,
    pub(crate) copying: CompactionState,
    pub(crate) members: Members,
    pub(crate) recovery: Recovery,
    pub(crate) sessions: Sessions,
    pub(crate) writes: Writes,
    pub(crate) counters: Counters,
}

impl State {
    pub(crate) fn restored(me: ReplicaInstance, found: Restored, settings: Settings, seed: u64) -> Self {
        let log = Log::restored(&found);
        let epoch = found.epoch.max(log.position().epoch);
        let voted_for = if epoch == found.epoch { found.voted_for } else { None };
        Self {
            me,
            is_witness: found.witness,
            settings,
            random: Random::new(seed),
            start_records: found.start_records(),
            is_started: false,
            is_poisoned: false,
            violation: None,
            is_ineligible: false,
            streams: 0,
            conditions: None,
            absent_at: Instant::ZERO,
            election: ElectionState::new(epoch, voted_for),
            log,
            copying: CompactionState::default(),
            members: Members::new(found.configuration),
            recovery: Recovery::new(found.recovering),
            sessions: Sessions::default(),
            writes: Writes::default(),
            counters: Counters::default(),
        }
    }

    /// Writes the startup records to the write-ahead log. The replica joins the consensus once they are durable.
    pub(crate) fn start(&mut self, out: &mut Vec<Effect>) {
        // Another member may be copying the log. Only the leader knows.
        self.copying.keep_tombstones(self.copying.own().compared > 0);
        let records = std::mem::take(&mut self.start_records);
        if records.is_empty() {
            self.is_started = true;
        } else {
            self.writes.write(records, out);
            self.writes.then(Continuation::Start);
        }
    }

    pub(crate) const fn started(&mut self) {
        self.is_started = true;
    }

    pub(crate) const fn poison(&mut self) {
        self.is_poisoned = true;
    }

    /// Keeps the first violation of an invariant, which poisons the replica. Returns whether there is none so far.
    pub(crate) fn require(&mut self, checked: Result<(), InvariantViolation>) -> bool {
        if let Err(violation) = checked {
            self.violation.get_or_insert(violation);
            self.poison();
        }
        self.violation.is_none()
    }

    pub(crate) const fn set_ineligible(&mut self, is_ineligible: bool) {
        self.is_ineligible = is_ineligible;
    }

    pub(crate) const fn configure(&mut self, settings: Settings) {
        self.settings = settings;
    }

    /// Numbers a new stream.
    pub(crate) fn next_stream(&mut self) -> u32 {
        self.streams = self.streams.wrapping_add(1).max(1);
        self.streams
    }

    /// Moves to `epoch` and persists it, together with the vote, if any.
    pub(crate) fn enter_epoch(&mut self, epoch: LeaderEpoch, voted_for: Option<ReplicaKey>, out: &mut Vec<Effect>) {
        self.election.enter(epoch, voted_for);
        self.writes.write(vec![Record::Vote { epoch, voted_for }], out);
    }
}
