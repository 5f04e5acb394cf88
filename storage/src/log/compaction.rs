//! The log's part in compaction: it starts passes, and keeps the durable record of their progress.

use millrace_types::{Now, Offset};

use super::Log;
use crate::cleaner::Ticket;
use crate::compaction::{Pass, PassEnd, Plan};
use crate::wal;

impl Log {
    /// Whether this is a compacted log in which a pass may have something to do, now or later.
    #[must_use]
    pub fn awaits_compaction(&self) -> bool {
        let has_dirty = self.log_end() > self.compaction.state.cleaned.max(self.log_start());
        self.config.compaction.is_some() && (has_dirty || self.compaction.state.horizon.is_some())
    }

    /// Seals the active segment of a compacted log if it is too old, and returns whether it did. Only sealed segments
    /// are compacted, so a topic without new appends would otherwise never lose its old values (compaction K16).
    pub fn roll_for_compaction(&mut self, now: Now) -> bool {
        let Some(config) = self.config.compaction else { return false };
        if self.active.used() == 0 || !self.is_readable() {
            return false;
        }
        let opened_at = self.active.opened_at();
        let first = self.active.content().read().first_timestamp().filter(|first| *first >= 0).unwrap_or(opened_at);
        // The first batch has waited longer than `max.compaction.lag.ms`, or the segment is older than `segment.ms`.
        let is_overdue = now.wall.saturating_sub(first) > config.max_lag_ms
            || now.wall.saturating_sub(first.max(opened_at)) > self.config.segment_ms;
        // There are three reasons to seal the segment:
        // - It has compacted records. A restart makes the last file the active segment, even if it is compacted.
        // - It is overdue. While the log is short of segments, `is_old_enough` also requires a minimum time open.
        // - The disk is full, and compaction could free a good part of the log.
        let is_due = self.active.base() < self.compaction.state.cleaned
            || (is_overdue && config.seals_idle && self.is_old_enough(now.wall))
            || self.rolls_to_make_room(&config, now.wall);
        if is_due {
            self.seal(now);
        }
        is_due
    }

    /// Whether a pass is worth running now. Tombstones and transaction markers at or above `removal_limit` must stay.
    #[must_use]
    pub fn is_compaction_due(&self, now: Now, removal_limit: Offset) -> bool {
        // The clock may be ahead, so ages count only up to the time that has certainly been reached (rule V10).
        let time_reached = self.certain(now.wall);
        self.plan(now, removal_limit)
            .is_some_and(|plan| plan.is_due(&self.compaction.state, &self.compaction.backlog, time_reached))
    }

    /// Begins a pass, once `ticket` has its turn. Returns `None` if no segment can be compacted now.
    #[must_use]
    pub fn begin_pass(&self, ticket: Ticket, now: Now, removal_limit: Offset) -> Option<Box<Pass>> {
        let mut plan = self.plan(now, removal_limit)?;
        plan.skip_dirty_unless_due(&self.compaction.state, &self.compaction.backlog, self.certain(now.wall));
        Some(Pass::new(plan, ticket))
    }

    /// Approves the swap that `pass` has staged, and returns the WAL records that must be durable before its next
    /// step. Call [`Log::swap_ended`] after that step.
    ///
    /// Returns `None` if the pass must be abandoned, because the log has changed or `removal_limit` has fallen.
    pub fn approve_swap(&mut self, pass: &Pass, removal_limit: Offset) -> Option<Vec<wal::Record>> {
        let staged = pass.staged_state().filter(|staged| staged.purged <= removal_limit)?;
        let state = self.compaction.begin_swap(&staged);
        let compacted = self.set_compaction_state(state);
        Some(self.flushed_record(pass.end_offset()).into_iter().chain([compacted]).collect())
    }

    /// Called when the step after [`Log::approve_swap`] has run or will never run. Other calls have no effect.
    pub const fn swap_ended(&mut self) {
        self.compaction.removals.end();
    }

    /// Applies the outcome of a pass. Returns a WAL record if the durable state changes; nothing has to wait for it.
    pub fn end_pass(&mut self, end: &PassEnd) -> Option<wal::Record> {
        if end.permit.is_revoked() {
            return None;
        }
        let state = self.compaction.end_pass(end);
        (state != self.compaction.state).then(|| self.set_compaction_state(state))
    }

    /// Whether the latest pass has left dirty records because its key map was full.
    #[must_use]
    pub const fn has_more_to_compact(&self) -> bool {
        self.compaction.backlog.has_more
    }

    /// Whether the latest pass has not got through all its segments.
    #[must_use]
    pub const fn has_compaction_failed(&self) -> bool {
        self.compaction.backlog.has_failed
    }

    fn plan(&self, now: Now, removal_limit: Offset) -> Option<Plan> {
        if !self.is_readable() || !self.published.quarantined().is_empty() {
            return None;
        }
        let view = self.view();
        let permit = self.permit();
        let cleaned = self.compaction.state.cleaned;
        // Below this offset, the records are durable, and so are the markers that commit or abort them.
        let durable = self.flush.decided();
        let mut plan = Plan::new(self.partition, view, permit, &self.config, cleaned, durable, self.certain(now.wall))?;
        plan.clock_doubt = self.clock_doubt;
        plan.removal_limit = removal_limit;
        plan.markers_from = self.compaction.state.markers_from(self.log_start());
        Some(plan)
    }

    /// Returns the WAL record which states that the log is flushed up to `upto`, or `None` if that is not so.
    ///
    /// After a failed flush, recovery truncates the log to the flushed offset in the WAL, which can lag. A pass
    /// replaces a run of removed records by a *filler*, an empty batch that spans their offsets. If the lagging offset
    /// lay inside a filler, recovery would take that for corruption.
    fn flushed_record(&self, upto: Offset) -> Option<wal::Record> {
        (upto <= self.flushed_offset()).then_some(wal::Record::Flushed { tp: self.partition, upto })
    }
}
