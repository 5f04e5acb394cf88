//! Calls to a partition's replica: the caller, the operation, and the answer.

use std::time::Duration;

use bytes::Bytes;
use millrace_protocol::ValidBatches;
use millrace_protocol::conditional::{Query, Refusal};
use millrace_storage::{AppendError, ProducerSummary};
use millrace_tier::point::{ManifestRequest, PointAnswer};
use millrace_types::{ErrorCode, Instant, LeaderEpoch, Marker, MarkerSpan, Offset, Timestamp, VerificationToken};

/// Identifies a connection within the broker process. The broker's internal clients also get an id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnectionId(pub u64);

/// The component that makes a call and receives the answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Caller {
    /// The state machine that serves a client connection.
    Connection(ConnectionId),
    /// The coordinator that keeps its state in this partition of `__consumer_offsets`.
    GroupCoordinator(i32),
    /// The coordinator that keeps its state in this partition of `__transaction_state`.
    TransactionCoordinator(i32),
    /// The metadata core.
    Metadata,
    /// The state machine that passes on the calls of other brokers.
    Calls,
    /// The questions of leaders for the unfinished jobs of queues.
    Queues,
    /// The search for transactions that no coordinator will end.
    Hanging,
}

/// The address for an answer: the caller, and the token that the caller uses to look up its pending request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReplyTo {
    /// The component that made the call.
    pub caller: Caller,
    /// Chosen by the caller to match the answer to its call.
    pub token: u64,
}

/// The acks that a producer has requested.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Acks {
    /// acks=0: the client expects no response at all.
    None,
    /// acks=1: answer once the leader's own log has the records, flushed if the topic requires that.
    Leader,
    /// acks=all (-1): answer once the high watermark has passed the records.
    All,
}

/// A range of the source's log, for a mirror (rules E2, E3).
#[derive(Debug)]
pub struct SourceBatches {
    /// The epoch that the replica must lead. Otherwise the copy fails with `NOT_LEADER_OR_FOLLOWER`.
    pub leader_epoch: LeaderEpoch,
    /// The offset at which the log must end. Otherwise the copy fails with `OFFSET_OUT_OF_RANGE`.
    pub at: Offset,
    /// Whole batches in rising order from `at` on, or none. The caller has verified their checksums.
    pub batches: Bytes,
    /// The end of the range. Fillers take the offsets that no batch has.
    pub upto: Offset,
    /// The source's log start offset.
    pub source_start: Offset,
    /// The time at which the copy fails with `REQUEST_TIMED_OUT`.
    pub deadline: Instant,
}

/// The operations of a partition's replica.
#[derive(Debug)]
pub enum PartitionOp {
    /// Append producer batches; answered when `acks` is met or `deadline` has passed.
    Produce {
        /// Batches whose checksum and format the connection has checked.
        batches: ValidBatches,
        /// Lets a batch begin a transaction; other batches need no token. It comes from
        /// [`PartitionView::verification_token`](crate::PartitionView::verification_token), before the coordinator
        /// confirmed the transaction.
        token: Option<VerificationToken>,
        /// The offset that the first record must get. If the log ends elsewhere, the produce fails with
        /// `OFFSET_OUT_OF_RANGE`. A writer that has read the log up to here thereby knows that it has missed nothing.
        at: Option<Offset>,
        /// Selects the replicas that must have the batches before the produce is acknowledged.
        acks: Acks,
        /// The time at which the produce fails with `REQUEST_TIMED_OUT`.
        deadline: Instant,
    },
    /// Append batches of the source to a mirror. Answered like a produce with acks=all. After a failure the log may have
    /// the first batches. A partition that is no mirror answers `POLICY_VIOLATION`.
    Copy(Box<SourceBatches>),
    /// End a producer's transaction. Answered with [`PartitionAnswer::MarkerCommitted`] once the high watermark has
    /// passed the marker. A fenced marker gets [`PartitionAnswer::Refused`].
    WriteMarker {
        /// The marker.
        marker: Marker,
        /// With a token, the marker is refused if the producer has written to the partition since the token was taken.
        token: Option<VerificationToken>,
        /// The time at which the request fails with `REQUEST_TIMED_OUT`. The marker may still be committed.
        deadline: Instant,
    },
    /// Read keys of a topic with conditional appends. Answered with [`PartitionAnswer::Page`].
    ReadKeys {
        /// The keys.
        query: Query,
        /// The time until which the request waits for an election or for the key index.
        deadline: Instant,
    },
    /// List the producers that the log knows (`DescribeProducers`).
    DescribeProducers,
    /// Answer once with [`PartitionAnswer::Advanced`], when the high watermark exceeds `beyond`, or the leader or the
    /// log start offset changes. The watch stays registered until it is answered or cancelled.
    Watch {
        /// The high watermark that the caller has seen.
        beyond: Offset,
        /// The log start offset that the caller has seen, if it reports that. The offset may rise while the watch is
        /// on its way.
        log_start: Option<Offset>,
    },
    /// Move the log start offset up (`DeleteRecords`); `-1` means to the high watermark.
    DeleteRecords {
        /// The first offset to keep.
        before: Offset,
        /// The time at which the request times out.
        deadline: Instant,
    },
    /// Tell the end of the log, for a restore point or before a coordinator's read. Answered with
    /// [`PartitionAnswer::Point`] once that end is committed and a majority has confirmed the leader.
    Measure,
    /// Prove that the leader has no successor. Answered like [`PartitionOp::Measure`], but waits for no commit.
    Confirm,
    /// Append no records of clients until the [`PartitionOp::Cut`]. Answered at once with [`PartitionAnswer::Point`].
    Hold {
        /// Identifies the attempt to take a restore point.
        stamp: u64,
        /// The time after which the hold ends by itself. The replica allows two seconds at most.
        limit: Duration,
    },
    /// End the hold with this stamp. Answered like [`PartitionOp::Measure`] if this leader has appended no records of
    /// clients since the hold began, and otherwise with [`PointAnswer::Overtaken`]. A repeat gets the same extent.
    Cut(u64),
    /// Upload the records of a restore point, and keep their manifest. Answered at once with [`PartitionAnswer::Point`].
    Anchor(Box<ManifestRequest>),
    /// Statistics about the replica: sizes, producers.
    Describe,
}

