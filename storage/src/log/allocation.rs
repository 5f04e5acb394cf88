//! Allocates space ahead of appends and gives it back, and starts the write-back of appended bytes early.
//!
//! An allocation locks the file while the filesystem reads its free-space data, which blocks appends. This can take a
//! second on a disk that is busy with a gigabyte of dirty pages. A fast-growing log therefore allocates the file of
//! its next segment (the spare file), and starts write-back early. The active segment grows only in small steps.
//!
//! Neither a step nor a spare file is larger than the log's recent appends, and all logs share one budget
//! (`segment/open/space_ahead.rs`). An idle log keeps only enough for a few more records.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use millrace_types::Instant;
use parking_lot::{Mutex, MutexGuard};

use super::Log;
use crate::disk::{DiskError, FileRef};
use crate::flusher::StorageJob;
use crate::segment::{Account, IDLE_MAX, SPARE, Segment, SegmentDirectory};

/// A log that fills its active segment within this time counts as fast-growing.
const SOON: Duration = Duration::from_secs(60);
/// A log without an append for this long is idle.
pub(super) const IDLE: Duration = Duration::from_secs(10);
/// After this many appended bytes, a fast-growing log asks the kernel to start writing them (early write-back). Logs that
/// flush after every append skip this.
const WRITE_BACK: u64 = 4 << 20;
/// Maximum number of bytes by which a segment file grows in one step.
pub(super) const GROWTH_MAX: u64 = 64 << 20;
/// The largest step on a filesystem that copies on write, which also gets no spare file. An allocation saves no work
/// there, and btrfs frees an extent only as a whole.
const COPIED_MAX: u64 = 1 << 20;
/// Allocations are rounded up to pages.
pub(super) const PAGE: u64 = 4096;
/// A slow log's step is this part of its active segment, so that its file has few extents.
const SLOW_PART: u64 = 64;
/// When the budget is used up, a log still gets its least step, if that is at most this part of the free space.
const ROOM_PART: u64 = 32;
/// A log reports its space ahead when that has changed by this much, since all logs share the sum.
const REPORTED: u64 = 256 << 10;

/// The state of a log's space ahead, which it shares with its jobs.
#[derive(Debug)]
pub(super) struct Room {
    account: Account,
    /// The size of the latest step. The next one is due when half of that is left.
    step: AtomicU64,
    /// Whether a step has failed. It is not retried or logged again until an append finds free space.
    is_refused: AtomicBool,
    /// Whether the log has got no spare file. It asks again after its next upkeep.
    lacks_spare: AtomicBool,
    /// Whether the removal of a spare file has failed.
    has_stray_spare: AtomicBool,
    /// Keeps a job from shrinking the active segment's file during an append. The append holds it from its space check
    /// to the end of its write.
    appending: Mutex<()>,
}

/// The size that a log wants for a step, and the size that it gets even beyond the budget.
#[derive(Debug, Clone, Copy)]
pub(super) struct Step {
    wanted: u64,
    least: u64,
}

