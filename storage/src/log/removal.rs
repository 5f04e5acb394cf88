//! Removing the files of deleted segments: they stay for `file.delete.delay.ms`, then one job removes all that are due.
//! On a full disk they go at once. A reader that has a file open keeps its bytes.
//!
//! The job removes files by name without listing the directory, so its cost does not depend on the directory's size.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use millrace_types::Instant;
use parking_lot::Mutex;

use super::Log;
use super::prepare::SnapshotTurn;
use crate::flusher::StorageJob;
use crate::recovery::remove_snapshot;
use crate::segment::{Segment, SegmentDirectory};
use crate::segment_lock::SegmentLock;

/// Files of deleted segments whose deletion delay has passed.
#[derive(Debug, Default)]
struct ExpiredFiles {
    segments: VecDeque<Arc<Segment>>,
}

/// The segments of a log whose files are still to be removed.
#[derive(Debug, Default)]
pub(super) struct Removal {
    /// Deleted segments in order of deletion, each with the time at which its files can be removed.
    waiting: VecDeque<(Instant, Arc<Segment>)>,
    /// Files that are ready for removal. The removal job locks this for one segment at a time, and stops when the log
    /// is dropped. Leftover files are removed at the next startup, or along with the directory.
    due: Arc<Mutex<ExpiredFiles>>,
}

impl Removal {
    /// When the next files can be removed.
    pub(super) fn next_due(&self) -> Option<Instant> {
        self.waiting.front().map(|(due, _)| *due)
    }

    /// Cancels pending removals and waits for the one in progress. A log reset calls this: its new segments may reuse
    /// the old file names, so the reset removes all old files itself.
    pub(super) fn void(&mut self) {
        let waiting = self.waiting.drain(..).map(|(_, segment)| segment);
        for segment in waiting.chain(self.due.lock().segments.drain(..)) {
            SegmentLock::take_back(&segment);
        }
    }

    /// The job that removes the files that are due at `now`.
    fn job(&mut self, home: &SegmentDirectory, turn: SnapshotTurn, now: Instant) -> Option<StorageJob> {
        let due = self.waiting.partition_point(|(due, _)| *due <= now);
        if due == 0 {
            return None;
        }
        let below = self.waiting.get(due - 1).map_or(0, |(_, last)| last.base() + 1);
        self.due.lock().segments.extend(self.waiting.drain(..due).map(|(_, segment)| segment));
        let home = home.clone();
        let due = Arc::downgrade(&self.due);
        Some(StorageJob::removal("remove deleted segments", move || {
            let Some(due) = due.upgrade() else { return false };
            // The shared journal keeps files open, and with them their space. A replay skips a missing file.
            let _space_stays_used = home.release(below);
            turn.finish_seals(&home);
            let has_more = due.lock().remove_next(&home);
            // A snapshot that has found no space may fit now.
            turn.finish_seals(&home);
            has_more
        }))
    }
}

impl ExpiredFiles {
    /// Removes the files of the next segment in the queue. Returns whether more segments are queued.
    fn remove_next(&mut self, home: &SegmentDirectory) -> bool {
        let Some(segment) = self.segments.pop_front() else { return false };
        // Also remove the producer snapshot at its base offset: it is below the local start, so recovery never uses it.
        let removed = segment.remove_files().and_then(|()| remove_snapshot(home, segment.base()));
        if let Err(error) = removed {
            tracing::warn!(%error, "cannot remove the files of a deleted segment; the next start removes them");
        }
        !self.segments.is_empty()
    }
}

impl Log {
    /// Drops the sealed segments that lie entirely below the local start, including a segment that was still
    /// active when that offset was raised. Their files are removed `file.delete.delay.ms` later.
    pub(super) fn drop_below_start(&mut self, now: Instant) {
        let dropped = self.segment_lock.drop_below(&self.published, &self.poison, self.local_start());
        let Some(last) = dropped.last() else { return };
        self.flush.forget_below(last.next());
        let delay = Duration::from_millis(u64::try_from(self.config.file_delete_delay_ms).unwrap_or(0));
        self.removal.waiting.extend(dropped.into_iter().map(|segment| (now.after(delay), segment)));
    }

    /// Returns jobs that remove the files whose deletion delay has passed, and that free unused preallocated space.
    pub(super) fn due_removals(&mut self, now: Instant) -> Vec<StorageJob> {
        let due = if self.is_disk_full() { Instant::NEVER } else { now };
        let removal = self.removal.job(&self.home, self.ahead.snapshot_turn(), due);
        removal.into_iter().chain(self.give_back(now)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::LogConfig;
    use crate::disk::{Operation, SimDisk};
    use crate::log::tests::{WALL, config, names, now, open_log, sim, valid};

    /// A log with `segments` sealed and finished segments, all of whose records are deleted.
    fn deleted(disk: &SimDisk, segments: i64) -> Log {
        let mut log = open_log(disk, LogConfig { file_delete_delay_ms: 1000, segment_bytes: 4000, ..config() });
        for _ in 0..=segments {
            log.append(valid(3000, WALL), 1, now(0)).expect("appends");
        }
        let job = log.prepare().expect("segments to finish");
        log.prepared(job.run());
        log.raise_start(segments, now(0).instant);
        log
    }

    #[test]
    fn many_segments_are_removed_by_one_job_that_does_not_list_the_directory() {
        let disk = sim();
        let mut log = deleted(&disk, 50);
        assert!(log.due_removals(now(0).instant).is_empty(), "the files stay for the delay");
        let jobs = log.due_removals(now(1).instant);
        assert_eq!(jobs.len(), 1);
        let listed = disk.calls(Operation::List);
        for job in jobs {
            job.run();
        }
        assert_eq!(disk.calls(Operation::List), listed);
        let left = ["00000000000000000050.log", "00000000000000000050.snapshot"];
        assert_eq!(names(&disk), left);
    }

    #[test]
    fn a_reset_log_loses_no_file_to_a_late_removal() {
        let disk = sim();
        let mut log = deleted(&disk, 3);
        let late = log.due_removals(now(1).instant);
        let reset = log.reset_to(0, None).expect("resets");
        log.apply_truncation(reset).expect("truncates");
        log.append(valid(10, WALL), 1, now(1)).expect("appends");
        for job in late {
            job.run();
        }
        assert_eq!(names(&disk), ["00000000000000000000.log"]);
    }

    #[test]
    fn a_removal_ends_with_its_log() {
        let disk = sim();
        let mut log = deleted(&disk, 3);
        let late = log.due_removals(now(1).instant);
        drop(log);
        let before = names(&disk);
        for job in late {
            job.run();
        }
        assert_eq!(names(&disk), before, "the next start removes them, unless the directory was removed");
    }
}
