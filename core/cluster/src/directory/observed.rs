//! Reports about other brokers and about operations. They are shown to operators and guide the placement of replicas,
//! but are not stored in the metadata log.

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_metadata::Image;
use millrace_metadata::log::HaltReason;
use millrace_replica::{Failure, InvariantViolation, SpaceReport};
use millrace_types::{BrokerId, TopicPartition};
use parking_lot::RwLock;
use serde::{Deserialize, Serialize};

/// Whether a broker is alive according to gossip. Gossip probes a broker both directly and through other brokers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Liveness {
    /// It answers probes, directly or through another broker.
    Alive,
    /// It has not answered a probe, and has not announced since then that it is alive.
    Suspect,
    /// No broker has reached it for the suspicion timeout.
    Down,
}

/// The last gossip about a broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GossipState {
    /// Whether the broker is alive.
    pub liveness: Liveness,
    /// Its load; `None` until gossip delivers the broker's first report of its load.
    pub load: Option<GossipedLoad>,
}

/// The figures that a broker gossips about itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GossipedLoad {
    /// The metadata epoch that it has applied.
    pub metadata_epoch: u64,
    /// The bytes in its logs.
    pub stored_bytes: u64,
    /// The bytes per second that are appended to its logs.
    pub bytes_per_second: u64,
}

/// The progress of an operation, such as a drain or a rebalance, as last reported by the broker that executes it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// The broker that executes the operation.
    pub executor: BrokerId,
    /// The partitions that must still move, including those that are moving. For a drain: the partitions that the
    /// drained broker still leads and that have another replica.
    pub partitions_left: u64,
    /// The bytes that must still be copied.
    pub bytes_left: u64,
    /// The estimated time until the end; `None` while there is no rate to estimate from.
    pub time_left: Option<Duration>,
    /// The cause, in a sentence for the operator, if the operation cannot advance.
    pub waits_for: Option<String>,
}

/// The latest gossip and reports. Any thread reads them.
#[derive(Debug, Default)]
pub struct ObservedState {
    set_aside: RwLock<BTreeMap<BrokerId, Vec<TopicPartition>>>,
    unknown_logs: RwLock<Vec<TopicPartition>>,
    gossip: RwLock<BTreeMap<BrokerId, GossipState>>,
    /// The last report about each operation, and the most bytes that any report has had left.
    progress: RwLock<BTreeMap<u64, (Progress, u64)>>,
    space: RwLock<BTreeMap<BrokerId, SpaceReport>>,
    halt: RwLock<Option<HaltReason>>,
    tls_failures: RwLock<BTreeMap<BrokerId, String>>,
    violations: RwLock<BTreeMap<TopicPartition, InvariantViolation>>,
    failures: RwLock<BTreeMap<TopicPartition, Failure>>,
    /// The last result of [`Self::unlisted`], with its metadata epoch.
    unlisted: RwLock<(u64, Vec<BrokerId>)>,
}

impl ObservedState {
    /// The brokers that have no replica and can take none. The search reads all partitions, so its result is kept.
    #[must_use]
    pub fn unlisted(&self, image: &Image) -> Vec<BrokerId> {
        let (epoch, known) = self.unlisted.read().clone();
        if epoch == image.epoch() {
            return known;
        }
        let closed = image.brokers().values().filter(|one| !one.holds_data() || image.membership().is_leaving(one.id));
        let is_empty = |id: &BrokerId| image.unsorted_topics().all(|topic| topic.partitions_on(*id).next().is_none());
        let found: Vec<BrokerId> = closed.map(|one| one.id).filter(is_empty).collect();
        *self.unlisted.write() = (image.epoch(), found.clone());
        found
    }

    /// The partitions of which `broker` has set committed records aside, as it has last reported.
    #[must_use]
    pub fn set_aside(&self, broker: BrokerId) -> Vec<TopicPartition> {
        self.set_aside.read().get(&broker).cloned().unwrap_or_default()
    }

    /// Replaces the partitions of which `broker` has set committed records aside.
    pub fn note_set_aside(&self, broker: BrokerId, partitions: Vec<TopicPartition>) {
        self.set_aside.write().insert(broker, partitions);
    }

    /// The logs on this broker whose topic the metadata neither list nor have deleted.
    #[must_use]
    pub fn unknown_logs(&self) -> Vec<TopicPartition> {
        self.unknown_logs.read().clone()
    }

