//! Decides how a replica gets past a corrupt range that its start has found (rule W8).
//!
//! The replica takes no part in the consensus meanwhile. It borrows the missing batches from any replica that has them,
//! and serves its own records below the corrupt range. That suffices if all replicas have corrupt ranges: a good copy
//! of the lowest missing batch lies below the corrupt range of its replica, so that batch is repaired first, and then
//! the next lowest one.
//!
//! No replica may have the lowest one any more, since it was deleted. So a replica that is about to give its corrupt
//! range up first serves the intact batches behind it.
//!
//! The remote store is asked for a batch that no replica sends, before anything is given up.
//!
//! For such repairs, a replica serves uncommitted records too. A compacted batch cannot overwrite a corrupt range,
//! since its bytes differ between replicas. So a voter that has compacted the batch counts as lacking it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use millrace_mutation::mutation;
use millrace_raft::{Configuration, Message, RepairRequest, RepairResponse, ReplicaKey, UncleanRecovery};
use millrace_storage::{CorruptRangeWork, Corruption};
use millrace_tier::RepairAnswer;
use millrace_types::{BrokerId, Instant, Offset};

use crate::event::ReplicaEffect;
use crate::hard_state::HardState;
use crate::state::State;
use crate::task::RemoteCopy;

/// The time between two requests for the same batch, and between two jobs on a full disk.
const RETRY: Duration = Duration::from_millis(250);
/// How long the other replicas must lack a batch until it counts as lost. One that is busy answers as if it lacked it.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The token of the requests for a corrupt range. Those of other repairs begin at 1.
const TOKEN: u64 = 0;

/// The state of a replica whose log has a corrupt range.
#[derive(Debug)]
pub(crate) struct CorruptRangeRepair {
    /// The latest finding of recovery.
    pub(crate) corruption: Corruption,
    /// The inputs of the consensus, which begins anew after each recovery.
    pub(crate) hard_state: HardState,
    pub(crate) first: Configuration,
    /// The size of the log when the corrupt range was found.
    pub(crate) kept: u64,
    /// Whether the last flushed batch may be replaced, since the replica has recorded that it is recovering.
    pub(crate) may_end: bool,
    /// Whether an operator has asked to go on without the other replicas.
    pub(crate) is_forced: bool,
    /// Whether the log has refused to give its corrupt records up.
    pub(crate) is_kept: bool,
    /// Whether the only voter has begun to give its corrupt records up.
    pub(crate) gives_up: bool,
    /// Whether the remote store has supplied batches.
    pub(crate) has_used_store: bool,
    /// The replica that has announced itself as the leader.
    pub(crate) leader: Option<ReplicaKey>,
    /// Whether a job or a write is under way, or the replica has not started.
    is_busy: bool,
    due: Instant,
    missing: Missing,
}

/// The search for one missing batch.
#[derive(Debug, Default)]
struct Missing {
    offset: Option<Offset>,
    since: Instant,
    /// The replica that has served the batch before it.
    repair_source: Option<ReplicaKey>,
    /// The records of at most one response of each replica. They are tried in turn, since some may be of another epoch.
    offers: BTreeMap<ReplicaKey, Bytes>,
    lacking: BTreeSet<ReplicaKey>,
    /// Since when no replica is left that may have the batch.
    hopeless_since: Option<Instant>,
    has_tried_deleted: bool,
    /// Whether a job has had the batch of the remote store.
    has_tried_store: bool,
    /// The requests for records behind the corrupt range. A job serves the first one.
    borrowers: VecDeque<(ReplicaKey, RepairRequest)>,
}

impl CorruptRangeRepair {
    pub(crate) fn new(corruption: Corruption, hard_state: HardState, first: Configuration, kept: u64) -> Self {
        Self {
            corruption,
            hard_state,
            first,
            kept,
            may_end: false,
            is_forced: false,
            is_kept: false,
            gives_up: false,
            has_used_store: false,
            leader: None,
            is_busy: true,
            due: Instant::ZERO,
            missing: Missing::default(),
        }
    }

    pub(crate) const fn deadline(&self) -> Instant {
        if self.is_busy { Instant::NEVER } else { self.due }
    }

