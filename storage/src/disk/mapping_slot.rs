//! Holds the mapping of an open file, and releases it when it is idle or too much of it is touched (`touched.rs`).

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use super::mmap::Mapping;

/// A read goes back if it begins this many bytes before an earlier one. The readers at a log's end are closer together.
const BACK: usize = 8 << 20;

/// The files that hold a mapping.
static HOLDERS: Mutex<Vec<Weak<MappingSlot>>> = Mutex::new(Vec::new());

/// Releases the mappings that no read has used since the previous call. This may take milliseconds for each.
pub fn release_idle_mappings() {
    let mut holders = std::mem::take(&mut *HOLDERS.lock());
    holders.retain(|slot| slot.upgrade().is_some_and(|slot| slot.keep_if_used()));
    HOLDERS.lock().append(&mut holders);
}

/// The mapping of one open file.
#[derive(Debug, Default)]
pub(super) struct MappingSlot {
    held: Mutex<Held>,
    is_used: AtomicBool,
}

#[derive(Debug, Default)]
struct Held {
    /// Keeps the mapping alive until it is released.
    owned: Option<Arc<Mapping>>,
    /// A released mapping lives on while a reader has bytes of it, and is then used again.
    latest: Weak<Mapping>,
    /// Whether the slot is in [`HOLDERS`].
    is_listed: bool,
    /// The highest position at which a read has begun, and whether one has gone back, since the file was last idle.
    furthest: usize,
    is_reread: bool,
}

impl Held {
    fn release(&mut self) {
        self.owned = None;
        if let Some(shared) = self.latest.upgrade() {
            shared.drop_pages();
            shared.touched().clear();
        }
    }
}

impl MappingSlot {
    /// Returns a mapping of at least `len` bytes, of which a read is about to touch `touched`. It calls `map` if the
    /// file has no such mapping.
    pub(super) fn get<E>(
        self: &Arc<Self>,
        len: usize,
        touched: &Range<usize>,
        map: impl FnOnce() -> Result<Arc<Mapping>, E>,
    ) -> Result<Arc<Mapping>, E> {
        self.is_used.store(true, Relaxed);
        let mut held = self.held.lock();
        held.furthest = held.furthest.max(touched.start);
        held.is_reread |= held.furthest - touched.start > BACK;
        if held.latest.upgrade().is_some_and(|mapping| mapping.touched().is_full_for(touched, held.is_reread)) {
            held.release();
        }
        let mapping = held.latest.upgrade().filter(|mapping| len <= mapping.len()).map_or_else(map, Ok)?;
        if !held.owned.as_ref().is_some_and(|owned| Arc::ptr_eq(owned, &mapping)) {
            held.owned = Some(Arc::clone(&mapping));
            held.latest = Arc::downgrade(&mapping);
        }
        if !std::mem::replace(&mut held.is_listed, true) {
            self.list();
        }
        mapping.touched().add(touched);
        Ok(mapping)
    }

    fn list(self: &Arc<Self>) {
        let mut holders = HOLDERS.lock();
        // A program that never releases idle mappings must not collect the entries of closed files.
        if holders.len() == holders.capacity() {
            holders.retain(|slot| slot.strong_count() > 0);
            let live = holders.len();
            holders.reserve(live);
        }
        holders.push(Arc::downgrade(self));
    }

    /// Releases the mapping unless it was used since the previous call. Returns whether the file still holds it.
    fn keep_if_used(&self) -> bool {
        let mut held = self.held.lock();
        held.is_listed = self.is_used.swap(false, Relaxed);
        if !held.is_listed {
            held.release();
            held.furthest = 0;
            held.is_reread = false;
        }
        held.is_listed
    }
}
