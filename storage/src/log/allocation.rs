//! Allocation of space ahead of appends, and early write-back of appended bytes.
//!
//! An allocation locks the file while the filesystem reads its free-space data, which blocks appends. This can take a
//! second on a disk that is busy with a gigabyte of dirty pages. A fast-growing log therefore preallocates the whole
//! file of its next segment, and starts write-back early. The active segment grows only in small steps.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use millrace_types::Instant;

use super::roll::GROWTH_MAX;
use crate::disk::{DiskError, FileRef};
use crate::segment::{SPARE, Segment, SegmentDirectory};

/// A log that fills its active segment within this time counts as fast-growing, and its next segment file is
/// preallocated.
pub(super) const SOON: Duration = Duration::from_secs(60);
/// After this many appended bytes, a fast-growing log asks the kernel to start writing them (early write-back). Logs that
/// flush after every append skip this.
pub(super) const WRITE_BACK: u64 = 4 << 20;
/// The time over which a log's growth is measured.
const WINDOW: Duration = Duration::from_millis(100);
/// One preallocation takes at most `1 / ROOM_PART` of the free space, since many logs share the disk.
const ROOM_PART: u64 = 32;

/// The most bytes that a log may preallocate now.
pub(super) fn room(home: &SegmentDirectory) -> u64 {
    home.disk.space().map_or(0, |space| space.free / ROOM_PART)
}

/// How fast a log grows.
#[derive(Debug, Default)]
pub(super) struct GrowthRate {
    /// When the measurement window began, and when the last append was made.
    window: Option<(Instant, Instant)>,
    /// Bytes appended since the measurement window began.
    bytes: u64,
    /// Append rate over the last complete window, in bytes per second.
    per_second: u64,
}

impl GrowthRate {
    /// Records an append.
    pub(super) fn appended(&mut self, bytes: u64, now: Instant) {
        let (begin, _) = self.window.unwrap_or((now, now));
        self.window = Some((begin, now));
        self.bytes += bytes;
        if now.since(begin) >= WINDOW {
            self.per_second = per_second(self.bytes, now.since(begin));
            (self.window, self.bytes) = (Some((now, now)), 0);
        }
    }

    /// When the last append was made.
    pub(super) fn last(&self) -> Option<Instant> {
        self.window.map(|(_, last)| last)
    }

    /// Estimates how many bytes the log will grow by in `time`, at its append rate as of `now`.
    pub(super) fn bytes_in(&self, time: Duration, now: Instant) -> u64 {
        let idle = self.window.map_or(Duration::ZERO, |(begin, _)| now.since(begin));
        let per_second = if idle >= WINDOW { per_second(self.bytes, idle) } else { self.per_second };
        per_second.saturating_mul(time.as_secs())
    }
}

fn per_second(bytes: u64, time: Duration) -> u64 {
    let micros = u64::try_from(time.as_micros()).unwrap_or(u64::MAX).max(1);
    bytes.saturating_mul(1_000_000) / micros
}

/// A job for a storage thread. It grows the active segment's file in advance, and asks the kernel to start writing
/// appended bytes to disk.
#[derive(Debug)]
pub(super) struct Allocation {
    /// The active segment, and the length it grows to.
    pub(super) grow: Option<(Arc<Segment>, FileRef, u64)>,
    /// The file range for which the kernel should start write-back.
    pub(super) write_back: Option<(FileRef, Range<u64>)>,
}

impl Allocation {
    pub(super) const fn is_empty(&self) -> bool {
        self.grow.is_none() && self.write_back.is_none()
    }

    /// Grows the segment and starts the write-back, where requested. Returns false if the segment has not grown
    /// because space is short.
    ///
    /// # Errors
    /// The disk has no room, or fails.
    pub(super) fn run(self, home: &SegmentDirectory) -> Result<bool, DiskError> {
        let grow = self.grow.filter(|(segment, ..)| !segment.is_sealed());
        let fits = grow.as_ref().is_none_or(|(_, file, len)| len.saturating_sub(file.len()) <= room(home));
        if let Some((_, file, len)) = grow.filter(|_| fits) {
            file.allocate(len)?;
        }
        if let Some((file, range)) = self.write_back {
            file.write_back(range);
        }
        Ok(fits)
    }
}

/// Preallocates the file for the next segment (the spare file), with `least` to `most` bytes, and returns its length.
///
/// # Errors
/// The disk has no room, or fails.
pub(super) fn make_spare(home: &SegmentDirectory, least: u64, most: u64) -> Result<u64, DiskError> {
    let path = home.dir.join(SPARE);
    let room = room(home);
    if least > room {
        return Err(DiskError::Full { path });
    }
    // A spare file may be left from before a truncation.
    home.disk.remove_if_there(&path)?;
    let len = most.min(room);
    home.disk.create(&path, len, len).map(|_| len)
}

