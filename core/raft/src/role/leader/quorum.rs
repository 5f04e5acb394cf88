//! Whether a leader can still lead: it reaches a majority, and enough voters with intact logs remain to commit (rules
//! R13, R17).

use millrace_mutation::mutation;
use millrace_types::Instant;

use super::Leader;
use crate::identity::{ReplicaInstance, ReplicaKey};
use crate::quorum::nth_largest;
use crate::state::State;

impl Leader {
    /// Returns the time at which the leader must resign: 1.5 answer timeouts after its last contact with a majority of
    /// the voters (Raft thesis 6.2). Returns `NEVER` while it has sessions with a majority.
    #[mutation(NoCheckQuorum => Instant::NEVER)]
    pub(super) fn quorum_deadline(&self, state: &State) -> Instant {
        let last_contact = |key| match state.sessions.silent_since(key) {
            // Without a leader, an operator or an unclean recovery can give up the voters that do not confirm.
            _ if self.still_recovers(key) && !self.is_confirmed_for(key, state) => self.since,
            _ if state.is_reachable(key) => Instant::NEVER,
            since => since.map_or(self.since, |since| since.max(self.since)),
        };
        let members = state.configuration();
        let with_majority = nth_largest(members.voters.iter().map(|voter| last_contact(voter.key)), members.majority());
        let with_majority = with_majority.filter(|at| *at != Instant::NEVER);
        with_majority.map_or(Instant::NEVER, |at| at.after(state.settings().answer_timeout() * 3 / 2))
    }

    /// Whether so many voters are recovering lost records that the start of the epoch cannot be committed.
    ///
    /// This is a deadlock. A voter finishes its recovery by reaching the leader's commit offset. But there is no commit
    /// offset until a majority has acknowledged the epoch, and acknowledgements of recovering voters do not count. So
    /// the leader resigns. The next election needs the votes of all data voters, and ends their recovery (rule R13).
    #[mutation(StayUncommittable => false)]
    pub(super) fn cannot_commit(&self, state: &State) -> bool {
        let configuration = state.configuration();
        let clean = || configuration.voters.iter().filter(|voter| !self.still_recovers(voter.key)).count();
        self.commit.is_none() && clean() < configuration.majority()
    }

    fn still_recovers(&self, key: ReplicaKey) -> bool {
        let recovering = self.progress.get(&key).filter(|progress| progress.is_recovering());
        recovering
            .is_some_and(|progress| !self.was_elected_by(ReplicaInstance { key, incarnation: progress.incarnation() }))
    }

    /// Whether `voter` took part in this leader's unanimous election and has not restarted since.
    ///
    /// Such a voter need not recover the records that it lost before the election, since that election accepted their
    /// loss. But a later restart may have lost records of this epoch too, and the voter must recover those (rule R13).
    #[mutation(UnanimousRecoversLater => self.electors.contains_key(&voter.key))]
    pub(super) fn was_elected_by(&self, voter: ReplicaInstance) -> bool {
        self.electors.get(&voter.key) == Some(&voter.incarnation)
    }
}
