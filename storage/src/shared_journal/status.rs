//! The journal's limit, counts and failures, for logs, storage threads and metrics.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use millrace_types::TopicPartition;

use super::{Inner, SharedJournal};
use crate::write_behind::WriteBuffers;

impl SharedJournal {
    /// The most bytes that one entry takes; 0 if the journal takes none.
    #[must_use]
    pub fn max_entry(&self) -> usize {
        self.0
            .as_ref()
            .filter(|inner| inner.options.max_bytes > 0)
            .map_or(0, |inner| inner.max_entry.load(Ordering::Relaxed))
    }

    pub(crate) fn set_max_entry(&self, bytes: usize) {
        if let Some(inner) = &self.0 {
            inner.max_entry.store(bytes, Ordering::Relaxed);
        }
    }

    pub(crate) fn buffers(&self) -> Option<&WriteBuffers> {
        self.0.as_ref().map(|inner| &inner.buffers)
    }

    /// The memory of the write buffers, and of readers' copies of them.
    #[must_use]
    pub fn buffered_bytes(&self) -> usize {
        self.buffers().map_or(0, WriteBuffers::used)
    }

    /// The bytes of all entries so far, and the number of checkpoints.
    #[must_use]
    pub fn counts(&self) -> (u64, u64) {
        let count =
            |inner: &Arc<Inner>| (inner.bytes.load(Ordering::Relaxed), inner.checkpoints.load(Ordering::Relaxed));
        self.0.as_ref().map_or((0, 0), count)
    }

    /// The logs whose files could not be written back. They take no more writes until the next start, or until their
    /// replay has found space.
    #[must_use]
    pub fn failed(&self) -> Vec<TopicPartition> {
        let Some(inner) = &self.0 else { return Vec::new() };
        let mut logs: BTreeSet<_> = inner.unfinished.lock().iter().flat_map(|file| file.logs.clone()).collect();
        logs.extend(inner.held.lock().failed.keys());
        logs.into_iter().collect()
    }
}
