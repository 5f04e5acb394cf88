//! The three ways in which records leave the log: retention, DeleteRecords and compaction. Tasks can hold each back.

use millrace_types::{ErrorCode, Instant, Now, Offset};

use super::Replica;
use crate::call::{PartitionOp, ReplyTo};
use crate::event::ReplicaEffect;
use crate::requests::{FLUSH_TIMEOUT, Next, TO_HIGH_WATERMARK, deletable_before_commit};

impl Replica {
    /// Applies retention. A follower deletes records only when its leader reports a higher log start offset.
    pub(super) fn retain(&mut self, now: Now, out: &mut Vec<ReplicaEffect>) {
        debug_assert!(self.state.is_at_work());
        // A leader does not wait for its epoch to be committed, since full followers may need the room for that.
        let may_delete = self.state.leads() && self.tasks.allow_retention(&self.state);
        let deletable = may_delete.then(|| self.state.raft.high_watermark());
        let expired = self.state.log.delete_old(now, deletable, out);
        let (tasks, mut cx) = self.lend_to_tasks(now, out);
        if let Some(expired) = tasks.revise_expired(expired, &mut cx) {
            let wanted = expired.min(self.tasks.retained_from(now.instant, &self.state));
            let allowed = self.tasks.prepare_deletion(wanted, &self.state);
            self.state.log.retain_from(now, wanted, allowed, out);
        }
        self.state.log.note_start();
        self.state.log.hurry(now);
    }

    /// Raises the log start offset to `before`, once the tasks are ready for that.
    pub(super) fn delete_records(
        &mut self,
        now: Now,
        from: ReplyTo,
        before: Offset,
        deadline: Instant,
        out: &mut Vec<ReplicaEffect>,
    ) -> Result<Next, ErrorCode> {
        let state = &mut self.state;
        // On a sole replica, the request waits only for the local disk, as a produce does.
        let deadline = if state.is_alone() { deadline.max(now.instant.after(FLUSH_TIMEOUT)) } else { deadline };
        let before = if before == TO_HIGH_WATERMARK { state.raft.latest().unwrap_or(before) } else { before };
        let is_valid = 0 < before && before <= state.high_watermark();

        // The deletion may be the operator's way past corrupt records.
        if is_valid && !state.view.log.is_corrupt() && self.tasks.retained_from(now.instant, state) < before {
            return Err(ErrorCode::PolicyViolation);
        }
        if let Some(committed) = deletable_before_commit(before, state) {
            let wanted = committed.min(self.tasks.retained_from(now.instant, state));
            let start = self.tasks.prepare_deletion(wanted, state);
            if start > state.log.stored().log_start() && !state.log.is_writing_log_start() {
                state.log.write_log_start(start, out);
            }
            return self.try_again_later(now, from, PartitionOp::DeleteRecords { before, deadline });
        }
        if is_valid && self.tasks.prepare_deletion(before, state) < before {
            return self.try_again_later(now, from, PartitionOp::DeleteRecords { before, deadline });
        }
        self.requests.deletions.delete(from, before, deadline, state, out)?;
        Ok(Next::Nothing)
    }

    /// Advances the compaction of the log, or suspends it while the log is being truncated, checked or repaired.
    pub(super) fn compact(&mut self, now: Now, out: &mut Vec<ReplicaEffect>) {
        let log = &self.state.log;
        let is_compacted = log.stored().config().compaction.is_some();
        let may_compact = is_compacted && self.state.is_at_work() && log.is_intact() && !self.integrity.is_corrupt();
        if !may_compact {
            self.state.log.suspend_compaction(now, out);
        } else if log.compaction_deadline() <= now.instant {
            let removal_limit = self.removal_limit();
            self.state.log.compact(now, removal_limit, out);
        }
    }

    /// Tombstones and markers from this offset on must stay.
    pub(super) fn removal_limit(&self) -> Offset {
        self.state.raft.removal_limit().min(self.tasks.tombstones_from(&self.state))
    }
}
