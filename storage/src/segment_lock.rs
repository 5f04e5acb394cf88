//! Decides who may replace or drop a sealed segment.
//!
//! | change | by | needs |
//! | --- | --- | --- |
//! | drop the oldest segments: retention, local retention | the log's owner | [`SegmentLock::drop_below`] |
//! | drop or reopen the newest: a truncation | the log's owner | [`SegmentLock::revoke`], [`SegmentLock::take_back`] |
//! | replace segments by others: compaction, a rebuild | a storage thread | a [`Permit`] |
//! | replace a file by one with the same batches: a repair | a storage thread | a [`Lease`] |
//!
//! The owner always wins: the work of a storage thread that began before a conflicting change is thrown away.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use millrace_mutation::mutation;
use millrace_types::Offset;
use parking_lot::{Mutex, MutexGuard};

use crate::disk::DiskError;
use crate::poison::Poison;
use crate::segment::{Content, Segment, SegmentDirectory};
use crate::view::{PublishedLog, Segments};

#[derive(Debug, Default)]
struct Shared {
    /// Held while a swap is committed, and while the owner removes segments from the log.
    changing: Mutex<()>,
    /// Counts truncations and committed swaps.
    generation: AtomicU64,
    last_id: AtomicU64,
}

/// The owner's hold on the segments of a log. Dropping it revokes all permits, since the directory may be reused then.
#[derive(Debug, Default)]
pub(crate) struct SegmentLock(Arc<Shared>);

impl SegmentLock {
    /// Returns a permit to replace segments of the log as it is now.
    pub(crate) fn permit(&self, home: &SegmentDirectory, published: &Arc<PublishedLog>, poison: &Poison) -> Permit {
        let shared = self.0.clone();
        let generation = self.0.generation.load(Ordering::Acquire);
        Permit { shared, generation, home: home.clone(), published: published.clone(), poison: poison.clone() }
    }

    /// Revokes all permits. If a swap is being committed right now, waits for it.
    pub(crate) fn revoke(&self) {
        let _changing = self.0.changing.lock();
        self.0.generation.fetch_add(1, Ordering::AcqRel);
    }

    /// Returns the right to repair `segment`.
    pub(crate) fn lease(segment: &Arc<Segment>) -> Lease {
        Lease { segment: segment.clone(), life: segment.life() }
    }

    /// Ends the leases of `segment`. If its file is being replaced right now, waits for that.
    pub(crate) fn take_back(segment: &Segment) {
        segment.end_life();
    }

    /// Takes the sealed segments that lie entirely below `start` out of the log, and returns them.
    pub(crate) fn drop_below(&self, published: &PublishedLog, poison: &Poison, start: Offset) -> Segments {
        // A swap gives the name of its first old segment to a file that also holds later offsets. Removing that
        // name would lose them, so wait until the list of segments shows the outcome.
        let Some(_held) = self.0.changing.try_lock() else { return Vec::new() };
        if poison.is_set() {
            return Vec::new();
        }
        let segments = published.segments.load_full();
        let below = segments.iter().take(segments.len() - 1).take_while(|segment| segment.next() <= start).count();
        let (dropped, kept) = segments.split_at(below);
        if below > 0 {
            published.set_segments(kept.to_vec());
        }
        dropped.to_vec()
    }
}

impl Drop for SegmentLock {
    fn drop(&mut self) {
        self.revoke();
    }
}

/// The right to replace segments of a log. It lasts until the log is truncated or another permit is used.
#[derive(Debug, Clone)]
pub(crate) struct Permit {
    shared: Arc<Shared>,
    generation: u64,
    home: SegmentDirectory,
    pub(crate) published: Arc<PublishedLog>,
    pub(crate) poison: Poison,
}

impl Permit {
    pub(crate) const fn home(&self) -> &SegmentDirectory {
        &self.home
    }

    /// Whether the log has changed since the permit was issued. Using it could then bring removed records back.
    #[mutation(SwapTooLate => false)]
    pub(crate) fn is_revoked(&self) -> bool {
        self.shared.generation.load(Ordering::Acquire) != self.generation || self.poison.is_set()
    }

    /// Keeps the permit valid after one swap was committed with a clone of it.
    pub(crate) const fn renew(&mut self) {
        self.generation += 1;
    }

    pub(crate) fn next_id(&self) -> u64 {
        self.shared.last_id.fetch_add(1, Ordering::Relaxed)
    }

    pub(crate) fn hold(&self) -> MutexGuard<'_, ()> {
        self.shared.changing.lock()
    }

    /// Revokes this permit and all others. The caller has called [`Permit::hold`].
    pub(crate) fn spend(&self) {
        self.shared.generation.fetch_add(1, Ordering::AcqRel);
    }
}

/// The right to replace the file of one segment. It lasts until that segment is truncated, swapped or removed.
#[derive(Debug)]
pub(crate) struct Lease {
    segment: Arc<Segment>,
    life: u64,
}

impl Lease {
    #[mutation(RepairTooLate => self.segment.life())]
    fn life(&self) -> u64 {
        self.life
    }

    pub(crate) fn is_over(&self) -> bool {
        self.segment.life() != self.life()
    }

    /// See [`Segment::replace_file`].
    pub(crate) fn replace_file(&self, by: &Path, new: Option<Content>) -> Result<Result<bool, DiskError>, DiskError> {
        self.segment.replace_file(by, self.life(), new)
    }
}
