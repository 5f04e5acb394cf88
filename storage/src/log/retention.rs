//! Periodic maintenance: retention by time and size, expiry of producers. Also DeleteRecords.

use std::sync::Arc;
use std::time::Duration;

use millrace_types::{Instant, Now, Offset, ProducerId, Timestamp};

use super::Log;
use crate::error::LogError;
use crate::flusher::StorageJob;
use crate::index::NO_MAX;
use crate::segment::Segment;
use crate::wal;

/// Maximum interval between two checks for expired producers.
const CHECK_MAX: Duration = Duration::from_secs(300);
/// Minimum interval between two checks for expired producers.
const CHECK_MIN: Duration = Duration::from_secs(1);
/// The pause after a failed write of a file that only guards against damage.
const RETRY: Duration = Duration::from_secs(5);

/// The result of a log's periodic maintenance: the work that the caller still has to do.
#[derive(Debug, Default)]
pub struct Maintenance {
    /// Jobs for a storage thread, such as the removal of files.
    pub jobs: Vec<StorageJob>,
    /// When to call [`Log::tidy`] again; `None` if no file removal or producer expiry is pending. Retention is
    /// scheduled separately.
    pub next: Option<Instant>,
    /// The new log start offset after retention, and its WAL record. Make the record durable at once, then call
    /// [`Log::raise_start`].
    pub start: Option<(Offset, wal::Record)>,
}

impl Log {
    /// Sets the milliseconds by which the wall clock may be ahead. Nothing expires by that part of its age (rule V10).
    pub const fn set_clock_doubt(&mut self, doubt: i64) {
        self.clock_doubt = doubt;
    }

    /// See [`Log::set_clock_doubt`].
    #[must_use]
    pub const fn clock_doubt(&self) -> i64 {
        self.clock_doubt
    }

    /// The time that has certainly been reached when the clock shows `wall`.
    #[must_use]
    pub fn certain(&self, wall: Timestamp) -> Timestamp {
        wall.saturating_sub(self.clock_doubt).max(0)
    }

    /// The number of known producers.
    #[must_use]
    pub fn producer_count(&self) -> usize {
        self.producers.len()
    }

    /// Whether the log has the state of `producer`.
    #[must_use]
    pub fn knows_producer(&self, producer: ProducerId) -> bool {
        self.producers.last_offset(producer).is_some()
    }

    /// The offset of [`Log::note_forgotten_producers`], also from before a restart.
    #[must_use]
    pub const fn producers_idle_below(&self) -> Offset {
        self.producers.idle_below()
    }

    /// Forgets the producers without an open transaction whose last record is below `idle_below`.
    pub fn forget_producers(&mut self, idle_below: Offset) {
        self.producers.forget_below(idle_below);
    }

    /// Forgets idle producers, and returns jobs that remove files of deleted segments. It does not apply retention.
    pub fn tidy(&mut self, now: Now) -> Maintenance {
        self.drop_below_start(now.instant);
        let mut maintenance = Maintenance { jobs: self.due_removals(now.instant), ..Maintenance::default() };
        if self.is_readable() {
            self.producers.expire(self.certain(now.wall), self.config.producer_expiration_ms);
            maintenance.jobs.extend(self.copy_again());
            self.start_note.write(&self.home);
            maintenance.next = self.next_check(now);
        }
        maintenance
    }

    /// Runs [`Log::tidy`], then applies retention by time and size. Records at or above `high_watermark` are never
    /// deleted.
    pub fn maintain(&mut self, now: Now, high_watermark: Offset) -> Maintenance {
        let mut maintenance = self.tidy(now);
        if !self.is_readable() {
            return maintenance;
        }
        // Count and look up in one copy of the list, since a swap may merge segments in between.
        let segments = self.segments();
        let certain = self.certain(now.wall);
        let (deleted, surplus) = self.count_deleted(&segments, certain, high_watermark);
        // If expired segments stay, each check would add a small one.
        let may_stay = self.config.may_keep_expired();
        if deleted == segments.len() && (deleted == 1 || !may_stay) {
            self.seal(now);
        }
        let first = segments.get(deleted);
        let whole = (deleted > 0).then(|| first.map_or_else(|| self.log_end(), |segment| segment.base()));
        let inside = match first {
            Some(first) if self.is_disk_full() && high_watermark > self.log_start() => {
                self.start_inside(first, surplus, certain, &mut maintenance.jobs)
            }
            _ => None,
        };
        if let Some(start) = whole.max(inside.map(|start| start.min(high_watermark))) {
            if start > self.log_start() {
                maintenance.start = Some((start, wal::Record::LogStart { tp: self.partition, offset: start }));
            } else {
                self.drop_below_start(now.instant);
            }
        }
        if (deleted == 0 || may_stay) && self.is_disk_full() {
            maintenance.jobs.extend(self.shrink(now));
        }
        for segment in self.segments() {
            segment.forget_idle_index();
        }
        maintenance.next = self.next_check(now);
        maintenance
    }

