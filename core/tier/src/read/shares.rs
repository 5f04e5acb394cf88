//! Divides the cache and the calls among the consumers, so that a slow or wide one holds up no other (rule B12).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use millrace_types::Instant;

use super::part::CachePermit;

/// A consumer has a share for this long after its last read.
const ACTIVE: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
struct Consumer {
    read_at: Instant,
    /// The size of the blocks that its responses hold.
    held: Arc<AtomicUsize>,
}

/// The part of the cache that one consumer has.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Usage {
    /// The size of its downloads in flight, and of its blocks that cannot be evicted.
    pub(super) bytes: usize,
    pub(super) calls: usize,
}

/// The consumers that have read lately.
#[derive(Debug, Default)]
pub(super) struct CacheShares(BTreeMap<u64, Consumer>);

impl CacheShares {
    pub(super) fn note_read(&mut self, consumer: u64, now: Instant) {
        self.0.entry(consumer).or_default().read_at = now;
    }

    /// Counts `size` bytes against `consumer` until the result is dropped.
    pub(super) fn hold(&mut self, consumer: u64, size: usize) -> CachePermit {
        CachePermit::take(&self.0.entry(consumer).or_default().held, size)
    }

    pub(super) fn held(&self, consumer: u64) -> usize {
        self.0.get(&consumer).map_or(0, |one| one.held.load(Relaxed))
    }

    /// One consumer's part of `all`. A further part stays free for the next consumer, since nothing can be taken back
    /// from a response.
    pub(super) fn part_of(&self, all: usize) -> usize {
        all / (self.0.len().max(1) + 1)
    }

    pub(super) fn sweep(&mut self, now: Instant) {
        self.0.retain(|_, one| now.since(one.read_at) < ACTIVE || one.held.load(Relaxed) > 0);
    }
}
