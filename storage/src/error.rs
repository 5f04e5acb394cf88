//! Errors of logs.

use millrace_protocol::BatchError;
use millrace_types::{ErrorCode, LeaderEpoch, Offset, ProducerId};
use thiserror::Error;

use crate::corruption::Corruption;
use crate::disk::DiskError;

/// Why an append was refused. None of its records is in the log.
#[derive(Debug, Clone, Error)]
#[non_exhaustive]
pub enum AppendError {
    /// The batch is malformed.
    #[error(transparent)]
    Batch(#[from] BatchError),
    /// The producer's sequence leaves a gap.
    #[error("producer {producer_id} sent sequence {sequence} in epoch {epoch}, expected {expected}")]
    OutOfOrderSequence {
        /// The producer.
        producer_id: ProducerId,
        /// The epoch of the batch.
        epoch: i16,
        /// The batch's first sequence.
        sequence: i32,
        /// The expected sequence.
        expected: i32,
    },
    /// The log does not know the producer.
    #[error("producer {0} is unknown")]
    UnknownProducerId(ProducerId),
    /// The producer was fenced by a later epoch.
    #[error("producer {producer_id} was fenced: its epoch {epoch} is older than {current}")]
    InvalidProducerEpoch {
        /// The producer.
        producer_id: ProducerId,
        /// The epoch of the batch.
        epoch: i16,
        /// The latest epoch.
        current: i16,
    },
    /// The batch is a duplicate, too old for its offsets to be known.
    #[error("producer {producer_id} repeats sequence {sequence}, whose offset is no longer known")]
    DuplicateSequence {
        /// The producer.
        producer_id: ProducerId,
        /// The batch's first sequence.
        sequence: i32,
    },
    /// The producer has an open transaction, but sent a batch that is not part of it.
    #[error("producer {0} has an open transaction and sent a batch outside of it")]
    InvalidTransactionState(ProducerId),
    /// The batch would begin a transaction, but this log has no marker for one of the producer's earlier epochs.
    #[error("a transaction of an earlier epoch of producer {0} is still open in this partition")]
    EarlierTransactionOpen(ProducerId),
    /// The batch would begin a transaction, but the coordinator's confirmation is missing or out of date.
    #[error("the transaction of producer {0} has changed while it was verified; send the batch again")]
    Unverified(ProducerId),
    /// The batch follows an unacknowledged one, and the log has no batch of its producer.
    #[error("an earlier batch of producer {0} is not in the partition; send both again")]
    Overtaking(ProducerId),
    /// The log has lost its producers, and the batch may repeat an uploaded one.
    #[error("the partition has lost the state of producer {0}, and may have this batch already")]
    LostProducer(ProducerId),
    /// The batch would begin a transaction, but the partition has reached its limit of open ones.
    #[error("the partition has {0} open transactions already")]
    TooManyTransactions(usize),
    /// The producer is new to the partition, and the broker has no room for its state, for this reason.
    #[error("the partition takes no new producer until idle ones expire, so reuse your producers: {0}")]
    TooManyProducers(Box<str>),
    /// The log's owner refuses the batch by a rule of its topic. The text has the reason and the remedy.
    #[error("{0}")]
    Policy(Box<str>),
    /// The marker comes from a former coordinator.
    #[error("the marker of producer {producer_id} has coordinator epoch {epoch}, which is older than {current}")]
    CoordinatorFenced {
        /// The producer.
        producer_id: ProducerId,
        /// The coordinator epoch of the marker.
        epoch: i32,
        /// The coordinator epoch of the producer's latest marker.
        current: i32,
    },
    /// The batch is larger than a segment.
    #[error("a batch of {size} bytes does not fit into a segment of {limit}")]
    RecordListTooLarge {
        /// Bytes of the batch.
        size: u64,
        /// Bytes of a segment.
        limit: u64,
    },
    /// The epoch of the append is older than the log's latest.
    #[error("leader epoch {epoch} is older than the log's {current}")]
    FencedEpoch {
        /// The epoch of the append.
        epoch: LeaderEpoch,
        /// The log's latest leader epoch.
        current: LeaderEpoch,
    },
    /// The replicated batches do not continue the log.
    #[error("the batch begins at offset {offset}, the log ends at {log_end}")]
    NotContiguous {
        /// The batch's base offset.
        offset: Offset,
        /// The log end offset.
        log_end: Offset,
    },
    /// The disk is full. The log is unchanged and takes appends again once there is space.
    #[error("no space: {0}")]
    Full(DiskError),
    /// The write failed. The log takes no more writes.
    #[error("{0}")]
    Storage(DiskError),
    /// The log is poisoned, and takes no more writes.
    #[error("an earlier write or flush failed: {0}")]
    Poisoned(DiskError),
    /// Recovery found bad bytes where flushed records were.
    #[error("{0}")]
    Corrupt(Box<Corruption>),
}

impl AppendError {
    /// The error code for clients.
    #[must_use]
    pub const fn error_code(&self) -> ErrorCode {
        match self {
            Self::Batch(error) => error.error_code(),
            Self::OutOfOrderSequence { .. } => ErrorCode::OutOfOrderSequenceNumber,
            Self::UnknownProducerId(_) => ErrorCode::UnknownProducerId,
            Self::InvalidProducerEpoch { .. } => ErrorCode::InvalidProducerEpoch,
            Self::DuplicateSequence { .. } => ErrorCode::DuplicateSequenceNumber,
            Self::InvalidTransactionState(_) => ErrorCode::InvalidTxnState,
            // The producer has done nothing wrong, and its abort also ends the earlier transaction.
            Self::EarlierTransactionOpen(_) => ErrorCode::TransactionAbortable,
            // After an error about the sequence or the producer id, clients send the batch again in a new epoch.
            Self::LostProducer(_) => ErrorCode::UnknownServerError,
            // Every client retries this code, and knows that nothing was appended.
            Self::Unverified(_) | Self::Overtaking(_) | Self::TooManyTransactions(_) | Self::TooManyProducers(_) => {
                ErrorCode::NotEnoughReplicas
            }
            Self::Policy(_) => ErrorCode::PolicyViolation,
            Self::CoordinatorFenced { .. } => ErrorCode::TransactionCoordinatorFenced,
            Self::RecordListTooLarge { .. } => ErrorCode::RecordListTooLarge,
            Self::FencedEpoch { .. } => ErrorCode::NotLeaderOrFollower,
            Self::NotContiguous { .. } => ErrorCode::UnknownServerError,
            Self::Full(_) | Self::Storage(_) | Self::Poisoned(_) | Self::Corrupt(_) => ErrorCode::KafkaStorageError,
        }
    }

    /// Maps a full disk to `Full`, which is temporary, and every other disk error to `Storage`.
    pub(crate) fn disk(error: DiskError) -> Self {
        if error.is_full() { Self::Full(error) } else { Self::Storage(error) }
    }
}

/// Why a log operation other than an append failed.
#[derive(Debug, Clone, Error)]
#[non_exhaustive]
pub enum LogError {
    /// The disk failed.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// The offset is outside of the allowed range.
    #[error("offset {offset} is outside [{start}, {end}]")]
    OutOfRange {
        /// The requested offset.
        offset: Offset,
        /// The lowest allowed offset.
        start: Offset,
        /// The highest allowed offset.
        end: Offset,
    },
    /// The log's files are inconsistent with each other.
    #[error("{0}")]
    Layout(String),
    /// Recovery found bad bytes where flushed records were.
    #[error("{0}")]
    Corrupt(Box<Corruption>),
}

impl LogError {
    /// The error code for clients.
    #[must_use]
    pub const fn error_code(&self) -> ErrorCode {
        match self {
            Self::OutOfRange { .. } => ErrorCode::OffsetOutOfRange,
            Self::Disk(_) | Self::Layout(_) | Self::Corrupt(_) => ErrorCode::KafkaStorageError,
        }
    }
}