impl Room {
    pub(super) fn new(home: &SegmentDirectory, step: u64) -> Self {
        Self {
            account: home.pool.account(),
            step: AtomicU64::new(step),
            is_refused: AtomicBool::new(false),
            lacks_spare: AtomicBool::new(false),
            has_stray_spare: AtomicBool::new(false),
            appending: Mutex::new(()),
        }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, ()> {
        self.appending.lock()
    }

    /// Enables steps again. Called when an append could allocate more than its own bytes, which shows that the disk has
    /// free space.
    pub(super) fn found(&self) {
        self.is_refused.store(false, Relaxed);
    }

    /// Returns the bytes that the active segment may grow ahead now.
    pub(super) fn take_step(&self, home: &SegmentDirectory, step: Step) -> u64 {
        let free = home.disk.space().map_or(0, |space| space.free);
        let wanted = if home.disk.is_copy_on_write() { step.wanted.min(COPIED_MAX) } else { step.wanted };
        let bytes = wanted.min(self.account.most_growth(free).max(step.least.min(free / ROOM_PART)));
        self.step.store(bytes, Relaxed);
        bytes
    }

    fn refuse(&self, error: &DiskError) {
        self.is_refused.store(true, Relaxed);
        tracing::warn!(%error, "cannot preallocate segment space; appends allocate on demand until the disk is full");
    }

    /// Allocates a spare file with one of the lengths `lens`, and returns its length.
    pub(super) fn make_spare(&self, home: &SegmentDirectory, lens: (u64, u64)) -> Option<u64> {
        let (least, most) = lens;
        let len = most.min(self.account.most_spare(home.disk.space().map_or(0, |space| space.free)));
        if len < least {
            self.lacks_spare.store(true, Relaxed);
            return None;
        }
        self.account.set_spare(len);
        let path = home.dir.join(SPARE);
        // A spare file may be left from before a truncation.
        let made = home.disk.remove_if_there(&path).and_then(|()| home.disk.create(&path, len, len));
        if let Err(error) = made {
            self.account.set_spare(0);
            self.refuse(&error);
            return None;
        }
        Some(len)
    }

    /// Shrinks the file of the active segment to `kept` bytes more than its content.
    fn shrink(&self, segment: &Arc<Segment>, kept: u64) -> Result<(), DiskError> {
        let _appending = self.lock();
        if segment.is_sealed() {
            return Ok(());
        }
        self.step.fetch_min(kept, Relaxed);
        let used = segment.used();
        match segment.shrink_file((used + kept).next_multiple_of(PAGE)) {
            // The log may have been deleted since.
            Err(error) if error.is_not_found() => {}
            len => self.account.set_active(len?.saturating_sub(used)),
        }
        Ok(())
    }

    /// Removes the unused spare file. The log's upkeep repeats that after a failure.
    pub(super) fn remove_spare(&self, home: &SegmentDirectory) -> Result<(), DiskError> {
        let removed = home.disk.remove_if_there(&home.dir.join(SPARE));
        self.has_stray_spare.store(removed.is_err(), Relaxed);
        removed
    }
}

/// A job for a storage thread. It grows the active segment's file in advance, and asks the kernel to start writing
/// appended bytes to disk.
#[derive(Debug)]
pub(super) struct Allocation {
    /// The active segment, and the step by which it grows.
    grow: Option<(Arc<Segment>, FileRef, Step)>,
    /// The file range for which the kernel should start write-back.
    write_back: Option<(FileRef, Range<u64>)>,
}

impl Allocation {
    /// Grows the segment and starts the write-back, where requested.
    pub(super) fn run(self, home: &SegmentDirectory, room: &Room) {
        if let Some((segment, file, step)) = self.grow.filter(|(segment, ..)| !segment.is_sealed()) {
            let bytes = room.take_step(home, step);
            let len = (file.len() + bytes).next_multiple_of(PAGE).min(home.cap(segment.limit()));
            if bytes < PAGE.min(step.least) {
                room.is_refused.store(true, Relaxed);
            } else if let Err(error) = file.allocate(len) {
                room.refuse(&error);
            }
            room.account.set_active(file.len().saturating_sub(segment.used()));
        }
        if let Some((file, range)) = self.write_back {
            file.write_back(range);
        }
    }
}

impl Log {
    /// Counts the unused end of the active segment's file against the budget, if it has changed by `least` bytes.
    pub(super) fn count_unused(&self, least: u64) {
        let len = if self.active.is_created() { self.active.file().map_or(0, |file| file.len()) } else { 0 };
        self.count_len(len, least);
    }

    fn count_len(&self, len: u64, least: u64) {
        let unused = len.saturating_sub(self.active.used());
        let account = &self.ahead.room.account;
        if unused.abs_diff(account.active()) >= least {
            account.set_active(unused);
        }
    }

    /// Takes the spare file out of the log's books, and returns its length.
    pub(super) fn take_spare(&mut self) -> Option<u64> {
        let len = self.ahead.spare.take()?;
        self.ahead.room.account.set_spare(0);
        Some(len)
    }

    /// The step of a slow log, which is also the space that an idle one keeps.
    fn slow_step(&self) -> u64 {
        (self.active.used() / SLOW_PART).min(IDLE_MAX).max(self.config.initial_segment_bytes)
    }

    pub(super) fn step(&self, now: Instant) -> Step {
        let wanted = self.ahead.pace.recent(now).min(GROWTH_MAX).max(self.slow_step());
        Step { wanted, least: self.config.initial_segment_bytes }
    }

    /// Whether the log has more space ahead than an idle one keeps. A file that must keep its length does not count.
    pub(super) fn is_generous(&self) -> bool {
        let kept = self.active.kept_len().saturating_sub(self.active.used());
        let unused = self.ahead.room.account.active().saturating_sub(kept);
        self.ahead.spare.is_some() || self.has_stray_spare() || unused > 2 * self.slow_step() + PAGE
    }

    /// Whether a spare file is left that the log does not use. The allocation of the next one replaces it.
    fn has_stray_spare(&self) -> bool {
        self.ahead.room.has_stray_spare.load(Relaxed) && self.ahead.spare.is_none() && !self.ahead.is_making_spare()
    }

    /// Returns the job that frees the space ahead which the log's recent appends do not justify.
    pub(super) fn give_back(&mut self, now: Instant) -> Option<StorageJob> {
        self.ahead.room.lacks_spare.store(false, Relaxed);
        let is_busy = self.ahead.pace.last().is_some_and(|last| now.since(last) < IDLE);
        let justified = if is_busy && !self.is_disk_full() { self.ahead.pace.recent(now) } else { 0 };
        let free = self.free_beyond(justified)?;
        Some(self.upkeep.space.job(now, || free().map(|()| true)))
    }

