//! Handles the result of log recovery, and the log's side of a corrupt range. If no replica can supply the corrupt
//! records, the later ones are set aside, the log is truncated at the corrupt range, and the rest is fetched again.
//!
//! This replica had acknowledged the lost records, so they may have been committed because of those acknowledgements.
//! So the replica first records in the write-ahead log that it is recovering (rule R11), and only then truncates the
//! log. In the other order, a crash between the two steps would leave a short log with no sign that records are
//! missing.
//!
//! The old acknowledgements do no further harm: the replica has restarted since, and leaders ignore what it
//! acknowledged before a restart (rule R12). After a reopening, it ends the epoch instead (rule R28).

use std::ops::Range;

use millrace_mutation::mutation;
use millrace_storage::wal;
use millrace_storage::{
    Activity, CorruptRangeDone, CorruptRangeJob, CorruptRangeStep, CorruptRangeWork, Corruption, DetectedBy, FlushWork,
    LogError, Recovery, ReopenJob, ReopenedLog, SetAside, Truncation,
};
use millrace_types::{LeaderEpoch, Now, Offset};

use super::compaction::CompactionState;
use super::truncation::PendingTruncation;
use super::writes::Purpose;
use super::{LogFailed, LogWriter};
use crate::event::ReplicaEffect;
use crate::flush::PendingFlushes;

/// The records that were lost to corruption found when the log was opened.
#[derive(Debug)]
struct Lost {
    /// The offsets of the lost records. All of them had been flushed.
    range: Range<Offset>,
    /// An upper bound on the leader epochs of the lost records.
    epoch: LeaderEpoch,
    /// The size of the log without the lost records.
    kept: u64,
    /// The file that reports the loss.
    aside: SetAside,
}

/// The findings from opening the log, each kept until the replica has dealt with it.
#[derive(Debug)]
pub(super) struct Findings {
    /// The result of log recovery, kept until the replica starts.
    recovery: Option<Box<Recovery>>,
    /// Whether the log contains epochs that are missing from the write-ahead log.
    lacks_epochs: bool,
    /// The records found corrupt when the log was opened. Cleared once they have been refetched.
    lost: Option<Box<Lost>>,
    /// Whether a storage thread works on the corrupt range, or recovers the log again.
    pub(super) has_job: bool,
}

impl Findings {
    pub(super) fn new(recovery: Recovery, lacks_epochs: bool) -> Self {
        Self { recovery: Some(Box::new(recovery)), lacks_epochs, lost: None, has_job: false }
    }

    /// Records that the write-ahead log now has all epochs of the log.
    pub(super) const fn epochs_written(&mut self) {
        self.lacks_epochs = false;
    }
}

impl LogWriter {
    /// Returns the result of log recovery, and logs anything unusual in it.
    pub(crate) fn start(&mut self, now: Now) -> Recovery {
        let recovery = *self.findings.recovery.take().unwrap_or_default();
        let partition = self.log.partition();
        self.retention.start(now, partition);
        if let Some(tail) = &recovery.truncated {
            let to = tail.to;
            let bytes = tail.bytes;
            tracing::warn!(%partition, to, bytes, reason = tail.reason, "a torn tail was truncated");
        }
        if recovery.suffix_lost {
            let end = self.log.log_end();
            tracing::error!(%partition, end, "acknowledged records may be lost from this offset on: a page cache was lost, or a flush failed");
        }
        recovery
    }

    /// Keeps the result of another recovery for the start.
    pub(crate) fn found(&mut self, recovery: Recovery, lacks_epochs: bool) {
        self.findings = Findings { lost: self.findings.lost.take(), ..Findings::new(recovery, lacks_epochs) };
    }

    /// Returns the job that recovers the poisoned log again. `stored` is its state in the write-ahead log.
    pub(crate) fn reopen_job(&mut self, stored: &wal::HardState, now: Now) -> ReopenJob {
        self.findings.has_job = true;
        self.log.reopen_job(stored, now)
    }

    pub(crate) const fn reopen_job_ended(&mut self) {
        self.findings.has_job = false;
    }

    /// Goes on with the recovered log, and forgets the work that the failure has left unfinished.
    pub(crate) fn finish_reopening(&mut self, done: ReopenedLog, now: Now) -> Result<Recovery, LogError> {
        let recovery = self.log.finish_reopening(done, now)?;
        self.flushing = PendingFlushes::default();
        self.truncating = PendingTruncation::default();
        self.compacting = CompactionState::default();
        Ok(recovery)
    }

    pub(crate) fn corrupt_range_job(&mut self, work: CorruptRangeWork, now: Now) -> Option<CorruptRangeJob> {
        self.log.corrupt_range_job(work, now).inspect(|_| self.findings.has_job = true)
    }

    /// Ends the job on the corrupt range, and applies its result if that is still wanted.
    pub(crate) fn corrupt_range_done(
        &mut self,
        done: Option<CorruptRangeDone>,
        now: Now,
    ) -> Option<Result<CorruptRangeStep, LogError>> {
        self.findings.has_job = false;
        done.map(|done| self.log.corrupt_range_done(done, now))
    }

    pub(crate) fn write_before_corrupt_range(&mut self, records: Vec<wal::Record>, out: &mut Vec<ReplicaEffect>) {
        self.write(records, Purpose::BeforeCorruptRange, out);
    }

    /// Records that the flushed records may have fillers among them. Readers and followers expect those only in the
    /// compacted part of a log.
    pub(crate) fn announce_fillers(&mut self, out: &mut Vec<ReplicaEffect>) {
        let own = self.log.compaction_state();
        let compared = own.compared.max(self.log.corrupt_range().map_or(0, |corrupt_range| corrupt_range.end));
        let record = self.log.set_compaction_state(wal::CompactionState { compared, ..own });
        self.write_before_corrupt_range(vec![record], out);
    }