/// Shrinks the file of the active segment to a little more than its content.
///
/// If the log was truncated inside this segment, the file keeps its length: readers may still hold mapped bytes of the
/// removed records.
pub(super) fn give_space_back(segment: &Arc<Segment>) {
    let wanted = segment.used().saturating_add(GROWTH_MAX);
    let keeps = segment.is_sealed() || segment.life() != 0;
    let given = segment.file().and_then(|file| if keeps { Ok(()) } else { file.truncate(wanted) });
    // The log may have been deleted since.
    if let Some(error) = given.err().filter(|error| !error.is_not_found()) {
        tracing::warn!(%error, "cannot free the unused space of a segment");
    }
}

/// Removes the unused file that was preallocated for the next segment.
pub(super) fn remove_spare(home: &SegmentDirectory) {
    if let Err(error) = home.disk.remove_if_there(&home.dir.join(SPARE)) {
        tracing::warn!(%error, "cannot remove a spare segment file; it stays until the next start");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::LogConfig;
    use crate::disk::Operation;
    use crate::flusher::StorageJob;
    use crate::log::Log;
    use crate::log::tests::{WALL, config, flush, names, now, open_log, sim, valid};

    #[test]
    fn the_pace_is_that_of_the_last_moments() {
        let at = |millis: u64| Instant::from_micros(millis * 1000);
        let mut pace = GrowthRate::default();
        assert_eq!((pace.last(), pace.bytes_in(SOON, at(0))), (None, 0));
        for millis in 0..=100 {
            pace.appended(1000, at(millis));
        }
        assert_eq!(pace.bytes_in(Duration::from_secs(1), at(100)), 1_010_000);
        assert_eq!(pace.bytes_in(Duration::from_secs(2), at(150)), 2_020_000);
        assert_eq!(pace.bytes_in(SOON, at(1000)), 0, "it has ended");
        pace.appended(900, at(1000));
        assert_eq!(pace.bytes_in(Duration::from_secs(1), at(1000)), 1000);
    }

    #[test]
    fn a_log_that_grows_fast_rolls_without_an_allocation_and_gives_back_what_it_does_not_need() {
        let disk = sim();
        let mut log = open_log(&disk, config());
        let append = |log: &mut Log, second: u64| {
            log.append(valid(3000, WALL), 1, now(second)).expect("appends");
            while let Some(job) = log.prepare() {
                log.prepared(job.run());
            }
        };
        (0..3).for_each(|second| append(&mut log, second));
        assert!(names(&disk).contains(&SPARE.to_owned()), "{:?}", names(&disk));
        let calls = || [Operation::Create, Operation::Allocate].map(|operation| disk.calls(operation));
        let before = calls();
        log.append(valid(3000, WALL), 1, now(3)).expect("rolls");
        assert_eq!(calls(), before);
        assert!(!names(&disk).contains(&SPARE.to_owned()) && log.view().segments().len() == 2);
        flush(&mut log);

        append(&mut log, 4);
        assert!(names(&disk).contains(&SPARE.to_owned()));
        log.maintain(now(1000), 0).jobs.into_iter().for_each(StorageJob::run);
        assert!(!names(&disk).contains(&SPARE.to_owned()), "{:?}", names(&disk));
        append(&mut log, 1001);
        assert_eq!(log.log_end(), 6);
    }

    #[test]
    fn a_large_segment_is_not_grown_while_the_next_one_is_at_hand() {
        let (disk, limit) = (sim(), 3 * GROWTH_MAX);
        let mut log =
            open_log(&disk, LogConfig { segment_bytes: limit, initial_segment_bytes: GROWTH_MAX, ..config() });
        let append = |log: &mut Log, numbers: Range<u64>| {
            for number in numbers {
                log.append(valid(1_000_000, WALL), 1, now(number / 20)).expect("appends");
            }
        };
        append(&mut log, 0..60);
        let job = log.prepare().expect("the next file is made ahead");
        let allocations = disk.calls(Operation::Allocate);
        append(&mut log, 60..70);
        assert_eq!(log.view().segments().len(), 1, "the next file is not there yet");
        assert_eq!(disk.calls(Operation::Allocate), allocations + 1, "so this one grows");
        log.prepared(job.run());
        append(&mut log, 70..190);
        assert_eq!(log.view().segments().len(), 2);
    }
}
