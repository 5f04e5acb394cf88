//! Writes recovery points, so that a start need not scan the active segment (rule W13).
//!
//! A *recovery point* is an index file for the flushed beginning of the active segment, and the producer snapshot at
//! the end of that part. `recovery/resume.rs` reads it. Both are files that sealed segments have too. Every release
//! removes the index file of its active segment at a start and at a truncation, so none leaves an outdated point.
//!
//! With the default distance of 32 MiB, a point is due:
//!
//! - after 32 MiB of appends;
//! - 30 s after the first append since the last point, if 8 MiB have followed;
//! - 10 s after the last append, if 1 MiB has come before it;
//! - at a clean stop.
//!
//! With fewer bytes, both times are longer in proportion, but at most an hour. A trickle of records would otherwise
//! write the index for each of them. A log that does not flush each append needs a flush for its point, and so waits
//! four times as long while it is busy.
//!
//! A segment below 64 KiB gets none. A point that was skipped on a full disk, or has failed, is taken again (`retry.rs`).

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};
use std::time::Duration;

use millrace_mutation::mutation;
use millrace_types::{Instant, Offset};
use parking_lot::Mutex;

use super::Log;
use super::allocation::IDLE;
use super::prepare::{SnapshotTurn, write_snapshot};
use crate::disk::DiskError;
use crate::flusher::StorageJob;
use crate::index::encode_index_file;
use crate::producer_state::encode_snapshot;
use crate::recovery::remove_snapshot;
use crate::segment::{Segment, SegmentDirectory};

/// The distance between the points of a log that does not flush each append, in those of other logs.
const UNFLUSHED_FACTOR: u32 = 4;
/// A log gets its point as soon as it is idle, if it has appended this part of the distance.
const IDLE_PART: u64 = 32;
/// A busy log gets its point after this time, if it has appended [`BUSY_PART`] of the distance.
const BUSY: Duration = Duration::from_secs(30);
const BUSY_PART: u64 = 4;
/// The longest time for which a log waits.
const WAIT_MAX: Duration = Duration::from_secs(3_600);
/// A point is left out unless the disk has this much room beside it, so that it never takes from the reserve.
const ROOM: u64 = 1 << 20;

/// The recovery points of the active segment.
#[derive(Debug)]
pub(super) struct RecoveryPoints {
    /// The offset of the latest point that was taken, and the bytes behind it.
    taken: Offset,
    unsaved: u64,
    /// When the first of those bytes was appended, or the log was opened.
    unsaved_since: Instant,
    /// A point whose records are not flushed yet.
    waiting: Option<Box<Point>>,
    /// The job that writes the next point holds a clone.
    saved: Arc<Saved>,
}

/// The files of the points.
#[derive(Debug)]
struct Saved {
    /// The offset of the latest point that was written.
    offset: AtomicI64,
    /// The sorted offsets of the producer snapshots that may exist, and are not at a segment boundary.
    snapshots: Mutex<Vec<Offset>>,
}

#[derive(Debug)]
struct Point {
    segment: Arc<Segment>,
    offset: Offset,
    index: Vec<u8>,
    producers: Vec<u8>,
}

impl RecoveryPoints {
    /// The state after a recovery that has loaded `active`, and has found `snapshots` inside of segments.
    pub(super) fn new(active: &Segment, snapshots: Vec<Offset>, now: Instant) -> Self {
        let content = active.content().read();
        let taken = content.added_from();
        let unsaved = content.used() - content.unread_bytes();
        let saved = Arc::new(Saved { offset: AtomicI64::new(taken), snapshots: Mutex::new(snapshots) });
        Self { taken, unsaved, unsaved_since: now, waiting: None, saved }
    }

    pub(super) const fn appended(&mut self, bytes: u64, now: Instant) {
        if self.unsaved == 0 {
            self.unsaved_since = now;
        }
        self.unsaved += bytes;
    }

    /// Notes that the active segment is sealed at `end`. Returns the snapshots that the one at `end` replaces.
    pub(super) fn end_segment(&mut self, end: Offset) -> Vec<Offset> {
        self.taken = end;
        self.unsaved = 0;
        self.waiting = None;
        self.saved.snapshots.lock().drain(..).filter(|offset| *offset < end).collect()
    }

    /// Notes that the log was truncated to `to`. No job is under way. `active` is the segment that takes appends now.
    pub(super) fn truncated(&mut self, to: Offset, active: &Segment) {
        self.waiting = None;
        self.saved.snapshots.lock().retain(|offset| *offset < to);
        // The truncation may also have cancelled the job that writes the latest point.
        if self.taken > to || self.taken != self.saved.offset.load(Relaxed) {
            self.taken = active.base();
            self.saved.offset.store(active.base(), Relaxed);
        }
        self.unsaved = if self.taken == to { 0 } else { active.used() - active.position_of(self.taken) };
    }
}

impl Saved {
    /// Adds the snapshot at `offset`, and returns those that are obsolete once it is written. That of the previous
    /// point stays, for a truncation below the new one.
    fn add_snapshot(&self, offset: Offset) -> Vec<Offset> {
        let mut snapshots = self.snapshots.lock();
        let mut obsolete: Vec<_> = snapshots.iter().copied().filter(|at| *at != offset).collect();
        let previous = self.offset.load(Relaxed);
        let kept = if obsolete.contains(&previous) { Some(previous) } else { obsolete.last().copied() };
        obsolete.retain(|at| Some(*at) != kept);
        if snapshots.last() != Some(&offset) {
            snapshots.push(offset);
        }
        obsolete
    }
}

