//! The hard state of a replica (its durable state outside the log), and the conversion of Raft records to WAL records.

use std::collections::BTreeMap;

use millrace_mutation::mutation;
use millrace_raft::{self as raft, EpochStart, ReplicaInstance, ReplicaKey, Restored};
use millrace_storage::wal;
use millrace_storage::{Log, Recovery};
use millrace_types::{LeaderEpoch, Offset, TopicPartition, restoration_of};

/// Whether a broker hosts a data replica or the witness of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplicaKind {
    /// A replica.
    Replica,
    /// The witness: a voter that stores epochs and offsets, but no records.
    Witness,
}

/// The hard state of a replica or witness, as the write-ahead log has it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HardState {
    /// The replica's latest epoch; 0 for none.
    pub epoch: LeaderEpoch,
    /// The candidate that the replica voted for in `epoch`.
    pub voted_for: Option<ReplicaKey>,
    /// Whether the replica may have acknowledged records without flushing them.
    pub volatile: bool,
    /// Whether the replica may have lost acknowledged records and has yet to refetch them.
    pub recovering: bool,
    /// The members of the partition; `None` while this broker does not know them.
    pub configuration: Option<raft::Configuration>,
    /// The leader epochs of its log, and where they begin.
    pub epochs: Vec<(LeaderEpoch, Offset)>,
    /// The nonces of the epochs, where known.
    pub nonces: BTreeMap<LeaderEpoch, u32>,
    /// The log start offset that was written last.
    pub log_start: Offset,
    /// For a witness (a voter without a log): the log end offset that it has acknowledged. In an election, the witness
    /// compares this offset with the end of the candidate's log.
    pub witness_end: Option<Offset>,
}

impl From<&wal::HardState> for HardState {
    fn from(state: &wal::HardState) -> Self {
        Self {
            epoch: state.epoch,
            voted_for: state.voted_for.map(|(broker, directory)| ReplicaKey { broker, directory }),
            volatile: state.volatile,
            recovering: state.recovering,
            configuration: state.configuration.as_ref().map(configuration),
            epochs: state.epochs.clone(),
            nonces: state.nonces.clone(),
            log_start: state.log_start.unwrap_or(0),
            witness_end: state.witness_end,
        }
    }
}

impl HardState {
    /// Returns the state to keep after a replica is removed from this broker: its vote and last known configuration.
    /// Without this state, a replica that is added back could vote twice in the same epoch.
    #[must_use]
    pub fn of_retired(raft: &raft::Raft) -> Self {
        let known = raft.configuration();
        Self {
            epoch: raft.epoch(),
            voted_for: raft.voted_for(),
            configuration: (known.id != raft::ConfigurationId::default()).then(|| known.clone()),
            ..Self::default()
        }
    }

    /// Like [`HardState::of_retired`], but derived from the hard state restored at startup.
    #[must_use]
    pub fn retired(&self) -> Self {
        let Self { epoch, voted_for, configuration, .. } = self.clone();
        Self { epoch, voted_for, configuration, ..Self::default() }
    }

    /// Returns which kind of member has its data on this broker; `None` if none has, as after a removal.
    ///
    /// Only a directory or a configuration tells the two kinds apart for certain, and a witness may store an epoch
    /// before its configuration. Such a state is of the part that the metadata has `assigned`.
    #[must_use]
    pub fn part(&self, me: ReplicaKey, has_directory: bool, assigned: Option<ReplicaKind>) -> Option<ReplicaKind> {
        match &self.configuration {
            _ if self.witness_end.is_some() => Some(ReplicaKind::Witness),
            Some(known) if known.is_witness(me) => Some(ReplicaKind::Witness),
            _ if has_directory => Some(ReplicaKind::Replica),
            Some(_) => (!self.is_retired(me)).then_some(ReplicaKind::Replica),
            None => self.describes_log().then_some(assigned.unwrap_or(ReplicaKind::Replica)),
        }
    }

    /// Whether this is the state that a retired data replica leaves: a vote, and a configuration without it.
    #[must_use]
    pub fn is_retired(&self, me: ReplicaKey) -> bool {
        self.configuration.is_some() && self.is_outside(me) && !self.describes_log()
    }

    /// The recovering flag does not count: a witness on a restored directory writes it before all else.
    fn describes_log(&self) -> bool {
        !self.epochs.is_empty() || self.log_start > 0 || self.volatile
    }

    /// Whether the stored configuration excludes this replica. If so, the replica may be removed once the partition is
    /// no longer assigned to its broker.
    #[must_use]
    pub fn is_outside(&self, me: ReplicaKey) -> bool {
        self.configuration.as_ref().is_none_or(|known| !known.is_member(me))
    }

    /// Returns the WAL records to write when the replica is removed from this broker.
    ///
    /// They erase the partition's stored state, and then store the vote and the configuration again. They form one
    /// atomic write.
    #[must_use]
    pub fn retirement(&self, tp: TopicPartition) -> Vec<wal::Record> {
        let vote = (self.epoch > 0).then_some(raft::Record::Vote { epoch: self.epoch, voted_for: self.voted_for });
        let configuration = self.configuration.clone().map(raft::Record::Configuration);
        let stays = vote.into_iter().chain(configuration).filter_map(|kept| record(tp, &kept));
        std::iter::once(wal::Record::Forget { tp }).chain(stays).collect()
    }

    /// Drops a restored configuration in which this replica is the only voter, unless `assigned` agrees with it.
    ///
    /// The partition may have got other voters since the copy was taken. In any other outdated configuration, a voter
    /// that knows better denies its vote (rule R22).
    #[mutation(LeadByRestoredConfiguration)]
    pub(crate) fn distrust_sole_vote(&mut self, me: ReplicaInstance, assigned: &raft::Configuration) {
        if self.recovering && restoration_of(me.incarnation) > 0 && !assigned.is_alone(me.key) {
            self.configuration.take_if(|known| known.is_alone(me.key));
        }
    }

