//! The results of reads of a log.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use millrace_types::{ErrorCode, Offset, Timestamp};
use thiserror::Error;

use super::LogView;
use crate::corruption::Corruption;
use crate::disk::DiskError;
use crate::flusher::StorageJob;
use crate::segment::{Pages, ReadRange, Segment};

/// Whole, intact record batches of one segment.
#[derive(Debug, Default)]
pub struct Slice {
    /// The batches, without a copy.
    pub bytes: Bytes,
    /// Base offset of the first batch; it may lie below the requested offset.
    pub first: Offset,
    /// The offset after the last batch.
    pub next: Offset,
    /// Whether the batches come from a segment other than the last one.
    pub is_older: bool,
    /// Set when the range is not in memory. Then `bytes` is empty: run the job on a storage thread, then read again.
    pub cold: Option<WarmJob>,
}

/// A job that loads the pages needed by a read or a search into memory. It may block on disk I/O.
#[derive(Debug)]
pub struct WarmJob(Warm);

#[derive(Debug)]
enum Warm {
    Batches { segment: Arc<Segment>, range: ReadRange },
    PastEmpty { view: LogView, range: ReadRange },
    Aborted { segment: Arc<Segment>, offsets: Range<Offset> },
    Search { view: LogView, wanted: TimeQuery, upto: Offset },
}

/// The record that a search by time looks for.
#[derive(Debug, Clone, Copy)]
pub(super) enum TimeQuery {
    /// The first record with this timestamp or a later one.
    From(Timestamp),
    /// The first record with the greatest timestamp.
    Greatest,
}

impl WarmJob {
    pub(crate) const fn new(segment: Arc<Segment>, range: ReadRange) -> Self {
        Self(Warm::Batches { segment, range })
    }

    pub(super) const fn past_empty(view: LogView, range: ReadRange) -> Self {
        Self(Warm::PastEmpty { view, range })
    }

    pub(super) const fn aborted(segment: Arc<Segment>, offsets: Range<Offset>) -> Self {
        Self(Warm::Aborted { segment, offsets })
    }

    pub(super) const fn search(view: LogView, wanted: TimeQuery, upto: Offset) -> Self {
        Self(Warm::Search { view, wanted, upto })
    }

    /// Returns a job that loads the pages behind those of a long read, for a consumer that catches up.
    #[must_use]
    pub fn read_ahead(&self) -> Option<StorageJob> {
        let Warm::Batches { segment, range } = &self.0 else { return None };
        let positions = segment.ahead_of(*range)?;
        let segment = Arc::clone(segment);
        Some(StorageJob::optional("read ahead", move || segment.warm_ahead(positions)))
    }

    /// Loads the pages. A failure is returned by the read or search that follows.
    pub fn run(self) {
        match self.0 {
            Warm::Batches { segment, range } => segment.warm(range),
            Warm::PastEmpty { view, range } => view.warm_past_empty(range),
            Warm::Aborted { segment, offsets } => segment.warm_aborted(offsets),
            // Drop the result: the caller's retry finds the record again, or returns the error stored in the segment.
            Warm::Search { view, wanted, upto } => drop(view.search(wanted, upto, Pages::ReadIn)),
        }
    }
}

/// Why a read failed.
#[derive(Debug, Clone, Error)]
#[non_exhaustive]
pub enum ReadError {
    /// The offset is below the log start offset or above the log end offset.
    #[error("the offset is outside [{start}, {end}]")]
    OutOfRange {
        /// The log start offset.
        start: Offset,
        /// The log end offset.
        end: Offset,
    },
    /// The offset is in the log, but below the local start.
    #[error("the offset is only in the remote store")]
    Remote,
    /// The disk failed.
    #[error(transparent)]
    Storage(#[from] DiskError),
    /// The offset is in a corrupt range that is waiting for repair from another replica.
    #[error("offsets {from} to {} are corrupt and wait for their repair", to.saturating_sub(1))]
    Quarantined {
        /// First offset that cannot be read.
        from: Offset,
        /// The first offset after the quarantined range.
        to: Offset,
    },
    /// The offset lies at or above corruption that recovery has found.
    #[error("{0}")]
    Corrupt(Box<Corruption>),
}

impl ReadError {
    /// The error code for clients.
    #[must_use]
    pub const fn error_code(&self) -> ErrorCode {
        match self {
            Self::OutOfRange { .. } => ErrorCode::OffsetOutOfRange,
            Self::Remote | Self::Storage(_) | Self::Quarantined { .. } | Self::Corrupt(_) => {
                ErrorCode::KafkaStorageError
            }
        }
    }
}
