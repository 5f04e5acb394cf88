//! Counts the records that clients write to a replica and read from it.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

/// Counts the traffic of one direction.
///
/// It has a cache line of its own, since the threads that read the rest of the view must not be slowed by its writes.
#[derive(Debug, Default)]
#[repr(align(64))]
pub struct TrafficCounter {
    bytes: AtomicU64,
    records: AtomicU64,
}

impl TrafficCounter {
    /// Counts batches of this size with this number of records.
    pub fn add(&self, bytes: usize, records: i64) {
        self.bytes.fetch_add(bytes as u64, Relaxed);
        self.records.fetch_add(u64::try_from(records).unwrap_or(0), Relaxed);
    }

    /// Returns the bytes and the records since the last call. The caller keeps the sums, which so outlive the replica.
    pub fn take(&self) -> [u64; 2] {
        [self.bytes.swap(0, Relaxed), self.records.swap(0, Relaxed)]
    }
}
