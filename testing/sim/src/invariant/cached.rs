//! Invariant I44: the bytes that a broker has requested for remote reads and not dropped yet stay within
//! `remote.cache.bytes` (tiered storage B12).
//!
//! Beside the cache's own account, the checker counts each downloaded buffer until its last reference is dropped.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use millrace_tier::ReadStats;

use super::violation;
use crate::observed::Violation;

/// Checks the cache's own account, which includes manifests and calls in flight.
///
/// # Errors
/// It has been above the bound.
pub fn check_peak(stats: &ReadStats) -> Result<(), Violation> {
    if stats.peak <= stats.capacity { Ok(()) } else { violation("cached", format!("the cache has {stats:?}")) }
}

/// The downloaded bytes of one process.
#[derive(Debug, Default)]
pub struct Cached(Arc<AtomicU64>);

struct Counted(Bytes, Arc<AtomicU64>);

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.1.fetch_sub(self.0.len() as u64, Ordering::Relaxed);
    }
}

impl Cached {
    /// Counts `bytes`, which leave the store now.
    ///
    /// # Errors
    /// The process has more than `bound` bytes with them.
    pub fn count(&self, bytes: &mut Bytes, bound: u64) -> Result<(), String> {
        let held = self.0.fetch_add(bytes.len() as u64, Ordering::Relaxed) + bytes.len() as u64;
        *bytes = Bytes::from_owner(Counted(bytes.clone(), Arc::clone(&self.0)));
        if held <= bound { Ok(()) } else { Err(format!("it holds {held} downloaded bytes, but its bound is {bound}")) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_buffer_counts_until_its_last_slice_is_dropped() {
        let cached = Cached::default();
        let download = || {
            let mut bytes = Bytes::from_static(b"block");
            cached.count(&mut bytes, 9).map(|()| bytes.slice(..1))
        };
        let slice = download();
        assert!(slice.is_ok() && download().is_err());
        drop(slice);
        assert!(download().is_ok());
    }
}
