//! The state that a replica reads from disk at startup, and the records that it writes before it joins the consensus.
//!
//! On a restored data directory (rule R22), a replica drops a stored Raft configuration in which it is the only voter,
//! if the assignment has others.

use millrace_mutation::mutation;
use millrace_types::{LeaderEpoch, Offset, generation_of};

use super::State;
use super::election::ElectionState;
use crate::configuration::Configuration;
use crate::effect::Record;
use crate::identity::ReplicaKey;
use crate::position::EpochStart;

/// A replica's state at startup, read from the write-ahead log and from its recovered log.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Restored {
    /// The last epoch that the replica was in; 0 for none.
    pub epoch: LeaderEpoch,
    /// The candidate that the replica voted for in `epoch`.
    pub voted_for: Option<ReplicaKey>,
    /// The configuration. Its voter list is empty if the replica does not know the configuration yet.
    pub configuration: Configuration,
    /// Whether the replica is a witness: a voter that stores epochs and offsets, but has no log.
    pub witness: bool,
    /// The log start offset.
    pub log_start: Offset,
    /// The log end offset. A witness has no log and reads this offset from the write-ahead log.
    pub log_end: Offset,
    /// Everything below this offset is known to be durable. The host flushes and reports the records that recovery
    /// found above this offset.
    pub flushed: Offset,
    /// The epochs of the log, including those without records. None begins above the log end offset.
    pub epochs: Vec<EpochStart>,
    /// The last persisted high watermark. It is only a hint, and may be out of date.
    pub high_watermark: Offset,
    /// Whether the replica may have acknowledged records without flushing them.
    pub volatile: bool,
    /// Whether acknowledged records may have been lost, as detected at this start or an earlier one (rule R11).
    pub recovering: bool,
    /// Whether log recovery at this start has truncated the log or dropped an epoch. The replica then records that in
    /// the write-ahead log (rule R8).
    pub truncated: bool,
}

impl Restored {
    /// The WAL records that must be durable before the replica joins the consensus.
    ///
    /// The recovering flag must precede the truncation record, because a crash may keep only the first of them. With
    /// the truncation record alone, the next start would not notice that records were lost.
    pub(super) fn start_records(&self) -> Vec<Record> {
        self.recovering_record().into_iter().chain(self.truncation_record()).collect()
    }

    /// The WAL record of the recovering flag. The flag survives restarts until all lost records are refetched (rule
    /// R11).
    #[mutation(ForgetRecovering => None)]
    fn recovering_record(&self) -> Option<Record> {
        self.recovering.then_some(Record::Recovering(true))
    }

    /// The WAL record of a truncation made by log recovery, if any. It keeps the dropped records and epochs from coming
    /// back at the next start (rule R8).
    #[mutation(ForgetRecoveryTruncation => None)]
    fn truncation_record(&self) -> Option<Record> {
        let epoch = self.epochs.last().map_or(0, |last| last.epoch);
        self.truncated.then_some(Record::Truncated { to: self.log_end, epoch })
    }
}

impl State {
    /// Takes over from `earlier`, the state of this process before its log was recovered again.
    pub(crate) fn succeed(&mut self, earlier: &Self, has_lost: bool) {
        self.sessions = earlier.sessions.clone();
        self.counters = earlier.counters;
        self.streams = earlier.streams;
        self.conditions.clone_from(&earlier.conditions);
        let known = self.epoch().max(earlier.epoch());
        let next = known.saturating_add(1);
        // The epochs of the next generation belong to a forced configuration (rule R15).
        let epoch = if has_lost && generation_of(next) == generation_of(known) { next } else { known };
        if epoch > self.epoch() {
            self.election = ElectionState::new(epoch, None);
            self.start_records.push(Record::Vote { epoch, voted_for: None });
        }
    }
}
