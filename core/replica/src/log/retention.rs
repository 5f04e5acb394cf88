//! Advances the log start offset: periodically for retention, and on demand for DeleteRecords or to follow the leader.
//!
//! A replica deletes only records below its high watermark. On full disks, appends fail, so a replica must be able to
//! learn a high watermark, and to delete below it, without appending (H8):
//!
//! - A follower takes the high watermark and the log start offset from a response even if it has no room for the
//!   records.
//! - A new leader may have records that none of its followers has room for. It then cannot commit anything in its
//!   epoch. It still applies retention up to its high watermark. DeleteRecords also deletes up to the high watermark at
//!   once, which makes room on the followers, and deletes the rest of its range once the epoch is committed.
//! - If less than a tenth of its disk is free, a starting replica takes the high watermark saved in its file
//!   `committed`.

use std::time::Duration;

use millrace_mutation::mutation;
use millrace_storage::{BatchSearch, FirstBatches, LogError, wal};
use millrace_types::{Instant, Now, Offset, TopicPartition};

use super::LogWriter;
use super::writes::Purpose;
use crate::event::ReplicaEffect;

/// The shortest time between two checks for old files and idle producers.
const MIN_CHECK: Duration = Duration::from_millis(100);
/// The shortest delay of a check for idle producers. An open transaction keeps its producer through many checks.
const MIN_EXPIRY_CHECK: Duration = Duration::from_secs(1);
/// The longest time between two checks of retention and compaction on a full disk.
const FULL_DISK_CHECK: Duration = Duration::from_secs(1);
/// Kafka's delay before its first check of retention (`log.initial.task.delay.ms`).
const INITIAL_DELAY: Duration = Duration::from_secs(30);

/// The schedule of the checks for expired records, files and producers.
#[derive(Debug)]
pub(super) struct Retention {
    /// `log.retention.check.interval.ms`.
    interval: Duration,
    /// Whether all logs of the broker check retention at the same moments.
    is_aligned: bool,
    /// When the next check for expired records, files or producers is due.
    next_check: Instant,
    /// When records are next checked against the retention limits. This happens once per `interval`, even if
    /// `next_check` fires more often for files and producers.
    next_retention: Instant,
}

impl Retention {
    pub(super) const fn new(interval: Duration, is_aligned: bool) -> Self {
        Self { interval, is_aligned, next_check: Instant::NEVER, next_retention: Instant::NEVER }
    }

    /// Schedules the first retention check.
    pub(super) fn start(&mut self, now: Now, partition: TopicPartition) {
        self.next_retention = self.next_after(now, self.first_check(partition));
        self.next_check = self.next_retention;
    }

    /// The time of the next retention check, normally after `delay`. Aligned checks ignore it: they come at
    /// `INITIAL_DELAY + n * interval` on the broker's clock.
    fn next_after(&self, now: Now, delay: Duration) -> Instant {
        if !self.is_aligned {
            return now.instant.after(delay);
        }
        let first = Instant::ZERO.after(INITIAL_DELAY);
        if now.instant < first {
            return first;
        }
        let into_interval = now.instant.since(first).as_micros() % self.interval.as_micros().max(1);
        let into_interval = Duration::from_micros(u64::try_from(into_interval).unwrap_or(0));
        now.instant.after(self.interval.saturating_sub(into_interval))
    }

    /// The delay before the first retention check. Like Kafka, the broker does not check right at startup. The delay
    /// differs between partitions, so that they do not all check together.
    fn first_check(&self, partition: TopicPartition) -> Duration {
        const PARTS: u128 = 1024;
        let part = partition.topic.0.as_u128().wrapping_add(u128::from(partition.partition.unsigned_abs()));
        let part = u32::try_from(part % PARTS).unwrap_or(0);
        self.interval.min(INITIAL_DELAY) + self.interval / 1024 * part
    }

    /// Runs the next check at once, since the files of dropped segments may be due for removal.
    pub(super) const fn check_now(&mut self, now: Now) {
        self.next_check = now.instant;
    }

    pub(super) const fn deadline(&self) -> Instant {
        self.next_check
    }
}

impl LogWriter {
    /// See [`millrace_storage::Log::set_clock_doubt`].
    pub(crate) const fn set_clock_doubt(&mut self, doubt: i64) {
        self.log.set_clock_doubt(doubt);
    }

    /// See [`millrace_storage::Log::forget_producers`].
    pub(crate) fn forget_producers(&mut self, idle_below: Offset) {
        self.log.forget_producers(idle_below);
    }

    /// See [`millrace_storage::Log::note_forgotten_producers`].
    pub(crate) fn note_forgotten_producers(&mut self, idle_below: Offset) {
        self.log.note_forgotten_producers(idle_below);
    }

