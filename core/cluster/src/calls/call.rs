//! The kinds of routed calls, and their answers.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use millrace_types::{
    ErrorCode, InheritedTransaction, LogPlace, Marker, Producer, ProducerId, TopicPartition, TransactionFlow,
};

/// The time after which a routed call fails with `REQUEST_TIMED_OUT`.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// A request to the current leader of a partition, on this broker or on another one.
///
/// Topics are identified by name, because the records of `__transaction_state` store only names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RoutedCall {
    /// Ends a producer's transaction in one partition. The call succeeds when the marker is committed. In
    /// `__consumer_offsets`, the group coordinator must also have applied the marker.
    ///
    /// The answer is [`RoutedAnswer::Data`] with a `MarkerSpan`, or [`RoutedAnswer::Done`] from another broker before
    /// the upgrade is finalized.
    WriteMarker {
        /// The topic of the partition.
        topic: Arc<str>,
        /// The partition that gets the marker.
        partition: i32,
        /// The producer and the outcome.
        marker: Marker,
        /// The producer's previous marker in the partition. The leader refuses the call while it lacks that marker and
        /// a transaction from before it is open (transactions T15).
        after: Option<LogPlace>,
    },
    /// Asks the coordinator of a transactional id whether a producer may write to a partition. The call succeeds if the
    /// partition belongs to the producer's ongoing transaction.
    Verify {
        /// The transactional id, which selects the coordinator.
        transactional_id: Arc<str>,
        /// The producer that wants to write.
        producer: Producer,
        /// With [`TransactionFlow::V2`], the coordinator first adds the partition to the transaction.
        flow: TransactionFlow,
        /// The topic of the partition.
        topic: Arc<str>,
        /// The partition that the producer wants to write to.
        partition: i32,
        /// The producer's open transaction there. The call fails with `CONCURRENT_TRANSACTIONS` if that has lost its
        /// marker.
        inherited: Option<InheritedTransaction>,
    },
    /// Asks one transaction coordinator whether it will still end a producer's transaction in a partition. The call
    /// succeeds if it will, and fails with `TRANSACTIONAL_ID_NOT_FOUND` if it will not.
    FindTransaction {
        /// The coordinator's partition of `__transaction_state`.
        coordinator: i32,
        /// The producer whose transaction is open in the partition.
        producer_id: ProducerId,
        /// The topic of the partition.
        topic: Arc<str>,
        /// The partition in which the transaction is open.
        partition: i32,
        /// The transaction. If it has lost its marker, the answer is [`RoutedAnswer::Data`] with one byte: 1 if it was
        /// committed, and 0 if it was aborted.
        inherited: Option<InheritedTransaction>,
    },
    /// Asks the coordinator of a share group to acknowledge or acquire records. The answer is [`RoutedAnswer::Data`].
    Share {
        /// The group id, which selects the coordinator.
        group: Arc<str>,
        /// The request, in the coordinator's own format.
        body: Bytes,
    },
    /// Gives a group's coordinator the offsets that the group has at the source of an adoption (rule E10). The answer
    /// is [`RoutedAnswer::Data`].
    Import {
        /// The group id, which selects the coordinator.
        group: Arc<str>,
        /// The offsets, in the coordinator's own format.
        body: Bytes,
    },
    /// Asks one group coordinator for the imports that it holds (rule E10). The answer is [`RoutedAnswer::Data`].
    ListImports {
        /// The coordinator's partition of `__consumer_offsets`.
        coordinator: i32,
        /// The epoch of the metadata before the caller has read the source.
        epoch: u64,
    },
    /// Asks one group coordinator whether all members have lost their positions in the topics that an undo has replaced
    /// (rule B26). If so, the answer is an empty [`RoutedAnswer::Data`].
    Fence {
        /// The coordinator's partition of `__consumer_offsets`.
        coordinator: i32,
        /// An epoch of the metadata that has the new topic.
        epoch: u64,
        /// Whether the coordinator removes the remaining members without waiting for their heartbeats.
        is_forced: bool,
    },
    /// Asks the leader of a partition for its high watermark. The answer is [`RoutedAnswer::Data`] with an `int64`.
    /// After release 0.1.3, the log start offset follows.
    HighWatermark(TopicPartition),
    /// Takes a step of a restore point (tiered storage B19). The body and the [`RoutedAnswer::Data`] have the format of
    /// `millrace_tier::point`.
    Point(TopicPartition, Bytes),
    /// Has the leader of a partition compose dead letters, or append them (queues Q1). The body and the
    /// [`RoutedAnswer::Data`] have the group coordinator's own format.
    DeadLetters(TopicPartition, Bytes),
    /// Gives the coordinator of this partition of `__transaction_state` ids of an adoption's source (rule E17). The
    /// answer is [`RoutedAnswer::Data`] with one byte for each id.
    ImportTransactions(TopicPartition, Bytes),
}

/// The answer to a [`RoutedCall`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RoutedAnswer {
    /// The call has succeeded.
    Done,
    /// The call has succeeded with this result, which is in the receiver's own format.
    Data(Bytes),
    /// A marker's partition does not exist in the cluster's latest metadata, so it needs no marker. A broker whose
    /// metadata is merely behind never gives this answer.
    TopicDeleted,
    /// The receiver has refused the call, or the call was lost. A lost call may still have taken effect.
    ///
    /// The code is the receiver's, or one of these: `NOT_LEADER_OR_FOLLOWER` or `COORDINATOR_NOT_AVAILABLE` if no
    /// leader is known, `NETWORK_EXCEPTION` if the session with the leader ended, and `REQUEST_TIMED_OUT`.
    Failed(ErrorCode),
}

impl RoutedCall {
    /// Returns the answer for the case that the receiver is unknown or has moved.
    #[must_use]
    pub const fn without_receiver(&self) -> RoutedAnswer {
        RoutedAnswer::Failed(match self {
            Self::WriteMarker { .. } | Self::HighWatermark(_) | Self::Point(..) | Self::DeadLetters(..) => {
                ErrorCode::NotLeaderOrFollower
            }
            Self::Verify { .. }
            | Self::FindTransaction { .. }
            | Self::Share { .. }
            | Self::Import { .. }
            | Self::ImportTransactions(..)
            | Self::Fence { .. }
            | Self::ListImports { .. } => ErrorCode::CoordinatorNotAvailable,
        })
    }
}

impl From<ErrorCode> for RoutedAnswer {
    fn from(code: ErrorCode) -> Self {
        if code == ErrorCode::None { Self::Done } else { Self::Failed(code) }
    }
}
