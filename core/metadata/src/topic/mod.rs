//! A topic: its id, the assignment of its partitions, and its configuration.

mod apps;
mod assignment;
mod reassigned;

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_types::{BrokerId, TopicId, TopicPartition};

use crate::adoption::Adopted;
use crate::config::TopicSettings;
use crate::tiering::TopicTiering;

pub use apps::TopicPolicy;
pub use assignment::Assignment;

/// One topic of an image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Topic {
    /// The topic id, which is never reused.
    pub id: TopicId,
    /// The topic name, unique among the topics of an image.
    pub name: Arc<str>,
    /// Whether clients treat the topic as internal, see [`crate::is_internal`].
    pub internal: bool,
    /// The assignment of each partition; the position is the partition's number.
    pub partitions: Vec<Assignment>,
    /// Configuration set on the topic itself, by key.
    pub overrides: BTreeMap<String, String>,
    /// The settings that result from `overrides` and the broker's layers of configuration.
    pub settings: TopicSettings,
    /// The rules that apply to its records, beyond those of the log.
    pub policy: TopicPolicy,
    /// The topic's folder in the remote store.
    pub tiering: TopicTiering,
    /// The generation of each partition's first configuration (rule R15). It is 0 unless the topic was restored or
    /// adopted.
    pub first_generation: u32,
    /// The state of a topic that was created as a mirror.
    pub adopted: Option<Arc<Adopted>>,
}

impl Topic {
    /// Whether `remote.storage.enable` is true. Any other topic with a folder keeps all its records on the disks.
    #[must_use]
    pub fn is_tiered(&self) -> bool {
        crate::config::is_tiered(&self.overrides)
    }

    /// Whether any of its partitions is being reassigned.
    #[must_use]
    pub fn is_reassigned(&self) -> bool {
        self.partitions.iter().any(|assignment| assignment.reassignment.is_some())
    }

    /// The number of partitions, at most `i32::MAX`.
    #[must_use]
    pub fn partition_count(&self) -> i32 {
        i32::try_from(self.partitions.len()).unwrap_or(i32::MAX)
    }

    /// The assignment of partition `number`; `None` when the topic has no such partition.
    #[must_use]
    pub fn assignment(&self, number: i32) -> Option<&Assignment> {
        self.partitions.get(usize::try_from(number).ok()?)
    }

    /// Returns the topic's replication factor. As in Kafka, this is the number of replicas of the first partition.
    #[must_use]
    pub fn replication_factor(&self) -> i16 {
        let count = self.partitions.first().map_or(0, |first| first.replicas.len());
        i16::try_from(count).unwrap_or(i16::MAX)
    }

    /// Returns the partitions with a replica on `broker`, in ascending order. Includes replicas that a reassignment is
    /// adding or removing.
    pub fn partitions_on(&self, broker: BrokerId) -> impl Iterator<Item = TopicPartition> + '_ {
        self.partitions_where(move |assignment| assignment.has_replica(broker))
    }

    /// Returns the partitions with a witness on `broker`, in ascending order. Includes witnesses that a reassignment is
    /// adding or removing.
    pub fn witnessed_on(&self, broker: BrokerId) -> impl Iterator<Item = TopicPartition> + '_ {
        self.partitions_where(move |assignment| assignment.has_witness(broker))
    }

    fn partitions_where(&self, condition: impl Fn(&Assignment) -> bool) -> impl Iterator<Item = TopicPartition> {
        let numbered = (0..).zip(&self.partitions);
        numbered.filter_map(move |(number, assignment)| {
            condition(assignment).then_some(TopicPartition::new(self.id, number))
        })
    }
}
