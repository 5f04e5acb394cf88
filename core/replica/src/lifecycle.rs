//! The phase of a replica's life, and whether the replica is to be removed from its broker.

use millrace_mutation::mutation;
use millrace_raft::Raft;

/// The phase of a replica's life.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    /// The log is open, but the replica has not started yet.
    Opened,
    /// The replica takes part in the consensus.
    Running,
    /// The log is poisoned or corrupt, or an invariant is violated: only reads are served, until the log is recovered
    /// again.
    Failed,
    /// Calls are refused. The log is being flushed.
    Stopping,
    /// Follows `Stopping` once the log is flushed. The replica now clears the volatile flag in the write-ahead log,
    /// which says that acknowledged records may be unflushed.
    Closing,
    /// The replica has stopped.
    Stopped,
}

/// The phase, and whether the replica is to be removed from its broker.
#[derive(Debug)]
pub(crate) struct Lifecycle {
    phase: Phase,
    /// Whether to stop as soon as the configuration no longer includes this member.
    retires: bool,
    /// Whether the replica is stopping or has stopped because it was removed from the partition.
    is_retired: bool,
}

impl Default for Lifecycle {
    fn default() -> Self {
        Self { phase: Phase::Opened, retires: false, is_retired: false }
    }
}

impl Lifecycle {
    pub(crate) const fn phase(&self) -> Phase {
        self.phase
    }

    /// Whether the replica takes part in the consensus.
    pub(crate) const fn is_running(&self) -> bool {
        matches!(self.phase, Phase::Running | Phase::Stopping | Phase::Closing)
    }

    /// Whether the replica has begun to stop.
    pub(crate) const fn is_stopping(&self) -> bool {
        matches!(self.phase, Phase::Stopping | Phase::Closing | Phase::Stopped)
    }

    pub(crate) const fn is_retired(&self) -> bool {
        self.is_retired
    }

    /// Records whether the partition has been reassigned away from this broker.
    pub(crate) const fn set_retires(&mut self, retires: bool) {
        self.retires = retires;
    }

    /// Whether the partition has been reassigned away from this broker.
    pub(crate) const fn retires(&self) -> bool {
        self.retires
    }

    /// Marks the replica as retired if it has been reassigned away and the configuration excludes it. Returns `true` in
    /// that case.
    pub(crate) fn retire(&mut self, raft: &Raft) -> bool {
        let lives = matches!(self.phase, Phase::Running | Phase::Failed);
        let is_over = self.retires && lives && may_go(raft);
        self.is_retired |= is_over;
        is_over
    }

    /// Enters the `Running` phase, in which the replica takes part in the consensus.
    pub(crate) const fn run(&mut self) {
        self.phase = Phase::Running;
    }

    /// Returns to the `Opened` phase, after the log was recovered again.
    pub(crate) const fn reopen(&mut self) {
        self.phase = Phase::Opened;
    }

    /// Marks the replica as failed, so the log accepts no more writes. A stopping replica continues to stop.
    pub(crate) const fn fail(&mut self) {
        if !self.is_stopping() {
            self.phase = Phase::Failed;
        }
    }

    /// Begins to stop.
    pub(crate) const fn stop(&mut self) {
        self.phase = Phase::Stopping;
    }

    /// Enters the `Closing` phase, once a stopping replica's log is flushed. Returns `true` on the first call only. The
    /// caller must then clear the volatile flag in the write-ahead log.
    pub(crate) fn close(&mut self) -> bool {
        std::mem::replace(&mut self.phase, Phase::Closing) == Phase::Stopping
    }

    /// Enters the `Stopped` phase.
    pub(crate) const fn end(&mut self) {
        self.phase = Phase::Stopped;
    }
}

/// Whether the replica may be removed: the newest configuration excludes it, so its acknowledgements no longer count,
/// and it has no committed records that the leader lacks.
#[mutation(RetireInside => true)]
fn may_go(raft: &Raft) -> bool {
    raft.is_outside() && !raft.awaits_log_check()
}
