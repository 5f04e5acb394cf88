//! The one budget for the space that all logs of a disk have allocated ahead of their appends.
//!
//! A log asks for as much as it has recently written, and gets at most a quarter of the budget that is left. So the
//! steps get smaller when more logs are busy, and none of them is left with nothing.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The budget is at most this part of the space that is free or allocated ahead.
const PART: u64 = 8;
/// The most bytes of the budget, apart from those that idle logs may keep.
const MOST: u64 = 4 << 30;
/// An idle log keeps at most about this many bytes ahead.
pub(crate) const IDLE_MAX: u64 = 1 << 20;

/// The bytes that all logs have allocated ahead.
#[derive(Debug, Default, Clone)]
pub(super) struct Ledger(Arc<AtomicU64>);

impl Ledger {
    pub(super) fn bytes(&self) -> u64 {
        self.0.load(Relaxed)
    }

    pub(super) fn account(&self) -> Account {
        Account { ledger: self.clone(), active: AtomicU64::new(0), spare: AtomicU64::new(0) }
    }
}

/// The space ahead of one log. It counts against the budget until this is dropped.
#[derive(Debug)]
pub(crate) struct Account {
    ledger: Ledger,
    /// The unused end of the active segment's file.
    active: AtomicU64,
    /// The file for the next segment.
    spare: AtomicU64,
}

impl Account {
    pub(crate) fn active(&self) -> u64 {
        self.active.load(Relaxed)
    }

    pub(crate) fn set_active(&self, bytes: u64) {
        self.set(&self.active, bytes);
    }

    pub(crate) fn set_spare(&self, bytes: u64) {
        self.set(&self.spare, bytes);
    }

    fn set(&self, part: &AtomicU64, bytes: u64) {
        // The sum rises first, so that it is never below its parts.
        self.ledger.0.fetch_add(bytes, Relaxed);
        self.ledger.0.fetch_sub(part.swap(bytes, Relaxed), Relaxed);
    }

    fn budget(&self, free: u64) -> u64 {
        let logs = Arc::strong_count(&self.ledger.0) as u64;
        (free.saturating_add(self.ledger.bytes()) / PART).min(MOST + logs * IDLE_MAX)
    }

    /// The most bytes by which the active segment may grow ahead, if the disk has `free` bytes.
    pub(crate) fn most_growth(&self, free: u64) -> u64 {
        self.budget(free).saturating_sub(self.ledger.bytes()) / 4
    }

    /// The most bytes of a file for the next segment. These files leave half of the budget to the active segments.
    pub(crate) fn most_spare(&self, free: u64) -> u64 {
        (self.budget(free) / 2).saturating_sub(self.ledger.bytes()) / 2
    }
}

impl Drop for Account {
    fn drop(&mut self) {
        self.set_active(0);
        self.set_spare(0);
    }
}