    /// The time between two checks of retention.
    pub(crate) fn check_interval(&self) -> Duration {
        let most = if self.log.is_disk_full() { FULL_DISK_CHECK } else { Duration::MAX };
        self.retention.interval.clamp(MIN_CHECK, most)
    }

    /// Brings the next checks forward while the disk is full (rule H6).
    #[mutation(WaitOnFullDisk)]
    pub(crate) fn hurry(&mut self, now: Now) {
        if self.log.may_make_room() {
            let soon = now.instant.after(FULL_DISK_CHECK);
            let retention = &mut self.retention;
            retention.next_retention = retention.next_retention.min(soon);
            retention.next_check = retention.next_check.min(soon);
            self.check_compaction_by(soon);
        }
    }

    /// Applies retention once per check interval, and removes old files and idle producers whenever they are due.
    /// Retention may delete only records below `deletable`. With `None`, as on a follower, it deletes no records.
    ///
    /// Returns the log start offset that retention asks for; see [`LogWriter::retain_from`].
    pub(crate) fn delete_old(
        &mut self,
        now: Now,
        deletable: Option<Offset>,
        out: &mut Vec<ReplicaEffect>,
    ) -> Option<Offset> {
        let retention = &mut self.retention;
        let sealed_end = self.log.sealed_end();
        // The last check has planned only for the producers and the expiration of its time.
        if self.log.producer_count() > 0 {
            let expiration = Duration::from_millis(self.log.config().producer_expiration_ms.unsigned_abs());
            retention.next_check = retention.next_check.min(now.instant.after(expiration.max(MIN_EXPIRY_CHECK)));
        }
        if retention.next_check > now.instant {
            return None;
        }
        let due = if retention.next_retention <= now.instant {
            retention.next_retention = retention.next_after(now, retention.interval);
            self.log.maintain(now, deletable.unwrap_or_else(|| self.log.log_start()))
        } else {
            self.log.tidy(now)
        };
        let next = due.next.map_or(retention.next_retention, |next| next.min(retention.next_retention));
        retention.next_check = next.max(now.instant.after(MIN_CHECK));
        if self.log.sealed_end() != sealed_end {
            // No append may follow, and the queue of sealed segments keeps their files open.
            self.allocate_ahead(out);
        }
        out.extend(due.jobs.into_iter().map(ReplicaEffect::DetachedJob));
        due.start.map(|(start, _)| start)
    }

    /// Raises the log start offset to `allowed`. Retention tries again soon if it has `wanted` more.
    pub(crate) fn retain_from(&mut self, now: Now, wanted: Offset, allowed: Offset, out: &mut Vec<ReplicaEffect>) {
        if allowed > self.log.log_start() {
            self.write_log_start(allowed, out);
        }
        if allowed < wanted {
            let soon = now.instant.after(MIN_CHECK);
            self.retention.next_retention = soon;
            self.retention.next_check = soon;
        }
    }

    /// Writes the new log start offset to the write-ahead log. It is applied to the log once the write is durable.
    pub(crate) fn write_log_start(&mut self, start: Offset, out: &mut Vec<ReplicaEffect>) {
        let record = wal::Record::LogStart { tp: self.log.partition(), offset: start };
        self.write(vec![record], Purpose::LogStart { start }, out);
    }

    /// Starts deleting the records below `before`. Returns the new log start offset, and the token of the WAL write
    /// that makes it durable. The token is `None` if the log start offset does not need to move.
    pub(crate) fn delete_records(
        &mut self,
        before: Offset,
        out: &mut Vec<ReplicaEffect>,
    ) -> Result<(Offset, Option<u64>), LogError> {
        let (start, record) = self.log.delete_records(before)?;
        let token = record.map(|record| self.write(vec![record], Purpose::LogStart { start }, out));
        Ok((start, token))
    }

    /// See [`millrace_storage::Log::pass_deleted_batches`].
    pub(crate) fn pass_deleted_batches(&mut self) -> Option<BatchSearch> {
        self.log.pass_deleted_batches()
    }

    /// See [`millrace_storage::Log::found_first_batches`].
    pub(crate) fn found_first_batches(&mut self, found: FirstBatches) {
        self.log.found_first_batches(found);
    }

    /// Applies the log start offset `start`, which has just become durable.
    ///
    /// Returns the offset to report to Raft. Returns `None` if a running truncation defers the change, or if the log
    /// has since been truncated to below `start`.
    pub(crate) fn raise_start(&mut self, now: Now, start: Offset) -> Option<Offset> {
        if self.truncating.is_running() {
            self.truncating.raise_start_later(start);
            return None;
        }
        if start > self.log.log_end() {
            return None;
        }
        self.log.raise_start(start, now.instant);
        self.retention.check_now(now);
        Some(self.log.log_start())
    }
}
