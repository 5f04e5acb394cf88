//! Leader hints and reachable brokers, published for connections to read.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use millrace_replica::Generation;
use millrace_types::{BrokerId, LeaderEpoch, TopicPartition};
use parking_lot::RwLock;

/// A broker's announcement that it leads a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hint {
    /// The broker that leads the partition.
    pub leader: BrokerId,
    /// The leader epoch.
    pub epoch: LeaderEpoch,
    /// The in-sync replicas, including the leader.
    pub in_sync: Arc<[BrokerId]>,
}

/// The hint with the greatest epoch for each partition, and the reachable brokers. Any thread reads them; only the
/// leader table writes.
#[derive(Debug)]
pub struct Hints {
    entries: RwLock<HashMap<TopicPartition, Hint>>,
    reachable: RwLock<BTreeSet<BrokerId>>,
    /// Brokers that recently became unreachable.
    lost: RwLock<BTreeSet<BrokerId>>,
    generation: Generation,
}

impl Hints {
    /// Creates an empty table. Each later change advances `generation`.
    pub(crate) fn new(generation: Generation) -> Self {
        Self { entries: RwLock::default(), reachable: RwLock::default(), lost: RwLock::default(), generation }
    }

    /// Returns the partition's hint, even if the leader that it names is unreachable.
    #[must_use]
    pub fn get(&self, partition: &TopicPartition) -> Option<Hint> {
        self.entries.read().get(partition).cloned()
    }

    /// Whether this broker has a session with `broker`.
    #[must_use]
    pub fn is_reachable(&self, broker: BrokerId) -> bool {
        self.reachable.read().contains(&broker)
    }

    /// Whether the broker became unreachable so recently that Metadata responses still list it.
    #[must_use]
    pub fn has_just_lost(&self, broker: BrokerId) -> bool {
        self.lost.read().contains(&broker)
    }

    /// The number of partitions that have a hint.
    #[must_use]
    pub fn len(&self) -> usize {
        self.entries.read().len()
    }

    /// Whether no partition has a hint.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Publishes or removes a hint, and returns whether that changed anything. Only the leader table and tests call
    /// this.
    pub fn put(&self, partition: TopicPartition, hint: Option<Hint>) -> bool {
        let mut entries = self.entries.write();
        let changed = match hint {
            Some(hint) if entries.get(&partition) == Some(&hint) => false,
            Some(hint) => {
                entries.insert(partition, hint);
                true
            }
            None => entries.remove(&partition).is_some(),
        };
        if changed {
            self.generation.advance();
        }
        changed
    }

    /// Publishes whether a broker is reachable. Only the leader table and tests call this.
    pub fn set_reachable(&self, broker: BrokerId, is_reachable: bool) {
        let mut reachable = self.reachable.write();
        if is_reachable {
            reachable.insert(broker);
        } else {
            reachable.remove(&broker);
        }
        self.generation.advance();
    }

    /// Publishes whether a broker recently became unreachable.
    pub fn set_just_lost(&self, broker: BrokerId, is_lost: bool) {
        let mut lost = self.lost.write();
        if is_lost {
            lost.insert(broker);
        } else {
            lost.remove(&broker);
        }
        self.generation.advance();
    }
}
