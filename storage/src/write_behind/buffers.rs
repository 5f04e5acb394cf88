//! Decides which appends get a write buffer, and knows the files that have one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};

use millrace_mutation::mutation;
use millrace_types::{Instant, Offset, TopicPartition};
use parking_lot::Mutex;

use super::BufferedFile;
use crate::disk::DiskError;

/// Appends that are more microseconds apart than this, over all logs, cost about a hundredth of a core.
const BUSY_SPACING: u64 = 500;

/// The smallest buffer is this part of the largest.
const SMALLEST_PART: usize = 16;

/// The settings of the write buffers. The default has none.
#[derive(Debug, Clone, Copy, Default)]
pub struct BufferOptions {
    /// The bytes of all buffers, and of the copies that readers hold.
    pub budget: usize,
    /// The size of a buffer while the budget is ample; a power of two.
    pub largest: usize,
    /// The number of quick appends after which the buffers are used.
    pub burst: u64,
}

impl BufferOptions {
    /// A broker's settings, for its share of the memory budget.
    #[must_use]
    pub fn within(share: usize) -> Self {
        Self { budget: share.min(256 << 20), largest: 128 << 10, burst: 1_000 }
    }
}

/// The write buffers of a disk.
#[derive(Debug, Default)]
pub(crate) struct WriteBuffers {
    options: BufferOptions,
    used: Arc<AtomicUsize>,
    /// Each append moves this time by `BUSY_SPACING`, so it runs ahead of the clock while they come faster.
    pace: AtomicU64,
    /// A file stays open while it is here. Nothing else is locked under this lock.
    files: Mutex<BTreeMap<(TopicPartition, Offset), Arc<BufferedFile>>>,
}

/// Bytes that count against the budget until they are dropped.
#[derive(Debug)]
pub(super) struct Memory {
    pub(super) bytes: Vec<u8>,
    pub(super) size: usize,
    used: Arc<AtomicUsize>,
    budget: usize,
}

impl Memory {
    fn take(size: usize, used: &Arc<AtomicUsize>, limit: usize, budget: usize) -> Option<Self> {
        used.fetch_update(Relaxed, Relaxed, |now| Some(now + size).filter(|then| *then <= limit)).ok()?;
        Some(Self { bytes: Vec::with_capacity(size), size, used: Arc::clone(used), budget })
    }

    /// Room for a reader's copy, from the same budget.
    pub(super) fn another(&self, size: usize) -> Option<Self> {
        Self::take(size, &self.used, self.budget, self.budget)
    }
}

impl AsRef<[u8]> for Memory {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Memory {
    fn drop(&mut self) {
        self.used.fetch_sub(self.size, Relaxed);
    }
}

impl WriteBuffers {
    pub(crate) fn new(options: BufferOptions) -> Self {
        Self { options, ..Self::default() }
    }

    /// The bytes that count against the budget.
    pub(crate) fn used(&self) -> usize {
        self.used.load(Relaxed)
    }

    /// Counts a small append, and returns whether it should be buffered. Threads may overwrite each other's counts.
    pub(crate) fn is_busy(&self, now: Instant) -> bool {
        let now = now.as_micros();
        let lead = self.options.burst * BUSY_SPACING;
        let pace = self.pace.load(Relaxed).max(now) + BUSY_SPACING;
        // Under load most appends only read the value, which spares the threads' caches.
        if pace <= now + 2 * lead {
            self.pace.store(pace, Relaxed);
        }
        self.options.budget > 0 && pace >= now + lead
    }

    /// Returns a buffer for `file` that takes at least three appends of `size` bytes. Half of the budget stays for readers.
    pub(super) fn lend(&self, key: (TopicPartition, Offset), file: &Arc<BufferedFile>, size: usize) -> Option<Memory> {
        let BufferOptions { budget, largest, .. } = self.options;
        let mut files = self.files.lock();
        let fair = 1_usize << (budget / 2 / (files.len() + 1)).max(1).ilog2();
        let len = Some(fair.clamp(largest / SMALLEST_PART, largest)).filter(|len| *len >= 3 * size)?;
        let memory = Memory::take(len, &self.used, budget / 2, budget)?;
        // A file that this one replaces is closed outside of the lock.
        let _earlier = files.insert(key, Arc::clone(file));
        drop(files);
        Some(memory)
    }

    /// Writes the buffers of the segments of `partition` that begin below `below` (rule F8).
    #[mutation(ReleaseWithBuffer => Ok(()))]
    pub(crate) fn release(&self, partition: TopicPartition, below: Offset) -> Result<(), DiskError> {
        let range = (partition, Offset::MIN)..(partition, below);
        let own: Vec<_> = self.files.lock().range(range).map(|(key, file)| (*key, Arc::clone(file))).collect();
        own.iter().try_for_each(|(key, file)| self.free(*key, file))
    }

    /// Writes and frees the buffers that have had no append since the last call.
    pub(crate) fn free_idle(&self) {
        let files = self.files.lock().clone();
        for (key, file) in files.iter().filter(|(_, file)| !file.take_appended()) {
            let _reported_by_the_next_flush = self.free(*key, file);
        }
    }

    fn free(&self, key: (TopicPartition, Offset), file: &Arc<BufferedFile>) -> Result<(), DiskError> {
        let forget = || {
            let mut files = self.files.lock();
            if files.get(&key).is_some_and(|known| Arc::ptr_eq(known, file)) {
                files.remove(&key);
            }
        };
        match file.write_out_and(forget) {
            // The file was removed.
            Err(error) if error.is_not_found() => forget(),
            result => result?,
        }
        Ok(())
    }
}
