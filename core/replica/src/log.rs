//! The log of a replica and everything that writes to it. This file has the appends and their flushes. Other parts of
//! the replica read the log through [`LogWriter::stored`], and change it only by methods of [`LogWriter`].
//!
//! | file | holds |
//! | --- | --- |
//! | `writes.rs` | writes to the write-ahead log that are not durable yet, and their purposes |
//! | `truncation.rs` | a truncation and its steps |
//! | `set_aside.rs` | the copy of committed records that a truncation would destroy |
//! | `recovery.rs` | the results of opening the log, its reopening, and the repair of a corrupt end |
//! | `retention.rs` | the log start offset, and when old records are deleted |
//! | `tiers.rs` | the tiered offset and the local start |
//! | `compaction.rs` | when the log is compacted, and the steps of a pass |
//! | `scrub.rs` | checks of flushed records |
//! | `copied.rs` | how far the logs were compacted from which records are copied |
//! | `disk_health.rs` | whether the disk hangs or is full |

mod compaction;
mod copied;
mod disk_health;
mod recovery;
mod retention;
mod scrub;
mod set_aside;
mod tiers;
mod truncation;
mod writes;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use millrace_mutation::mutation;
use millrace_protocol::ValidBatches;
use millrace_storage::{
    Activity, AppendError, Appended, DiskError, Failure, FlushWork, Log, LogConfig, Prepared, Recovery, StorageJob,
};
use millrace_types::{Instant, LeaderEpoch, Marker, Now, Offset, VerificationToken};

use self::compaction::CompactionState;
use self::disk_health::DiskHealth;
use self::recovery::Findings;
use self::retention::Retention;
use self::set_aside::SettingAside;
use self::truncation::PendingTruncation;
use self::writes::Writes;
pub(crate) use self::writes::Written;
use crate::event::ReplicaEffect;
use crate::flush::PendingFlushes;
use crate::job::DiskJob;
use crate::view::PartitionView;

/// A write or flush failed, or the log cannot be truncated. The log takes no more writes, and the replica must drop out
/// of the consensus.
#[derive(Debug, PartialEq, Eq)]
#[must_use]
pub(crate) struct LogFailed;

/// The content of a leader's append.
#[derive(Debug)]
pub(crate) enum Entry {
    /// A producer's batch, with the token that it needs if it begins a transaction, and the offset that it must get.
    Batches { batches: ValidBatches, token: Option<VerificationToken>, at: Option<Offset> },
    /// The end of a transaction. With a token, the producer must not have written since the token was taken.
    Marker { marker: Marker, token: Option<VerificationToken> },
}

/// A replica's log, together with its pending flushes, truncations and WAL writes.
#[derive(Debug)]
pub(crate) struct LogWriter {
    log: Log,
    view: Arc<PartitionView>,
    writes: Writes,
    flushing: PendingFlushes,
    truncating: PendingTruncation,
    setting_aside: Option<Box<SettingAside>>,
    retention: Retention,
    compacting: CompactionState,
    health: DiskHealth,
    findings: Findings,
}

impl LogWriter {
    /// Creates the writer of a log that was just opened. `lacks_epochs` is true if the log has epochs that are missing
    /// from the write-ahead log. `check_interval` is the time between two retention checks.
    pub(crate) fn new(
        log: Log,
        view: Arc<PartitionView>,
        recovery: Recovery,
        lacks_epochs: bool,
        check_interval: Duration,
    ) -> Self {
        let retention = Retention::new(check_interval, log.config().aligns_retention);
        Self {
            log,
            view,
            writes: Writes::default(),
            flushing: PendingFlushes::default(),
            truncating: PendingTruncation::default(),
            setting_aside: None,
            retention,
            compacting: CompactionState::default(),
            health: DiskHealth::default(),
            findings: Findings::new(recovery, lacks_epochs),
        }
    }

    /// Read-only access to the log.
    pub(crate) const fn stored(&self) -> &Log {
        &self.log
    }

    pub(crate) fn configure(&mut self, config: LogConfig) {
        // The next check of compaction was scheduled by the previous interval, which may be very long.
        if let (Some(old), Some(new)) = (self.log.config().compaction, config.compaction)
            && new.backoff < old.backoff
        {
            self.check_compaction_by(Instant::default());
        }
        self.log.set_config(config);
    }