    /// Notes that a job or a write has begun.
    pub(crate) const fn wait(&mut self) {
        self.is_busy = true;
    }

    /// Goes on at once, or after a pause if the last job has achieved nothing.
    pub(crate) fn resume(&mut self, now: Instant, pauses: bool) {
        self.is_busy = false;
        self.due = if pauses { now.after(RETRY) } else { now };
    }

    /// Looks at the settings and sessions again.
    pub(crate) fn wake(&mut self, now: Instant) {
        self.due = self.due.min(now);
    }

    /// Returns the work that is due. Otherwise asks the other replicas for the missing batches, if that is due.
    pub(crate) fn next_work(
        &mut self,
        now: Instant,
        state: &State,
        remote: Option<&mut dyn RemoteCopy>,
        out: &mut Vec<ReplicaEffect>,
    ) -> Option<CorruptRangeWork> {
        debug_assert!(self.deadline() <= now);
        let Range { start: from, end: upto } = state.log.stored().corrupt_range()?;
        if self.missing.offset != Some(from) {
            self.missing = Missing {
                offset: Some(from),
                since: now,
                repair_source: self.missing.repair_source,
                ..Missing::default()
            };
        }
        if from < state.log.stored().local_start() && !std::mem::replace(&mut self.missing.has_tried_deleted, true) {
            return Some(CorruptRangeWork::PassDeleted);
        }
        let limit = match state.replication.unclean_recovery {
            UncleanRecovery::After(wait) => self.missing.since.after(wait),
            _ => Instant::NEVER,
        };
        // Batches that this log has compacted have other sizes in the store.
        let may_ask_store = !self.missing.has_tried_store && from >= state.log.compacted().compared;
        let asks_again = if may_ask_store && remote.is_some() { now.after(RETRY) } else { Instant::NEVER };
        let is_turn = state.is_alone() || self.is_turn_of_store(now);
        let answer = match remote {
            Some(remote) if may_ask_store && is_turn => Some(remote.read_for_repair(now, from..upto, state, out)),
            _ => None,
        };
        let awaits_store = match answer {
            Some(RepairAnswer::Found { records, compared, .. }) if from >= compared => {
                self.missing.has_tried_store = true;
                self.has_used_store = true;
                return Some(CorruptRangeWork::Fill { records, may_end: self.may_end });
            }
            Some(RepairAnswer::Found { .. }) => {
                self.missing.has_tried_store = true;
                false
            }
            Some(RepairAnswer::Pending | RepairAnswer::Unavailable) => true,
            _ => false,
        };
        if state.is_alone() {
            self.due = if self.is_kept || awaits_store { asks_again } else { limit.min(asks_again) };
            return (self.due <= now).then_some(CorruptRangeWork::WeighGivingUp);
        }
        if let Some((repair_source, records)) = self.missing.offers.pop_first() {
            // It lacks the batch, unless the job gets on and so begins the search for another one.
            self.missing.lacking.insert(repair_source);
            self.missing.repair_source = Some(repair_source);
            return Some(CorruptRangeWork::Fill { records, may_end: self.may_end });
        }
        if let Some((_, request)) = self.missing.borrowers.front() {
            return Some(CorruptRangeWork::RepairRead(request.from));
        }
        let me = state.raft.me().key;
        let voters: BTreeSet<ReplicaKey> = state.raft.configuration().data_voters().filter(|key| *key != me).collect();
        // A leader has all committed records or repairs them itself, so its follower does not wait for the store.
        let waits = awaits_store && self.leader.is_none() && !self.is_forced && !state.lifecycle.retires();
        if self.is_lost(now, &voters, limit <= now || state.lifecycle.retires()) && !waits {
            return Some(CorruptRangeWork::SetAside);
        }
        self.due = now.after(RETRY);
        let repair_sources = self
            .missing
            .repair_source
            .take()
            .map_or_else(|| voters.into_iter().chain(self.leader).collect(), |one| BTreeSet::from([one]));
        let message = Message::Repair(RepairRequest { token: TOKEN, from, upto });
        let ask = |to| ReplicaEffect::Send { to, message: message.clone(), records: Bytes::new(), catch_up: false };
        out.extend(repair_sources.into_iter().map(ask));
        None
    }

