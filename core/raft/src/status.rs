//! Read-only queries of the core, for its host.

use millrace_types::{Instant, LeaderEpoch, Offset, Tiered};

use crate::compacted::{Compacted, Prefix};
use crate::configuration::{Configuration, Voter, VoterRole};
use crate::counters::Counters;
use crate::identity::{ReplicaInstance, ReplicaKey};
use crate::message::FetchRequest;
use crate::position::{Acknowledged, EpochStart, Position};
use crate::raft::Raft;
use crate::role::{ChangeBlocked, Leader, Role, RoleKind, fetch_request};
use crate::tiers::Tiers;
use crate::violation::InvariantViolation;

/// The reason why a replica refuses an append.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    /// The replica does not lead.
    NotLeader,
    /// A leadership transfer is in progress.
    Transferring,
    /// Too few replicas are in sync for `acks=all`.
    NotEnoughReplicas,
}

/// The state of a replica's consensus, for its host, for metrics and for tests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Status {
    /// The role.
    pub role: RoleKind,
    /// The leader epoch.
    pub epoch: LeaderEpoch,
    /// The leader of that epoch, where known.
    pub leader: Option<ReplicaKey>,
    /// End of the log.
    pub position: Position,
    /// The durable position.
    pub acknowledged: Acknowledged,
    /// The high watermark.
    pub high_watermark: Offset,
    /// The log start offset.
    pub log_start: Offset,
    /// For a leader: the offset that a majority of the voters has acknowledged in the current epoch.
    pub commit: Option<Offset>,
    /// For a leader: the offset at which its epoch begins.
    pub epoch_start: Option<Offset>,
    /// For a leader: the in-sync replicas, including those that a new leader counts before they have acknowledged its
    /// epoch.
    pub in_sync: Vec<ReplicaKey>,
    /// Whether this replica may have lost records that it had acknowledged, and has not refetched them yet.
    pub recovering: bool,
    /// For a leader: whether it needed a unanimous election because too many voters were recovering. If so, records may
    /// be permanently lost.
    pub unanimous: bool,
    /// Whether the log or the configuration is changing.
    pub is_busy: bool,
}

impl Raft {
    /// Whether the replica starts no election because it is a partial copy of a compacted log (compaction K13).
    #[must_use]
    pub fn withholds_partial_copy(&self) -> bool {
        self.state.withholds_partial_copy()
    }

    /// Returns a snapshot of the replica's Raft state.
    #[must_use]
    pub fn status(&self) -> Status {
        let leader = self.role.as_leader();
        Status {
            role: self.role.kind(),
            epoch: self.state.epoch(),
            leader: self.leader(),
            position: self.state.log.position(),
            acknowledged: self.state.acknowledged(),
            high_watermark: self.state.log.high_watermark(),
            log_start: self.state.log.start(),
            commit: leader.and_then(|leader| leader.commit()),
            epoch_start: leader.map(|leader| leader.start()),
            in_sync: self.in_sync(),
            recovering: self.state.is_recovering(),
            unanimous: leader.is_some_and(|leader| leader.is_unanimous()),
            is_busy: self.state.is_busy(),
        }
    }

    /// The key and incarnation of this replica.
    #[must_use]
    pub const fn me(&self) -> ReplicaInstance {
        self.state.me()
    }

    /// The epoch that the replica is in.
    #[must_use]
    pub const fn epoch(&self) -> LeaderEpoch {
        self.state.epoch()
    }

    /// The candidate that this replica voted for in the current epoch.
    #[must_use]
    pub const fn voted_for(&self) -> Option<ReplicaKey> {
        self.state.election.voted_for()
    }

    /// The newest configuration generation that this replica knows of. Each generation has its own range of epochs, so
    /// the current epoch can reveal a generation whose configuration has not arrived yet.
    #[must_use]
    pub fn newest_generation(&self) -> u32 {
        self.state.newest_generation()
    }

    /// The role.
    #[must_use]
    pub const fn role(&self) -> RoleKind {
        self.role.kind()
    }

