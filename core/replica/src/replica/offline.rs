//! The life of a replica whose log is poisoned: runs the attempts that `reopening.rs` decides on, and begins anew with
//! the recovered log (rule R28).
//!
//! The replica keeps its address and its view, so its readers and the host need not know of the new log.

use millrace_mutation::mutation;
use millrace_raft::Restored;
use millrace_storage::{Activity, DiskError, Failure, Recovery, ReopenedLog, wal};
use millrace_types::{ErrorCode, Now};

use super::Replica;
use crate::consensus;
use crate::corrupt_range::CorruptRangeRepair;
use crate::event::ReplicaEffect;
use crate::fetching::FetchState;
use crate::hard_state::HardState;
use crate::job::DiskJob;
use crate::requests::Requests;
use crate::view::Leadership;

impl Replica {
    /// Notes a failure of the log, and begins an attempt to open it again if one is due. The jobs of this step must be
    /// counted already.
    pub(super) fn reopen_if_failed(&mut self, now: Now, out: &mut Vec<ReplicaEffect>) {
        let Some(failure) = self.state.log.stored().failure() else { return };
        if self.state.lifecycle.is_stopping() || self.state.view.violation().is_some() {
            return self.reopening.cancel();
        }
        if self.reopening.is_news(&failure) {
            // A failure that another thread has met is new to a replica that has not started.
            let failed = self.state.log.abandon_set_aside();
            self.give_up(failed, out);
            self.reopening.fail(now.instant, self.state.partition(), failure, out);
        }
        let is_idle = self.state.log.is_idle() && self.jobs.have_ended();
        self.reopening.begin_if_due(now.instant, is_idle, Some(self.state.log.stored().integrity()), out);
        self.state.timer.wake_at(self.reopening.deadline(), out);
    }

    pub(super) fn hard_state_read(
        &mut self,
        now: Now,
        stored: Result<wal::HardState, DiskError>,
        out: &mut Vec<ReplicaEffect>,
    ) {
        if !self.reopening.is_working() {
            return;
        }
        match stored {
            Ok(stored) => {
                let job = self.state.log.reopen_job(&stored, now);
                out.push(ReplicaEffect::Job(DiskJob::reopen(job, HardState::from(&stored))));
            }
            Err(error) => {
                self.reopening.fail(
                    now.instant,
                    self.state.partition(),
                    Failure::new(Activity::WriteAheadLog, error),
                    out,
                );
            }
        }
    }

    pub(super) fn log_reopened(
        &mut self,
        now: Now,
        done: ReopenedLog,
        hard_state: HardState,
        out: &mut Vec<ReplicaEffect>,
    ) {
        self.state.log.reopen_job_ended();
        let is_passing = self.state.log.stored().failure().is_some_and(|failure| failure.is_passing());
        if !self.reopening.is_working() || !is_passing || self.state.view.violation().is_some() {
            return;
        }
        if done.is_recovered() {
            // The only voter has led so far, to serve reads. Its high watermark is about to fall.
            let view = &self.state.view;
            view.set_reports_latest(false);
            view.set_leadership(Leadership { epoch: view.epoch(), leader: None, is_own: false });
        }
        match self.state.log.finish_reopening(done, now) {
            Ok(recovery) => self.begin_anew(now, recovery, hard_state, out),
            Err(error) => {
                self.reopening.fail(now.instant, self.state.partition(), Failure::new(Activity::Opening, error), out);
            }
        }
    }

    /// Starts as a new replica would, but keeps what the host has said since the first start.
    fn begin_anew(&mut self, now: Now, recovery: Recovery, mut hard_state: HardState, out: &mut Vec<ReplicaEffect>) {
        let partition = self.state.partition();
        let log = self.state.log.stored();
        // The write-ahead log may have had no space for the flag, and the first recovery has removed its evidence.
        let was_recovering = match &self.corrupt_range {
            Some(earlier) => earlier.hard_state.recovering,
            None => self.state.raft.status().recovering,
        };
        hard_state.recovering |= was_recovering || recovery.suffix_lost;
        let first = self.first_configuration(&mut hard_state);
        let repair =
            |found| Box::new(CorruptRangeRepair::new(found, hard_state.clone(), first.clone(), log.size_bytes()));
        self.corrupt_range = recovery.corruption.clone().map(repair);
        let restored = hard_state.restored(log, &recovery, first);
        let lacks_epochs = hard_state.epochs != log.epoch_cache().entries();
        self.integrity.reopened(log);
        self.renew_consensus(restored, may_have_lost(&recovery));
        self.refuse_all(ErrorCode::NotLeaderOrFollower, out);
        self.requests = Requests::default();
        self.fetching = FetchState::default();
        self.tasks.clear(&mut self.state, out);
        self.state.view.set_in_sync([].into());
        self.eligibility.reopened();
        self.reopening.succeed(now.instant, partition, recovery.suffix_lost, out);
        self.state.log.found(recovery, lacks_epochs);
        self.start(now, out);
    }

    /// Returns the configuration for a replica whose write-ahead log has none, as [`Replica::new`] has chosen it.
    fn first_configuration(&self, hard_state: &mut HardState) -> millrace_raft::Configuration {
        let first = self.state.raft.configuration().clone();
        hard_state.distrust_sole_vote(self.state.raft.me(), &first);
        first
    }

    /// Replaces the consensus after a recovery of the log, and lets the replica wait for its start.
    pub(super) fn renew_consensus(&mut self, restored: Restored, has_lost: bool) {
        let seed = consensus::seed(self.state.partition(), self.state.raft.me());
        self.state.raft = self.state.raft.reopened(restored, self.settings(), seed, has_lost);
        self.state.lifecycle.reopen();
        self.state.view.set_leadership(Leadership { epoch: self.state.view.epoch(), leader: None, is_own: false });
        self.state.view.set_intact();
    }
}

/// Whether the recovered log may lack records that this process has acknowledged.
#[mutation(KeepEpochAfterLoss => false)]
fn may_have_lost(recovery: &Recovery) -> bool {
    recovery.suffix_lost || recovery.corruption.is_some()
}
