//! Truncates a follower's log in three steps: write the intent to the WAL, truncate the segments, write the completion
//! to the WAL. Appends resume only after the last step (host duty 5 in `millrace_raft`, rule W4).
//!
//! A truncation needs the batch headers to find its position in the file. If corrupt headers prevent that, the replica
//! reopens its log (R28), and the recovery treats them as a corrupt range.

use std::time::Duration;

use bytes::Bytes;
use millrace_raft::{EpochStart, Record};
use millrace_storage::wal;
use millrace_storage::{Activity, LogError, Truncation, TruncationDone};
use millrace_types::{ErrorCode, Now, Offset, Tiered};

use super::writes::Purpose;
use super::{LogFailed, LogWriter};
use crate::event::ReplicaEffect;
use crate::hard_state;
use crate::job::DiskJob;

/// The truncation under way.
#[derive(Debug, Default)]
pub(super) struct PendingTruncation {
    step: Step,
    /// A durable log start offset that is applied after the segments are truncated.
    start_after: Option<Offset>,
}

/// The steps of a truncation.
#[derive(Debug, Default)]
enum Step {
    /// No truncation is under way.
    #[default]
    None,
    /// Before a skip to the tail, a storage thread stores the producer snapshot there (rule B8).
    Storing(Tiered, Vec<EpochStart>),
    /// The WAL record of the truncation is being written.
    Planned(Box<Truncation>),
    /// A storage thread truncates the log.
    Running,
    /// The log is truncated, and the WAL record of the completion is being written.
    Done,
}

impl PendingTruncation {
    /// Whether a storage thread is truncating the segments. Meanwhile no other job may add or remove a segment.
    pub(super) const fn is_running(&self) -> bool {
        matches!(self.step, Step::Running)
    }

    pub(super) const fn has_job(&self) -> bool {
        matches!(self.step, Step::Storing(..) | Step::Running)
    }

    pub(super) fn begin(&mut self, truncation: Truncation) {
        self.step = Step::Planned(Box::new(truncation));
    }

    /// Takes the truncation whose WAL record is durable.
    pub(super) fn take_planned(&mut self) -> Option<Truncation> {
        match std::mem::take(&mut self.step) {
            Step::Planned(truncation) => Some(*truncation),
            step => {
                self.step = step;
                None
            }
        }
    }

    /// The WAL record that completes the truncation is durable.
    pub(super) fn end(&mut self) {
        self.step = Step::None;
    }

    /// Defers raising the log start offset to `start` until the segments are truncated.
    pub(super) fn raise_start_later(&mut self, start: Offset) {
        self.start_after = self.start_after.max(Some(start));
    }
}

impl LogWriter {
    /// Whether a truncation is under way. Until it is over nothing may be appended or flushed.
    pub(crate) const fn is_truncating(&self) -> bool {
        !matches!(self.truncating.step, Step::None)
    }

    /// Plans the truncation or reset that `record` describes. Returns the WAL records that must be durable first.
    pub(super) fn plan_truncation(&mut self, record: &Record) -> Result<Vec<wal::Record>, LogFailed> {
        let partition = self.log.partition();
        let end = self.log.log_end();
        let planned = match record {
            Record::Truncated { to, epoch } => {
                tracing::info!(%partition, to, epoch, end, "the log differs from the leader's and is truncated");
                self.log.truncate_to_epoch(*to, *epoch)
            }
            Record::Reset { start, below } => {
                if end > self.log.log_start() || end != *start {
                    tracing::warn!(%partition, start, end, "the leader has deleted or compacted records that this replica needs; the log is reset and fetched again");
                }
                self.log.reset_to(*start, below.map(|EpochStart { epoch, start, .. }| (epoch, start)))
            }
            _ => return Ok(Vec::new()),
        };
        match planned {
            Ok(truncation) => {
                let mut records = truncation.records.clone();
                if matches!(record, Record::Reset { .. }) {
                    records.extend(self.forget_compaction());
                }
                self.truncating.begin(truncation);
                Ok(records)
            }
            Err(error) => Err(self.truncation_failed(&error)),
        }
    }

