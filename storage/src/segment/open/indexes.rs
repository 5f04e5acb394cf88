//! Limits the memory of all indexes. The densest one is halved first, so a log's part follows the bytes that it stores.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use millrace_protocol::BatchHeader;

use crate::index::Index;
use crate::segment::{Content, Segment};

/// An index of up to so many bytes is a part of its replica's memory.
const SMALL: usize = 1 << 10;

/// The larger indexes. A segment is named by its address.
#[derive(Debug, Default)]
pub(super) struct Indexes {
    pub(super) limit: Option<usize>,
    bytes: usize,
    /// Each segment's bytes of batches for one byte of its index.
    spacings: BTreeMap<usize, u64>,
    by_spacing: BTreeMap<(u64, usize), (Weak<Segment>, usize)>,
}

impl Indexes {
    fn remove(&mut self, segment: &Segment) {
        let address = std::ptr::from_ref(segment).addr();
        let counted = self.spacings.remove(&address).and_then(|spacing| self.by_spacing.remove(&(spacing, address)));
        self.bytes -= counted.map_or(0, |(_, bytes)| bytes);
    }

    /// Counts the index in the `content` of `segment`. Returns the segment whose index must shrink.
    fn count(&mut self, segment: &Arc<Segment>, content: &Content) -> Option<Arc<Segment>> {
        let limit = self.limit?;
        self.remove(segment);
        if let Some(bytes) = content.index().map(Index::memory).filter(|bytes| *bytes > SMALL) {
            let spacing = content.used() / bytes as u64;
            let address = Arc::as_ptr(segment).addr();
            self.spacings.insert(address, spacing);
            self.by_spacing.insert((spacing, address), (Arc::downgrade(segment), bytes));
            self.bytes += bytes;
        }
        if self.bytes <= limit {
            return None;
        }
        let (densest, _) = self.by_spacing.values().next()?;
        densest.upgrade()
    }
}

impl Segment {
    /// Updates the summary and the index for a batch at the end of the segment.
    pub(crate) fn add_batch(self: &Arc<Self>, header: &BatchHeader) {
        let shape = |content: &Content| content.index().map(|index| (index.memory(), index.thinned));
        let mut content = self.content.write();
        let before = shape(&content);
        content.add(header);
        if shape(&content) != before {
            drop(content);
            self.count_index();
        }
    }

    /// Counts the index, and makes room for it. The caller must not hold the lock of the content.
    pub(crate) fn count_index(self: &Arc<Self>) {
        let indexes = &self.pool.inner.indexes;
        let own = self.content.read();
        let mut densest = indexes.lock().count(self, &own);
        drop(own);
        while let Some(segment) = densest.take() {
            // The holder of this lock may wait for the disk. The next call makes the room then.
            let Some(mut content) = segment.content.try_write() else { return };
            if let Some(index) = content.index_mut()
                && index.memory() > SMALL
            {
                index.halve();
            }
            densest = indexes.lock().count(&segment, &content);
        }
    }

    pub(in crate::segment) fn uncount_index(&self) {
        self.pool.inner.indexes.lock().remove(self);
    }
}

impl Drop for Segment {
    fn drop(&mut self) {
        self.uncount_index();
    }
}
