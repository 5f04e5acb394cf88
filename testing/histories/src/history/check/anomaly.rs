//! The anomalies that the checker reports, and the operations that it counts.

use serde::Serialize;

/// A kind of anomaly. A correct cluster has none.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Kind {
    /// Two values were seen at one offset of a partition.
    InconsistentOffsets,
    /// A value was seen at two offsets.
    Duplicate,
    /// No consumer has read an acknowledged record, although records above it were read.
    LostWrite,
    /// An acknowledged record is above the highest offset that any consumer has read, although the final reads reached
    /// the end of the log.
    Unseen,
    /// A consumer has read a record that the producer reported as not written.
    RefusedRead,
    /// A consumer has read a value that was never sent.
    Phantom,
    /// Offsets decrease within one poll.
    IntNonmonotonicPoll,
    /// One poll skips an existing record.
    IntPollSkip,
    /// A poll starts at or below the last offset that the same consumer read from that partition.
    NonmonotonicPoll,
    /// A consumer skips an existing record between two polls.
    PollSkip,
    /// A consumer has reported that the log was truncated below its position.
    Truncated,
    /// Records of one operation are not in the log in the order in which they were sent.
    IntNonmonotonicSend,
    /// A process sent record A and then record B in separate operations, but B has the lower offset.
    NonmonotonicSend,
    /// Record B was sent after record A was acknowledged, but B has the lower offset.
    RealtimeOrder,
    /// The reported end offset of a partition is below an acknowledged record, or below an end offset reported earlier.
    StaleEnd,
    /// The committed offset of a group has decreased.
    LostCommit,
    /// A group has committed an offset above a record that none of its members has read.
    GroupSkip,
    /// The final reads did not reach the end of the log, so lost records could go undetected.
    Undrained,
}

/// One anomaly.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(crate) struct Anomaly {
    /// The kind of anomaly.
    pub(crate) kind: Kind,
    /// The affected partition, or empty if the anomaly is not about one partition.
    pub(crate) key: String,
    /// Description of the anomaly.
    pub(crate) what: String,
}

/// Statistics of a history.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub(crate) struct Counts {
    /// Number of client operations.
    pub(crate) ops: u64,
    /// Records sent.
    pub(crate) sent: u64,
    /// Records acknowledged.
    pub(crate) acknowledged: u64,
    /// Records with an unknown outcome.
    pub(crate) unknown: u64,
    /// Records that were refused.
    pub(crate) refused: u64,
    /// Records read by all consumers together.
    pub(crate) read: u64,
    /// The number of times that a rebalance gave a group member an assignment.
    pub(crate) rebalances: u64,
    /// The number of acknowledged offset commits.
    pub(crate) commits: u64,
    /// The longest time in which no partition acknowledged a record, in milliseconds.
    pub(crate) longest_gap_ms: u64,
    /// The faults that were active during the longest gap between acknowledgements.
    pub(crate) longest_gap_faults: Vec<String>,
    /// The longest time between two acknowledgements of the same partition, in milliseconds.
    pub(crate) longest_partition_gap_ms: u64,
}

pub(super) fn anomaly(kind: Kind, key: &str, what: String) -> Anomaly {
    Anomaly { kind, key: key.to_owned(), what }
}
