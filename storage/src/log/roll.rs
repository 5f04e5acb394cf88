//! Space for an append: rolls to the next segment, creates files and grows them.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use millrace_mutation::mutation;
use millrace_protocol::{BatchHeader, crc32c};
use millrace_types::{Now, Timestamp, TopicPartition};

use super::Log;
use super::allocation::PAGE;
use crate::config::LogConfig;
use crate::disk::{DiskError, FileRef};
use crate::error::AppendError;
use crate::failure::Activity;
use crate::segment::{Content, Segment};

/// The most aborted transactions of a segment, whatever its topic allows.
const ABORTED_MAX: u64 = 65_536;
/// The least limits of a segment while its log is short of segments.
const LEAST_BYTES: u64 = 16 << 20;
const LEAST_ENTRIES: u64 = 4_096;
const LEAST_MS: u64 = 600_000;

impl Log {
    /// Returns `least` while the log is short of segments, and otherwise 0.
    fn floor(&self, least: u64) -> u64 {
        if self.published.is_short_of_segments.load(Relaxed) { least } else { 0 }
    }

    /// The milliseconds before which no segment is sealed for its age, whatever the settings say.
    #[must_use]
    pub fn least_segment_ms(&self) -> u64 {
        self.floor(LEAST_MS)
    }

    /// Whether the active segment may be sealed for its age. Clients choose the timestamps, so those do not count.
    pub(super) fn is_old_enough(&self, now: Timestamp) -> bool {
        now.abs_diff(self.active.opened_at()) >= self.least_segment_ms()
    }

    /// Makes room for an append of `size` bytes that begins with `header`, by creating, growing or rolling the active
    /// segment. Usually the space is already preallocated, and this only compares lengths.
    ///
    /// # Errors
    /// [`AppendError::Full`], with nothing changed, or [`AppendError::Storage`].
    pub(super) fn make_room(&mut self, header: &BatchHeader, size: u64, now: Now) -> Result<(), AppendError> {
        let limit = self.config.segment_limit().max(self.floor(LEAST_BYTES));
        if self.must_roll(header, size, limit, now.wall) {
            return self.roll(size, now).map_err(AppendError::disk);
        }
        self.active.raise_limit(limit.max(size));
        if !self.active.is_created() {
            let active = self.active.clone();
            return self.create(&active, size).map_err(AppendError::disk);
        }
        let file = self.active.file().map_err(AppendError::disk)?;
        let need = self.active.used() + size;
        if need <= file.len() {
            return Ok(());
        }
        if self.rolls_early(size, file.len(), now.instant) {
            return self.roll(size, now).map_err(AppendError::disk);
        }
        match self.grow(&file, need, now) {
            // The disk is full: free the next segment's preallocated file to make space for the active segment.
            Err(error) if error.is_full() && self.take_spare().is_some() => {
                let _repeated = self.ahead.room.remove_spare(&self.home);
                self.grow(&file, need, now)
            }
            grown => grown,
        }
        .map_err(AppendError::disk)?;
        if file.len() > need {
            self.ahead.room.found();
        }
        Ok(())
    }

    /// Grows the active segment's file to `need` bytes, and a step further if the disk has room.
    fn grow(&self, file: &FileRef, need: u64, now: Now) -> Result<(), DiskError> {
        let step = self.ahead.room.take_step(&self.home, self.step(now.instant));
        let limit = self.home.cap(self.active.limit());
        let wanted = (need + step).next_multiple_of(PAGE).min(limit).max(need);
        match file.allocate(wanted) {
            Err(error) if error.is_full() && need < wanted => file.allocate(need),
            other => other,
        }
    }

    /// Whether the active segment must roll before this batch is appended. Like Kafka's `LogSegment.shouldRoll`, this
    /// checks the segment's size, age, relative offset range and index size. Age is measured by record timestamps, or
    /// by the wall clock if there are none.
    fn must_roll(&self, header: &BatchHeader, size: u64, limit: u64, now: Timestamp) -> bool {
        let content = self.active.content().read();
        if content.used() == 0 {
            return false;
        }
        let behind = content.next() - content.base() + i64::from(header.last_offset_delta);
        let age = match content.first_timestamp() {
            Some(first) if first >= 0 && header.max_timestamp >= 0 => header.max_timestamp - first,
            _ => now - self.active.opened_at(),
        };
        let entries = self.config.index_limit().max(self.floor(LEAST_ENTRIES));
        content.used() + size > self.home.cap(limit)
            || behind > i64::from(i32::MAX)
            || content.entries_after_next() > entries
            // Aborted transactions are part of the index file, and stay in memory until that file is written.
            || content.aborted().len() as u64 >= entries.clamp(1, ABORTED_MAX)
            || (age > self.config.segment_ms.saturating_sub(jitter(self.partition, &self.config))
                && self.is_old_enough(now))
    }

    /// Seals the active segment and begins the next one with space for `size` bytes.
    fn roll(&mut self, size: u64, now: Now) -> Result<(), DiskError> {
        self.write_out_active()?;
        let next = self.next_segment(now);
        self.create(&next, size)?;
        self.enter(next);
        Ok(())
    }

    /// Seals the active segment, which has records. The next one gets its file later.
    pub fn seal(&mut self, now: Now) {
        self.enter(self.next_segment(now));
    }

