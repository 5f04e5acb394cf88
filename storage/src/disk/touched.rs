//! Bounds the mapped bytes that the process has touched.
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
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};

/// The bytes that one page of a page table covers.
const CHUNK: usize = 2 << 20;
/// A file that is read in one pass releases its mapping when all mappings have this many chunks together.
const TOTAL: usize = (512 << 20) / CHUNK;
/// It also does so when it has this many itself.
const OWN: usize = (64 << 20) / CHUNK;
/// As [`TOTAL`], for a file whose reads go back.
const TOTAL_REREAD: usize = (2 << 30) / CHUNK;
/// The chunks that each mapping keeps in any case, so that readers at the ends of many logs do not map for each read.
const ALWAYS: usize = 2;

/// The touched chunks of all mappings.
static CHUNKS: AtomicUsize = AtomicUsize::new(0);

/// The mapped bytes that this process has touched and not released, in steps of 2 MiB.
#[must_use]
pub fn mapped_bytes() -> usize {
    CHUNKS.load(Relaxed) * CHUNK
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
    pub(super) fn is_full_for(&self, range: &Range<usize>, is_reread: bool) -> bool {
        let (total, own) = if is_reread { (TOTAL_REREAD, usize::MAX) } else { (TOTAL, OWN) };
        let most = if CHUNKS.load(Relaxed) >= total { ALWAYS } else { own };
        self.count.load(Relaxed) >= most && self.missing(range).next().is_some()
    }

    pub(super) fn add(&self, range: &Range<usize>) {
        for (word, bit) in self.missing(range) {
            word.fetch_or(bit, Relaxed);
            self.count.fetch_add(1, Relaxed);
            CHUNKS.fetch_add(1, Relaxed);
        }
    }

    pub(super) fn clear(&self) {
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
