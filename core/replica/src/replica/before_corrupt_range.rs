//! The life of a replica whose log has a corrupt range: runs the work that `corrupt_range.rs` decides on, until the
//! replica can start.

use bytes::Bytes;
use millrace_mutation::mutation;
use millrace_raft::{Envelope, Event, Message};
use millrace_storage::{
    Activity, CorruptRangeDone, CorruptRangeStep, CorruptRangeWork, DetectedBy, Failure, LogError, Recovery,
};
use millrace_types::{BrokerId, Now};

use super::Replica;
use crate::corrupt_range::may_answer;
use crate::event::{ForceRefusal, ReplicaEffect};
use crate::job::DiskJob;
use crate::lifecycle::Phase;

impl Replica {
    /// Whether the log has a corrupt range, and the replica has neither failed nor begun to stop.
    pub(super) fn repairs_corrupt_range(&self) -> bool {
        let has_failed = || self.state.log.stored().is_poisoned() || self.state.view.violation().is_some();
        self.corrupt_range.is_some() && !self.state.lifecycle.is_stopping() && !has_failed()
    }

    /// Begins the work that is due. The only voter serves the records below its corrupt range until the store
    /// repairs it, or an operator gives it up.
    pub(super) fn repair_corrupt_range(&mut self, now: Now, out: &mut Vec<ReplicaEffect>) {
        if !self.repairs_corrupt_range() {
            return;
        }
        let Some(corrupt_range) = self.corrupt_range.as_mut().filter(|range| range.deadline() <= now.instant) else {
            return;
        };
        match corrupt_range.next_work(now.instant, &self.state, self.tasks.remote_copy(), out) {
            Some(work) => self.work_on_corrupt_range(now, work, out),
            None if self.state.is_alone() && self.state.lifecycle.phase() == Phase::Opened => {
                let corruption = corrupt_range.corruption.clone();
                self.start_read_only(&corruption);
            }
            None => {}
        }
    }

    /// Lets the repair look at the settings and the store again.
    pub(super) fn wake_corrupt_range(&mut self, now: Now) {
        if let Some(corrupt_range) = &mut self.corrupt_range {
            corrupt_range.wake(now.instant);
        }
    }

    pub(super) fn work_on_corrupt_range(&mut self, now: Now, work: CorruptRangeWork, out: &mut Vec<ReplicaEffect>) {
        let job = self.repairs_corrupt_range().then(|| self.state.log.corrupt_range_job(work, now)).flatten();
        if let Some((corrupt_range, job)) = self.corrupt_range.as_mut().zip(job) {
            corrupt_range.wait();
            out.push(ReplicaEffect::Job(DiskJob::corrupt_range(job)));
        }
    }

    /// Tells the consensus of a session. That of a failed replica only keeps the news for its successor.
    pub(super) fn session_changed(&mut self, now: Now, broker: BrokerId, event: Event, out: &mut Vec<ReplicaEffect>) {
        if let Some(corrupt_range) = &mut self.corrupt_range {
            corrupt_range.session_changed(now.instant, broker);
        }
        if self.state.lifecycle.phase() == Phase::Failed {
            return self.state.raft.step(now.instant, event, &mut Vec::new());
        }
        self.deliver_from_start(now, event, out);
    }

    /// Stops waiting for voters that an operator has given up. The replica can be forced once it takes part.
    pub(super) fn force_past_corrupt_range(&mut self, token: u64, out: &mut Vec<ReplicaEffect>) {
        if let Some(corrupt_range) = &mut self.corrupt_range {
            corrupt_range.is_forced = true;
        }
        out.push(ReplicaEffect::Forced { token, result: Err(ForceRefusal::Corrupt) });
    }

    pub(super) fn receive_before_corrupt_range(
        &mut self,
        now: Now,
        envelope: &Envelope,
        records: Bytes,
        out: &mut Vec<ReplicaEffect>,
    ) {
        if envelope.to != self.state.raft.me().key {
            return;
        }
        let Some((corrupt_range, missing)) = self.corrupt_range.as_mut().zip(self.state.log.stored().corrupt_range())
        else {
            return;
        };
        match envelope.message {
            Message::Repair(request) if may_answer(request.from, &missing) => {
                self.integrity.read_for_repair(envelope, request, &self.state, out)
            }
            Message::Repair(request) => corrupt_range.asked(now.instant, envelope.from.key, request),
            Message::RepairResponse(response) => {
                corrupt_range.borrowed(now.instant, envelope.from.key, response, records, &self.state)
            }
            Message::BeginEpoch(begun) if begun.epoch >= self.state.raft.epoch() => {
                corrupt_range.leader = Some(envelope.from.key)
            }
            _ => {}
        }
    }

