//! Starts, stops and removes the partitions and coordinators of one thread.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use millrace_replica::{HardState, PartitionView, ReplicaEvent, ReplicaKind};
use millrace_types::TopicPartition;

use super::wal_write::FULL_DISK_PAUSE;
use super::{Host, HostedCoordinator, HostedPartition, Message, WalWrite};
use crate::coordinator::{CoordinatorEvent, CoordinatorId};

/// A request or a report about one partition.
#[derive(Debug)]
pub enum SupervisorEvent {
    /// Run this replica or witness (a voter without a log).
    Start(Box<HostedPartition>),
    /// The topic is deleted: stop the partition if it runs, then remove its data.
    Delete,
    /// The disk was too full to remove the partition's files: repeat the removal after a pause.
    RetryRemoval(WalWrite),
    /// The leadership handover is over: the replica no longer leads, or has no successor to hand over to.
    HandedOver,
    /// The replica or witness has stopped.
    Stopped {
        /// Set if the replica or witness has retired, that is, left the partition's Raft group. Holds which of the two
        /// it was, and the hard state to keep after its data is removed.
        retired: Option<(ReplicaKind, Box<HardState>)>,
        /// Whether all records of the replica's log are durable.
        is_flushed: bool,
    },
    /// Run the coordinator that keeps its state in this replica.
    StartCoordinator(CoordinatorId, Arc<PartitionView>),
    /// The partition's coordinator has stopped.
    CoordinatorStopped(CoordinatorId),
}

/// The stages of a graceful shutdown, in order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    /// Normal operation; shutdown has not begun.
    #[default]
    Serving,
    /// Leaders hand over to other brokers, and continue as followers.
    HandOver,
    /// Coordinators stop. They stop before the replicas, because a stopping coordinator needs its replica to
    /// finish the append in progress.
    StopCoordinators,
    /// Replicas flush and stop, and so do witnesses.
    StopReplicas,
}

/// A running coordinator.
#[derive(Debug)]
struct Coordinator {
    partition: TopicPartition,
    /// The view of a new replica that needs a coordinator while this coordinator, which belongs to the partition's
    /// previous replica, still runs. The new coordinator starts once this one has stopped.
    next: Option<Arc<PartitionView>>,
}

/// Manages the partitions and coordinators of one thread.
///
/// When code on this thread sends a message to this supervisor, `send` calls the supervisor directly. The supervisor
/// never sends a message to itself, so its methods are never re-entered.
#[derive(Debug, Default)]
pub struct Supervisor {
    stage: Stage,
    process_hangs: bool,
    is_disk_full: bool,
    times_used_up: usize,
    running: BTreeSet<TopicPartition>,
    /// Running partitions whose data is removed when they have stopped.
    deleted: BTreeSet<TopicPartition>,
    /// Running partitions that [`Stage::HandOver`] still waits for.
    handing_over: BTreeSet<TopicPartition>,
    coordinators: BTreeMap<CoordinatorId, Coordinator>,
}

impl Supervisor {
    /// Handles a [`Message::Supervisor`].
    pub fn handle(&mut self, partition: TopicPartition, event: SupervisorEvent, host: &mut impl Host) {
        match event {
            SupervisorEvent::Start(hosted) => self.start(*hosted, host),
            SupervisorEvent::Delete if self.running.contains(&partition) => {
                self.deleted.insert(partition);
                host.send(Message::Replica(partition, ReplicaEvent::Stop));
            }
            SupervisorEvent::Delete => self.remove(partition, None, host),
            SupervisorEvent::RetryRemoval(write) => host.retry_after(FULL_DISK_PAUSE, write),
            SupervisorEvent::HandedOver => {
                self.handing_over.remove(&partition);
            }
            SupervisorEvent::Stopped { retired, is_flushed } => {
                self.running.remove(&partition);
                self.handing_over.remove(&partition);
                if self.deleted.remove(&partition) {
                    self.remove(partition, None, host);
                } else if retired.is_some() {
                    self.remove(partition, retired, host);
                } else if !is_flushed {
                    host.log_left_unflushed();
                }
            }
            SupervisorEvent::StartCoordinator(id, view) => self.start_coordinator(id, view, host),
            SupervisorEvent::CoordinatorStopped(id) => {
                if let Some(view) = self.coordinators.remove(&id).and_then(|stopped| stopped.next) {
                    self.start_coordinator(id, view, host);
                }
            }
        }
    }

