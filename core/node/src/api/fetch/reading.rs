//! The result of reading one partition for a fetch.

use bytes::Bytes;
use millrace_replica::PartitionView;
use millrace_storage::{AbortedTransaction, WarmJob};
use millrace_types::{BrokerId, ErrorCode, LeaderEpoch, Offset, Timestamp, TopicPartition};

/// The bytes of one aborted transaction in a response.
const ABORTED_BYTES: usize = 17;

/// A partition of a fetch, and what its last read has found.
#[derive(Debug)]
pub(super) struct Reading {
    /// `None` if the topic is unknown, or closed to the client.
    pub(super) partition: Option<TopicPartition>,
    pub(super) found: PartitionRead,
}

/// The ways in which the read of a partition can end.
///
/// `seen` is the high watermark at the time of the read. A waiting fetch wakes when the high watermark passes it.
#[derive(Debug)]
pub(super) enum PartitionRead {
    /// The log was read. There may be no records in the result.
    Records(Records),
    /// The records are in the remote store, and have not arrived yet.
    Downloading { bounds: Bounds, has_failed: bool },
    /// The partition cannot be read now, but that may pass during the wait. An immediate error would only make the
    /// client retry at once.
    Wait { seen: Offset, on_timeout: ErrorCode },
    /// The consumer should read from the replica on another broker (KIP-392).
    Redirect { bounds: Bounds, to: BrokerId },
    /// The consumer's position diverges from this log (KIP-320).
    Diverged { bounds: Bounds, last_shared: EpochEnd },
    /// The client must act on this error. `known_epoch` is the leader epoch that it has sent.
    Failed { error: ErrorCode, seen: Offset, known_epoch: LeaderEpoch },
}

/// The batches from the fetch offset on.
#[derive(Debug)]
pub(super) struct Records {
    pub(super) bounds: Bounds,
    pub(super) batches: Bytes,
    /// The number of offsets that `batches` cover, from the fetch offset on.
    pub(super) offsets: i64,
    /// For a `read_committed` consumer: the aborted transactions that have records in `batches`.
    pub(super) aborted: Vec<AbortedTransaction>,
    pub(super) rest: Rest,
    /// The job that loads the batches, if they are not in the page cache. `batches` is empty in that case.
    pub(super) cold: Option<WarmJob>,
}

/// The part of the log that follows the batches of a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Rest {
    /// The fetch offset itself is at the readable end of the log.
    CaughtUp,
    /// The batches reach that end.
    Nothing,
    /// The consumer is behind: a size limit has ended the read, or it has not read the newest segment.
    More,
    /// The consumer may get the next batch at this time.
    Withheld(Timestamp),
}

/// The offsets that a response reports for a partition. Each is -1 if it is unknown.
#[derive(Debug, Clone, Copy)]
pub(super) struct Bounds {
    pub(super) log_start: Offset,
    pub(super) last_stable: Offset,
    pub(super) high_watermark: Offset,
}

/// A leader epoch, and the offset after its last record.
#[derive(Debug, Clone, Copy)]
pub(super) struct EpochEnd {
    pub(super) epoch: LeaderEpoch,
    pub(super) end: Offset,
}

impl Reading {
    /// The result for a partition whose replica was not reached.
    pub(super) fn refused(partition: Option<TopicPartition>, error: ErrorCode) -> Self {
        Self { partition, found: PartitionRead::failed(error, -1, -1) }
    }
}

impl Bounds {
    const UNKNOWN: Self = Self { log_start: -1, last_stable: -1, high_watermark: -1 };

    pub(super) fn of(view: &PartitionView) -> Self {
        Self {
            high_watermark: view.log.high_watermark(),
            last_stable: view.log.known_last_stable_offset().unwrap_or(-1),
            log_start: view.log.log_start(),
        }
    }
}

impl Records {
    pub(super) const fn none(bounds: Bounds, rest: Rest) -> Self {
        Self { bounds, batches: Bytes::new(), offsets: 0, aborted: Vec::new(), rest, cold: None }
    }

    /// The bytes that count against the response's limit. Thousands of aborted transactions can overlap one small
    /// batch, so they count too.
    pub(super) fn size(&self) -> usize {
        self.batches.len() + ABORTED_BYTES * self.aborted.len()
    }
}

impl PartitionRead {
    /// The result of a read that has met `error`. A storage error is worth a wait, since a repair may end it.
    pub(super) fn failed(error: ErrorCode, seen: Offset, known_epoch: LeaderEpoch) -> Self {
        debug_assert_ne!(error, ErrorCode::None);
        match error {
            ErrorCode::KafkaStorageError => Self::Wait { seen, on_timeout: error },
            _ => Self::Failed { error, seen, known_epoch },
        }
    }

    /// The error that a response would report now.
    pub(super) const fn error(&self) -> ErrorCode {
        match self {
            Self::Wait { on_timeout: error, .. } | Self::Failed { error, .. } => *error,
            Self::Downloading { has_failed: true, .. } => ErrorCode::KafkaStorageError,
            Self::Records(_) | Self::Downloading { .. } | Self::Redirect { .. } | Self::Diverged { .. } => {
                ErrorCode::None
            }
        }
    }

    /// The offsets that a response would report now.
    pub(super) const fn bounds(&self) -> Bounds {
        match self {
            Self::Records(Records { bounds, .. })
            | Self::Downloading { bounds, .. }
            | Self::Redirect { bounds, .. }
            | Self::Diverged { bounds, .. } => *bounds,
            Self::Wait { .. } | Self::Failed { .. } => Bounds::UNKNOWN,
        }
    }

    /// The high watermark and the log start offset whose change may change this result.
    pub(super) const fn watched(&self) -> (Offset, Option<Offset>) {
        match self {
            Self::Wait { seen, .. } | Self::Failed { seen, .. } => (*seen, None),
            _ => (self.bounds().high_watermark, Some(self.bounds().log_start)),
        }
    }

    pub(super) const fn records(&self) -> Option<&Records> {
        if let Self::Records(records) = self { Some(records) } else { None }
    }

    /// The bytes of the batches.
    pub(super) fn bytes(&self) -> usize {
        self.records().map_or(0, |records| records.batches.len())
    }

    /// Whether the consumer must act, so that waiting would gain nothing.
    pub(super) const fn is_final(&self) -> bool {
        matches!(self, Self::Redirect { .. } | Self::Diverged { .. } | Self::Failed { .. })
    }

    /// Whether a response would tell the consumer more than the partition's offsets.
    pub(super) fn has_news(&self) -> bool {
        self.bytes() > 0 || self.is_final() || self.error() != ErrorCode::None
    }

    pub(super) const fn is_caught_up(&self) -> bool {
        matches!(self, Self::Records(Records { rest: Rest::CaughtUp, .. }))
    }

    /// Whether the log has records for the consumer that this result lacks.
    pub(super) const fn is_behind(&self) -> bool {
        matches!(self, Self::Records(Records { rest: Rest::More, .. }) | Self::Downloading { .. })
    }

    pub(super) const fn is_cold(&self) -> bool {
        matches!(self, Self::Records(Records { cold: Some(_), .. }))
    }

    pub(super) const fn is_downloading(&self) -> bool {
        matches!(self, Self::Downloading { .. })
    }

    /// The time from which the consumer may get a batch that was withheld.
    pub(super) const fn withheld_until(&self) -> Option<Timestamp> {
        match self {
            Self::Records(Records { rest: Rest::Withheld(until), .. }) => Some(*until),
            _ => None,
        }
    }
}