    /// Estimates the size of the local records from `offset` on, without reading the disk.
    #[must_use]
    pub fn estimate_bytes_from(&self, offset: Offset) -> u64 {
        let rest = |segment: &Arc<Segment>| {
            let base = segment.base();
            let next = segment.next();
            let used = segment.used();
            if offset <= base {
                return used;
            }
            let has_index = segment.content().read().index().is_some();
            let evenly = used.saturating_mul(offset.abs_diff(base)) / next.abs_diff(base).max(1);
            used.saturating_sub(if has_index { segment.position_of(offset) } else { evenly })
        };
        let segments = self.published.segments.load();
        segments.iter().rev().take_while(|segment| segment.next() > offset).map(rest).sum()
    }

    pub(super) fn is_readable(&self) -> bool {
        !self.is_poisoned() && self.published.corruption.load().is_none()
    }

    /// Plans the deletion of all records below `before`, where -1 means the high watermark. Returns the new log start
    /// offset and its WAL record, which is `None` if the offset does not change. Make the record durable, call
    /// [`Log::raise_start`], and only then acknowledge the deletion.
    ///
    /// # Errors
    /// [`LogError::OutOfRange`] if `before` is above the high watermark or below -1.
    pub fn delete_records(&self, before: Offset) -> Result<(Offset, Option<wal::Record>), LogError> {
        let start = self.log_start();
        let end = self.published.high_watermark();
        let before = if before == -1 { end } else { before };
        if before < 0 || before > end {
            return Err(LogError::OutOfRange { offset: before, start, end });
        }
        let record = (before > start).then_some(wal::Record::LogStart { tp: self.partition, offset: before });
        Ok((before.max(start), record))
    }

    /// Raises the log start offset to `start`. The WAL record for it must already be durable.
    ///
    /// If the record were not durable, a crash could lower the log start offset again. A reader that begins at the log
    /// start would then get records that it has read already.
    pub fn raise_start(&mut self, start: Offset, now: Instant) {
        if start > self.log_start() {
            self.published.set_start(start);
            self.published.epochs.write().raise_start(start);
        }
        self.drop_below_start(now);
    }

    /// Counts the oldest segments that are deleted already, or that retention should delete now. Also returns the bytes
    /// by which the others exceed `retention.bytes`.
    fn count_deleted(&self, segments: &[Arc<Segment>], now: Timestamp, high_watermark: Offset) -> (usize, u64) {
        let mut surplus = match u64::try_from(self.config.retention_bytes) {
            Ok(bytes) => segments.iter().map(|segment| segment.used()).sum::<u64>().saturating_sub(bytes),
            Err(_) => 0,
        };
        let mut count = 0;
        for segment in segments {
            let used = segment.used();
            let next = segment.next();
            let is_due = next <= self.log_start() || used <= surplus || self.is_expired(segment, now);
            if used == 0 || next > high_watermark || !is_due {
                break;
            }
            surplus = surplus.saturating_sub(used);
            count += 1;
        }
        (count, surplus)
    }

    fn is_expired(&self, segment: &Arc<Segment>, now: Timestamp) -> bool {
        // Compaction can leave a segment without any record. Such a segment must not keep later ones from expiring.
        let is_hollow = segment.content().read().max_timestamp() == NO_MAX;
        self.config.retention_ms >= 0 && (is_hollow || now.saturating_sub(newest(segment)) > self.config.retention_ms)
    }

    /// When the next files can be removed, the next producer expires, or a failed write is repeated.
    fn next_check(&self, now: Now) -> Option<Instant> {
        let removal = self.removal.next_due();
        let expiry = self.producers.next_expiry(self.config.producer_expiration_ms).map(|due| {
            let wait = Duration::from_millis(u64::try_from(due.saturating_sub(self.certain(now.wall))).unwrap_or(0));
            now.instant.after(wait.clamp(CHECK_MIN, CHECK_MAX))
        });
        let retry = (self.ahead.lacks_copy() || self.start_note.is_unwritten()).then(|| now.instant.after(RETRY));
        removal.into_iter().chain(expiry).chain(retry).min()
    }
}

/// Returns the time from which retention measures a segment's age: its greatest record timestamp or, if it has no
/// timestamps, the time at which it was created or opened.
pub(super) fn newest(segment: &Arc<Segment>) -> Timestamp {
    let timestamp = segment.content().read().max_timestamp();
    if timestamp < 0 { segment.opened_at() } else { timestamp }
}