    /// The counters for metrics.
    #[must_use]
    pub const fn counters(&self) -> Counters {
        self.state.counters
    }

    /// The position up to which the log is as durable as the topic requires.
    #[must_use]
    pub fn acknowledged(&self) -> Acknowledged {
        self.state.acknowledged()
    }

    /// Whether acknowledged records might exist only in the page cache: the volatile flag is set in the write-ahead
    /// log, or its clearing is not durable yet.
    #[must_use]
    pub const fn is_volatile(&self) -> bool {
        self.state.log.may_be_volatile()
    }

    /// Whether the replica takes part in the consensus: its startup writes are durable, and none has failed since.
    #[must_use]
    pub const fn is_taking_part(&self) -> bool {
        self.state.takes_part()
    }

    /// The violated invariant that has stopped this state machine (rule R27).
    #[must_use]
    pub const fn violation(&self) -> Option<InvariantViolation> {
        self.state.violation()
    }

    /// The configuration in force.
    #[must_use]
    pub const fn configuration(&self) -> &Configuration {
        self.state.configuration()
    }

    /// Whether a newer configuration is being written.
    #[must_use]
    pub const fn is_reconfiguring(&self) -> bool {
        self.state.members.is_changing()
    }

    /// Whether this replica's acknowledgements no longer count, because the configuration does not list it in its role.
    ///
    /// Either the configuration omits the replica, or it lists a data replica as a witness (a voter without records),
    /// or the other way round. Returns `false` while a newer configuration is being persisted.
    #[must_use]
    pub fn is_outside(&self) -> bool {
        let key = self.state.key();
        let configuration = self.state.configuration();
        let is_named = configuration.is_member(key) && self.state.is_witness() == configuration.is_witness(key);
        !is_named && !self.state.members.is_changing()
    }

    /// Whether this replica is removed, but must keep its log until a leader has checked it for divergence (rule R23).
    #[must_use]
    pub fn awaits_log_check(&self) -> bool {
        self.state.awaits_log_check()
    }

    /// Whether the replica `key` is reachable. The local replica always is.
    #[must_use]
    pub fn is_reachable(&self, key: ReplicaKey) -> bool {
        self.state.is_reachable(key)
    }

    /// Whether this replica leads, and has not reached `key` for `replica.lag.time.max.ms`.
    #[must_use]
    pub fn is_long_absent(&self, key: ReplicaKey, now: Instant) -> bool {
        self.role.as_leader().is_some_and(|leader| leader.is_long_absent(key, now, &self.state))
    }

    /// The high watermark.
    #[must_use]
    pub const fn high_watermark(&self) -> Offset {
        self.state.log.high_watermark()
    }