    /// Called when the replica joins the consensus. Updates the write-ahead log and flushes the whole log, since after
    /// a crash some records may exist only in the page cache.
    pub(crate) fn started(&mut self, flush: Option<FlushWork>, out: &mut Vec<ReplicaEffect>) {
        self.write_missing_epochs(out);
        if let Some(work) = flush.or_else(|| self.log.take_flush()) {
            self.flush(work, out);
        }
    }

    /// Writes the log's epochs to the write-ahead log, if it lacks some that recovery found in the records.
    ///
    /// A leader must know the epoch of the last deleted record (host duty 9 in `millrace_raft`). Once retention has
    /// deleted the records, only the write-ahead log can supply that epoch.
    fn write_missing_epochs(&mut self, out: &mut Vec<ReplicaEffect>) {
        if !self.findings.lacks_epochs {
            return;
        }
        let tp = self.log.partition();
        let epochs = self.log.epoch_cache();
        let records =
            epochs.entries().iter().map(|(epoch, start)| wal::Record::Epoch { tp, epoch: *epoch, start: *start });
        self.write(records.collect(), Purpose::Epochs, out);
    }

    /// Limits reads to the records before the corruption, when no other replica can supply the lost records. Reads
    /// beyond that point get a storage error, so that consumers do not mistake the corrupt range for the end of the
    /// log.
    pub(crate) fn serve_intact_part(&self, corruption: &Corruption) {
        tracing::error!(partition = %self.log.partition(), %corruption, "the replica only serves reads");
        self.view.set_corrupt(corruption.offset);
        self.view.log.set_high_watermark(self.log.log_end());
    }

    /// Writes the recovering flag and the planned truncation to the write-ahead log. The log is truncated at the
    /// corruption once that write is durable. `epoch` is the replica's current epoch.
    pub(crate) fn plan_truncation_to_corruption(
        &mut self,
        corruption: &Corruption,
        epoch: LeaderEpoch,
        aside: SetAside,
        out: &mut Vec<ReplicaEffect>,
    ) {
        tracing::error!(
            partition = %self.log.partition(),
            file = %corruption.file.display(),
            position = corruption.position,
            reason = corruption.reason,
            from = corruption.offset,
            to = corruption.flushed,
            "no replica lends these corrupt records; the later ones are set aside, and the log is truncated"
        );
        let Some(truncation) = self.log.truncate_to_corruption() else {
            debug_assert!(false, "recovery has found corruption");
            return;
        };
        let lost = Lost { range: corruption.offset..corruption.flushed, epoch, kept: self.log.size_bytes(), aside };
        self.findings.lost = Some(Box::new(lost));
        let records = self.records_before(&truncation);
        self.truncating.begin(truncation);
        self.write(records, Purpose::TruncateToCorruption, out);
    }

    /// The WAL records to write before truncating a corrupt log: the recovering flag, then the planned truncation.
    #[mutation(TruncateBeforeRecovering => truncation.records.clone())]
    fn records_before(&self, truncation: &Truncation) -> Vec<wal::Record> {
        let recovering = wal::Record::Recovering { tp: self.log.partition(), recovering: true };
        std::iter::once(recovering).chain(truncation.records.iter().cloned()).collect()
    }

    /// Truncates the log at the corruption, once the recovering flag and the truncation record are durable.
    ///
    /// Other truncations end with a WAL record that marks them as complete. This one needs none, since Raft's first
    /// write at startup records the truncation (rule R8).
    pub(crate) fn truncate_to_corruption(&mut self) -> Result<(), LogFailed> {
        let Some(truncation) = self.truncating.take_planned() else {
            debug_assert!(false, "the truncation was planned");
            return Ok(());
        };
        match self.log.apply_truncation(truncation) {
            Ok(_) => Ok(()),
            Err(LogError::Disk(error)) => Err(self.fail(Activity::Truncation, &error)),
            Err(error) => {
                tracing::error!(partition = %self.log.partition(), %error, "the corrupt log cannot be truncated");
                Err(LogFailed)
            }
        }
    }

    /// Logs and counts the outcome of a finished recovery: either the lost records were refetched, or no other replica
    /// had them.
    ///
    /// The records may have been lost before the latest restart; only a log line is written then.
    pub(crate) fn recovered(&mut self, out: &mut Vec<ReplicaEffect>) {
        let partition = self.log.partition();
        let end = self.log.log_end();
        let Some(Lost { range, epoch, kept, aside }) = self.findings.lost.take().map(|lost| *lost) else {
            tracing::info!(%partition, end, "lost records have been fetched again");
            return;
        };
        let from = range.start;
        let to = range.end;
        let same = self.same_upto(epoch);
        if same < to {
            let from = same.max(from);
            tracing::error!(%partition, from, to, end, "corrupt records are lost, including committed ones: no replica that could vote has them");
            self.log.integrity().given_up(DetectedBy::Start);
        } else {
            let bytes = self.log.size_bytes().saturating_sub(kept);
            tracing::info!(%partition, from, to, end, bytes, "corrupt records have been repaired from other replicas");
            self.log.integrity().repaired(DetectedBy::Start, bytes);
            out.extend((same >= aside.to).then(|| ReplicaEffect::DetachedJob(self.log.discard_set_aside(aside))));
        }
    }

    /// Returns the start offset of the first epoch after `epoch`, or the log end offset if there is no later epoch.
    fn same_upto(&self, epoch: LeaderEpoch) -> Offset {
        let epochs = self.log.epoch_cache();
        let later = epochs.entries().iter().find(|known| known.0 > epoch);
        later.map_or(Offset::MAX, |known| known.1).min(self.log.log_end())
    }
}