#[cfg(test)]
mod tests {
    use millrace_protocol::{BatchBuilder, BatchLimits, Codec, ValidBatches};
    use millrace_types::{TierSettings, Tiered};

    use crate::config::LogConfig;
    use crate::log::Log;
    use crate::log::tests::{WALL, config, flush, names, now, open_known, open_log, sim, valid};
    use crate::recovery::RecoveryInput;
    use crate::wal::TierState;

    #[test]
    fn a_doubted_clock_expires_no_record_and_no_producer_but_the_size_limit_holds() {
        for doubt in [100_000, i64::MAX] {
            let config = LogConfig { retention_ms: 1000, producer_expiration_ms: 5000, ..config() };
            let mut log = open_log(&sim(), config.clone());
            for sequence in 0..4 {
                let batch = BatchBuilder::new(WALL, Codec::None).producer(7, 0, sequence).push(None, Some(&[1; 3000]));
                let batches = ValidBatches::check(batch.build().expect("builds"), &BatchLimits::default(), WALL);
                log.append(batches.expect("valid"), 1, now(0)).expect("appends");
            }
            flush(&mut log);
            let check =
                |log: &mut Log| (log.maintain(now(100), 4).start.map(|(start, _)| start), log.producers().count());
            log.set_clock_doubt(doubt);
            assert_eq!(check(&mut log), (None, 1));
            let next = log.tidy(now(100)).next.expect("the producer is checked again");
            assert!((now(105).instant..=now(400).instant).contains(&next));
            log.set_config(LogConfig { retention_bytes: 1, ..config });
            assert_eq!(check(&mut log), (Some(3), 1));
            log.set_clock_doubt(0);
            assert_eq!(check(&mut log), (Some(4), 0));
        }
    }

    #[test]
    fn a_doubted_clock_evicts_no_uploaded_segment_but_the_size_limit_holds() {
        let mut log = open_log(&sim(), config());
        for _ in 0..4 {
            log.append(valid(3000, WALL), 1, now(0)).expect("appends");
        }
        flush(&mut log);
        log.view().set_high_watermark(4);
        log.set_tier_state(TierState { tiered: Tiered { folder: 1, offset: 3 }, local_start: 0 }, now(0).instant);
        for (doubt, local_retention_bytes, start) in [(i64::MAX, -1, 0), (100_000, -1, 0), (i64::MAX, 1, 3), (0, -1, 3)]
        {
            let settings = TierSettings {
                folder: 1,
                path: "c/t/".to_owned(),
                is_restored: false,
                copies: true,
                keeps_all_local: false,
                local_retention_ms: 1000,
                local_retention_bytes,
                segment_ms: i64::MAX,
                sweep_interval_ms: 1000,
            };
            log.set_clock_doubt(doubt);
            assert_eq!(log.evictable(&settings, now(100).wall), start, "{doubt}");
        }
    }

    #[test]
    fn producer_snapshots_are_removed_when_no_start_needs_them() {
        let disk = sim();
        let config = LogConfig { retention_ms: 1000, file_delete_delay_ms: 0, ..config() };
        let open = |start| {
            let known = RecoveryInput { log_start: Some(start), clean: true, ..RecoveryInput::default() };
            open_known(&disk, config.clone(), &known).0
        };
        let snapshots = || {
            let names = names(&disk).into_iter().filter_map(|name| name.strip_suffix(".snapshot")?.parse().ok());
            names.collect::<Vec<i64>>()
        };
        let append = |log: &mut Log, sequence| {
            let batch = BatchBuilder::new(WALL, Codec::None).producer(7, 0, sequence).push(None, Some(&[1; 3000]));
            let batch = batch.build().expect("builds");
            log.append(ValidBatches::check(batch, &BatchLimits::default(), WALL).expect("valid"), 1, now(0))
                .expect("appends");
            flush(log);
        };
        let finish = |log: &mut Log| {
            if let Some(job) = log.prepare() {
                log.prepared(job.run());
            }
        };
        for sequence in 0..8 {
            let mut log = open(0);
            append(&mut log, sequence);
            finish(&mut log);
            log.clean_stop().expect("there is a producer").run();
        }
        assert_eq!(snapshots(), [3, 6, 7, 8], "those at which segments begin, and those of the last two stops");

        let mut log = open(0);
        assert_eq!(snapshots(), [3, 6, 8]);
        append(&mut log, 8);
        let (start, _) = log.maintain(now(100), 9).start.expect("all expires");
        finish(&mut log);
        log.raise_start(start, now(100).instant);
        for job in log.maintain(now(100), 9).jobs {
            job.run();
        }
        assert_eq!((start, snapshots()), (9, vec![9]));
        assert_eq!(open(9).producers().count(), 1);
    }
}
