//! The start, the failure and the stop of a replica.

use millrace_raft::{Event, FlushMode, Settings};
use millrace_storage::{Corruption, DetectedBy, FlushWork};
use millrace_types::{ErrorCode, Instant, Now};

use super::Replica;
use crate::event::ReplicaEffect;
use crate::leadership;
use crate::lifecycle::Phase;
use crate::log::LogFailed;
use crate::task::Notice;
use crate::view::Leadership;

impl Replica {
    /// Starts Raft, whose first write records any changes made by log recovery. A corrupt range in the log is dealt
    /// with first.
    pub(super) fn start(&mut self, now: Now, out: &mut Vec<ReplicaEffect>) {
        if self.state.lifecycle.phase() != Phase::Opened {
            return;
        }
        if let Some(corrupt_range) = &mut self.corrupt_range {
            self.state.log.stored().integrity().found(DetectedBy::Start, 0);
            return corrupt_range.resume(now.instant, false);
        }
        let recovery = self.state.log.start(now);
        self.integrity.check_segments(&recovery.corrupt_segments, self.state.log.stored());
        self.take_part(now, recovery.flush, out);
    }

    /// Truncates the log at the corruption once the WAL record for that is durable, then joins the consensus.
    pub(super) fn start_truncated(&mut self, now: Now, out: &mut Vec<ReplicaEffect>) {
        if self.state.lifecycle.phase() != Phase::Opened {
            // The replica is stopping or has failed. The truncation is finished at the next startup.
            return;
        }
        match self.state.log.truncate_to_corruption() {
            Ok(()) => self.start(now, out),
            Err(failed) => self.give_up(failed, out),
        }
    }

    fn take_part(&mut self, now: Now, flush: Option<FlushWork>, out: &mut Vec<ReplicaEffect>) {
        self.report_compaction(now, out);
        self.state.view.set_configuration(self.state.raft.configuration().clone());
        self.deliver(now, Event::Start, out);
        self.state.lifecycle.run();
        self.state.log.started(flush, out);
    }

    pub(super) fn start_read_only(&mut self, corruption: &Corruption) {
        self.state.lifecycle.fail();
        self.state.log.serve_intact_part(corruption);
        let view = &self.state.view;
        let raft = &self.state.raft;
        view.set_reports_latest(true);
        let leader = Some(raft.me().key.broker);
        view.set_leadership(Leadership { epoch: raft.epoch().max(1), leader, is_own: true });
    }

    /// Handles a log failure: stops all writes and fails all waiting requests. Until its log is opened again, the
    /// replica only serves reads of durable records.
    pub(super) fn give_up(&mut self, _: LogFailed, out: &mut Vec<ReplicaEffect>) {
        self.state.log.give_up();
        if self.state.lifecycle.is_running() {
            self.poison_consensus(out);
        }
        self.state.lifecycle.fail();
        if !self.state.is_alone() {
            // Publish that the leader is unknown, since another replica has to lead from now on.
            let epoch = self.state.raft.epoch();
            self.state.view.set_leadership(Leadership { epoch, leader: None, is_own: false });
        }
        self.refuse_all(ErrorCode::KafkaStorageError, out);
    }

    /// Begins the shutdown. New calls are refused, but appended records are still flushed and acknowledged. Leadership
    /// is handed over.
    pub(super) fn stop(&mut self, now: Now, out: &mut Vec<ReplicaEffect>) {
        if self.state.lifecycle.is_stopping() {
            return;
        }
        self.state.lifecycle.stop();
        self.requests.refuse_early(out);
        self.notify_tasks(Notice::Deposed(ErrorCode::NotLeaderOrFollower), out);
        self.requests.refuse_reads(out);
        self.hand_over(now, out);
    }

    /// Stops the replica permanently if it has been reassigned away from this broker and is no longer a member.
    pub(super) fn retire_if_outside(&mut self, now: Now, out: &mut Vec<ReplicaEffect>) {
        if self.state.lifecycle.retire(&self.state.raft) {
            tracing::info!(partition = %self.state.partition(), "the replica is no longer a member and is removed");
            self.stop(now, out);
        }
    }

    /// Completes the shutdown once no work is pending. An intact log writes the files that speed up the next startup.
    pub(super) fn stop_if_drained(&mut self, now: Now, out: &mut Vec<ReplicaEffect>) {
        if !matches!(self.state.lifecycle.phase(), Phase::Stopping | Phase::Closing) {
            return;
        }
        self.hand_over(now, out);
        if let Some(event) = self.eligibility.stand_back(&self.state) {
            self.deliver_running(now, event, out);
        }
        if self.state.log.set_aside_deadline() != Instant::NEVER {
            // The records cannot be set aside. The truncation is not written down, so the next start still has them.
            let failed = self.state.log.abandon_set_aside();
            self.give_up(failed, out);
        }
        if !self.state.log.is_idle() {
            return;
        }
        let is_intact = self.state.log.is_intact();
        if self.state.is_elected() && !self.state.is_alone() && is_intact {
            return;
        }
        if is_intact && self.state.raft.is_taking_part() && !self.is_closed(now, out) {
            return;
        }
        self.refuse_all(ErrorCode::NotLeaderOrFollower, out);
        self.state.lifecycle.end();
        out.push(ReplicaEffect::Stopped);
    }

    /// Returns whether the log is fully flushed, and the write-ahead log no longer says that acknowledged records may
    /// be unflushed (the volatile flag).
    ///
    /// If not, starts the flush or the write that is still needed.
    fn is_closed(&mut self, now: Now, out: &mut Vec<ReplicaEffect>) -> bool {
        if self.state.log.flush_rest(out) {
            return false;
        }
        if self.state.lifecycle.close() {
            let settings = Settings { flush: FlushMode::Durable, ..self.settings() };
            self.deliver(now, Event::Configure(settings), out);
            if !self.state.log.is_idle() {
                return false;
            }
        }
        out.extend(self.state.log.clean_stop().map(ReplicaEffect::DetachedJob));
        true
    }

    fn hand_over(&mut self, now: Now, out: &mut Vec<ReplicaEffect>) {
        if let Some(event) = leadership::hand_over(&self.state) {
            self.deliver_running(now, event, out);
        }
    }
}
