//! Bounds the mapped bytes that the process has touched, and releases idle mappings.
//!
//! The kernel keeps a page table entry for each mapped page that was read, outside of the broker's memory budget, and
//! tools show those pages as the broker's memory. So a mapping counts the *chunks* that reads have touched. A file
//! releases its mapping when that has too many of them, or is idle. The next read maps the file again, and finds the
//! pages in the page cache.
//!
//! A single pass over a file gains nothing from its earlier pages. A file whose reads go back, as with several
//! consumers, saves their page faults, and so may keep more. The reading thread releases the mapping itself, so the
//! bound holds at every moment. Apart from the reads under way: `touched <= TOTAL_REREAD + mappings * ALWAYS`.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use super::mmap::Mapping;

/// The bytes that one page of a page table covers.
const CHUNK: usize = 2 << 20;
/// A file that is read in one pass releases its mapping when all mappings have this many chunks together.
const TOTAL: usize = (512 << 20) / CHUNK;
/// It also does so when it has this many itself.
const OWN: usize = (64 << 20) / CHUNK;
/// As [`TOTAL`], for a file whose reads go back.
const TOTAL_REREAD: usize = (2 << 30) / CHUNK;
/// A read goes back if it begins this many bytes before an earlier one. The readers at a log's end are closer together.
const BACK: usize = 8 << 20;
/// The chunks that each mapping keeps in any case, so that readers at the ends of many logs do not map for each read.
const ALWAYS: usize = 2;

/// The touched chunks of all mappings.
static CHUNKS: AtomicUsize = AtomicUsize::new(0);
/// The files that hold a mapping.
static HOLDERS: Mutex<Vec<Weak<MappingSlot>>> = Mutex::new(Vec::new());

/// The mapped bytes that this process has touched and not released, in steps of 2 MiB.
#[must_use]
pub fn mapped_bytes() -> usize {
    CHUNKS.load(Relaxed) * CHUNK
}

/// Releases the mappings that no read has used since the previous call. This may take milliseconds for each.
pub fn release_idle_mappings() {
    let mut holders = std::mem::take(&mut *HOLDERS.lock());
    holders.retain(|slot| slot.upgrade().is_some_and(|slot| slot.keep_if_used()));
    HOLDERS.lock().append(&mut holders);
}

/// The set of the touched chunks of one mapping.
#[derive(Debug)]
pub(super) struct Touched {
    bits: Box<[AtomicU64]>,
    count: AtomicUsize,
}

impl Touched {
    /// An empty set for a mapping of `len` bytes.
    pub(super) fn new(len: usize) -> Self {
        let bits = (0..len.div_ceil(64 * CHUNK)).map(|_| AtomicU64::new(0)).collect();
        Self { bits, count: AtomicUsize::new(0) }
    }

    /// The word and the bit of each chunk of `range` that is not in the set.
    fn missing(&self, range: &Range<usize>) -> impl Iterator<Item = (&AtomicU64, u64)> {
        let chunks = range.start / CHUNK..range.end.div_ceil(CHUNK);
        let places = chunks.filter_map(|chunk| Some((self.bits.get(chunk / 64)?, 1 << (chunk % 64))));
        places.filter(|(word, bit)| word.load(Relaxed) & bit == 0)
    }

    /// Whether the mapping must be released before a read touches `range`.
    fn is_full_for(&self, range: &Range<usize>, is_reread: bool) -> bool {
        let (total, own) = if is_reread { (TOTAL_REREAD, usize::MAX) } else { (TOTAL, OWN) };
        let most = if CHUNKS.load(Relaxed) >= total { ALWAYS } else { own };
        self.count.load(Relaxed) >= most && self.missing(range).next().is_some()
    }

    fn add(&self, range: &Range<usize>) {
        for (word, bit) in self.missing(range) {
            word.fetch_or(bit, Relaxed);
            self.count.fetch_add(1, Relaxed);
            CHUNKS.fetch_add(1, Relaxed);
        }
    }

    fn clear(&self) {
        for word in &self.bits {
            word.store(0, Relaxed);
        }
        CHUNKS.fetch_sub(self.count.swap(0, Relaxed), Relaxed);
    }
}

impl Drop for Touched {
    fn drop(&mut self) {
        self.clear();
    }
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
