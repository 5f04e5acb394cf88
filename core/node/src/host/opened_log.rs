//! Opens the log of a replica, and builds the replica with the current settings of its topic.

use std::sync::Arc;
use std::time::Duration;

use millrace_raft::{ReplicaInstance, Settings, Voter};
use millrace_replica::{HardState, ReplicaEvent, ReplicaMemory, ReplicaParts, Replication, SendBudget, log_config};
use millrace_storage::{Activity, Disk, Failure, Log, LogConfig, Recovery, partition_dir};
use millrace_types::{Now, TopicPartition};

use super::StoredHardState;
use super::seeding::first_configuration;
use crate::fidelity::check_topic;
use crate::front_state::FrontState;

/// The log of a replica that is about to start.
#[derive(Debug)]
pub struct LogToOpen {
    pub(super) partition: TopicPartition,
    pub(super) config: LogConfig,
    pub(super) voters: Vec<Voter>,
    pub(super) remembered: StoredHardState,
}

impl LogToOpen {
    /// Opens and recovers the log. It blocks on the disk.
    #[must_use]
    pub fn open(self, disk: &Arc<dyn Disk>, now: Now) -> OpenResult {
        let partition = self.partition;
        let config = self.config.clone();
        let result = match Log::open(disk, &partition_dir(partition), partition, config, &self.remembered.known, now) {
            Ok((log, recovery)) => {
                Ok(OpenedLog { partition, log, recovery, hard_state: self.remembered.hard_state, voters: self.voters })
            }
            Err(error) => Err(Box::new((self, Failure::new(Activity::Opening, error)))),
        };
        OpenResult { partition, result }
    }
}

/// An opened log, or the reason why it cannot be opened.
#[derive(Debug)]
pub struct OpenResult {
    pub(super) partition: TopicPartition,
    pub(super) result: Result<OpenedLog, Box<(LogToOpen, Failure)>>,
}

/// A replica's log, open and recovered.
#[derive(Debug)]
pub(super) struct OpenedLog {
    /// The partition.
    pub(super) partition: TopicPartition,
    /// The partition's log.
    pub(super) log: Log,
    /// The result of log recovery.
    pub(super) recovery: Recovery,
    /// The replica's hard state from the write-ahead log.
    pub(super) hard_state: HardState,
    /// The voters of the partition's initial Raft configuration.
    pub(super) voters: Vec<Voter>,
}

impl OpenedLog {
    /// Collects everything needed to build the replica; `None` if the topic has been deleted.
    ///
    /// Reads the topic's settings again, since they may have changed while the log was being opened. `me` identifies
    /// this broker process. `timing` holds the Raft timeouts; its session timeout is replaced by the broker's setting.
    /// `room` tracks the bytes that are queued for other brokers.
    #[must_use]
    pub(super) fn into_parts(
        self,
        node: &FrontState,
        me: ReplicaInstance,
        timing: Settings,
        send_budget: Arc<SendBudget>,
    ) -> Option<ReplicaParts> {
        let Self { partition, mut log, recovery, hard_state, voters } = self;
        let image = node.directory.image();
        let topic = image.topic_by_id(partition.topic)?;
        check_topic(&node.settings.fidelity, topic);
        log.set_config(log_config(&topic.settings, &image));
        // Consumers that read from followers wait for their high watermarks.
        let watermark_delay = if node.settings.rack_aware_reads { Duration::ZERO } else { timing.watermark_delay };
        // Partitions compare the offsets of decisions unless the coordinator has skipped epochs (transactions T4).
        let marks_losses = &*topic.name == millrace_metadata::TRANSACTION_STATE;
        Some(ReplicaParts {
            partition,
            log,
            recovery,
            me,
            hard_state,
            first: first_configuration(&image, partition, voters),
            replication: Replication::of(&topic.settings, &image),
            fetch_max_bytes: node.settings.replica_fetch_max_bytes,
            check_interval: node.settings.retention_check_interval,
            timing: Settings {
                session_timeout: node.settings.peer_session_timeout,
                watermark_delay,
                marks_losses,
                ..timing
            },
            send_budget,
            space: Arc::clone(node.directory.space()),
            store: Arc::clone(node.directory.store()),
            memory: ReplicaMemory::new(&node.pools, &image.topic_owner(&topic.name)),
        })
    }
}

/// Returns the event that gives a replica new settings. `None` when the topic is deleted, since the replica is then
/// about to stop.
#[must_use]
pub(super) fn configure(node: &FrontState, partition: TopicPartition, log: Box<LogConfig>) -> Option<ReplicaEvent> {
    let image = node.directory.image();
    let topic = image.topic_by_id(partition.topic)?;
    check_topic(&node.settings.fidelity, topic);
    Some(ReplicaEvent::Configure { log, replication: Replication::of(&topic.settings, &image) })
}
