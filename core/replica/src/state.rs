//! The state that all parts of a replica share.

use std::sync::Arc;

use millrace_raft::{Raft, Refusal, RoleKind};
use millrace_tier::StoreHealth;
use millrace_types::{Instant, LeaderEpoch, Offset, TopicPartition};

use crate::call::Acks;
use crate::lifecycle::{Lifecycle, Phase};
use crate::log::LogWriter;
use crate::memory::ReplicaMemory;
use crate::settings::Replication;
use crate::timer::Timer;
use crate::view::PartitionView;

/// The shared state of a replica.
#[derive(Debug)]
pub(crate) struct State {
    /// The Raft state machine. Only `replica/raft_effects.rs` delivers events to it.
    pub(crate) raft: Raft,
    pub(crate) log: LogWriter,
    pub(crate) lifecycle: Lifecycle,
    pub(crate) replication: Replication,
    pub(crate) gate: WriteGate,
    /// The view that other threads read. Each part publishes its own values there.
    pub(crate) view: Arc<PartitionView>,
    pub(crate) memory: Box<ReplicaMemory>,
    /// Whether the broker's remote store is that of the cluster.
    pub(crate) store: Arc<StoreHealth>,
    pub(crate) timer: Timer,
}

/// Shows each task whether another one keeps the writes of clients out of the log. The gate of a plain topic is open.
#[derive(Debug, Default)]
pub(crate) struct WriteGate {
    /// Whether a task is the only writer of the log.
    pub(crate) is_closed: bool,
    /// The time until which a task lets the writes wait.
    pub(crate) paused_until: Option<Instant>,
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

    /// Whether a leader may append records of this cluster.
    pub(crate) const fn takes_writes(&self) -> bool {
        !self.gate.is_closed
    }

    /// Returns the epoch in which to append a batch, or the reason to refuse it. Only acks=all requires enough in-sync
    /// replicas.
    pub(crate) fn append_epoch(&self, acks: Acks) -> Result<LeaderEpoch, Refusal> {
        match self.raft.admission() {
            Err(Refusal::NotEnoughReplicas) if acks != Acks::All => Ok(self.raft.epoch()),
            admission => admission,
        }
    }

    /// Whether work on the log may begin: the replica runs and does not stop, and its log is not being truncated.
    pub(crate) fn is_at_work(&self) -> bool {
        self.lifecycle.phase() == Phase::Running && !self.log.is_truncating()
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
