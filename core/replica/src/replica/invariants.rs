//! The invariants of a replica. Debug builds check them after each event.

use millrace_types::Offset;

use super::Replica;
use crate::mutation::any_broken;
use crate::state::State;

/// Values captured before an event, for comparison with the state after it.
pub(super) struct Before {
    high_watermark: Offset,
    is_truncating: bool,
    has_gap: bool,
}

impl Before {
    pub(super) fn of(state: &State) -> Self {
        Self {
            high_watermark: state.high_watermark(),
            is_truncating: state.log.is_truncating(),
            has_gap: state.log.stored().gap().is_some(),
        }
    }
}

impl Replica {
    /// Checks the state after a step.
    pub(super) fn check(&self, before: &Before) {
        if !cfg!(debug_assertions) {
            return;
        }
        self.state.check(before);
        self.requests.check(&self.state);
    }
}

impl State {
    fn check(&self, before: &Before) {
        let (raft, log) = (&self.raft, self.log.stored());
        let (start, end) = (log.log_start(), log.log_end());
        let (high_watermark, flushed) = (self.high_watermark(), log.flushed_offset());
        let is_running = self.lifecycle.is_running();
        let is_truncating = before.is_truncating || self.log.is_truncating();
        // The high watermark may fall only if committed records are truncated. That can happen in three cases:
        // - An operator has forced a configuration. A lost voter drops its records before it has that configuration.
        // - The topic acknowledges before flushing, and a sole voter has lost its page cache after this replica copied
        //   the records. This replica cannot tell, since its own configuration may be an older one with more voters.
        // - A follower below the leader's purged offset empties its log to copy the leader's.
        let is_forced = raft.newest_generation() > 0;
        let is_emptied = raft.is_reset_for_purge(before.high_watermark);
        let may_fall = is_forced || (is_truncating && (raft.is_volatile() || is_emptied));
        // Committed records that are set aside have raised an alarm of their own (rule R23).
        let may_fall = may_fall || self.log.is_setting_aside();
        // The only voter serves the records below its gap, and begins anew once that is given up.
        let may_fall = may_fall || before.has_gap;
        let before = before.high_watermark;
        debug_assert!(before <= high_watermark || may_fall, "the high watermark falls: {before} <= {high_watermark}");
        debug_assert!(flushed <= end, "flushed <= log end: {flushed} <= {end}");
        if is_running {
            // A forced leader can take back deletions. The log start offset falls once the reset is durable.
            let has_order = start <= high_watermark || (is_forced && is_truncating);
            debug_assert!(has_order, "log start <= high watermark: {start} <= {high_watermark}");
            debug_assert!(high_watermark <= end, "high watermark <= log end: {high_watermark} <= {end}");
        }
        if is_running && !raft.is_volatile() && !is_truncating && !any_broken() {
            let held = raft.acknowledged().offset;
            debug_assert!(held <= flushed, "volatile = false => acknowledged <= flushed: {held} <= {flushed}");
            let alone = self.leads() && self.is_alone();
            debug_assert!(!alone || high_watermark <= flushed, "volatile = false => high watermark <= flushed");
        }
        debug_assert!(
            self.view.leader_epoch().is_none_or(|epoch| epoch == raft.epoch().max(1)),
            "the published epoch is the replica's"
        );
        if is_running && self.log.is_intact() && !is_truncating && !any_broken() {
            let position = raft.status().position;
            debug_assert_eq!(position.offset, end, "the consensus knows where the log ends");
            debug_assert_eq!(position.epoch, log.epoch_cache().latest(), "and its last epoch");
        }
    }
}