    pub(crate) fn high_watermark(&self) -> Offset {
        self.view.log.high_watermark()
    }

    /// Publishes the high watermark of the consensus.
    pub(crate) fn set_high_watermark(&self, high_watermark: Offset) {
        // During a truncation or reset, the published high watermark must not rise. A reset raises Raft's high
        // watermark at once, while the log still has the old records. Publishing it would expose those records to
        // readers.
        //
        // At all other times, the published high watermark must not fall. Only a truncation may lower it. The records
        // that a truncation removes are uncommitted, and no leader has served them.
        let known = self.high_watermark();
        let to = if self.is_truncating() { high_watermark.min(known) } else { high_watermark.max(known) };
        self.view.log.set_high_watermark(to.min(self.log.log_end()));
    }

    /// Whether the log is usable: no corruption limits its reads, and no write or flush has failed.
    pub(crate) fn is_intact(&self) -> bool {
        !self.log.is_poisoned() && self.view.readable_end() == Offset::MAX
    }

    /// Appends a producer's batch or a marker in this epoch.
    pub(crate) fn append(&mut self, entry: Entry, epoch: LeaderEpoch, now: Now) -> Result<Appended, AppendError> {
        self.append_as_leader(now, |log| match entry {
            Entry::Batches { batches, token, .. } => log.append_verified(batches, token, epoch, now),
            Entry::Marker { marker, token: None } => log.append_marker(marker, epoch, now),
            Entry::Marker { marker, token: Some(token) } => log.append_verified_marker(marker, token, epoch, now),
        })
    }

    /// Lets `append` append to the log, and notes whether it has found the disk full.
    pub(crate) fn append_as_leader<T>(
        &mut self,
        now: Now,
        append: impl FnOnce(&mut Log) -> Result<T, AppendError>,
    ) -> Result<T, AppendError> {
        let appended = append(&mut self.log);
        match &appended {
            Ok(_) => self.health.appended(),
            Err(error @ AppendError::Full(_)) => self.refused_for_space(now, error),
            Err(_) => {}
        }
        appended
    }

    /// Appends a batch fetched from the leader. On failure, returns the error and the backoff before the next fetch.
    pub(crate) fn append_replicated(&mut self, batch: &Bytes, now: Now) -> Result<(), (Duration, AppendError)> {
        let Err(error) = self.log.append_replicated(batch, now) else {
            self.health.appended();
            return Ok(());
        };
        if matches!(error, AppendError::Full(_)) {
            self.refused_for_space(now, &error);
        } else {
            tracing::warn!(partition = %self.log.partition(), %error, "cannot append fetched records to the log");
        }
        Err((self.health.pause(), error))
    }

    /// Appends fetched batches with one write, unless they are a large part of a segment. Returns whether it did.
    pub(crate) fn append_together(&mut self, batches: &Bytes, now: Now) -> bool {
        let is_small = batches.len() as u64 <= self.log.config().segment_limit() / 4;
        let is_appended = is_small && self.log.append_replicated(batches, now).is_ok();
        if is_appended {
            self.health.appended();
        }
        is_appended
    }

    /// Returns `LogFailed` if the append failed during the write, which poisons the log, or if its segment cannot be
    /// opened twice in a row. Returns `Ok` for a shortage, such as too many open files, which leaves the log unchanged.
    pub(crate) fn append_failed(&mut self, error: &AppendError) -> Result<(), LogFailed> {
        match error {
            AppendError::Storage(disk) if self.log.is_poisoned() => {
                tracing::error!(partition = %self.log.partition(), error = %disk, "a write or flush failed");
                Err(LogFailed)
            }
            AppendError::Storage(disk) if disk.is_shortage() => {
                self.health.shortages = self.health.shortages.saturating_add(1);
                Ok(())
            }
            AppendError::Storage(disk) if Failure::new(Activity::OpenForAppend, disk.clone()).is_passing() => {
                let is_repeated = std::mem::replace(&mut self.health.lacks_segment, true);
                if is_repeated { Err(self.fail(Activity::OpenForAppend, disk)) } else { Ok(()) }
            }
            _ => Ok(()),
        }
    }

    /// Requests preallocation of disk space for upcoming appends, if too little is left.
    pub(crate) fn allocate_ahead(&mut self, out: &mut Vec<ReplicaEffect>) {
        out.extend(self.log.prepare().into_iter().flat_map(DiskJob::prepare).map(ReplicaEffect::Job));
    }

