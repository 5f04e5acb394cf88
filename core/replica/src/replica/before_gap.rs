//! The life of a replica whose log has a gap: runs the work that `gap.rs` decides on, until the replica can start.

use bytes::Bytes;
use millrace_mutation::mutation;
use millrace_raft::{Envelope, Event, Message, Raft};
use millrace_storage::{DetectedBy, GapDone, GapStep, GapWork, LogError, Recovery};
use millrace_types::{BrokerId, Now};

use super::Replica;
use crate::consensus;
use crate::event::{ForceRefusal, ReplicaEffect};
use crate::gap::may_answer;
use crate::job::DiskJob;
use crate::lifecycle::Phase;
use crate::view::Leadership;

impl Replica {
    /// Whether the log has a gap, and the replica has neither failed nor begun to stop.
    pub(super) fn repairs_gap(&self) -> bool {
        let has_failed = || self.state.log.stored().is_poisoned() || self.state.view.violation().is_some();
        self.gap.is_some() && !self.state.lifecycle.is_stopping() && !has_failed()
    }

    /// Begins the work that is due. The only voter serves the records below its gap until an operator gives it up.
    pub(super) fn settle_gap(&mut self, now: Now, out: &mut Vec<ReplicaEffect>) {
        let repairs = self.repairs_gap();
        let Some(gap) = self.gap.as_mut().filter(|gap| repairs && gap.deadline() <= now.instant) else { return };
        match gap.settle(now.instant, &self.state, self.replication.unclean_recovery, out) {
            Some(work) => self.work_on_gap(now, work, out),
            None if self.state.is_alone() && self.state.lifecycle.phase() == Phase::Opened => {
                let corruption = gap.corruption.clone();
                self.start_read_only(&corruption);
            }
            None => {}
        }
    }

    pub(super) fn work_on_gap(&mut self, now: Now, work: GapWork, out: &mut Vec<ReplicaEffect>) {
        let job = self.repairs_gap().then(|| self.state.log.gap_job(work, now)).flatten();
        if let Some((gap, job)) = self.gap.as_mut().zip(job) {
            gap.wait();
            out.push(ReplicaEffect::Job(DiskJob::gap(job)));
        }
    }

    /// Tells the consensus of a session, and keeps the news for the one that follows the next recovery.
    pub(super) fn session_changed(&mut self, now: Now, broker: BrokerId, event: Event, out: &mut Vec<ReplicaEffect>) {
        if let Some(gap) = &mut self.gap {
            gap.session_changed(now.instant, broker, event.clone());
        }
        self.deliver_session(now, event, out);
    }

    /// Stops waiting for voters that an operator has given up. The replica can be forced once it takes part.
    pub(super) fn force_past_gap(&mut self, token: u64, out: &mut Vec<ReplicaEffect>) {
        self.gap.iter_mut().for_each(|gap| gap.is_forced = true);
        out.push(ReplicaEffect::Forced { token, result: Err(ForceRefusal::Corrupt) });
    }

    pub(super) fn receive_before_gap(
        &mut self,
        now: Now,
        envelope: &Envelope,
        records: Bytes,
        out: &mut Vec<ReplicaEffect>,
    ) {
        let is_mine = envelope.to == self.state.raft.me().key;
        let Some((gap, missing)) = self.gap.as_mut().zip(self.state.log.stored().gap()).filter(|_| is_mine) else {
            return;
        };
        match envelope.message {
            Message::Repair(request) if may_answer(request.from, &missing) => {
                self.upkeep.lend(envelope, request, &self.state, out)
            }
            Message::Repair(request) => gap.asked(now.instant, envelope.from.key, request),
            Message::RepairResponse(response) => {
                gap.borrowed(now.instant, envelope.from.key, response, records, &self.state)
            }
            Message::BeginEpoch(begun) if begun.epoch >= self.state.raft.epoch() => {
                gap.leader = Some(envelope.from.key)
            }
            _ => {}
        }
    }

    pub(super) fn gap_done(&mut self, now: Now, done: GapDone, out: &mut Vec<ReplicaEffect>) {
        let (repairs, before) = (self.repairs_gap(), self.state.log.stored().gap());
        let step = self.state.log.gap_done(repairs.then_some(done), now);
        let Some((gap, step)) = self.gap.as_mut().zip(step) else { return };
        gap.resume(now.instant, self.state.log.stored().gap() == before);
        match step {
            Ok(GapStep::Open) => gap.wake(now.instant),
            Ok(GapStep::Refused) => gap.refused(),
            Ok(GapStep::Lent(records)) => gap.lent(now.instant, records, &self.state, out),
            Ok(GapStep::Kept) => gap.is_kept = true,
            Ok(GapStep::MayGiveUp) => {
                gap.wait();
                self.state.log.announce_fillers(out);
            }
            Ok(GapStep::AtEnd) => {
                gap.wait();
                gap.postponed();
                gap.may_end = true;
                self.doubt_end(out);
            }
            Ok(GapStep::Reopened(recovery)) => self.reopened(now, *recovery, out),
            Ok(GapStep::SetAside(records)) => {
                let (corruption, epoch) = (gap.corruption.clone(), self.state.raft.epoch());
                self.gap = None;
                self.state.log.plan_truncation_to_corruption(&corruption, epoch, records, out);
            }
            Err(LogError::Disk(error)) if !error.is_full() => {
                let failed = self.state.log.fail(&error);
                self.give_up(failed, out);
            }
            Err(error) => {
                tracing::warn!(partition = %self.state.partition(), %error, "cannot repair the log; will retry");
                gap.postponed();
            }
        }
    }

    /// Records that the replica is recovering, before its last flushed batch is replaced (rule R11).
    #[mutation(TrustEndOfGap => self.state.log.write_before_gap(Vec::new(), out))]
    fn doubt_end(&mut self, out: &mut Vec<ReplicaEffect>) {
        self.gap.iter_mut().for_each(|gap| gap.hard_state.recovering = true);
        let record = millrace_storage::wal::Record::Recovering { tp: self.state.partition(), recovering: true };
        self.state.log.write_before_gap(vec![record], out);
    }

    /// Begins the consensus anew with the log that a recovery has found, and starts if that has no gap.
    fn reopened(&mut self, now: Now, recovery: Recovery, out: &mut Vec<ReplicaEffect>) {
        let Some(mut gap) = self.gap.take() else { return };
        let (me, partition, log) = (self.state.raft.me(), self.state.partition(), self.state.log.stored());
        let restored = gap.hard_state.restored(log, &recovery, gap.first.clone());
        let lacks_epochs = gap.hard_state.epochs != log.epoch_cache().entries();
        self.state.raft = Raft::new(me, restored, self.settings(), consensus::seed(partition, me));
        self.state.lifecycle.reopen();
        self.state.view.set_leadership(Leadership { epoch: self.state.view.epoch(), leader: None, is_own: false });
        self.state.view.set_intact();
        for event in gap.sessions.values() {
            self.deliver(now, event.clone(), out);
        }
        let corruption = recovery.corruption.clone();
        self.state.log.found(recovery, lacks_epochs);
        if let Some(corruption) = corruption {
            gap.corruption = corruption;
            self.gap = Some(gap);
            return;
        }
        let log = self.state.log.stored();
        if self.state.is_alone() {
            log.upkeep().given_up(DetectedBy::Start);
        } else {
            let bytes = log.size_bytes().saturating_sub(gap.kept);
            tracing::info!(%partition, end = log.log_end(), "corrupt records have been repaired from other replicas");
            log.upkeep().repaired(DetectedBy::Start, bytes);
        }
        self.start(now, out);
    }
}
