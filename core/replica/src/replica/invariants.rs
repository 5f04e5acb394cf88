//! The invariants of a replica. Every build checks the cheap ones after each event, and stops the replica at a
//! violation (rule R27). Debug builds assert stricter ones too.

use millrace_raft::{Invariant, InvariantViolation, LogState, Message};
use millrace_types::ErrorCode;

use super::Replica;
use crate::call::PartitionAnswer;
use crate::event::ReplicaEffect;
use crate::lifecycle::Phase;
use crate::log::LogFailed;
use crate::mutation::any_broken;
use crate::state::State;

/// Values captured before an event, for comparison with the state after it.
pub(super) struct StateBefore {
    log: LogState,
    is_running: bool,
    has_violation: bool,
    /// Only debug builds look this up.
    has_corrupt_range: bool,
    has_failed: bool,
}

impl StateBefore {
    pub(super) fn of(state: &State) -> Self {
        Self {
            log: state.log_state(),
            is_running: state.lifecycle.is_running(),
            has_failed: state.lifecycle.phase() == Phase::Failed,
            has_violation: state.view.violation().is_some(),
            has_corrupt_range: cfg!(debug_assertions) && state.log.stored().corrupt_range().is_some(),
        }
    }
}

impl Replica {
    /// Stops the replica as after a failed flush. The effects from `first_effect` on stem from the broken state, so
    /// their answers become errors and their messages are dropped. Their disk work stays, since a stop waits for it.
    pub(super) fn stop_for(
        &mut self,
        violation: InvariantViolation,
        first_effect: usize,
        out: &mut Vec<ReplicaEffect>,
    ) {
        tracing::error!(partition = %self.state.partition(), %violation, "an invariant is violated; the replica stops until the process restarts");
        self.state.view.set_violation(violation);
        for effect in out.split_off(first_effect) {
            match effect {
                ReplicaEffect::Answer { to, .. } => {
                    out.push(ReplicaEffect::Answer {
                        to,
                        answer: PartitionAnswer::Failed(ErrorCode::KafkaStorageError),
                    });
                }
                ReplicaEffect::Send { message, .. } if !matches!(message, Message::EndEpoch(_)) => {}
                effect => out.push(effect),
            }
        }
        self.give_up(LogFailed, out);
        out.push(ReplicaEffect::Violated(violation));
    }

    /// Asserts the stricter invariants after a step.
    pub(super) fn check(&self, before: &StateBefore) {
        if !cfg!(debug_assertions) || self.state.view.violation().is_some() {
            return;
        }
        self.state.check(before);
        self.requests.check(&self.state);
    }
}

impl State {
    fn log_state(&self) -> LogState {
        let log = self.log.stored();
        LogState {
            start: log.log_start(),
            high_watermark: self.high_watermark(),
            flushed: log.flushed_offset(),
            end: log.log_end(),
            log_epoch: log.latest_epoch(),
            epoch: self.raft.epoch(),
            is_truncating: self.log.is_truncating(),
        }
    }

    /// Returns the violation that the consensus or a truncation has reported since `before`.
    pub(super) fn reported_violation(&self, before: &StateBefore) -> Option<InvariantViolation> {
        if before.has_violation { None } else { self.raft.violation().or_else(|| self.view.violation()) }
    }

    /// Returns the violation in the step since `before`.
    pub(super) fn new_violation(&self, before: &StateBefore) -> Option<InvariantViolation> {
        self.reported_violation(before).or_else(|| self.check_stored_log(before).err())
    }

    fn check_stored_log(&self, before: &StateBefore) -> Result<(), InvariantViolation> {
        // A log with a corrupt range is recovered anew before the start, and a failed log has its own cause to report.
        if !self.lifecycle.is_running() || !self.log.is_intact() {
            return Ok(());
        }
        let log = self.log_state();
        log.check(if before.is_running { &before.log } else { &log })?;
        if before.log.is_truncating || log.is_truncating {
            return Ok(());
        }
        Invariant::CountedRecordsAreStored.require(self.raft.log_end(), log.end)
    }

    fn check(&self, before: &StateBefore) {
        let raft = &self.raft;
        let log = self.log.stored();
        let start = log.log_start();
        let end = log.log_end();
        let high_watermark = self.high_watermark();
        let flushed = log.flushed_offset();
        let is_running = self.lifecycle.is_running();
        let is_truncating = before.log.is_truncating || self.log.is_truncating();
        // The high watermark may fall only if committed records are truncated. That can happen in three cases:
        // - An operator has forced a configuration. A lost voter drops its records before it has that configuration.
        // - The topic acknowledges before flushing, and a sole voter has lost its page cache after this replica copied
        //   the records. This replica cannot tell, since its own configuration may be an older one with more voters.
        // - A follower below the leader's purged offset empties its log to copy the leader's.
        let is_forced = raft.newest_generation() > 0;
        let is_emptied = raft.is_reset_for_purge(before.log.high_watermark);
        let may_fall = is_forced || (is_truncating && (raft.is_volatile() || is_emptied));
        // Committed records that are set aside have raised an alarm of their own (rule R23).
        let may_fall = may_fall || self.log.is_setting_aside();
        // The only voter serves the records below its corrupt range, and begins anew once that is given up.
        let may_fall = may_fall || before.has_corrupt_range;
        // A log that is opened again has no high watermark yet, as after a restart (rule R28).
        let may_fall = may_fall || (before.has_failed && self.lifecycle.phase() != Phase::Failed);
        let before = before.log.high_watermark;
        // Logs cannot be compared in the store if one has forgotten those epochs, so the follower is reset (rule W10).
        let has_forgotten = before <= log.local_start() || raft.epochs().next().is_none();
        let may_fall = may_fall || (is_truncating && log.config().tier.is_some() && has_forgotten);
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
