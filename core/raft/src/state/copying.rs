//! Tracks how far the local log is compacted, and a follower's copy of a compacted log (compaction K9).

use millrace_mutation::mutation;
use millrace_types::{LeaderEpoch, Offset};

use crate::compacted::{Compacted, Prefix};

/// The state of a replica that concerns compaction.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct CompactionState {
    /// How far the local log is compacted, as the host has reported it.
    own: Compacted,
    /// Whether the host knows or suspects that records of the local log are corrupt.
    is_corrupt: bool,
    /// The epoch of the leader under which the copy began or resumed, and how far that leader's log was compacted then.
    /// It is not durable.
    source: Option<(LeaderEpoch, Compacted)>,
    prefix: Option<Prefix>,
    /// Whether this replica removes no tombstone or transaction marker, because a member is copying the log. The leader
    /// decides it.
    keeps_tombstones: bool,
}

impl CompactionState {
    pub(crate) const fn own(&self) -> Compacted {
        self.own
    }

    pub(crate) const fn set_own(&mut self, own: Compacted) {
        self.own = own;
    }

    pub(crate) const fn is_corrupt(&self) -> bool {
        self.is_corrupt
    }

    pub(crate) const fn set_corrupt(&mut self, is_corrupt: bool) {
        self.is_corrupt = is_corrupt;
    }

    pub(crate) const fn prefix(&self) -> Option<Prefix> {
        self.prefix
    }

    pub(crate) const fn set_prefix(&mut self, prefix: Option<Prefix>) {
        self.prefix = prefix;
    }

    pub(crate) const fn keeps_tombstones(&self) -> bool {
        self.keeps_tombstones
    }

    #[mutation(RemoveDuringCopy)]
    pub(crate) fn keep_tombstones(&mut self, keeps: bool) {
        self.keeps_tombstones = keeps;
    }

    /// Notes that the rest of the log will be copied from `source`. `None` means that the log is empty, and that no
    /// leader has ordered the reset.
    pub(crate) const fn begin(&mut self, source: Option<(LeaderEpoch, Compacted)>) {
        self.source = source;
    }

    /// The purged offset of the log from which this replica last began or resumed a copy, or 0.
    pub(crate) fn source_purged(&self) -> Offset {
        self.source.map_or(0, |(_, source)| source.purged)
    }

    /// Returns the leader's count of removals at the time when this replica began or resumed its copy. Returns `None`
    /// if the log `end` has passed everything that the leader had removed, or if `epoch` is a later one.
    pub(crate) fn since(&self, epoch: LeaderEpoch, end: Offset) -> Option<u64> {
        let (_, source) =
            self.source.filter(|(began_in, source)| is_same_leader(*began_in, epoch) && end < source.purged)?;
        Some(source.removals)
    }
}

/// Whether a copy that began in the epoch `began_in` may continue in `epoch`. Another leader has removed other
/// tombstones and transaction markers, so its records do not fit to the part that is already copied.
#[mutation(CopyAcrossLeaders => true)]
fn is_same_leader(began_in: LeaderEpoch, epoch: LeaderEpoch) -> bool {
    began_in == epoch
}