    /// Called when a storage thread has finished preallocating space for the log.
    pub(crate) fn allocated(&mut self, prepared: Prepared) {
        self.log.prepared(prepared);
    }

    /// Writes a recovery point and frees unused space, if either is due. The log is not being truncated.
    pub(crate) fn upkeep(&mut self, now: Now, out: &mut Vec<ReplicaEffect>) {
        // A start, or a roll just as the previous job ends, leaves a segment without its index file. No append may
        // follow, and each start would then scan that segment.
        if self.log.has_waiting_seals() {
            self.allocate_ahead(out);
        }
        out.extend(self.log.upkeep(now.instant).into_iter().map(ReplicaEffect::DetachedJob));
        if self.log.awaits_flush() && !self.flushing.is_running() {
            self.flushing.want();
        }
    }

    /// Begins the next flush if it is due.
    pub(crate) fn flush_if_due(&mut self, now: Now, out: &mut Vec<ReplicaEffect>) {
        if !self.is_truncating()
            && let Some(work) = self.flushing.take_due(&mut self.log, now)
        {
            self.flush(work, out);
        }
    }

    /// Flushes everything that is not flushed yet. Returns false when there is nothing to flush.
    pub(crate) fn flush_rest(&mut self, out: &mut Vec<ReplicaEffect>) -> bool {
        let Some(work) = self.log.take_flush() else { return false };
        self.flush(work, out);
        true
    }

    fn flush(&mut self, work: FlushWork, out: &mut Vec<ReplicaEffect>) {
        debug_assert!(!self.is_truncating(), "no flush during a truncation");
        self.flushing.begin(&work);
        out.push(ReplicaEffect::Flush(work));
    }

    /// Handles a completed flush. Returns the new flushed offset, or `None` if the log was poisoned in the meantime.
    /// After reporting the flush to Raft, call [`LogWriter::release_writes`].
    pub(crate) fn flushed(&mut self, upto: Offset, result: Result<(), DiskError>) -> Result<Option<Offset>, LogFailed> {
        self.flushing.end(upto);
        if let Some(error) = failure(result) {
            return Err(self.fail(Activity::Flush, &error));
        }
        if self.log.is_poisoned() {
            return Ok(None);
        }
        self.log.flushed(upto);
        Ok(Some(self.log.flushed_offset()))
    }

    /// Whether no flush, truncation or write is under way.
    pub(crate) fn is_idle(&self) -> bool {
        !self.flushing.is_running() && !self.truncating.has_job() && self.writes.is_empty() && !self.findings.has_job
    }

    /// Fails if the log is poisoned by an earlier failed write. The failed write may have been for this log alone, or
    /// shared with another log.
    pub(crate) fn check_writable(&self) -> Result<(), LogFailed> {
        if self.log.is_poisoned() { Err(LogFailed) } else { Ok(()) }
    }

    /// Poisons the log after `activity` has failed. It takes no writes until it is opened again, or until the process
    /// restarts (rules W7, R28).
    pub(crate) fn fail(&mut self, activity: Activity, why: &DiskError) -> LogFailed {
        tracing::error!(partition = %self.log.partition(), error = %why, "a write or flush failed");
        self.log.fail(activity, why);
        LogFailed
    }

    /// Stops all writes to the log, and limits reads to its durable part.
    pub(crate) fn give_up(&mut self) {
        self.view.limit_reads(self.log.flushed_offset());
        self.writes.drop_held();
    }

    /// Returns the shutdown job that writes a recovery point, to speed up the next start ([`Log::clean_stop`]).
    pub(crate) fn clean_stop(&mut self) -> Option<StorageJob> {
        self.log.clean_stop()
    }

    /// The time at which the next timer is needed.
    pub(crate) fn deadline(&self) -> Instant {
        let flush = self.flushing.deadline(&self.log);
        self.retention.deadline().min(self.health.deadline()).min(flush).min(self.log.upkeep_due())
    }
}

/// Returns the error of a failed flush. The kernel reports such an error only once, so the records of that flush may be
/// lost and must never count as durable.
#[mutation(TrustFailedFlush => None)]
fn failure(flush: Result<(), DiskError>) -> Option<DiskError> {
    flush.err()
}
