//! Keeps deleted records from reappearing after a leader change (rule R21).
//!
//! A deletion can raise the last stable offset, by removing the first batches of an open transaction. Clients must not
//! see that offset fall after an election. So a new leader reports no latest offset (R19) until it has applied its
//! followers' deletions, and a majority has its log start. While a transaction is open, it also waits until its epoch
//! is committed, since it has then heard from a majority.

use millrace_mutation::mutation;
use millrace_types::Offset;

use super::Leader;
use crate::effect::Effect;
use crate::identity::ReplicaKey;
use crate::quorum::nth_largest;
use crate::state::State;

impl Leader {
    /// Raises the leader's log start offset if a follower reports a higher one, so that deleted records do not come
    /// back.
    ///
    /// An earlier leader told that follower to delete the records. This leader may have missed the deletion and still
    /// won, since elections compare only the ends of logs.
    #[mutation(LeadUndeleted)]
    pub(super) fn follow_deletions(&self, state: &mut State, out: &mut Vec<Effect>) {
        let agreeing = self.progress.values().filter(|progress| progress.has_deleted_from_this_log());
        let deleted = agreeing.map(|progress| progress.log_start()).max().unwrap_or(0);
        if state.log.raise_start(deleted) {
            out.push(Effect::RaiseLogStart { start: state.log.start() });
        }
    }

    /// Notes when the deletions of earlier epochs are settled. The last stable offset depends on the log start offset.
    /// So a leader reports it only after it has applied the deletions that it has learned, and once no later leader
    /// can lack the ones that it knows.
    pub(super) fn note_settled_deletions(&mut self, state: &State) {
        self.has_settled_deletions =
            self.has_settled_deletions || (state.log.high_watermark() >= self.start && self.shares_log_start(state));
        self.knows_deletions =
            self.knows_deletions || (self.commit.is_some() && self.knows_latest(state) && self.shares_log_start(state));
    }

    /// Whether the settled deletions include those that only other voters know. A leader whose high watermark is at the
    /// end of its log has reached the start of its epoch before any voter has fetched.
    pub(crate) const fn knows_deletions(&self) -> bool {
        self.knows_deletions
    }

    #[mutation(LatestBeforeDeletions => true)]
    fn shares_log_start(&self, state: &State) -> bool {
        self.deleted_by_majority(state).min(state.log.durable_start()) >= state.log.start()
    }

    /// Returns the offset below which all in-sync replicas and a majority of the voters have durably deleted the
    /// records.
    ///
    /// A later leader commits its epoch only after a majority has fetched from it. At least one voter of that majority
    /// has deleted the records, so the leader has learned of the deletion by then.
    pub(crate) fn deleted_everywhere(&self, state: &State) -> Offset {
        self.deleted_by_majority(state).min(self.deleted_by_in_sync(state))
    }

    #[mutation(DeletedByFew => Offset::MAX)]
    fn deleted_by_majority(&self, state: &State) -> Offset {
        let voters = state.configuration().voters.iter().map(|voter| self.log_start_of(voter.key, state));
        nth_largest(voters, state.configuration().majority()).unwrap_or(0)
    }

    #[mutation(DeletedBeforeInSync => Offset::MAX)]
    fn deleted_by_in_sync(&self, state: &State) -> Offset {
        self.in_sync.members().map(|key| self.log_start_of(key, state)).min().unwrap_or(0)
    }

    fn log_start_of(&self, key: ReplicaKey, state: &State) -> Offset {
        if key == state.key() {
            return state.log.durable_start();
        }
        self.progress.get(&key).map_or(0, |progress| progress.log_start())
    }
}
