//! Membership changes: one voter at a time, stored outside the log (rule R15; Raft thesis 4, logless reconfiguration).
//!
//! When two replicas and a witness shrink to one replica, the witness is removed first, provided that both replicas are
//! reachable. A single replica with a witness needs the witness's vote to be elected. If a power failure took the
//! replica's last records, the witness would remember a longer log, and deny that vote.
//!
//! If a replica that is no member fetches, the leader still checks its log for divergence (R7). The replica truncates
//! the records that differ, after setting committed ones aside (R23). It then receives the configuration, from which it
//! learns that it is no member, but no records or offsets.

use millrace_mutation::mutation;
use millrace_types::Instant;

use super::Leader;
use crate::configuration::{Change, Configuration, Voter, VoterRole};
use crate::identity::ReplicaKey;
use crate::state::State;

/// Why the members cannot be changed at this moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChangeBlocked {
    /// This replica does not lead.
    NotLeader,
    /// The previous membership change is not durable yet, or leadership is being handed over.
    Busy,
    /// The committed records are not yet on a majority of the current voters.
    Uncommitted,
    /// A majority of the voters has yet to acknowledge both the current configuration and the leader's epoch.
    Unknown,
    /// A live voter may have lost records.
    Recovering,
}

impl Leader {
    /// Returns the configuration that results from `change`, or `None` if the leader must not make the change now.
    pub(crate) fn after_change(&self, change: Change, state: &State) -> Option<Configuration> {
        let next = state.configuration().after(change)?;
        let is_safe = match change {
            Change::AddLearner(_) | Change::RemoveLearner(_) => true,
            Change::AddVoter(voter) => self.has_caught_up(voter, state),
            Change::RemoveVoter(key) => key != state.key() && reaches_majority(&next, state),
        };
        let is_allowed = is_safe && self.keeps_commit(&next, state) && self.change_blocked(state).is_none();
        is_allowed.then_some(next)
    }

    /// Returns the reason why no membership change is possible right now, or `None` if changes are allowed.
    pub(crate) fn change_blocked(&self, state: &State) -> Option<ChangeBlocked> {
        if state.members.is_changing() || self.transfer.is_some() {
            return Some(ChangeBlocked::Busy);
        }
        if !self.still_holds_commit(state) {
            return Some(ChangeBlocked::Uncommitted);
        }
        if !self.is_known_to_majority(state) {
            return Some(ChangeBlocked::Unknown);
        }
        self.has_recovering_voter(state).then_some(ChangeBlocked::Recovering)
    }

    /// Whether a majority of the voters has acknowledged both the configuration and the leader's epoch.
    pub(super) fn is_known_to_majority(&self, state: &State) -> bool {
        let configuration = state.configuration();
        let is_up_to_date = |voter: &&Voter| self.is_in_epoch(voter.key, state) && self.is_configured(voter.key, state);
        configuration.voters.iter().filter(is_up_to_date).count() >= configuration.majority()
    }

    /// Whether a majority of the current voters holds all committed records.
    ///
    /// This compares with the commit offset, not with the high watermark. The high watermark may be stuck below
    /// committed records, waiting for the voter that is being replaced.
    #[mutation(ChangeBeforeCommit => true)]
    fn still_holds_commit(&self, state: &State) -> bool {
        self.commit.is_some_and(|commit| self.held_by_majority(state.configuration(), state) >= Some(commit))
    }

    /// Whether a majority of the voters in `next` holds all committed records. Otherwise the change could remove a
    /// replica that has one of the few copies.
    #[mutation(ChangeBeforeCommit => true)]
    fn keeps_commit(&self, next: &Configuration, state: &State) -> bool {
        self.held_by_majority(next, state) >= self.commit
    }

    /// Whether the voter durably holds the epoch marker of the leader's epoch.
    #[mutation(ChangeBeforeEpoch => true)]
    fn is_in_epoch(&self, key: ReplicaKey, state: &State) -> bool {
        self.match_of(key, state).is_some()
    }

    /// Whether the voter has persisted the current configuration. Also true if the voter has not reported one.
    #[mutation(ChangeBeforeConfiguration => true)]
    fn is_configured(&self, key: ReplicaKey, state: &State) -> bool {
        self.progress.get(&key).is_none_or(|progress| progress.configuration() == state.configuration().id)
    }

    #[mutation(ChangeWhileRecovering => false)]
    fn has_recovering_voter(&self, state: &State) -> bool {
        let recovers = |key| self.progress.get(&key).is_some_and(|progress| progress.is_recovering());
        let mut voters = state.configuration().voters.iter();
        voters.any(|voter| state.sessions.is_up(voter.key) && recovers(voter.key))
    }

    /// Whether `voter` is ready for promotion: it is reachable, holds all committed records and is not recovering. A
    /// witness is always ready, since it stores no records.
    #[mutation(PromoteBehind => true)]
    pub(crate) fn has_caught_up(&self, voter: Voter, state: &State) -> bool {
        let holds_commit = || self.match_of(voter.key, state).is_some_and(|matched| Some(matched) >= self.commit);
        let recovers = || self.progress.get(&voter.key).is_some_and(|progress| progress.is_recovering());
        voter.role == VoterRole::Witness || (state.sessions.is_up(voter.key) && holds_commit() && !recovers())
    }

    /// Whether `key` has been unreachable for longer than a replica may lag.
    pub(crate) fn is_long_absent(&self, key: ReplicaKey, now: Instant, state: &State) -> bool {
        let since = state.sessions.silent_since(key).unwrap_or(self.since);
        !state.is_reachable(key) && since.after(state.settings().lag_max) <= now
    }

    /// Handles the switch from configuration `before` to `next`.
    ///
    /// The leader forgets what an added member has acknowledged earlier. That replica may have been a member before,
    /// and deleted its log when it was removed, without a restart that the leader would notice.
    pub(crate) fn members_changed(&mut self, before: &Configuration, next: &Configuration) {
        for promoted in next.data_voters().filter(|key| !before.is_data_voter(*key)) {
            self.in_sync.expect(promoted);
        }
        for joined in self.newcomers.changed(before, next) {
            if let Some(progress) = self.progress.get_mut(&joined) {
                progress.forget_match();
            }
        }
        if !next.members().eq(before.members()) {
            // Send `BeginEpoch` at once, so that new members learn which replica leads.
            self.announce_at = Instant::ZERO;
        }
    }
}

/// Whether a majority of the voters that remain after a removal is reachable. If not, the removal would cost a working
/// partition its leader.
///
/// Checking the acknowledged offsets is not enough, since a voter may have failed after it acknowledged them.
#[mutation(LeaveUnreachableMajority => true)]
fn reaches_majority(next: &Configuration, state: &State) -> bool {
    let reachable = next.voters.iter().filter(|voter| state.is_reachable(voter.key)).count();
    reachable >= next.majority()
}
