//! Reads segments for their upload, and verifies every batch (rule B3).

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use millrace_protocol::BatchHeader;
use millrace_types::Offset;
use thiserror::Error;

use super::{Log, SnapshotJob};
use crate::aborted::AbortedTransaction;
use crate::error::LogError;
use crate::segment::{Segment, Walk};
use crate::view::{LogView, PublishedLog, ReadError, Slice};

/// A range of the records of one segment. Its methods may block on disk I/O.
#[derive(Debug)]
pub struct Export {
    /// The offsets.
    pub offsets: Range<Offset>,
    published: Arc<PublishedLog>,
    segment: Arc<Segment>,
    snapshot: SnapshotJob,
}

/// Why records cannot be exported.
#[derive(Debug, Error)]
pub enum ExportError {
    /// A batch has a wrong checksum, offset or epoch.
    #[error("the batch at offset {0} is corrupt")]
    Corrupt(Offset),
    /// The segment was deleted or compacted, or its pages do not stay in memory. Another attempt may succeed.
    #[error("the segment has changed while it was read")]
    Changed,
    /// A read has failed.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The producer snapshot is unavailable.
    #[error(transparent)]
    Snapshot(#[from] LogError),
}

impl Log {
    /// The end of the records that never change: they are committed and flushed, and so are their markers.
    #[must_use]
    pub fn final_end(&self) -> Offset {
        self.view().last_stable_offset().min(self.flush.decided())
    }

    /// Returns the records at `offsets`, by segment. They lie below the [final end](Self::final_end), and `offsets` ends
    /// between two batches.
    pub fn exports(&self, offsets: Range<Offset>) -> impl Iterator<Item = Export> + '_ {
        let segments = self.published.segments.load_full();
        let first = segments.partition_point(|segment| segment.base() <= offsets.start).saturating_sub(1);
        (first..segments.len()).map_while(move |at| {
            let segment = segments.get(at).filter(|segment| segment.base() < offsets.end)?.clone();
            let end = segment.next().min(offsets.end);
            Some(Export {
                offsets: offsets.start.max(segment.base())..end,
                published: self.published.clone(),
                snapshot: self.snapshot_at(end),
                segment,
            })
        })
    }
}

impl Export {
    /// The size of the whole segment.
    #[must_use]
    pub fn size(&self) -> u64 {
        self.segment.used()
    }

    /// Returns the batches from the one that holds `from`: up to `max_bytes`, and at least one. `visit` sees each.
    ///
    /// # Errors
    /// See [`ExportError`].
    pub fn read(
        &self,
        from: Offset,
        max_bytes: usize,
        mut visit: impl FnMut(&BatchHeader, &[u8]),
    ) -> Result<Slice, ExportError> {
        let view = self.view();
        let slice = match view.read_blocking(from, self.offsets.end, max_bytes) {
            Ok(Slice { cold: Some(_), .. }) | Err(ReadError::OutOfRange { .. }) => return Err(ExportError::Changed),
            Err(ReadError::Quarantined { .. }) => return Err(ExportError::Corrupt(from)),
            read => read?,
        };
        let first = BatchHeader::parse(&slice.bytes).map_err(|_| ExportError::Corrupt(from))?;
        let may_overlap = from == self.offsets.start && (from <= view.log_start() || first.records == 0);
        if first.base_offset != from && !may_overlap {
            return Err(ExportError::Corrupt(from));
        }
        for walked in Walk::new(&slice.bytes) {
            visit(&walked.header, &slice.bytes[walked.position..walked.end()]);
        }
        Ok(slice)
    }

    /// The aborted transactions that overlap `offsets`.
    ///
    /// # Errors
    /// See [`ExportError`].
    pub fn aborted(&self, offsets: Range<Offset>) -> Result<Vec<AbortedTransaction>, ExportError> {
        Ok(self.view().load_aborted(offsets).map_err(ReadError::from)?)
    }

    /// The producer snapshot at the end.
    ///
    /// # Errors
    /// See [`ExportError`].
    pub fn snapshot(&self) -> Result<Bytes, ExportError> {
        Ok(self.snapshot.read()?)
    }

    /// Whether the segment is still in the log. If not, earlier results may be of other segments.
    #[must_use]
    pub fn is_current(&self) -> bool {
        self.published.holds(std::slice::from_ref(&self.segment))
    }

    fn view(&self) -> LogView {
        LogView::new(self.published.clone())
    }
}
