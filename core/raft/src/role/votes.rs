//! The votes that a candidate has received, and whether they elect it (rules R11, R13).

use std::collections::{BTreeMap, BTreeSet};

use millrace_mutation::mutation;
use millrace_types::{Incarnation, Instant};

use crate::identity::{ReplicaInstance, ReplicaKey};
use crate::state::State;

#[derive(Debug, Clone, Copy)]
struct Grant {
    /// Whether the voter may have lost records that it had acknowledged.
    is_recovering: bool,
    incarnation: Incarnation,
}

/// Votes or pre-votes.
#[derive(Debug, Clone, Default)]
pub(crate) struct Votes {
    granted: BTreeMap<ReplicaKey, Grant>,
    denied: BTreeSet<ReplicaKey>,
}

/// The current result of an election.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Outcome {
    Open,
    Won(Victory),
    Lost,
}

/// How an election was won (rule R13).
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Victory {
    /// By a majority of voters that have lost no acknowledged record. The winner holds all committed records.
    Majority,
    /// By all voters with data, or by those that the operator's timeout has left. Committed records may be lost.
    Unanimous(Electors),
}

/// The voters that have granted their vote, with their incarnations.
pub(crate) type Electors = BTreeMap<ReplicaKey, Incarnation>;

impl Votes {
    /// Whether another voter has answered.
    pub(crate) fn has_answers(&self) -> bool {
        self.granted.len() + self.denied.len() > 1
    }

    /// Records the candidate's vote for itself.
    pub(crate) fn grant_own(&mut self, state: &State) {
        self.grant(state.me(), state.is_recovering());
    }

    pub(crate) fn grant(&mut self, voter: ReplicaInstance, is_recovering: bool) {
        self.granted.insert(voter.key, Grant { is_recovering, incarnation: voter.incarnation });
    }

    pub(crate) fn deny(&mut self, voter: ReplicaKey) {
        self.denied.insert(voter);
    }

    pub(crate) fn is_granted_by(&self, voter: ReplicaKey) -> bool {
        self.granted.contains_key(&voter)
    }

    pub(crate) fn outcome(&self, now: Instant, state: &State) -> Outcome {
        let configuration = state.configuration();
        let voters = configuration.voters.len();
        let majority = configuration.majority();
        let granted = configuration.voters.iter().filter(|voter| self.is_granted_by(voter.key)).count();

        if granted >= majority {
            if self.has_clean_majority(state) {
                return Outcome::Won(Victory::Majority);
            }
            let waits_for_nobody =
                granted == voters || self.has_all_data_voters(state) || state.has_stopped_waiting_for_all(now);
            if waits_for_nobody && state.may_give_up_records() {
                let electors = self.granted.iter().map(|(key, grant)| (*key, grant.incarnation)).collect();
                return Outcome::Won(Victory::Unanimous(electors));
            }
        }

        let against = configuration.voters.iter().filter(|voter| self.counts_against(voter.key, state)).count();
        if against > voters - majority { Outcome::Lost } else { Outcome::Open }
    }

    /// Whether the candidate cannot expect the vote of `voter` any more.
    fn counts_against(&self, voter: ReplicaKey, state: &State) -> bool {
        if self.denied.contains(&voter) {
            return true;
        }
        // Among slow brokers, waiting out the timeout for a dead voter would take many seconds (rule V2).
        let are_brokers_slow = !state.majority_time().is_zero();
        are_brokers_slow && !state.is_reachable(voter) && !self.is_granted_by(voter)
    }

    /// Whether a majority of the voters has granted its vote, counting only voters that cannot have lost records (are
    /// not recovering). The candidate must be one of them.
    ///
    /// An ordinary election requires this, so that the leader holds all committed records and can commit its epoch
    /// (rule R13).
    #[mutation(UncleanMajority => true)]
    fn has_clean_majority(&self, state: &State) -> bool {
        let grants = state.configuration().voters.iter().filter_map(|voter| self.granted.get(&voter.key));
        let clean = grants.filter(|grant| !grant.is_recovering).count();
        clean >= state.configuration().majority() && !state.is_recovering()
    }

    /// Whether every data voter has granted its vote, as required when too many voters may have lost records.
    ///
    /// The vote of the witness is not needed. A witness stores offsets but no records, so it may remember an offset
    /// whose records every data replica has lost. It would then deny its vote to every candidate (rule R13).
    #[mutation(UnanimousAsksWitness => false)]
    fn has_all_data_voters(&self, state: &State) -> bool {
        state.configuration().data_voters().all(|key| self.is_granted_by(key))
    }
}
