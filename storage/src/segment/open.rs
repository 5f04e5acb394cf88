//! Limits the number of open segments: files are opened on demand, and closed when they were not used recently.

mod indexes;
mod space_ahead;

use std::collections::VecDeque;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use self::indexes::Indexes;
use self::space_ahead::Ledger;
pub(crate) use self::space_ahead::{Account, IDLE_MAX};
use super::Segment;

/// Maximum number of segments examined in one eviction pass.
const TRIM_MAX: usize = 64;

/// Limits the number of open segment files across all logs of a disk. Segments with unflushed bytes may exceed the
/// capacity. Clones share one limit.
///
/// A closed segment stays mapped as long as a reader holds bytes of it.
#[derive(Debug, Clone)]
pub struct OpenSegments {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    capacity: usize,
    /// The open segments, in the order in which they were opened. Eviction gives a recently used segment a second
    /// chance.
    open: Mutex<VecDeque<Weak<Segment>>>,
    indexes: Mutex<Indexes>,
    ahead: Ledger,
}

impl Default for OpenSegments {
    /// Room for 1024 open segments.
    fn default() -> Self {
        Self::new(1024)
    }
}

impl OpenSegments {
    /// Creates a limit of `capacity` open segments, at least 1.
    #[must_use]
    pub fn new(capacity: usize) -> Self {
        let inner = Inner {
            capacity: capacity.max(1),
            open: Mutex::default(),
            indexes: Mutex::default(),
            ahead: Ledger::default(),
        };
        Self { inner: Arc::new(inner) }
    }

    /// Limits the memory of all indexes to `bytes`.
    #[must_use]
    pub fn with_index_memory(self, bytes: usize) -> Self {
        self.inner.indexes.lock().limit = Some(bytes);
        self
    }

    /// The bytes that all logs have allocated ahead of their appends.
    #[cfg(test)]
    pub(crate) fn space_ahead(&self) -> u64 {
        self.inner.ahead.bytes()
    }

    /// Opens a log's account for its space ahead.
    pub(crate) fn account(&self) -> Account {
        self.inner.ahead.account()
    }

    /// Number of open segments.
    #[must_use]
    pub fn count(&self) -> usize {
        self.inner.open.lock().iter().filter(|weak| weak.strong_count() > 0).count()
    }

    /// The maximum number of open segments.
    #[must_use]
    pub fn capacity(&self) -> usize {
        self.inner.capacity
    }

    /// Registers the newly opened `segment`, and closes other segments if too many are open.
    pub(super) fn opened(&self, segment: &Arc<Segment>) {
        let mut open = self.inner.open.lock();
        open.push_back(Arc::downgrade(segment));
        self.trim(&mut open, Some(segment));
    }

    /// Closes segments beyond the capacity. Called when a segment has no unflushed bytes any more.
    pub(super) fn unpinned(&self) {
        self.trim(&mut self.inner.open.lock(), None);
    }

    /// Closes idle segments if too many are open. Examines a bounded number of segments, so that a call is cheap even
    /// while many cannot be closed.
    fn trim(&self, open: &mut VecDeque<Weak<Segment>>, keep: Option<&Arc<Segment>>) {
        // Clock eviction, at most two passes: the first clears the `touched` flags, the second finds untouched
        // segments.
        for _ in 0..(open.len() * 2).min(TRIM_MAX) {
            if open.len() <= self.inner.capacity {
                break;
            }
            let Some(weak) = open.pop_front() else { break };
            let Some(candidate) = weak.upgrade() else { continue };
            if keep.is_some_and(|keep| Arc::ptr_eq(&candidate, keep)) || !candidate.close_if_idle() {
                open.push_back(weak);
            }
        }
    }
}

impl Segment {
    /// Closes the file, unless it was used recently, has unflushed bytes, is being opened, or is referenced elsewhere.
    /// Returns whether it is closed.
    ///
    /// A file that is referenced elsewhere must stay in the slot, or the next use would open a second handle. Each
    /// handle caches the file's length, and truncates the file to that length after a failed allocation. That could
    /// destroy the other handle's writes. The reference count cannot grow during this check, because a new reference
    /// can only be cloned from the locked slot.
    fn close_if_idle(&self) -> bool {
        if self.touched.swap(false, Ordering::Relaxed) || self.pinned.load(Ordering::Acquire) {
            return false;
        }
        let Some(mut slot) = self.slot.try_lock() else { return false };
        if slot.as_ref().is_some_and(|file| Arc::strong_count(file) > 1) {
            return false;
        }
        slot.take();
        true
    }
}
