//! The end of a segment that is replaced by a swap, and the beginning of the segments that replace it.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::{Content, Segment, SegmentDirectory};
use crate::disk::{DiskError, FileRef};

impl Segment {
    /// Creates a sealed segment whose files have just replaced those of the segments `replaced`.
    pub(crate) fn succeeding(home: &SegmentDirectory, content: Content, replaced: &[Arc<Self>]) -> Arc<Self> {
        let used = content.used();
        let opened_at = replaced.iter().map(|old| old.opened_at()).max().unwrap_or(0);
        let segment = Self::new(home, content, used, true, opened_at);
        segment.set_sealed(true);
        segment.map_aborted();
        let revision = replaced.iter().map(|old| old.revision()).max().unwrap_or(0) + 1;
        segment.revision.store(revision, Ordering::Relaxed);
        segment
    }

    /// Distinguishes this segment from the earlier ones with the same base offset. A file position is valid only in
    /// the revision that it was taken from.
    pub(crate) fn revision(&self) -> u64 {
        self.revision.load(Ordering::Relaxed)
    }

    /// Opens and maps the whole file, so that reads no longer depend on its name. Returns `None` if the file is
    /// missing. The file stays open while the result lives.
    pub(crate) fn map_whole(self: &Arc<Self>) -> Result<Option<FileRef>, DiskError> {
        let file = match self.file() {
            Err(error) if error.is_not_found() => return Ok(None),
            file => file?,
        };
        *self.whole.lock() = file.read(0, usize::try_from(file.len()).unwrap_or(usize::MAX))?;
        Ok(Some(file))
    }

    /// Detaches the segment from its file names, which are about to belong to another segment. Readers that still hold
    /// the segment keep its open file, and pending jobs that would write its files become no-ops.
    pub(crate) fn retire(&self) {
        self.pinned.store(true, Ordering::Release);
        self.end_life();
        let _indexing = self.indexing.lock();
        self.created.store(false, Ordering::Release);
    }
}