    /// A crash of the process must leave no gap before the next segment (rule F9).
    #[mutation(SealWithBuffer => Ok(()))]
    fn write_out_active(&self) -> Result<(), DiskError> {
        self.active.write_out()
    }

    /// An empty segment at the log end offset.
    fn next_segment(&self, now: Now) -> Arc<Segment> {
        let content = Content::new(self.log_end(), self.config.index_interval_bytes);
        Segment::new(&self.home, content, self.config.segment_limit(), false, now.wall)
    }

    /// Seals the active segment and makes `next` the active one.
    pub(super) fn enter(&mut self, next: Arc<Segment>) {
        if let Err(error) = self.write_out_active() {
            self.poison.fail(Activity::Append, &error);
        }
        self.active.set_sealed(true);
        self.queue_seal(self.active.clone());
        self.published.push_segment(&next);
        self.active = next;
        self.count_unused(1);
    }

    /// Creates the file of an empty segment with room for `size` bytes, using the preallocated spare file if possible.
    /// For the log's first file, also creates the directory.
    fn create(&mut self, segment: &Arc<Segment>, size: u64) -> Result<(), DiskError> {
        segment.raise_limit(size);
        if let Some(len) = self.take_spare() {
            if len >= size && segment.take_spare().is_ok() {
                self.flush.created(segment);
                return Ok(());
            }
            let _repeated = self.ahead.room.remove_spare(&self.home);
        }
        if !self.published.segments.load().iter().rev().any(|segment| segment.is_created()) {
            self.home.disk.create_dir(&self.home.dir)?;
        }
        let limit = segment.limit();
        let least = size.next_multiple_of(PAGE).clamp(size, limit.max(size));
        let wanted = self.config.initial_segment_bytes.clamp(least, limit.max(least));
        match segment.create(wanted) {
            Err(error) if error.is_full() && least < wanted => segment.create(least)?,
            other => other?,
        };
        self.flush.created(segment);
        if segment.file()?.len() > least {
            self.ahead.room.found();
        }
        Ok(())
    }
}

/// The jitter subtracted from this log's roll age. It differs between logs and is stable across restarts.
fn jitter(partition: TopicPartition, config: &LogConfig) -> i64 {
    if config.segment_jitter_ms <= 0 {
        return 0;
    }
    let mut identity = partition.topic.0.into_bytes().to_vec();
    identity.extend_from_slice(&partition.partition.to_be_bytes());
    i64::from(crc32c(&identity)) % config.segment_jitter_ms.min(config.segment_ms.max(1))
}

#[cfg(test)]
mod tests {
    use millrace_protocol::{BatchBuilder, BatchLimits, Codec, TimestampType, ValidBatches};

    use crate::config::LogConfig;
    use crate::disk::Disk;
    use crate::log::tests::{WALL, config, names, now, open_log, sim};

    #[test]
    fn a_log_preallocates_little_of_a_small_disk() {
        const DISK: u64 = 1 << 20;
        let disk = sim();
        disk.set_capacity(Some(DISK));
        let mut log = open_log(&disk, LogConfig { segment_bytes: 1 << 30, ..config() });
        let batch = BatchBuilder::new(WALL, Codec::None).push(None, Some(&[7; 1_000])).build().expect("builds");
        while log.size_bytes() < DISK * 3 / 4 {
            let batch = ValidBatches::check(batch.clone(), &BatchLimits::default(), WALL).expect("valid");
            log.append(batch, 1, now(0)).expect("room");
            if let Some(job) = log.prepare() {
                log.prepared(job.run());
            }
            let unused = DISK - log.size_bytes();
            assert!(disk.space().expect("figures").free > unused * 7 / 8, "at {} bytes", log.size_bytes());
        }
    }

    #[test]
    fn the_age_of_a_segment_counts_by_the_clock_that_sets_the_timestamps() {
        let timestamp_type = TimestampType::LogAppendTime;
        let limits = BatchLimits { timestamp_type, ..BatchLimits::default() };
        for (sent, why) in [(0, "never set"), (WALL * 1000, "in microseconds")] {
            let disk = sim();
            let mut log = open_log(&disk, LogConfig { timestamp_type, segment_ms: 1000, ..config() });
            for second in 0..3 {
                let batch = BatchBuilder::new(sent, Codec::None).push(None, Some(b"value")).build().expect("builds");
                let batch = ValidBatches::check(batch, &limits, WALL).expect("valid");
                log.append(batch, 1, now(second)).expect("appends");
            }
            assert_eq!(names(&disk), ["00000000000000000000.log", "00000000000000000002.log"], "{why}");
        }
    }

    #[test]
    fn a_log_that_is_short_of_segments_ignores_small_limits() {
        let small = LogConfig { segment_bytes: 100, segment_index_bytes: 8, segment_ms: 1, ..config() };
        let mut log = open_log(&sim(), small);
        for (second, is_short, sealed) in [(0, true, 0), (1, true, 0), (599, true, 0), (600, true, 1), (601, false, 2)]
        {
            let at = now(second);
            log.view().set_short_of_segments(is_short);
            let batch = BatchBuilder::new(at.wall, Codec::None).push(None, Some(b"value")).build().expect("builds");
            let batch = ValidBatches::check(batch, &BatchLimits::default(), at.wall).expect("valid");
            log.append(batch, 1, at).expect("appends");
            assert_eq!(log.view().sealed_segments(), sealed, "at {second} s");
        }
    }
}
