//! The state that all parts of a replica share. Each field is a separate type, and only its own methods change it.

use std::sync::Arc;

use millrace_raft::{Raft, RoleKind};
use millrace_types::{Offset, TopicPartition};

use crate::lifecycle::{Lifecycle, Phase};
use crate::log::LogWriter;
use crate::memory::ReplicaMemory;
use crate::tasks::adoption::{Adoption, Stage};
use crate::view::PartitionView;

/// The shared state of a replica.
#[derive(Debug)]
pub(crate) struct State {
    /// The Raft state machine. Only `replica/raft_effects.rs` delivers events to it.
    pub(crate) raft: Raft,
    pub(crate) log: LogWriter,
    pub(crate) lifecycle: Lifecycle,
    pub(crate) adoption: Adoption,
    /// The view that other threads read. Each part publishes its own values there.
    pub(crate) view: Arc<PartitionView>,
    pub(crate) memory: Box<ReplicaMemory>,
}

impl State {
    pub(crate) fn partition(&self) -> TopicPartition {
        self.view.partition
    }

    pub(crate) fn high_watermark(&self) -> Offset {
        self.log.high_watermark()
    }

    /// Whether this replica is the only voter of its partition.
    pub(crate) fn is_alone(&self) -> bool {
        self.raft.configuration().is_alone(self.raft.me().key)
    }

    /// Whether the consensus has elected this replica. It accepts writes only once its leadership is published, see
    /// [`State::leads`].
    pub(crate) fn is_elected(&self) -> bool {
        self.raft.role() == RoleKind::Leader
    }

    /// Whether this replica is elected, and the start of its epoch and all earlier records are durable.
    pub(crate) fn is_ready_to_lead(&self) -> bool {
        self.is_elected() && self.raft.acknowledged().epoch == self.raft.epoch() && self.log.is_intact()
    }

    /// Whether a leader may append records of this cluster. A mirror's leader may not (rule E7).
    pub(crate) fn takes_writes(&self) -> bool {
        self.adoption.stage() == Stage::Writing
    }

    /// Whether this replica has published itself as the leader in `view`. Only then does it accept writes.
    pub(crate) fn leads(&self) -> bool {
        self.view.leader_epoch().is_some()
    }

    /// Whether the replica has yet to start, because its log has a corrupt range.
    pub(crate) fn awaits_repair(&self) -> bool {
        self.lifecycle.phase() == Phase::Opened && self.log.stored().corrupt_range().is_some()
    }

    /// Whether a write that arrives now should wait: this replica may lead soon.
    pub(crate) fn may_lead_soon(&self) -> bool {
        let phase = self.lifecycle.phase();
        (phase == Phase::Opened && !self.awaits_repair())
            || (phase == Phase::Running && (self.is_elected() || self.is_alone()))
    }
}