    /// Returns the work that frees the spare file and the end of the active one, if they far exceed `justified` bytes.
    pub(super) fn free_beyond(
        &mut self,
        justified: u64,
    ) -> Option<impl FnOnce() -> Result<(), DiskError> + Send + use<>> {
        // The end of a corrupt log's file has the records behind the corruption.
        if !self.is_readable() || !self.is_generous() {
            return None;
        }
        let removes_spare = self.has_stray_spare() || self.ahead.spare.is_some_and(|len| len / 4 >= justified);
        if removes_spare {
            self.take_spare();
        }
        let kept = justified.max(self.slow_step());
        let shrinks = self.ahead.room.account.active() > kept + (3 * justified).max(kept);
        let home = self.home.clone();
        let room = self.ahead.room.clone();
        let segment = self.active.clone();
        let turn = self.ahead.snapshot_turn();
        (removes_spare || shrinks).then_some(move || {
            let removed = if removes_spare { room.remove_spare(&home) } else { Ok(()) };
            // A truncation zeroes the file up to its end.
            if shrinks && let Some(_turn) = turn.take() {
                room.shrink(&segment, kept)?;
            }
            removed
        })
    }

    /// Whether the active segment will soon be full.
    fn grows_fast(&self, now: Instant) -> bool {
        let left = self.config.segment_limit().saturating_sub(self.active.used());
        self.ahead.pace.bytes_in(SOON, now) >= left
    }

    pub(super) fn allocation(&mut self) -> Option<Allocation> {
        if !self.active.is_created() {
            return None;
        }
        let allocation = Allocation { grow: self.growth(), write_back: self.write_back() };
        (allocation.grow.is_some() || allocation.write_back.is_some()).then_some(allocation)
    }

    /// The minimum and maximum length of the spare file, if one is to be allocated.
    pub(super) fn wanted_spare(&self) -> Option<(u64, u64)> {
        let now = self.ahead.pace.last()?;
        let room = &self.ahead.room;
        let may_ask = self.ahead.spare.is_none() && !room.is_refused.load(Relaxed) && !room.lacks_spare.load(Relaxed);
        if !may_ask || !self.active.is_created() || !self.grows_fast(now) || self.home.disk.is_copy_on_write() {
            return None;
        }
        let limit = self.home.cap(self.config.segment_limit());
        // The log may roll when it has filled the file, so a smaller one would make small segments.
        let least = limit.min(GROWTH_MAX);
        let recent = self.ahead.pace.recent(now);
        (recent >= least / 2).then(|| (least, recent.next_multiple_of(PAGE).clamp(least, limit)))
    }

    /// Whether to roll the active segment, whose file has `len` bytes, instead of growing it for an append of `size`
    /// bytes.
    ///
    /// This is done if the file is large, the log grows fast, and the next segment's file is already preallocated.
    /// Growing the file would block appends, for half a second on a busy disk.
    pub(super) fn rolls_early(&self, size: u64, len: u64, now: Instant) -> bool {
        len >= GROWTH_MAX && self.ahead.spare.is_some_and(|spare| spare >= size) && self.grows_fast(now)
    }

    /// Returns the range of the active segment for the next early write-back. `None` if too few bytes have accumulated,
    /// or if every append is flushed anyway.
    ///
    /// Slower logs leave it to the kernel. Many of them reach the same size at the same time, and their write-back would
    /// then block appends. For the same reason the range stays clear of the pages that take the next appends.
    fn write_back(&mut self) -> Option<(FileRef, Range<u64>)> {
        if self.config.flush_messages <= 1 {
            return None;
        }
        let (segment, position) = self.ahead.written_back;
        let from = if segment == self.active.base() { position } else { 0 };
        let used = self.active.used() / WRITE_BACK * WRITE_BACK;
        if used <= from || !self.ahead.pace.last().is_some_and(|now| self.grows_fast(now)) {
            return None;
        }
        let file = self.active.file().ok()?;
        self.ahead.written_back = (self.active.base(), used);
        Some((file, from..used))
    }

    fn growth(&self) -> Option<(Arc<Segment>, FileRef, Step)> {
        let room = &self.ahead.room;
        if room.is_refused.load(Relaxed) {
            return None;
        }
        let file = self.active.file().ok()?;
        let len = file.len();
        self.count_len(len, REPORTED);
        let is_next_at_hand = self.ahead.spare.is_some() || self.ahead.is_making_spare();
        if len >= GROWTH_MAX && is_next_at_hand {
            return None;
        }
        let is_short = len.saturating_sub(self.active.used()) < room.step.load(Relaxed) / 2;
        let is_due = is_short && len < self.home.cap(self.active.limit());
        is_due.then(|| (self.active.clone(), file, self.step(self.ahead.pace.last().unwrap_or_default())))
    }
}