    /// Whether the other replicas have had their chance to send the missing batch.
    fn is_turn_of_store(&self, now: Instant) -> bool {
        self.has_used_store || self.missing.hopeless_since.is_some() || self.missing.since.after(TIMEOUT) <= now
    }

    /// Whether the missing batch cannot be borrowed. A leader has all committed records, so its word is enough.
    /// Without one, a voter that does not answer may have the only good copy.
    #[mutation(TruncateAtCorruptRange => true)]
    fn is_lost(&mut self, now: Instant, voters: &BTreeSet<ReplicaKey>, waits_for_none: bool) -> bool {
        let Missing { lacking, hopeless_since, .. } = &mut self.missing;
        let is_lacked = voters.is_subset(lacking) || self.leader.is_some_and(|leader| lacking.contains(&leader));
        if is_lacked || waits_for_none || self.is_forced {
            hopeless_since.get_or_insert(now);
        }
        hopeless_since.is_some_and(|since| since.after(TIMEOUT) <= now)
    }

    /// Queues a request for records behind the corrupt range, if the corrupt range will not be repaired. Until then the
    /// request stays without a response, since an empty one would say that this replica lacks them.
    #[mutation(KeepBehindCorruptRange)]
    pub(crate) fn asked(&mut self, now: Instant, borrower: ReplicaKey, request: RepairRequest) {
        if self.missing.hopeless_since.is_some()
            && self.missing.borrowers.iter().all(|(key, _)| key.broker != borrower.broker)
        {
            self.missing.borrowers.push_back((borrower, request));
            self.wake(now);
        }
    }

    /// Answers the first queued request. Another replica with a corrupt range may need further batches, so this one
    /// waits longer.
    pub(crate) fn repair_data(&mut self, now: Instant, records: Bytes, state: &State, out: &mut Vec<ReplicaEffect>) {
        let Some((to, RepairRequest { token, from, .. })) = self.missing.borrowers.pop_front() else { return };
        if token == TOKEN
            && !records.is_empty()
            && let Some(since) = &mut self.missing.hopeless_since
        {
            *since = now;
        }
        let message = Message::RepairResponse(RepairResponse { token, from, compacted: state.log.compacted() });
        out.push(ReplicaEffect::Send { to, message, records, catch_up: false });
        self.wake(now);
    }

    /// Asks `broker` anew after a change of its session. It may need records of this replica once it has restarted.
    pub(crate) fn session_changed(&mut self, now: Instant, broker: BrokerId) {
        if self.missing.lacking.extract_if(.., |key| key.broker == broker).count() > 0 {
            self.missing.hopeless_since = None;
        }
        self.wake(now);
    }

    /// Handles a response. Compacted batches differ between replicas, so they would not fit.
    pub(crate) fn borrowed(
        &mut self,
        now: Instant,
        repair_source: ReplicaKey,
        response: RepairResponse,
        records: Bytes,
        state: &State,
    ) {
        if Some(response.from) != self.missing.offset {
            return;
        }
        if records.is_empty() || response.from < response.compacted.compared.max(state.log.compacted().compared) {
            self.missing.lacking.insert(repair_source);
        } else {
            self.missing.offers.insert(repair_source, records);
            self.wake(now);
        }
    }

    /// Notes that the records of the last repair source are not those of this log.
    pub(crate) const fn refused(&mut self) {
        self.missing.repair_source = None;
    }

    /// Notes that the missing batch has arrived, but could not be written yet.
    pub(crate) fn postponed(&mut self) {
        self.missing.hopeless_since = None;
        self.missing.lacking = BTreeSet::new();
        self.missing.has_tried_store = false;
        self.missing.borrowers.clear();
    }
}

/// Whether a replica with a corrupt range can tell at once if it has the records `from` an offset on.
#[mutation(DenyBehindCorruptRange => true)]
pub(crate) fn may_answer(from: Offset, corrupt_range: &Range<Offset>) -> bool {
    from <= corrupt_range.start
}