    /// Completes an epoch and its start offset with the stored nonce.
    pub(crate) fn epoch_marker(&self, epoch_start: (LeaderEpoch, Offset)) -> EpochStart {
        let (epoch, start) = epoch_start;
        EpochStart { epoch, start, nonce: self.nonces.get(&epoch).copied().unwrap_or(0) }
    }

    /// Builds the initial Raft state from this hard state and the result of log recovery. `first` is the configuration
    /// to use if none is stored.
    pub(super) fn restored(&self, log: &Log, recovery: &Recovery, first: raft::Configuration) -> Restored {
        let epochs = log.epoch_cache();
        let known = epochs.entries().iter().filter(|known| known.0 > 0);
        Restored {
            epoch: self.epoch,
            voted_for: self.voted_for,
            configuration: self.configuration.clone().unwrap_or(first),
            witness: false,
            log_start: log.log_start(),
            log_end: log.log_end(),
            flushed: log.flushed_offset(),
            epochs: known.map(|known| self.epoch_marker(*known)).collect(),
            high_watermark: log.first_high_watermark(),
            volatile: self.volatile,
            recovering: self.recovering || recovery.suffix_lost || recovery.corruption.is_some(),
            truncated: !recovery.records.is_empty() || recovery.corruption.is_some(),
        }
    }
}

fn configuration(known: &wal::Configuration) -> raft::Configuration {
    let id = raft::ConfigurationId { generation: known.generation, epoch: known.epoch, version: known.version };
    let key = |voter: &wal::Voter| ReplicaKey { broker: voter.broker, directory: voter.directory };
    let voter = |voter: &wal::Voter| {
        let role = match voter.role {
            wal::VoterRole::Data => raft::VoterRole::Data,
            wal::VoterRole::Witness => raft::VoterRole::Witness,
            wal::VoterRole::Learner => return None,
        };
        Some(raft::Voter { key: key(voter), role })
    };
    let is_learner = |voter: &&wal::Voter| voter.role == wal::VoterRole::Learner;
    raft::Configuration {
        id,
        voters: known.voters.iter().filter_map(voter).collect(),
        learners: known.voters.iter().filter(is_learner).map(key).collect(),
        cut: known.cut,
    }
}

fn stored(configuration: &raft::Configuration) -> wal::Configuration {
    let voter = |key: ReplicaKey, role| wal::Voter { broker: key.broker, directory: key.directory, role };
    let voters = configuration.voters.iter().map(|one| {
        let role = match one.role {
            raft::VoterRole::Data => wal::VoterRole::Data,
            raft::VoterRole::Witness => wal::VoterRole::Witness,
        };
        voter(one.key, role)
    });
    let learners = configuration.learners.iter().map(|key| voter(*key, wal::VoterRole::Learner));
    let raft::ConfigurationId { generation, epoch, version } = configuration.id;
    wal::Configuration { generation, epoch, version, voters: voters.chain(learners).collect(), cut: configuration.cut }
}

/// Converts a Raft record to a WAL record. Returns `None` for truncations, resets and a witness's end offset, which are
/// written elsewhere.
pub(crate) fn record(tp: TopicPartition, record: &raft::Record) -> Option<wal::Record> {
    Some(match record {
        raft::Record::Vote { epoch, voted_for } => {
            let voted_for = voted_for.map(|key| (key.broker, key.directory));
            wal::Record::Vote { tp, epoch: *epoch, voted_for }
        }
        raft::Record::Epoch(EpochStart { epoch, start, .. }) => wal::Record::Epoch { tp, epoch: *epoch, start: *start },
        raft::Record::Configuration(configuration) => {
            wal::Record::Configuration { tp, configuration: stored(configuration) }
        }
        raft::Record::Volatile(volatile) => wal::Record::Volatile { tp, volatile: *volatile },
        raft::Record::Recovering(recovering) => wal::Record::Recovering { tp, recovering: *recovering },
        // The log builds its own WAL records for truncations and resets. Only a witness writes `WitnessEnd`.
        raft::Record::Truncated { .. } | raft::Record::Reset { .. } | raft::Record::WitnessEnd(_) => return None,
    })
}

/// Returns the WAL record with the nonce of the epoch that `record` begins, if any. It follows the other WAL records.
pub(crate) fn nonce(tp: TopicPartition, record: &raft::Record) -> Option<wal::Record> {
    let (raft::Record::Epoch(epoch_marker) | raft::Record::Reset { below: Some(epoch_marker), .. }) = record else {
        return None;
    };
    (epoch_marker.nonce != 0).then_some(wal::Record::EpochNonce {
        tp,
        epoch: epoch_marker.epoch,
        nonce: epoch_marker.nonce,
    })
}

#[cfg(test)]
mod tests {
    use millrace_raft::{Configuration, ConfigurationId, Voter, VoterRole};
    use millrace_types::{BrokerId, DirectoryId};

    use super::*;

    #[test]
    fn a_configuration_is_stored_and_found() {
        let key = |id: i32| ReplicaKey { broker: BrokerId(id), directory: DirectoryId::from_u128(7) };
        let known = Configuration {
            id: ConfigurationId { generation: 1, epoch: 2, version: 3 },
            voters: vec![Voter { key: key(2), role: VoterRole::Data }, Voter { key: key(1), role: VoterRole::Witness }],
            learners: vec![key(5), key(4)],
            cut: Some(6),
        };
        assert_eq!(configuration(&stored(&known)), known);
    }
}
