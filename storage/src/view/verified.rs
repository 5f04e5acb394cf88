//! The one way from the bytes of a segment to a reader (rule W8).
//!
//! A segment returns [`Unverified`] bytes, and [`LogView::verified`] turns them into a [`Slice`]. It tells the log's
//! owner of each corrupt batch, so no reader has to.
//!
//! At a corrupt batch, the readers act as follows (`storage/src/view/tests/readers.rs` tests them):
//!
//! - A coordinator of groups, share groups or transactions stops loading its partition until the repair. Requests get
//!   COORDINATOR_NOT_AVAILABLE, and the FindCoordinator response names the corrupt offsets.
//! - Share fetches, searches by time, uploads and their producer snapshots wait at that batch, or fail. So do the
//!   readers above the log, which `docs/design/damage.md` lists.
//! - Compaction ends its pass there, so a corrupt record never replaces an older value of its key.
//! - An index that is rebuilt gives the batch the greatest timestamp of its segment, so no search by time skips it.
//! - Copies to `set-aside/` take the bytes unchanged, with their checksums.
//! - The producer state at a start or a truncation comes from batch headers. Markers, and batches that break their
//!   producer's sequence, are verified.

use std::fmt;
use std::ops::Range;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, OnceLock};

use millrace_mutation::mutation;
use millrace_types::Offset;

use super::{LogView, ReadError, Slice};
use crate::disk::DiskError;
use crate::segment::{Segment, verified_prefix};

/// Batches that may be corrupt.
#[derive(Debug)]
pub struct Unverified {
    pub(super) slice: Slice,
    /// Whether the bytes are known to have stayed in memory since their append or their last verification.
    pub(super) is_cached: bool,
    /// The segment that wants to know if the bytes are intact, and the generation of their read.
    pub(super) source: Option<(Arc<Segment>, u64)>,
}

impl Unverified {
    /// Takes the batches as they are. Only a checker that looks for corruption itself has a reason to.
    #[must_use]
    pub fn trust(self) -> Slice {
        self.slice
    }
}

/// The bytes that a read does not verify again, since their append or an earlier read has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Trust {
    /// For the broker's own readers, which turn the bytes into state or into new batches.
    Nothing,
    /// For consumers, which get the batches with their checksums.
    CachedPages,
}

/// The offset at which a reader has met corruption that the log does not know of.
pub(super) struct Suspect {
    /// -1 for none.
    offset: AtomicI64,
    wake: OnceLock<Box<dyn Fn() + Send + Sync>>,
}

impl Suspect {
    pub(super) const fn none() -> Self {
        Self { offset: AtomicI64::new(-1), wake: OnceLock::new() }
    }
}

impl fmt::Debug for Suspect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.offset.fmt(f)
    }
}

impl LogView {
    /// Has the reader's thread call `wake` when there is a new result for [`LogView::take_suspect`]. The owner of an
    /// idle log would not look for minutes. Only the first call counts.
    pub fn on_suspect(&self, wake: impl Fn() + Send + Sync + 'static) {
        self.published.suspect.wake.get_or_init(|| Box::new(wake));
    }

    /// Takes the offset at which a reader has last met corruption that the log does not know of.
    #[must_use]
    pub fn take_suspect(&self) -> Option<Offset> {
        let suspect = &self.published.suspect.offset;
        (suspect.load(Ordering::Relaxed) >= 0).then(|| suspect.swap(-1, Ordering::AcqRel))
    }

    /// The lowest range of offsets that is known to be corrupt.
    #[must_use]
    pub fn corrupt_offsets(&self) -> Option<Range<Offset>> {
        let gap = self.published.corruption.load_full().map(|found| found.offset..found.flushed.max(found.offset + 1));
        self.quarantined().into_iter().chain(gap).min_by_key(|range| range.start)
    }

    /// Verifies the batches at `offsets`, and returns the offset at which that fails. This may block on disk I/O.
    pub(crate) fn first_unreadable(&self, offsets: Range<Offset>) -> Option<Offset> {
        const READ_BYTES: usize = 1 << 20;
        let mut from = offsets.start;
        while from < offsets.end {
            match self.read_blocking(from, offsets.end, READ_BYTES) {
                Ok(slice) if slice.next > from => from = slice.next,
                // A filler may reach beyond the end.
                Ok(slice) if slice.cold.is_none() => break,
                _ => return Some(from),
            }
        }
        None
    }

    /// Ends the result of a read at `from` before its first corrupt batch. If that leaves none, the read fails.
    #[mutation(TrustReadBytes => read.map(Unverified::trust))]
    pub(super) fn verified(
        &self,
        from: Offset,
        read: Result<Unverified, ReadError>,
        trust: Trust,
    ) -> Result<Slice, ReadError> {
        let Unverified { slice, is_cached, source } = read.map_err(|error| self.reported(from, error))?;
        if is_cached && trust == Trust::CachedPages {
            return Ok(slice);
        }
        let (len, next) = verified_prefix(&slice.bytes, slice.first, &self.published.epochs);
        if len == slice.bytes.len() {
            source.inspect(|(segment, generation)| segment.note_verified(*generation, slice.first..next));
            return Ok(slice);
        }
        let error = self.corrupt_at(next.max(from));
        if len == 0 { Err(error) } else { Ok(Slice { bytes: slice.bytes.slice(..len), next, ..slice }) }
    }

    /// Reports a failed read at `from`, if it may be due to corruption.
    fn reported(&self, from: Offset, error: ReadError) -> ReadError {
        use DiskError::{Io, NotFound, OutOfRange};
        let is_suspect = match &error {
            ReadError::Storage(cause @ (NotFound { .. } | OutOfRange { .. } | Io { .. })) => !cause.is_shortage(),
            other => matches!(other, ReadError::Quarantined { .. }),
        };
        if is_suspect {
            self.corrupt_at(from);
        }
        error
    }

    /// Reports the corrupt batch at `offset` unless it is known, and returns the error for its reader.
    pub(crate) fn corrupt_at(&self, offset: Offset) -> ReadError {
        if let Err(known) = self.published.readable(offset, offset + 1) {
            return ReadError::Quarantined { from: known.start, to: known.end };
        }
        if self.published.suspect.offset.swap(offset, Ordering::AcqRel) < 0 {
            self.wake_owner();
        }
        ReadError::Quarantined { from: offset, to: offset + 1 }
    }

    /// Makes the log's owner look at the log.
    pub(super) fn wake_owner(&self) {
        if let Some(wake) = self.published.suspect.wake.get() {
            wake();
        }
    }
}
