//! The in-sync set. The leader keeps it in memory only, since elections do not depend on it (rule R10).
//!
//! Invariant: with `ack.policy=isr`, the high watermark passes a record in this epoch only when all current in-sync
//! replicas hold it.
//!
//! After the promotion of a learner, a produce may need the new voter. While that voter is reachable, the produce waits
//! for it, for at most `replica.lag.time.max.ms`.

use std::collections::{BTreeMap, BTreeSet};

use litemap::LiteMap;
use millrace_mutation::mutation;
use millrace_types::{Instant, Offset};

use super::Leader;
use super::progress::Progress;
use crate::identity::ReplicaKey;
use crate::state::State;

/// The in-sync set. A new leader starts with all reachable data voters as provisional members. Each becomes a full
/// member by acknowledging the leader's epoch, or is removed after a timeout.
#[derive(Debug, Clone, Default)]
pub(crate) struct InSync {
    members: LiteMap<ReplicaKey, InSyncKind>,
    provisional_until: Instant,
    /// Voters that were just promoted and have not joined the in-sync set yet. The value is the time at which the
    /// leader stops expecting the voter, or `None` until `expire_expected` sets it.
    expected: BTreeMap<ReplicaKey, Option<Instant>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum InSyncKind {
    Provisional,
    Full,
}

impl InSync {
    pub(super) fn of_new_leader(now: Instant, state: &State) -> Self {
        let mut members = LiteMap::new();
        for key in live_voters(state) {
            members.insert(key, InSyncKind::Provisional);
        }
        members.insert(state.key(), InSyncKind::Full);
        Self { members, provisional_until: now.after(state.proving_time()), expected: BTreeMap::new() }
    }

    /// All in-sync replicas, including provisional ones that have not acknowledged the leader's epoch yet.
    pub(crate) fn members(&self) -> impl Iterator<Item = ReplicaKey> + '_ {
        self.members.keys().copied()
    }

    /// The in-sync replicas that have acknowledged the leader's epoch.
    pub(crate) fn full(&self) -> impl Iterator<Item = ReplicaKey> + '_ {
        self.members.iter().filter(|(_, kind)| **kind == InSyncKind::Full).map(|(key, _)| *key)
    }

    pub(super) fn len(&self) -> usize {
        self.members.len()
    }

    /// Whether `key` is in sync, and has acknowledged the leader's epoch.
    pub(super) fn is_full(&self, key: ReplicaKey) -> bool {
        self.is(key, InSyncKind::Full)
    }

    /// The number of in-sync replicas, plus the newly promoted voters that are expected to join them.
    pub(super) fn len_with_expected(&self) -> usize {
        self.members.len() + self.expected.keys().filter(|key| !self.contains(**key)).count()
    }

    /// Notes that a learner has become a voter, and is expected to join the in-sync set with its next fetch.
    ///
    /// A record needs `min.insync.replicas` copies, capped at the number of data voters. So a promotion can raise the
    /// number of copies needed before the new voter is in sync. Produce requests would then fail for lack of in-sync
    /// replicas. The leader counts the expected voter, so that they wait instead.
    pub(super) fn expect(&mut self, key: ReplicaKey) {
        self.expected.insert(key, None);
    }

    /// Stops expecting a promoted voter once it has joined the in-sync set, is no longer a data voter, is unreachable,
    /// or has not joined within `lag_max`.
    fn expire_expected(&mut self, now: Instant, state: &State) {
        if self.expected.is_empty() {
            return;
        }
        self.expected.retain(|key, until| {
            let is_late = *until.get_or_insert_with(|| now.after(state.settings().lag_max)) <= now;
            state.configuration().is_data_voter(*key)
                && state.sessions.is_up(*key)
                && self.members.get(key) != Some(&InSyncKind::Full)
                && !is_late
        });
    }

    pub(crate) fn contains(&self, key: ReplicaKey) -> bool {
        self.members.contains_key(&key)
    }

    fn is(&self, key: ReplicaKey, kind: InSyncKind) -> bool {
        self.members.get(&key) == Some(&kind)
    }

    pub(super) fn leave(&mut self, key: ReplicaKey) {
        self.members.remove(&key);
    }

    /// Whether `key` is a provisional member that has not acknowledged the leader's epoch in time and must be removed.
    #[mutation(KeepProvisional => false)]
    fn is_unproven(&self, key: ReplicaKey, now: Instant) -> bool {
        self.is(key, InSyncKind::Provisional) && self.provisional_until <= now
    }

    fn deadline(&self) -> Instant {
        let has_provisional = self.members.values().any(|kind| *kind == InSyncKind::Provisional);
        if has_provisional { self.provisional_until } else { Instant::NEVER }
    }
}

