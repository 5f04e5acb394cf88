//! The share of the broker's memory that the key indexes of all its replicas have.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use millrace_metadata::config::DEFAULT_KEY_BYTES;

/// Counts the key indexes of a broker. A leader refuses new keys at the bound. A follower must take its leader's.
#[derive(Debug)]
pub struct KeyMemory {
    bound: u64,
    used: AtomicU64,
}

impl KeyMemory {
    /// Room for `bound` bytes.
    #[must_use]
    pub const fn new(bound: u64) -> Self {
        Self { bound, used: AtomicU64::new(0) }
    }

    /// The bytes that the indexes may have together.
    #[must_use]
    pub const fn bound(&self) -> u64 {
        self.bound
    }
}

/// One index's part of the [`KeyMemory`], until it is dropped.
#[derive(Debug)]
pub(super) struct MemoryGuard {
    all: Arc<KeyMemory>,
    bytes: u64,
}

impl MemoryGuard {
    pub(super) const fn new(all: Arc<KeyMemory>) -> Self {
        Self { all, bytes: 0 }
    }

    pub(super) fn set(&mut self, bytes: u64) {
        if bytes != self.bytes {
            self.all.used.fetch_add(bytes.wrapping_sub(std::mem::replace(&mut self.bytes, bytes)), Ordering::Relaxed);
        }
    }

    /// The size to which an index with the limit `max_bytes` may grow now. An operator who has raised that limit has
    /// decided on the memory.
    pub(super) fn most(&self, max_bytes: u64) -> u64 {
        let others = self.all.used.load(Ordering::Relaxed).saturating_sub(self.bytes);
        if max_bytes > DEFAULT_KEY_BYTES { max_bytes } else { self.all.bound.saturating_sub(others) }
    }
}

impl Drop for MemoryGuard {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn indexes_share_one_bound_unless_their_limit_is_raised() {
        let all = Arc::new(KeyMemory::new(100));
        let [mut first, mut second] = [(); 2].map(|()| MemoryGuard::new(Arc::clone(&all)));
        first.set(90);
        first.set(70);
        second.set(10);
        assert_eq!((first.most(DEFAULT_KEY_BYTES), second.most(1_000), second.most(1 << 30)), (90, 30, 1 << 30));
        drop(first);
        assert_eq!(second.most(1_000), 100);
    }
}
