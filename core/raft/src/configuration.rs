//! The members of a partition. Configurations are stored outside the log, and ordered by their ids. Each change adds or
//! removes at most one voter (rule R15).

use millrace_types::{LeaderEpoch, Offset, restore_epoch};

use crate::identity::ReplicaKey;
use crate::quorum;

/// The role of a voter: with or without records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum VoterRole {
    /// Stores the log.
    Data,
    /// Stores epochs and offsets only. A witness votes only for a candidate whose log is at least as up to date as its
    /// own stored position. It never leads (rule R14).
    Witness,
}

/// A voter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Voter {
    /// The replica.
    pub key: ReplicaKey,
    /// Whether the voter stores records.
    pub role: VoterRole,
}

/// Version of a configuration; the greater is the newer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct ConfigurationId {
    /// The generation number. It increases only when an operator forces a configuration.
    pub generation: u32,
    /// Epoch of the leader that created the configuration, or reissued it after its election.
    pub epoch: LeaderEpoch,
    /// Increases with each change.
    pub version: u32,
}

impl ConfigurationId {
    /// Whether an operator has forced the configuration, and no leader has reissued it yet.
    pub(crate) const fn is_forced(self) -> bool {
        self.generation > 0 && self.epoch == 0
    }
}

/// The members of a partition.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Configuration {
    /// The version of this configuration.
    pub id: ConfigurationId,
    /// The voters, the preferred leader first.
    pub voters: Vec<Voter>,
    /// Replicas that fetch without a vote, to become voters when they have caught up.
    pub learners: Vec<ReplicaKey>,
    /// For a promoted mirror: the offset at which the copied records end, and its own ones begin (rule E11).
    pub cut: Option<Offset>,
}

/// A membership change that adds or removes a single replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change {
    /// Adds a learner, which fetches from the leader but does not vote.
    AddLearner(ReplicaKey),
    /// A learner is removed.
    RemoveLearner(ReplicaKey),
    /// Promotes a caught-up learner to voter, or adds a witness (a voter that stores no records).
    AddVoter(Voter),
    /// A voter loses its vote and leaves the partition.
    RemoveVoter(ReplicaKey),
}

impl Configuration {
    /// Creates the configuration of a new partition. Empty `voters` means that they are not known yet.
    ///
    /// A configuration without voters is older than any other. A replica that holds it never asks for votes.
    #[must_use]
    pub const fn first(voters: Vec<Voter>) -> Self {
        let version = if voters.is_empty() { 0 } else { 1 };
        Self { id: ConfigurationId { generation: 0, epoch: 0, version }, voters, learners: Vec::new(), cut: None }
    }

    /// As [`Configuration::first`], in `generation`. That of a restored partition lies above the epochs of its log.
    #[must_use]
    pub fn of_generation(generation: u32, voters: Vec<Voter>) -> Self {
        let mut first = Self::first(voters);
        if !first.voters.is_empty() {
            // With epoch 0 the configuration would count as forced, and its first election could give up records.
            first.id.generation = generation;
            first.id.epoch = restore_epoch(generation);
        }
        first
    }

    /// Whether `key` is the only voter.
    #[must_use]
    pub fn is_alone(&self, key: ReplicaKey) -> bool {
        matches!(&self.voters[..], [voter] if voter.key == key)
    }

    /// The number of votes that elect a leader, and of acknowledgements that commit a record.
    #[must_use]
    pub fn majority(&self) -> usize {
        quorum::majority(self.voters.len())
    }

    /// The voter with this key.
    #[must_use]
    pub fn voter(&self, key: ReplicaKey) -> Option<Voter> {
        self.voters.iter().copied().find(|voter| voter.key == key)
    }

    /// Whether the replica is a voter that stores the log.
    #[must_use]
    pub fn is_data_voter(&self, key: ReplicaKey) -> bool {
        self.voter(key).is_some_and(|voter| voter.role == VoterRole::Data)
    }

    /// Whether the replica is a voter that stores no records.
    #[must_use]
    pub fn is_witness(&self, key: ReplicaKey) -> bool {
        self.voter(key).is_some_and(|voter| voter.role == VoterRole::Witness)
    }

    /// The voters that hold data, in order.
    pub fn data_voters(&self) -> impl Iterator<Item = ReplicaKey> + '_ {
        self.voters.iter().filter(|voter| voter.role == VoterRole::Data).map(|voter| voter.key)
    }

    /// Voters and learners.
    pub fn members(&self) -> impl Iterator<Item = ReplicaKey> + '_ {
        self.voters.iter().map(|voter| voter.key).chain(self.learners.iter().copied())
    }

    /// Whether the replica is a voter or a learner.
    #[must_use]
    pub fn is_member(&self, key: ReplicaKey) -> bool {
        self.members().any(|member| member == key)
    }

    /// Returns the configuration that results from `change`, in the same epoch, or `None` if the change is not
    /// applicable.
    #[must_use]
    pub fn after(&self, change: Change) -> Option<Self> {
        let mut next = self.clone();
        next.id.version += 1;
        match change {
            Change::AddLearner(key) if !self.is_member(key) => next.learners.push(key),
            Change::RemoveLearner(key) if self.learners.contains(&key) => next.learners.retain(|one| *one != key),
            Change::AddVoter(voter) if self.voter(voter.key).is_none() && self.may_vote(voter) => {
                next.learners.retain(|one| *one != voter.key);
                next.voters.push(voter);
            }
            Change::RemoveVoter(key) if self.voter(key).is_some() => next.voters.retain(|voter| voter.key != key),
            Change::AddLearner(_) | Change::RemoveLearner(_) | Change::AddVoter(_) | Change::RemoveVoter(_) => {
                return None;
            }
        }
        let has_data = next.data_voters().next().is_some();
        has_data.then_some(next)
    }

    /// Whether the replica may become a voter. A replica that stores records must be a learner first. A witness (a
    /// voter without records) may be added only if the partition has no witness yet.
    fn may_vote(&self, voter: Voter) -> bool {
        match voter.role {
            VoterRole::Data => self.learners.contains(&voter.key),
            VoterRole::Witness => self.voters.iter().all(|one| one.role == VoterRole::Data),
        }
    }
}