    /// Begins a skip to `tail`. It ends as a truncation does.
    pub(crate) fn skip(
        &mut self,
        tail: Tiered,
        epoch_markers: Vec<EpochStart>,
        snapshot: Bytes,
        out: &mut Vec<ReplicaEffect>,
    ) {
        out.push(ReplicaEffect::Job(DiskJob::store_tail(self.log.store_tail(tail.offset, snapshot))));
        self.truncating.step = Step::Storing(tail, epoch_markers);
    }

    /// Writes a skip down, now that its producer snapshot is durable. If that has failed, the log stays as it is, and
    /// the result is the pause before the next fetch.
    pub(crate) fn tail_stored(
        &mut self,
        stored: Result<(), LogError>,
        out: &mut Vec<ReplicaEffect>,
    ) -> Option<Duration> {
        let Step::Storing(tail, epoch_markers) = std::mem::take(&mut self.truncating.step) else { return None };
        let partition = self.log.partition();
        let epochs = epoch_markers.iter().map(|one| (one.epoch, one.start)).collect();
        match stored.and_then(|()| self.log.skip_to(tail, epochs)) {
            Ok(mut truncation) => {
                tracing::debug!(%partition, offset = tail.offset, "the replica begins at the tail; the store has the earlier records");
                let mut records = std::mem::take(&mut truncation.records);
                records.extend(
                    epoch_markers.into_iter().filter_map(|one| hard_state::nonce(partition, &Record::Epoch(one))),
                );
                self.truncating.begin(truncation);
                self.writes.write(records, Purpose::Skip, self.flushing.is_running(), out);
                None
            }
            Err(error) => {
                tracing::warn!(%partition, %error, "the replica cannot begin at the tail, and will try again");
                Some(self.health.pause())
            }
        }
    }

    /// Starts the planned truncation, once its WAL record is durable.
    pub(crate) fn truncate(&mut self, out: &mut Vec<ReplicaEffect>) {
        let Some(truncation) = self.truncating.take_planned() else {
            debug_assert!(self.log.is_poisoned(), "a truncation is written down first");
            return;
        };
        self.truncating.step = Step::Running;
        let job = self.log.begin_truncation(truncation);
        out.push(ReplicaEffect::Job(DiskJob::truncate(job)));
    }

    /// Finishes a truncation job and writes its completion to the WAL; appends stay blocked until that write is
    /// durable. If an increase of the log start offset was waiting for the job, applies it and returns the new offset.
    pub(crate) fn truncated(
        &mut self,
        now: Now,
        done: TruncationDone,
        out: &mut Vec<ReplicaEffect>,
    ) -> Result<Option<Offset>, LogFailed> {
        if !self.truncating.is_running() {
            return Ok(None);
        }
        self.truncating.step = Step::Done;
        let done = self.log.finish_truncation(done).map_err(|error| self.truncation_failed(&error))?;
        // A truncation makes the write-ahead log drop this partition's flushed offset if that is not written yet. The
        // records below that offset may have been acknowledged, so write the current flushed offset now.
        let flushed = wal::Record::Flushed { tp: self.log.partition(), upto: self.log.flushed_offset() };
        self.write(vec![done, flushed], Purpose::Truncated { end: self.log.log_end() }, out);
        Ok(self.truncating.start_after.take().and_then(|start| self.raise_start(now, start)))
    }

    fn truncation_failed(&mut self, error: &LogError) -> LogFailed {
        self.truncating.step = Step::Done;
        if let LogError::Disk(disk) = error {
            return self.fail(Activity::Truncation, disk);
        }
        tracing::error!(partition = %self.log.partition(), %error, "the log cannot be truncated");
        debug_assert!(error.error_code() == ErrorCode::KafkaStorageError, "the consensus truncates within the log");
        LogFailed
    }
}