    /// The epochs of the log, oldest first, those without records included.
    pub fn epochs(&self) -> impl DoubleEndedIterator<Item = EpochStart> + '_ {
        self.state.log.epochs().starts()
    }

    /// The leader of the epoch, where known.
    #[must_use]
    pub fn leader(&self) -> Option<ReplicaKey> {
        match &self.role {
            Role::Leader(_) => Some(self.state.key()),
            Role::Follower(follower) => Some(follower.leader()),
            Role::Unattached(_) | Role::Prospective(_) | Role::Candidate(_) | Role::Resigned(_) => None,
        }
    }

    /// The in-sync replicas of a leader, including those that a new leader counts before they have acknowledged its
    /// epoch. Empty unless this replica leads.
    #[must_use]
    pub fn in_sync(&self) -> Vec<ReplicaKey> {
        self.role.as_leader().map_or_else(Vec::new, |leader| leader.in_sync().members().collect())
    }

    /// As [`Raft::in_sync`], without the replicas that have not acknowledged the leader's epoch yet.
    #[must_use]
    pub fn in_sync_full(&self) -> Vec<ReplicaKey> {
        self.role.as_leader().map_or_else(Vec::new, |leader| leader.in_sync().full().collect())
    }

    /// The in-sync replicas that could take over as leader, the best first. Empty unless this replica leads.
    #[must_use]
    pub fn successors(&self) -> Vec<ReplicaKey> {
        self.role.as_leader().map_or_else(Vec::new, |leader| leader.successors(&self.state))
    }

    /// Whether the host may append records, and in which epoch.
    ///
    /// # Errors
    /// Returns the reason for refusing the append. `NotEnoughReplicas` matters only to a produce with acks=all.
    pub fn admission(&self) -> Result<LeaderEpoch, Refusal> {
        let leader = self.acting_leader().ok_or(Refusal::NotLeader)?;
        if !leader.takes_records() {
            return Err(Refusal::Transferring);
        }
        if !leader.has_enough_in_sync(&self.state) {
            return Err(Refusal::NotEnoughReplicas);
        }
        Ok(self.state.epoch())
    }

    /// The log end offset. A truncation lowers it when it begins.
    #[must_use]
    pub fn log_end(&self) -> Offset {
        self.state.log.end()
    }

    /// The number of this leader's next probe. [`Event::Probe`](crate::Event::Probe) asks for it.
    #[must_use]
    pub fn next_probe(&self) -> u64 {
        self.role.as_leader().map_or(u64::MAX, |leader| leader.probes().next())
    }

    /// Whether a majority has answered this probe of the current epoch, or a later one (rule C4).
    #[must_use]
    pub fn is_confirmed(&self, probe: u64) -> bool {
        self.role.as_leader().is_some_and(|leader| leader.probes().confirmed() >= probe)
    }

    /// Returns the high watermark to report to clients as the latest offset.
    ///
    /// Returns `None` unless this replica leads and the high watermark has reached the start of its epoch (rule R19).
    /// While the result is `None`, clients retry, coordinators delay loading, and no client can delete records.
    #[must_use]
    pub fn latest(&self) -> Option<Offset> {
        let leader = self.role.as_leader()?;
        leader.knows_latest(&self.state).then(|| self.high_watermark())
    }

    /// Whether this replica leads, and has applied every deletion that an earlier leader has acknowledged (rule R21).
    #[must_use]
    pub fn knows_deletions(&self) -> bool {
        self.role.as_leader().is_some_and(Leader::knows_deletions)
    }

    /// For a leader: the log start offset that all in-sync replicas and a majority of the voters hold durably.
    /// DeleteRecords requests up to this offset can be answered.
    #[must_use]
    pub fn deleted_everywhere(&self) -> Option<Offset> {
        Some(self.role.as_leader()?.deleted_everywhere(&self.state))
    }

    /// Returns the lowest offset that the other data voters have acknowledged in this epoch, skipping voters that have
    /// acknowledged nothing. Returns `None` if that leaves no voter, or if this replica does not lead.
    #[must_use]
    pub fn held_by_all(&self) -> Option<Offset> {
        self.role.as_leader()?.held_by_others(&self.state)
    }

    /// How far the log is compacted, as the host has last reported it.
    #[must_use]
    pub const fn compacted(&self) -> Compacted {
        self.state.copying.own()
    }

    /// The host's last report on the tiers.
    #[must_use]
    pub const fn tiers(&self) -> &Tiers {
        self.state.log.tiers()
    }

    /// The tiered offset that the leader of this epoch has sent. It may lie above the end of this log (rule B6).
    #[must_use]
    pub fn learned_tiered(&self) -> Option<Tiered> {
        self.state.log.learned_tiered(self.epoch())
    }

    /// Whether the log is empty because the leader has removed tombstones or transaction markers above `offset`, where
    /// the log may have ended before (compaction K9). A majority then holds more than this replica has dropped.
    #[must_use]
    pub fn is_reset_for_purge(&self, offset: Offset) -> bool {
        self.state.log.end() == self.state.log.start() && offset < self.state.copying.source_purged()
    }

    /// The last [`Event::Prefix`](crate::Event::Prefix).
    #[must_use]
    pub const fn prefix(&self) -> Option<Prefix> {
        self.state.copying.prefix()
    }

    /// The offset from which the latest truncation or reset drops records that the leader does not have. The host sets
    /// them aside if it knows one of them as committed (rule R23).
    #[must_use]
    pub const fn diverged_at(&self) -> Option<Offset> {
        self.state.log.diverged_at()
    }

    /// Whether the host has reported that records of the log are corrupt.
    #[must_use]
    pub const fn is_corrupt(&self) -> bool {
        self.state.copying.is_corrupt()
    }

    /// Returns the offset below which compaction may remove tombstones and transaction markers. All replicas keep them
    /// while a member copies the log. A leader also keeps those that a reachable member has yet to fetch.
    #[must_use]
    pub fn removal_limit(&self) -> Offset {
        if self.state.copying.keeps_tombstones() {
            return 0;
        }
        self.role.as_leader().map_or(Offset::MAX, |leader| leader.removal_limit(&self.state))
    }

    /// Why the members cannot be changed now; `None` if they can.
    #[must_use]
    pub fn change_blocked(&self) -> Option<ChangeBlocked> {
        match self.acting_leader() {
            Some(leader) => leader.change_blocked(&self.state),
            None => Some(ChangeBlocked::NotLeader),
        }
    }

    /// Whether the learner can be promoted to voter: it is reachable and holds all committed records.
    #[must_use]
    pub fn has_caught_up(&self, learner: ReplicaKey) -> bool {
        let voter = Voter { key: learner, role: VoterRole::Data };
        self.role.as_leader().is_some_and(|leader| leader.has_caught_up(voter, &self.state))
    }

    /// Returns the leader and the current fetch request, or `None` unless this replica is a follower that may fetch
    /// now. The host sends this request in full when it opens a new session with the leader.
    #[must_use]
    pub fn fetch(&self) -> Option<(ReplicaKey, FetchRequest)> {
        let may_fetch = self.state.takes_part() && !self.state.is_busy() && self.state.log.is_start_durable();
        match &self.role {
            Role::Follower(follower) if may_fetch => Some((follower.leader(), fetch_request(&self.state))),
            _ => None,
        }
    }

    /// Whether a backlog is streamed to `follower`. All responses of that stream must take the connection of the first.
    #[must_use]
    pub fn streams_backlog(&self, follower: ReplicaKey) -> bool {
        let stream = self.role.as_leader().and_then(|leader| leader.progress().get(&follower)?.stream());
        stream.is_some_and(|stream| stream.is_backlog())
    }

    /// Whether the commit waits at this moment, so that a refused change of the members may succeed (rule R26).
    #[must_use]
    pub fn is_pause_reached(&self) -> bool {
        self.role.as_leader().is_some_and(|leader| leader.is_pause_reached())
    }

    /// For each follower with a stream, the bytes that it has yet to confirm, without the last 128th of a window.
    pub fn streamed(&self) -> impl Iterator<Item = (ReplicaKey, usize)> + '_ {
        self.role.as_leader().into_iter().flat_map(|leader| leader.unconfirmed(&self.state))
    }

    /// Returns when the host must deliver the next [`crate::Event::Timer`]. A healthy, idle partition returns `NEVER`.
    #[must_use]
    pub const fn deadline(&self) -> Instant {
        self.deadline
    }

    /// Whether the election delay has passed, so that the next event begins an election.
    #[must_use]
    pub fn is_campaign_due(&self, now: Instant) -> bool {
        matches!(self.role, Role::Unattached(_)) && self.deadline <= now
    }

    pub(crate) fn next_timeout(&self) -> Instant {
        match &self.role {
            _ if !self.state.takes_part() => Instant::NEVER,
            Role::Unattached(unattached) => unattached.deadline(&self.state),
            Role::Follower(_) => Instant::NEVER,
            Role::Prospective(prospective) => prospective.deadline(),
            Role::Candidate(candidate) => candidate.deadline(),
            Role::Leader(leader) => leader.deadline(&self.state),
            Role::Resigned(resigned) => resigned.deadline(&self.state),
        }
    }
}
