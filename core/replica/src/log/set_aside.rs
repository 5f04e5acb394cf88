//! Sets committed records aside before a truncation removes them (rule R23).
//!
//! A leader lacks committed records only after a loss: a forced configuration, an unclean recovery, or a restored disk
//! that nobody has noticed. This replica may have their last copy. The WAL record of the truncation is held back until
//! the copy is durable, since recovery would finish the truncation.

use std::time::Duration;

use millrace_mutation::mutation;
use millrace_raft::{Invariant, Record};
use millrace_storage::{DiskError, SET_ASIDE_DIR, SetAside, SetAsideJob};
use millrace_types::{Instant, Now, Offset};

use super::{LogFailed, LogWriter};
use crate::event::ReplicaEffect;
use crate::job::DiskJob;

/// The pause after a failed copy. The truncation waits, so the replica stays out of sync.
const RETRY: Duration = Duration::from_secs(2);

/// The copy that a truncation waits for.
#[derive(Debug)]
pub(super) struct SettingAside {
    job: SetAsideJob,
    /// `Instant::NEVER` while the job runs.
    retry_at: Instant,
}

impl LogWriter {
    /// Notes the published high watermark for the next process, before any producer learns of it.
    pub(crate) fn note_committed(&mut self) {
        self.log.note_committed(self.high_watermark());
    }

    pub(crate) fn note_start(&mut self) {
        self.log.note_start();
    }

    /// Notes every flushed or acknowledged record as committed. A start may not have raised the high watermark yet.
    pub(crate) fn note_all_committed(&mut self) {
        self.log.note_committed(self.high_watermark().max(self.log.flushed_offset()));
    }

    /// Begins to set the records from `from` on aside, if one of them is known as committed. The later ones may be
    /// committed too, so all are kept.
    #[mutation(DestroyCommitted)]
    pub(super) fn set_committed_aside(&mut self, from: Offset, out: &mut Vec<ReplicaEffect>) {
        let from = from.max(self.log.local_start());
        if from < self.committed() {
            let job = self.log.set_aside(from);
            out.push(ReplicaEffect::Job(DiskJob::set_aside(job.clone())));
            self.setting_aside = Some(Box::new(SettingAside { job, retry_at: Instant::NEVER }));
        }
    }

    /// The end of the records that this process or an earlier one knows as committed.
    fn committed(&self) -> Offset {
        self.log.known_committed().max(self.high_watermark())
    }

    /// Refuses a truncation that would destroy committed records, before its WAL record is written (rule R27). A reset
    /// is not checked, since it also drops committed records that the leader has, or has deleted.
    pub(super) fn check_committed_are_kept(&self, record: &Record) -> Result<(), LogFailed> {
        match record {
            Record::Truncated { to, .. } if !self.is_setting_aside() => {
                Invariant::TruncationKeepsCommit.require(self.committed(), *to).map_err(|violation| {
                    self.view.set_violation(violation);
                    LogFailed
                })
            }
            _ => Ok(()),
        }
    }

    /// Whether a truncation waits until committed records are set aside.
    pub(crate) const fn is_setting_aside(&self) -> bool {
        self.setting_aside.is_some()
    }

    /// Raises the alarm, and lets the truncation go on if the records are safe.
    pub(crate) fn set_aside_done(&mut self, now: Now, result: Result<(), DiskError>, out: &mut Vec<ReplicaEffect>) {
        let Some(SettingAside { job, retry_at }) = self.setting_aside.as_deref_mut() else { return };
        let SetAside { partition, from, to, .. } = job.records;
        if let Err(error) = result {
            tracing::error!(%partition, from, to, %error, "the leader lacks committed records, and they cannot be set aside; the replica keeps them and does not follow");
            *retry_at = now.instant.after(RETRY);
            return;
        }
        let file = format!("{SET_ASIDE_DIR}/{}", job.records.file_name());
        tracing::error!(%partition, from, to, file, "the leader lacks committed records; they are set aside, and `millrace restore list DIR` shows them");
        self.setting_aside = None;
        if !self.flushing.is_running() {
            self.release_writes(out);
        }
    }

    /// When a failed copy is tried again.
    pub(crate) fn set_aside_deadline(&self) -> Instant {
        self.setting_aside.as_ref().map_or(Instant::NEVER, |aside| aside.retry_at)
    }

    /// Gives up a copy that has failed, and with it the truncation and the log.
    pub(crate) fn abandon_set_aside(&mut self) -> LogFailed {
        self.setting_aside = None;
        LogFailed
    }

    pub(crate) fn retry_set_aside(&mut self, now: Now, out: &mut Vec<ReplicaEffect>) {
        if let Some(aside) = self.setting_aside.as_mut().filter(|aside| aside.retry_at <= now.instant) {
            aside.retry_at = Instant::NEVER;
            out.push(ReplicaEffect::Job(DiskJob::set_aside(aside.job.clone())));
        }
    }
}