/// Returns the reachable data voters, which a new leader provisionally counts as in sync. If the leader began as the
/// only in-sync replica, it could acknowledge records that no other replica has.
#[mutation(NoProvisional => BTreeSet::new())]
fn live_voters(state: &State) -> BTreeSet<ReplicaKey> {
    state.configuration().data_voters().filter(|key| state.sessions.is_up(*key)).collect()
}

/// Whether the session with replica `key` is down, which removes the replica from the in-sync set.
#[mutation(KeepSilentInSync => false)]
fn is_unreachable(key: ReplicaKey, state: &State) -> bool {
    !state.sessions.is_up(key)
}

/// Whether the follower may have lost acknowledged records, which removes it from the in-sync set.
#[mutation(KeepRecovering => false)]
fn recovers(progress: Option<&Progress>) -> bool {
    progress.is_some_and(Progress::is_recovering)
}

impl Leader {
    /// Returns whether a replica has left or joined.
    pub(super) fn update_in_sync(&mut self, now: Instant, state: &State) -> bool {
        let end = state.log.end();
        // A follower could not catch up while the leader was absent, so it gets a session timeout from then.
        let excused_until = state.absent_at.after(state.settings().session_timeout);
        let was_absent = state.absent_at != Instant::ZERO && now < excused_until;
        for (key, progress) in self.progress.iter_mut() {
            if !self.in_sync.contains(*key) {
                continue;
            }
            progress.track(now, end);
            if was_absent && progress.lag_deadline(state.lag_max()) <= now {
                progress.excuse_lag(excused_until);
            }
        }
        let leaving: Vec<ReplicaKey> = self.in_sync.members().filter(|key| self.leaves(*key, now, state)).collect();
        let voters = state.configuration().data_voters().filter(|key| !self.in_sync.is(*key, InSyncKind::Full));
        let joining: Vec<ReplicaKey> = voters.filter(|key| !leaving.contains(key) && self.joins(*key, state)).collect();
        let has_changed = !leaving.is_empty() || !joining.is_empty();
        for key in leaving {
            self.in_sync.leave(key);
        }
        for key in joining {
            self.in_sync.members.insert(key, InSyncKind::Full);
            if let Some(progress) = self.progress.get_mut(&key) {
                progress.restart_lag(now, end);
            }
        }
        self.in_sync.expire_expected(now, state);
        has_changed
    }

    fn leaves(&self, key: ReplicaKey, now: Instant, state: &State) -> bool {
        if key == state.key() {
            return false;
        }
        let progress = self.progress.get(&key);
        let lags = || progress.is_some_and(|progress| progress.lag_deadline(state.lag_max()) <= now);
        let is_voter = state.configuration().is_data_voter(key);
        let is_out =
            !is_voter || is_unreachable(key, state) || self.in_sync.is_unproven(key, now) || recovers(progress);
        is_out || lags() || self.excludes(key, state)
    }

    fn joins(&self, key: ReplicaKey, state: &State) -> bool {
        let Some(progress) = self.progress.get(&key).filter(|progress| !progress.is_recovering()) else { return false };
        let Some(matched) = progress.matched() else { return false };
        if !state.sessions.is_up(key) || self.excludes(key, state) {
            return false;
        }
        // A provisional member needs no offset check, because the leader has counted it as in sync since the epoch
        // began. It has a `matched` offset only if it has acknowledged the start of this epoch, so it holds all records
        // of earlier epochs.
        let holds_enough = self.in_sync.is(key, InSyncKind::Provisional)
            || (self.reaches_witness(matched) && self.reaches_commit(matched));
        holds_enough && self.newcomers.knows_its_vote(key, progress.configuration())
    }

    /// Whether `matched` covers all committed records, which a replica needs to join the in-sync set.
    ///
    /// This compares with the commit offset (held by a majority), not with the high watermark. The high watermark may
    /// be far lower, because it stalls while fewer than `min.insync.replicas` replicas hold a record.
    #[mutation(JoinBehind => self.commit.is_some())]
    fn reaches_commit(&self, matched: Offset) -> bool {
        self.commit.is_some_and(|commit| matched >= commit)
    }

    /// Whether `matched` has reached the highest offset sent to the witness (a voter without records).
    ///
    /// A replica may join the in-sync set only then. An in-sync replica must be electable, and the witness denies its
    /// vote to a log that ends below the offset it has stored (rule R14).
    #[mutation(JoinBehindWitness => true)]
    fn reaches_witness(&self, matched: Offset) -> bool {
        Some(matched) >= self.sent_to_witness
    }

    /// The next time at which a replica may have to leave the in-sync set, or a straggler may return.
    pub(super) fn in_sync_deadline(&self, state: &State) -> Instant {
        let lag_max = state.lag_max();
        let trailing = self.progress.values().map(|progress| progress.trailing.deadline());
        let members = self.in_sync.members().filter_map(|key| self.progress.get(&key));
        members
            .map(|progress| progress.lag_deadline(lag_max))
            .chain(trailing)
            .fold(self.in_sync.deadline(), Instant::min)
    }
}
