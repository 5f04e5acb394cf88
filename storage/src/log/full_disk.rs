//! The ways in which a log frees space on a full disk, beyond the removal of whole sealed segments (rule H6).
//!
//! The disk counts as full for two seconds after records were refused, and also while less than 1 MiB is left for
//! records. During that time, each log frees space more eagerly than usual (H6):
//!
//! - The files of deleted segments are removed without the usual delay. The space of a file that a reader still has
//!   open is freed only when the reader closes it.
//! - `retention.bytes` raises the log start offset into the first segment, instead of deleting only whole segments. So
//!   does `retention.ms`, provided that this segment's index is in memory.
//! - The first segment is *shrunk*: a swap writes it again from the log start offset on.
//! - A compacted log rolls its active segment, so that it can be compacted. Compaction begins as soon as 5% of the log
//!   is dirty. `min.compaction.lag.ms` still holds.
//! - A tiered log rolls its active segment if local retention could free that segment after its upload. It also removes
//!   the uploaded segment that straddles the limit `local.retention.bytes`, which it would normally keep. If an upload
//!   fails and the log is not compacted, it applies retention before it uploads again, since the remote store may be on
//!   the same full disk.
//!
//! A log rolls or rewrites a segment for space only if that gains at least 32 KiB, and at least a 16th of the bytes
//! that it reads or writes.
//!
//! The simulator's brokers have no reserve. The tests of `storage` and `core/replica` run the rules of the full disk on
//! the simulated disk.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use millrace_types::{Now, Offset, TierSettings, Timestamp};

use super::Log;
use super::retention::newest;
use crate::compaction::{Shrink, is_worth};
use crate::config::CompactionConfig;
use crate::flusher::StorageJob;
use crate::segment::Segment;

/// The log start offset for which the first segment was last shrunk, or -1 if that has failed. The job shares it while
/// it runs.
pub(super) type Shrinking = Option<Arc<AtomicI64>>;

impl Log {
    /// See [`Reserve::is_disk_full`](crate::Reserve::is_disk_full).
    #[must_use]
    pub fn is_disk_full(&self) -> bool {
        self.home.is_disk_full()
    }

    /// Whether the disk is full, and this log takes a part of it. Its maintenance should then run every second.
    #[must_use]
    pub fn may_make_room(&self) -> bool {
        self.is_disk_full() && (self.size_bytes() > 0 || self.removal.next_due().is_some())
    }

    /// Whether the active segment should be sealed and uploaded, because local retention would then free it.
    #[must_use]
    pub fn rolls_for_upload(&self, settings: &TierSettings, now: Timestamp) -> bool {
        if !self.is_disk_full() || settings.keeps_all_local || !is_worth(self.active.used(), 0) {
            return false;
        }
        u64::try_from(settings.local_retention_bytes).is_ok_and(|most| self.active.used() > most)
            || (0..now.saturating_sub(newest(&self.active))).contains(&settings.local_retention_ms)
    }

    /// Whether the active segment should be sealed, because compaction could then free a good part of the log.
    pub(super) fn rolls_to_make_room(&self, config: &CompactionConfig, now: Timestamp) -> bool {
        let is_old = || config.min_lag_ms == 0 || now.saturating_sub(newest(&self.active)) >= config.min_lag_ms;
        self.is_disk_full() && is_worth(self.active.used(), self.size_bytes()) && is_old()
    }

    /// Returns the offset inside `first` up to which retention may delete, if that frees enough. The segment has
    /// `surplus` bytes too many. If that needs its index, a job loads it for the next call.
    pub(super) fn start_inside(
        &self,
        first: &Arc<Segment>,
        surplus: u64,
        now: Timestamp,
        jobs: &mut Vec<StorageJob>,
    ) -> Option<Offset> {
        let content = first.content().read();
        let Some(index) = content.index() else {
            let is_useful = is_worth(surplus, content.used()) && !self.is_shrinking();
            if is_useful && self.home.fits_swap(content.used().saturating_sub(surplus)) {
                let first = first.clone();
                jobs.push(StorageJob::background("load an index", move || drop(first.load_index())));
            }
            return None;
        };
        let has_times = self.config.retention_ms >= 0 && !content.is_estimated();
        let expired = has_times.then(|| index.before_timestamp(now.saturating_sub(self.config.retention_ms), 0));
        let entries = expired.filter(|entry| entry.max_before >= 0).into_iter().chain([index.floor_position(surplus)]);
        let entry = entries.max_by_key(|entry| entry.position)?;
        is_worth(entry.position.into(), content.used()).then(|| content.base() + i64::from(entry.relative))
    }

    /// Returns the job that frees the deleted front of the first segment. An active segment is sealed for that.
    pub(super) fn shrink(&mut self, now: Now) -> Option<StorageJob> {
        let first = self.published.segments.load().first()?.clone();
        let start = self.log_start();
        let is_done = self.shrinking.as_ref().is_some_and(|done| done.load(Ordering::Relaxed) == start);
        let is_whole = self.local_start() == start && self.published.quarantined().is_empty();
        if is_done || self.is_shrinking() || !is_whole || !(first.base() + 1..first.next()).contains(&start) {
            return None;
        }
        if !first.is_sealed() {
            let deleted = first.position_of(start);
            if !is_worth(deleted, first.used()) || !self.home.fits_swap(first.used() - deleted) {
                return None;
            }
            self.seal(now);
        }
        // A swap of compaction may have replaced the segment meanwhile. The first step notices that.
        let swap = self.begin_swap(start..first.next())?;
        let mut rest = Some(Shrink::new(self.home.clone(), self.view(), first, start, swap));
        let done = Arc::clone(self.shrinking.insert(Arc::new(AtomicI64::new(start))));
        let home = self.home.clone();
        let turn = self.ahead.snapshot_turn();
        Some(StorageJob::removal("shrink a segment", move || {
            turn.finish_seals(&home);
            let stepped = rest.take().map_or(Ok(None), Shrink::step);
            rest = stepped.inspect_err(|()| done.store(-1, Ordering::Relaxed)).ok().flatten();
            rest.is_some()
        }))
    }

    fn is_shrinking(&self) -> bool {
        self.shrinking.as_ref().is_some_and(|done| Arc::strong_count(done) > 1)
    }
}