    /// Replaces the unknown logs.
    pub fn set_unknown_logs(&self, logs: Vec<TopicPartition>) {
        *self.unknown_logs.write() = logs;
    }

    /// Drops the unknown logs that an operator has `removed`. The list must be sorted.
    pub fn drop_unknown_logs(&self, removed: &[TopicPartition]) {
        self.unknown_logs.write().retain(|log| removed.binary_search(log).is_err());
    }

    /// The last gossip about `broker`; `None` if gossip has never listed it.
    #[must_use]
    pub fn gossip(&self, broker: BrokerId) -> Option<GossipState> {
        self.gossip.read().get(&broker).copied()
    }

    /// Replaces the gossip about all brokers.
    pub fn set_gossip(&self, gossip: BTreeMap<BrokerId, GossipState>) {
        *self.gossip.write() = gossip;
    }

    /// The progress of the operation `number`; `None` until its executor has reported.
    #[must_use]
    pub fn progress(&self, number: u64) -> Option<Progress> {
        self.progress.read().get(&number).map(|(progress, _)| progress.clone())
    }

    /// The most bytes that the operation `number` has had left to copy since this broker has started.
    #[must_use]
    pub fn most_bytes_left(&self, number: u64) -> u64 {
        self.progress.read().get(&number).map_or(0, |(_, most)| *most)
    }

    /// Publishes the progress of an operation.
    pub fn set_progress(&self, number: u64, progress: Progress) {
        let most = self.most_bytes_left(number).max(progress.bytes_left);
        self.progress.write().insert(number, (progress, most));
    }

    /// The last report of another broker about its disk space.
    #[must_use]
    pub fn space(&self, broker: BrokerId) -> Option<SpaceReport> {
        self.space.read().get(&broker).cloned()
    }

    /// Replaces or drops the report of another broker about its disk space.
    pub fn set_space(&self, broker: BrokerId, report: Option<SpaceReport>) {
        let mut reports = self.space.write();
        reports.remove(&broker);
        reports.extend(report.map(|report| (broker, report)));
    }

    /// The brokers whose last dial has failed in the TLS handshake, each with the reason.
    #[must_use]
    pub fn tls_failures(&self) -> Vec<(BrokerId, String)> {
        self.tls_failures.read().clone().into_iter().collect()
    }

    /// Publishes or withdraws the reason why the TLS handshake with `broker` fails.
    pub fn set_tls_failure(&self, broker: BrokerId, why: Option<String>) {
        let mut failures = self.tls_failures.write();
        failures.remove(&broker);
        failures.extend(why.map(|why| (broker, why)));
    }

    /// The reason why this broker's metadata log has stopped, if it has.
    #[must_use]
    pub fn halt(&self) -> Option<HaltReason> {
        self.halt.read().clone()
    }

    /// Publishes whether this broker's metadata log has stopped.
    pub fn set_halt(&self, reason: Option<&HaltReason>) {
        if self.halt.read().as_ref() != reason {
            *self.halt.write() = reason.cloned();
        }
    }

    /// This broker's replicas and witnesses that a violated invariant has stopped.
    #[must_use]
    pub fn violations(&self) -> BTreeMap<TopicPartition, InvariantViolation> {
        self.violations.read().clone()
    }

    /// Publishes or withdraws the violation that has stopped this broker's replica or witness of `partition`.
    pub fn set_violation(&self, partition: TopicPartition, violation: Option<InvariantViolation>) {
        let mut violations = self.violations.write();
        violations.remove(&partition);
        violations.extend(violation.map(|violation| (partition, violation)));
    }

    /// This broker's replicas and witnesses that are offline because of their disk.
    #[must_use]
    pub fn failures(&self) -> BTreeMap<TopicPartition, Failure> {
        self.failures.read().clone()
    }

    /// The cause for which this broker's replica or witness of `partition` is offline.
    pub fn failure(&self, partition: TopicPartition) -> Option<Failure> {
        self.failures.read().get(&partition).cloned()
    }

    /// Publishes or withdraws the cause for which this broker's replica or witness of `partition` is offline.
    pub fn set_failure(&self, partition: TopicPartition, failure: Option<Failure>) {
        let mut failures = self.failures.write();
        failures.remove(&partition);
        failures.extend(failure.map(|failure| (partition, failure)));
    }

    /// Drops the progress of the operations that have ended.
    pub fn retain_progress(&self, is_in_progress: impl Fn(u64) -> bool) {
        self.progress.write().retain(|number, _| is_in_progress(*number));
    }
}