    /// Starts a shutdown stage. The host may skip [`Stage::HandOver`], and may start a stage before the previous one is
    /// done.
    pub fn begin(&mut self, stage: Stage, host: &mut impl Host) {
        self.stage = stage;
        match stage {
            Stage::Serving => {}
            Stage::HandOver => {
                self.handing_over.clone_from(&self.running);
                self.send_to_all(|| ReplicaEvent::Leave, host);
            }
            Stage::StopCoordinators => {
                for id in self.coordinators.keys() {
                    host.send(Message::Coordinator(*id, CoordinatorEvent::Stop));
                }
            }
            Stage::StopReplicas => self.send_to_all(|| ReplicaEvent::Stop, host),
        }
    }

    /// Returns the current shutdown stage.
    #[must_use]
    pub const fn stage(&self) -> Stage {
        self.stage
    }

    /// Whether all partitions and coordinators have completed the current shutdown stage.
    #[must_use]
    pub fn is_stage_done(&self) -> bool {
        match self.stage {
            Stage::Serving => false,
            Stage::HandOver => self.handing_over.is_empty(),
            Stage::StopCoordinators => self.coordinators.is_empty(),
            Stage::StopReplicas => self.running.is_empty(),
        }
    }

    /// Sets whether some thread of this process hangs. While one does, this broker's replicas avoid leading, provided
    /// that another broker can lead.
    pub fn set_process_hangs(&mut self, hangs: bool, host: &mut impl Host) {
        if std::mem::replace(&mut self.process_hangs, hangs) != hangs {
            self.send_to_all(|| ReplicaEvent::ProcessHangs(hangs), host);
        }
    }

    /// Wakes the replicas when the disk becomes full, for all topics or for one.
    pub fn set_disk_full(&mut self, is_full: bool, host: &mut impl Host) {
        let times = host.context().front.directory.space().times_used_up();
        let is_used_up = std::mem::replace(&mut self.times_used_up, times) != times;
        if (!std::mem::replace(&mut self.is_disk_full, is_full) && is_full) || is_used_up {
            self.send_to_all(|| ReplicaEvent::DiskFull, host);
        }
    }

    fn send_to_all(&self, event: impl Fn() -> ReplicaEvent, host: &mut impl Host) {
        for partition in &self.running {
            host.send(Message::Replica(*partition, event()));
        }
    }

    fn start(&mut self, hosted: HostedPartition, host: &mut impl Host) {
        let partition = hosted.partition();
        let view = hosted.view().cloned();
        if self.running.contains(&partition) {
            return host.started_twice(partition);
        }
        if self.stage >= Stage::StopCoordinators {
            // The broker is shutting down, so do not start the partition. If it is a replica, its log has already been
            // recovered, and those records may exist only in the page cache. So report the log as unflushed.
            if view.is_some() {
                host.log_left_unflushed();
                host.replica_start_ended();
            }
            return;
        }
        self.running.insert(partition);
        host.start_partition(hosted);
        if let Some(view) = view {
            host.context().front.directory.publish(view);
        }
        host.send(Message::Replica(partition, ReplicaEvent::Start));
        if self.process_hangs {
            host.send(Message::Replica(partition, ReplicaEvent::ProcessHangs(true)));
        }
        if self.stage == Stage::HandOver {
            host.send(Message::Replica(partition, ReplicaEvent::Leave));
        }
    }

    fn start_coordinator(&mut self, id: CoordinatorId, view: Arc<PartitionView>, host: &mut impl Host) {
        let partition = view.partition;
        if let Some(previous) = self.coordinators.get_mut(&id) {
            previous.next = Some(view);
        } else if self.stage < Stage::StopCoordinators {
            self.coordinators.insert(id, Coordinator { partition, next: None });
            let coordinator = HostedCoordinator::new(id, view, host);
            host.start_coordinator(coordinator);
            host.send(Message::Coordinator(id, CoordinatorEvent::Start));
        }
    }

    /// Starts removing the state and files of a partition that is not running, and stops its coordinator, if any.
    /// `retired` holds the hard state to keep for a retired replica or witness; it is `None` if the topic was deleted.
    fn remove(
        &mut self,
        partition: TopicPartition,
        retired: Option<(ReplicaKind, Box<HardState>)>,
        host: &mut impl Host,
    ) {
        for id in [CoordinatorId::Group(partition.partition), CoordinatorId::Transaction(partition.partition)] {
            let Some(coordinator) = self.coordinators.get_mut(&id) else { continue };
            coordinator.next.take_if(|next| next.partition == partition);
            if coordinator.partition == partition {
                host.send(Message::Coordinator(id, CoordinatorEvent::Stop));
            }
        }
        let (part, hard_state) = retired.unzip();
        host.removing(partition, part);
        host.write_wal(WalWrite::removal(partition, hard_state));
    }
}
