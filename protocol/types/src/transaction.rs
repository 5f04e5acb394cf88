//! The terms that a transaction's coordinator and its partitions share.

use crate::id::{LeaderEpoch, Offset, ProducerId, TopicId};

/// A producer id with one of its epochs. A higher epoch fences all lower ones of the same id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Producer {
    /// The producer id.
    pub id: ProducerId,
    /// The producer epoch.
    pub epoch: i16,
}

/// The way in which a transaction ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TransactionOutcome {
    /// Consumers with `read_committed` skip its records.
    Abort,
    /// All consumers read its records.
    Commit,
}

/// The version of the transaction protocol that a client uses. The versions of its requests show which one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TransactionFlow {
    /// The client adds each partition itself, and keeps its epoch from one transaction to the next.
    V1,
    /// The broker adds each partition at its first write, and every transaction ends with a new epoch (KIP-890).
    V2,
}

/// A coordinator's order to end a producer's transaction in one partition. The partition stores it as a control batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Marker {
    /// The producer, with the epoch that the control batch gets.
    pub producer: Producer,
    /// Commit or abort.
    pub outcome: TransactionOutcome,
    /// The protocol version by which the transaction ends.
    pub flow: TransactionFlow,
    /// The leader epoch of the coordinator's partition of `__transaction_state`.
    pub coordinator_epoch: i32,
    /// The offset of the record in `__transaction_state` that decided the outcome. A partition's leader recognizes a
    /// repeated marker by it. It is `None` for a marker from an operator's tool.
    pub decided_at: Option<Offset>,
}

impl Marker {
    /// The bits of `decided_at` that hold the offset. For an adopted producer, the higher ones name the coordinator's
    /// cluster.
    pub const OFFSET_BITS: u32 = 43;
}

/// The position of a log at the moment before its leader asks a coordinator whether a transaction is ongoing.
///
/// The coordinator may end the transaction right after it has answered. A batch that is appended behind the marker
/// would begin a transaction that nobody ends. So the token is void once the producer has a marker at or after
/// `log_end` (transactions T8).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct VerificationToken {
    /// The leader epoch. In a later epoch the log may have been truncated below `log_end`, so the token is void then.
    pub leader_epoch: LeaderEpoch,
    /// The log end offset.
    pub log_end: Offset,
    /// The protocol version of the producer's request.
    pub flow: TransactionFlow,
}

/// The place of one batch among all the logs that a partition's name has had. A recovery that loses records uses their
/// offsets again, but in a higher epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogPlace {
    /// The id of the topic.
    pub topic: TopicId,
    /// The leader epoch of the batch.
    pub epoch: LeaderEpoch,
    /// The nonce of that epoch, or 0 if it is unknown (rule R24).
    pub nonce: u32,
    /// The base offset of the batch.
    pub offset: Offset,
}

impl LogPlace {
    /// Whether this batch was appended before `other`, provided that both belong to one history of a partition.
    #[must_use]
    pub fn is_before(&self, other: &Self) -> bool {
        (self.epoch, self.offset) < (other.epoch, other.offset)
    }
}

/// The extent of a transaction in one partition, which the leader reports when the marker is committed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MarkerSpan {
    /// The first batch. It equals `marker` if the transaction has no batch, or if the marker is a repetition.
    pub first: LogPlace,
    /// The marker.
    pub marker: LogPlace,
}

/// An open transaction that began under an earlier leader. Only such a transaction can have lost its marker
/// (transactions T15).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct InheritedTransaction {
    /// The first batch.
    pub first: LogPlace,
    /// The epoch of the present leader. It is `LeaderEpoch::MAX` while the replica does not lead.
    pub leader_epoch: LeaderEpoch,
}

impl InheritedTransaction {
    /// Whether the partition has lost this transaction's marker, given its producer's `last` marker there.
    ///
    /// A marker proves nothing if it belongs to an earlier topic of this name, or to a log that was wiped since.
    #[must_use]
    pub fn has_lost_marker(&self, last: &LogPlace) -> bool {
        let first = &self.first;
        let is_twin = first.epoch == last.epoch && first.nonce != last.nonce && first.nonce != 0 && last.nonce != 0;
        first.topic == last.topic && !is_twin && last.epoch < self.leader_epoch && first.is_before(last)
    }
}
