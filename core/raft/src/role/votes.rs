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
    Won {
        /// The voters that granted their vote, with their incarnations. Empty unless the election was unanimous.
        electors: BTreeMap<ReplicaKey, Incarnation>,
    },
    Lost,
}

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
        let is_voter = |key: &&ReplicaKey| configuration.voter(**key).is_some();
        let granted = self.granted.keys().filter(is_voter).count();
        if granted >= majority && self.has_clean_majority(state) {
            return Outcome::Won { electors: BTreeMap::new() };
        }
        let wins_without_clean_majority =
            granted == voters || self.has_all_data_voters(state) || state.has_stopped_waiting_for_all(now);
        if granted >= majority && wins_without_clean_majority && state.may_give_up_records() {
            let electors = self.granted.iter().map(|(key, grant)| (*key, grant.incarnation)).collect();
            return Outcome::Won { electors };
        }
        // Among slow brokers, waiting out the timeout for a dead voter would take many seconds (rule V2).
        let is_absent = |key| !state.is_reachable(key) && !self.is_granted_by(key) && !state.majority_time().is_zero();
        let denied =
            configuration.voters.iter().filter(|it| self.denied.contains(&it.key) || is_absent(it.key)).count();
        if denied > voters - majority { Outcome::Lost } else { Outcome::Open }
    }

    /// Whether a majority of the voters has granted its vote, counting only voters that cannot have lost records (are
    /// not recovering). The candidate must be one of them.
    ///
    /// An ordinary election requires this, so that the leader holds all committed records and can commit its epoch
    /// (rule R13).
    #[mutation(UncleanMajority => true)]
    fn has_clean_majority(&self, state: &State) -> bool {
        let is_clean =
            |(key, grant): &(&ReplicaKey, &Grant)| !grant.is_recovering && state.configuration().voter(**key).is_some();
        let clean = self.granted.iter().filter(is_clean).count();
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