impl Point {
    /// Writes the point unless the log was truncated or has rolled, or the disk is full. Returns whether it did.
    fn write(
        &self,
        home: &SegmentDirectory,
        turn: &SnapshotTurn,
        saved: &Saved,
        obsolete: &[Offset],
    ) -> Result<bool, DiskError> {
        let Some(_turn) = turn.take() else { return Ok(false) };
        let bytes = (self.index.len() + self.producers.len()) as u64;
        if self.segment.is_sealed() || home.is_disk_full() || home.disk.space()?.free < bytes + ROOM {
            return Ok(false);
        }
        // A crash at any step leaves an index file whose snapshot exists: the previous one is not obsolete.
        write_snapshot(home, self.offset, &self.producers)?;
        self.segment.write_active_index(&self.index)?;
        saved.offset.store(self.offset, Relaxed);
        obsolete.iter().try_for_each(|offset| remove_snapshot(home, *offset))?;
        saved.snapshots.lock().retain(|offset| !obsolete.contains(offset));
        Ok(true)
    }
}

impl Log {
    fn is_too_small_for_point(&self) -> bool {
        self.active.used() < self.config.least_point_bytes()
    }

    fn busy_factor(&self) -> u32 {
        if self.config.flush_messages <= 1 { 1 } else { UNFLUSHED_FACTOR }
    }

    /// Whether enough was appended for a point, or one waits for its job.
    pub(super) fn has_point_work(&self) -> bool {
        let distance = self.config.recovery_point_bytes.saturating_mul(self.busy_factor().into());
        self.points.waiting.is_some() || self.points.unsaved > distance
    }

    /// Whether the latest point is of the active segment. A roll makes a point that has failed needless.
    pub(super) fn is_point_of_active(&self) -> bool {
        self.points.taken > self.active.base()
    }

    /// When a point is due if no append follows. `last` is the time of the last one.
    pub(super) fn point_due(&self, last: Instant) -> Instant {
        if self.points.unsaved == 0 || self.is_too_small_for_point() {
            return Instant::NEVER;
        }
        let wait = |least: Duration, part: u64| {
            let factor = (self.config.recovery_point_bytes / part / self.points.unsaved).max(1);
            least.saturating_mul(u32::try_from(factor).unwrap_or(u32::MAX)).min(WAIT_MAX)
        };
        let when_busy = self.points.unsaved_since.after(wait(BUSY * self.busy_factor(), BUSY_PART));
        when_busy.min(last.after(wait(IDLE, IDLE_PART)))
    }

    /// Whether a recovery point waits for a flush of the log.
    #[must_use]
    pub fn awaits_flush(&self) -> bool {
        self.points.waiting.as_ref().is_some_and(|point| !self.is_flushed_below(point.offset))
    }

    /// A point above the flushed records would be void after a power loss, and would have replaced a valid one.
    #[mutation(PointBeforeFlush => true)]
    fn is_flushed_below(&self, offset: Offset) -> bool {
        offset <= self.flushed_offset()
    }

    fn point_at_end(&self) -> Option<Point> {
        let content = self.active.content().read();
        let index = encode_index_file(&content.summary(), content.index()?);
        let offset = content.next();
        Some(Point { segment: self.active.clone(), offset, index, producers: encode_snapshot(offset, &self.producers) })
    }

    /// Takes a point at the log end offset, unless the previous one is not written yet.
    pub(super) fn take_point(&mut self) {
        if self.points.waiting.is_none() && Arc::strong_count(&self.points.saved) == 1 {
            self.points.waiting = self.point_at_end().map(Box::new);
            self.points.taken = self.log_end();
            self.points.unsaved = 0;
        }
    }

    /// Returns the job that writes the point which was taken, once its records are flushed.
    pub(super) fn point_job(&mut self, now: Instant) -> Option<StorageJob> {
        if self.awaits_flush() {
            return None;
        }
        let point = self.points.waiting.take()?;
        let obsolete = self.points.saved.add_snapshot(point.offset);
        let home = self.home.clone();
        let turn = self.ahead.snapshot_turn();
        let saved = self.points.saved.clone();
        Some(self.upkeep.point.job(now, move || point.write(&home, &turn, &saved, &obsolete)))
    }

    /// Returns the work that saves the log's state at a clean stop. A small segment gets only a producer snapshot.
    pub(super) fn last_point(&mut self) -> Option<impl FnOnce() + Send + use<>> {
        let end = self.log_end();
        let has_point = !self.is_too_small_for_point() && self.is_flushed_below(end);
        let has_producers = !self.producers.is_empty();
        let saved = self.points.saved.clone();
        let is_needed = if has_point { saved.offset.load(Relaxed) != end } else { has_producers };
        if !is_needed || !self.is_readable() {
            return None;
        }
        let point = if has_point { self.point_at_end() } else { None };
        let obsolete = if has_point { saved.add_snapshot(end) } else { Vec::new() };
        let lone = point.is_none().then(|| encode_snapshot(end, &self.producers));
        let home = self.home.clone();
        let turn = self.ahead.snapshot_turn();
        Some(move || {
            let written = point.as_ref().map_or(Ok(false), |point| point.write(&home, &turn, &saved, &obsolete));
            let lacks_producers = has_producers && !matches!(written, Ok(true));
            let fallback = match point.map(|point| point.producers).or(lone) {
                Some(producers) if lacks_producers => turn.write(&home, end, &producers),
                _ => Ok(()),
            };
            // A deletion of the log removes its files at any moment.
            if let Err(error) = written.and(fallback)
                && !error.is_not_found()
            {
                tracing::warn!(%error, "cannot write a recovery point; the next start reads more of the segment");
            }
        })
    }
}
