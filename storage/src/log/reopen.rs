//! Opens a log again after a passing failure, while its readers go on (rule R28).
//!
//! This is the recovery that follows a crash of the process. It knows two things better than a start does: how far the
//! failed log was flushed, and where it ended.

use millrace_mutation::mutation;
use millrace_types::{Now, Offset};

use super::Log;
use crate::config::LogConfig;
use crate::error::LogError;
use crate::poison::Poison;
use crate::recovery::{Checksums, Opened, Recovery, RecoveryInput, open};
use crate::segment::SegmentDirectory;
use crate::segment_lock::SegmentLock;
use crate::swap::finish_interrupted;
use crate::wal;

/// The blocking work of a reopening. No other job, flush or WAL write of the log may be under way.
#[derive(Debug)]
pub struct ReopenJob {
    home: SegmentDirectory,
    config: LogConfig,
    known: RecoveryInput,
    /// The offset that the log reaches if it has lost nothing.
    end: Offset,
    now: Now,
}

/// The result of a [`ReopenJob`], for [`Log::finish_reopening`].
#[derive(Debug)]
pub struct ReopenedLog(Box<(ReopenJob, Result<Opened, LogError>)>);

impl Log {
    /// Returns the job that recovers the files of this log again. `stored` is its state in the write-ahead log.
    #[must_use]
    pub fn reopen_job(&self, stored: &wal::HardState, now: Now) -> ReopenJob {
        let mut known = RecoveryInput::from_state(stored, !stored.has_unhandled_reboot());
        let kept = known.truncating.map_or(Offset::MAX, |(to, _)| to);
        // The flushed offset in the write-ahead log lags. Below the true one, bad bytes are no torn tail.
        known.flushed = known.flushed.max(Some(self.durable_end().min(kept).min(self.recorded_end(&known))));
        let home = SegmentDirectory { poison: Poison::default(), ..self.home.clone() };
        ReopenJob { home, config: self.config.clone(), known, end: self.log_end().min(kept), now }
    }

    /// The start of the first epoch that the write-ahead log lacks. A flushed batch of it would count as corrupt.
    fn recorded_end(&self, known: &RecoveryInput) -> Offset {
        let last = known.epochs.last().map_or(0, |last| last.0);
        let epochs = self.published.epochs.read();
        epochs.entries().iter().find(|own| own.0 > last).map_or(Offset::MAX, |own| own.1)
    }

    #[mutation(ReopenAsFlushed => self.log_end())]
    fn durable_end(&self) -> Offset {
        self.flushed_offset()
    }

    /// Goes on with the recovered files, as after [`Log::open`]. Views of the log stay valid, and get no records until
    /// the high watermark is raised again.
    ///
    /// # Errors
    /// The recovery has failed. The log is still poisoned.
    pub fn finish_reopening(&mut self, ReopenedLog(done): ReopenedLog, now: Now) -> Result<Recovery, LogError> {
        let (job, opened) = *done;
        let mut opened = opened?;
        opened.recovery.suffix_lost |= job.known.volatile && opened.end < job.end;
        self.keep_lengths();
        self.reopen(job.home, opened, &job.known, now)
    }

    /// Readers may hold mapped bytes of records that the recovery has removed. Shrinking their file would raise SIGBUS.
    #[mutation(ShrinkAfterReopening)]
    fn keep_lengths(&self) {
        SegmentLock::take_back(&self.active);
        self.active.keep_len(u64::MAX);
    }
}

impl ReopenedLog {
    /// Whether the recovery has succeeded.
    #[must_use]
    pub fn is_recovered(&self) -> bool {
        self.0.1.is_ok()
    }
}

impl ReopenJob {
    /// Does the work on the calling thread.
    #[must_use]
    pub fn run(self) -> ReopenedLog {
        let opened = self.recover();
        ReopenedLog(Box::new((self, opened)))
    }

    fn recover(&self) -> Result<Opened, LogError> {
        let home = &self.home;
        home.release(Offset::MAX)?;
        finish_interrupted(home, self.known.compacted, self.known.local_start())?;
        // The failed work may have renamed or removed files without making that durable.
        match home.disk.sync_dir(&home.dir) {
            Err(error) if !error.is_not_found() => return Err(error.into()),
            _ => {}
        }
        open(home, home.partition, &self.config, &self.known, Checksums::Doubtful, self.now)
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::disk::DiskError;
    use crate::failure::Activity;
    use crate::log::tests::{WALL, config, now, open_log, sim, valid};
    use crate::mutation::{Mutation, assert_noticed};

    /// Opens `log` again. All its records are of epoch 1.
    pub(in crate::log) fn reopen(log: &mut Log) {
        let mut stored = wal::HardState::default();
        stored.apply(&wal::Record::Vote { tp: log.partition(), epoch: 1, voted_for: None });
        stored.apply(&wal::Record::Epoch { tp: log.partition(), epoch: 1, start: 0 });
        let done = log.reopen_job(&stored, now(0)).run();
        assert!(log.finish_reopening(done, now(0)).expect("opens").corruption.is_none() && !log.is_poisoned());
    }

    fn a_file_that_readers_may_have_mapped_keeps_its_length() {
        let mut log = open_log(&sim(), LogConfig { segment_bytes: 4000, initial_segment_bytes: 4000, ..config() });
        log.append(valid(3000, WALL), 1, now(0)).expect("appends");
        log.fail(Activity::Swap, &DiskError::NoDescriptor { path: "a".into() });
        reopen(&mut log);
        log.append(valid(3000, WALL), 1, now(0)).expect("appends");
        let job = log.prepare().expect("a segment to finish");
        log.prepared(job.run());
        assert_eq!(log.segments()[0].file().expect("opens").len(), 4000);
    }

    #[test]
    fn nothing_shrinks_under_the_readers_of_a_failed_log() {
        a_file_that_readers_may_have_mapped_keeps_its_length();
        assert_noticed(
            "reopening",
            &[(Mutation::ShrinkAfterReopening, a_file_that_readers_may_have_mapped_keeps_its_length)],
        );
    }
}