/// The state that a replica must be in to take a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Needs {
    Nothing,
    /// It has neither stopped nor failed.
    OpenReplica,
    /// It leads. The call waits if it may do so soon.
    Leader,
    /// As `Leader`, and no earlier call waits.
    LeaderInOrder,
    /// As `Leader`, and clients may write to the partition.
    Writer,
    /// It leads now, and has room for another measurement.
    Measurement,
}

impl PartitionOp {
    pub(crate) const fn needs(&self) -> Needs {
        match self {
            Self::Produce { .. } | Self::WriteMarker { .. } | Self::DeleteRecords { .. } => Needs::Writer,
            Self::Copy(_) => Needs::LeaderInOrder,
            Self::ReadKeys { .. } => Needs::Leader,
            Self::Measure | Self::Confirm | Self::Hold { .. } | Self::Cut(_) => Needs::Measurement,
            Self::Watch { .. } | Self::DescribeProducers => Needs::OpenReplica,
            // The uploader of a leader takes an anchor until the replica has stopped.
            Self::Anchor(_) | Self::Describe => Needs::Nothing,
        }
    }

    /// The bytes that the call holds while it waits.
    pub(crate) fn size(&self) -> usize {
        match self {
            Self::Produce { batches, .. } => batches.memory(),
            Self::Copy(copy) => copy.batches.len(),
            Self::ReadKeys { query, .. } => query.from.len() + query.prefix.as_ref().map_or(0, |prefix| prefix.len()),
            Self::Watch { .. }
            | Self::DeleteRecords { .. }
            | Self::WriteMarker { .. }
            | Self::Measure
            | Self::Confirm
            | Self::Hold { .. }
            | Self::Cut(_)
            | Self::Anchor(_)
            | Self::Describe
            | Self::DescribeProducers => 0,
        }
    }

    /// The time at which the call stops waiting.
    pub(crate) fn deadline(&self) -> Instant {
        match self {
            Self::Produce { deadline, .. }
            | Self::WriteMarker { deadline, .. }
            | Self::ReadKeys { deadline, .. }
            | Self::DeleteRecords { deadline, .. } => *deadline,
            Self::Copy(copy) => copy.deadline,
            Self::Watch { .. }
            | Self::Measure
            | Self::Confirm
            | Self::Hold { .. }
            | Self::Cut(_)
            | Self::Anchor(_)
            | Self::Describe
            | Self::DescribeProducers => Instant::NEVER,
        }
    }
}

/// The answer to a [`PartitionOp`].
#[derive(Debug)]
pub enum PartitionAnswer {
    /// The batches are in the log, as durable as requested.
    Produced {
        /// Offset of the first record.
        base_offset: Offset,
        /// The append timestamp assigned by the broker, or `-1` if the topic uses `CreateTime`.
        log_append_time: Timestamp,
        /// The partition's log start offset.
        log_start: Offset,
    },
    /// The marker is committed.
    MarkerCommitted {
        /// The marker's offset, or `None` if an earlier call had appended it.
        offset: Option<Offset>,
        /// The extent of the transaction.
        span: Box<MarkerSpan>,
    },
    /// The producers that the log knows, in the order of their ids.
    Producers(Vec<ProducerSummary>),
    /// The batches were refused. None of them is in the log, unless the error code says otherwise.
    Refused {
        /// The reason.
        error: AppendError,
        /// The partition's log start offset.
        log_start: Offset,
    },
    /// An encoded [`Page`](millrace_protocol::conditional::Page).
    Page(Bytes),
    /// The result of a step of a restore point.
    Point(Box<PointAnswer>),
    /// A topic with conditional appends has refused a batch or a read.
    Declined(Refusal),
    /// The high watermark has passed the watched offset, or the leader or the log start offset has changed.
    Advanced,
    /// The log start offset after a `DeleteRecords`.
    Deleted {
        /// The new log start offset, which the Kafka protocol calls the low watermark.
        low_watermark: Offset,
    },
    /// Statistics about the replica.
    Described(ReplicaDescription),
    /// The operation failed.
    Failed(ErrorCode),
}

/// Statistics about one replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicaDescription {
    /// The total size of the record batches in the log, excluding preallocated space.
    pub size_bytes: u64,
    /// The current leader epoch.
    pub leader_epoch: LeaderEpoch,
    /// The log end offset.
    pub log_end: Offset,
}
