//! Decides whether the leader of an adopted topic copies or takes writes (rule E11), and lets its log start offset
//! follow the source's (rule E3).

use millrace_metadata::config::Origin;
use millrace_mutation::mutation;
use millrace_raft::Raft;
use millrace_types::{LeaderEpoch, Offset};

/// The appends that a leader may make.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// None. The replica does not lead, or a majority has yet to hold its configuration or its cut.
    #[default]
    Waiting,
    /// The source's batches.
    Copying,
    /// The markers that abort the transactions which are open at this cut, and are not carried.
    Closing(Offset),
    /// The writes of clients.
    Writing,
}

/// The state of one epoch.
#[derive(Debug, Default)]
pub(super) struct Progress {
    /// The epoch, if this replica leads it.
    led: Option<LeaderEpoch>,
    stage: Stage,
    source_start: Offset,
    /// The highest log start offset that [`Progress::next_start`] has returned.
    written_start: Offset,
}

impl Progress {
    pub(super) const fn stage(&self) -> Stage {
        self.stage
    }

    /// Follows the metadata and the consensus. A change of members keeps the cut, so it interrupts no stage.
    pub(super) fn follow(&mut self, origin: Origin, led: Option<LeaderEpoch>, raft: &Raft) {
        if led.is_none() || led != self.led {
            *self = Self { led, ..Self::default() };
        }
        self.stage = match (self.stage, known_cut(origin, raft)) {
            (Stage::Copying, _) if origin == Origin::Promoted => Stage::Waiting,
            (Stage::Waiting, Some(cut)) if led.is_some() && may_write(raft) => Stage::Closing(cut),
            (Stage::Waiting, None) if led.is_some() && origin == Origin::Mirror && may_copy(raft) => Stage::Copying,
            (stage, _) => stage,
        };
    }

    /// Ends [`Stage::Closing`].
    pub(super) const fn closed(&mut self) {
        self.stage = Stage::Writing;
    }

    /// Notes that the source has deleted our records below `start`.
    pub(super) fn note_start(&mut self, start: Offset) {
        self.source_start = self.source_start.max(start);
    }

    /// Returns the log start offset to write, once each time it can rise.
    pub(super) fn next_start(&mut self, log_start: Offset, raft: &Raft) -> Option<Offset> {
        let start = self.source_start.min(raft.latest()?);
        (start > log_start.max(self.written_start)).then(|| {
            self.written_start = start;
            start
        })
    }
}

/// The cut holds even if this broker's metadata lack the order to promote.
#[mutation(PromoteByMetadata => if _origin == Origin::Promoted { raft.configuration().cut } else { None })]
fn known_cut(_origin: Origin, raft: &Raft) -> Option<Offset> {
    raft.configuration().cut
}

/// Until then, the next leader could lack the cut, and copy on.
#[mutation(WriteBeforeCutHeld => true)]
fn may_write(raft: &Raft) -> bool {
    raft.is_configuration_held()
}

/// Until then, a later leader could bring back the cut of an earlier one, below copied records.
#[mutation(CopyBeforeConfigurationHeld => true)]
fn may_copy(raft: &Raft) -> bool {
    raft.is_configuration_held()
}
