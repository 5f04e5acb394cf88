//! Positions in a log, and the epochs that make them comparable.

use std::fmt;

use millrace_mutation::mutation;
use millrace_types::{LeaderEpoch, Offset};

/// The end of a log: its last epoch and its log end offset, compared in this order (rule R1).
///
/// Each epoch begins with an epoch marker, which takes no offset. The epoch counts as part of the log once the log has
/// that epoch marker, even if the epoch has no records. Two logs with the same last epoch agree on all records below
/// that epoch's marker. Of two such logs, the one with the greater offset is more recent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Position {
    /// Epoch of the last entry of the epoch cache; 0 without one.
    pub epoch: LeaderEpoch,
    /// The log end offset.
    pub offset: Offset,
}

/// An epoch and the offset at which it begins. This epoch marker takes no offset in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EpochStart {
    /// The epoch, 1 or greater.
    pub epoch: LeaderEpoch,
    /// The offset of the epoch's first record, which may not have been appended yet.
    pub start: Offset,
    /// A random number that the epoch's leader has drawn, or 0 if it is unknown. It tells apart two epochs of one
    /// number, which a restored disk can cause (rule R24).
    pub nonce: u32,
}

/// The prefix of its log that a replica holds as durably as the topic requires (rule R4).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Acknowledged {
    /// The last epoch whose epoch marker is durable. The epoch markers of all earlier epochs are durable too.
    pub epoch: LeaderEpoch,
    /// Everything below this offset is durable.
    pub offset: Offset,
}

/// Consecutive records of one leader epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Span {
    /// Offset of the first record.
    pub base: Offset,
    /// Offset after the last record; above `base`.
    pub end: Offset,
    /// The epoch.
    pub epoch: LeaderEpoch,
}

impl Acknowledged {
    /// Whether the leader of `epoch` counts this acknowledgement. It does so only if the replica durably holds the
    /// start of `epoch`. Otherwise the replica's log may differ from the leader's (rule R4).
    #[mutation(CountEarlierEpoch => true)]
    pub(crate) fn counts_in(self, epoch: LeaderEpoch) -> bool {
        self.epoch == epoch
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "({}, {})", self.epoch, self.offset)
    }
}

impl fmt::Display for Acknowledged {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "({}, {})", self.epoch, self.offset)
    }
}

impl fmt::Display for EpochStart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.epoch, self.start)
    }
}