    pub(super) fn corrupt_range_done(&mut self, now: Now, done: CorruptRangeDone, out: &mut Vec<ReplicaEffect>) {
        let repairs = self.repairs_corrupt_range();
        let before = self.state.log.stored().corrupt_range();
        let step = self.state.log.corrupt_range_done(repairs.then_some(done), now);
        let Some((corrupt_range, step)) = self.corrupt_range.as_mut().zip(step) else { return };
        corrupt_range.resume(now.instant, self.state.log.stored().corrupt_range() == before);
        match step {
            Ok(CorruptRangeStep::Open) => corrupt_range.wake(now.instant),
            Ok(CorruptRangeStep::Refused) => corrupt_range.refused(),
            Ok(CorruptRangeStep::RepairData(records)) => {
                corrupt_range.repair_data(now.instant, records, &self.state, out)
            }
            Ok(CorruptRangeStep::Kept) => corrupt_range.is_kept = true,
            Ok(CorruptRangeStep::MayGiveUp) => {
                corrupt_range.wait();
                corrupt_range.gives_up = true;
                self.state.log.announce_fillers(out);
            }
            Ok(CorruptRangeStep::AtEnd) => {
                corrupt_range.wait();
                corrupt_range.postponed();
                corrupt_range.may_end = true;
                self.doubt_end(out);
            }
            Ok(CorruptRangeStep::Reopened(recovery)) => self.reopened(now, *recovery, out),
            Ok(CorruptRangeStep::SetAside(records)) => {
                let corruption = corrupt_range.corruption.clone();
                let epoch = self.state.raft.epoch();
                self.corrupt_range = None;
                self.state.log.plan_truncation_to_corruption(&corruption, epoch, records, out);
            }
            Err(LogError::Disk(error)) if !Failure::new(Activity::Repair, error.clone()).is_passing() => {
                let failed = self.state.log.fail(Activity::Repair, &error);
                self.give_up(failed, out);
            }
            Err(error) => {
                tracing::warn!(partition = %self.state.partition(), %error, "cannot repair the log; will retry");
                corrupt_range.postponed();
            }
        }
    }

    /// Records that the replica is recovering, before its last flushed batch is replaced (rule R11).
    #[mutation(TrustEndOfCorruptRange => self.state.log.write_before_corrupt_range(Vec::new(), out))]
    fn doubt_end(&mut self, out: &mut Vec<ReplicaEffect>) {
        if let Some(corrupt_range) = &mut self.corrupt_range {
            corrupt_range.hard_state.recovering = true;
        }
        let record = millrace_storage::wal::Record::Recovering { tp: self.state.partition(), recovering: true };
        self.state.log.write_before_corrupt_range(vec![record], out);
    }

    /// Begins the consensus anew with the log that a recovery has found, and starts if that has no corrupt range.
    fn reopened(&mut self, now: Now, recovery: Recovery, out: &mut Vec<ReplicaEffect>) {
        let Some(mut corrupt_range) = self.corrupt_range.take() else { return };
        let partition = self.state.partition();
        let log = self.state.log.stored();
        let restored = corrupt_range.hard_state.restored(log, &recovery, corrupt_range.first.clone());
        let lacks_epochs = corrupt_range.hard_state.epochs != log.epoch_cache().entries();
        self.renew_consensus(restored, false);
        let corruption = recovery.corruption.clone();
        self.state.log.found(recovery, lacks_epochs);
        if let Some(corruption) = corruption {
            corrupt_range.corruption = corruption;
            self.corrupt_range = Some(corrupt_range);
            return;
        }
        let log = self.state.log.stored();
        if corrupt_range.gives_up || (self.state.is_alone() && !corrupt_range.has_used_store) {
            log.integrity().given_up(DetectedBy::Start);
        } else {
            let bytes = log.size_bytes().saturating_sub(corrupt_range.kept);
            let source = if corrupt_range.has_used_store { "the remote store" } else { "other replicas" };
            tracing::info!(%partition, end = log.log_end(), "corrupt records have been repaired from {source}");
            log.integrity().repaired(DetectedBy::Start, bytes);
        }
        self.start(now, out);
    }
}
