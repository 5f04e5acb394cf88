//! A topic: its id, the assignment of its partitions, and its configuration.

mod apps;
mod assignment;
mod folder;
mod reassigned;

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_types::{BrokerId, LeaderEpoch, TopicId, TopicPartition, generation_of};

use crate::adoption::Adopted;
use crate::config::{Origin, TopicSettings};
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
    /// Whether the topic is adopted, and its promotion has not been ordered.
    #[must_use]
    pub fn is_mirror(&self) -> bool {
        self.origin() == Origin::Mirror
    }

    /// Whether `remote.storage.enable` is true. Any other topic with a folder keeps all its records on the disks.
    #[must_use]
    pub fn is_tiered(&self) -> bool {
        crate::config::is_tiered(&self.overrides)
    }

    /// The id by which clients know the topic (rule E5).
    #[must_use]
    pub fn public_id(&self) -> TopicId {
        self.adopted.as_ref().and_then(|adopted| adopted.source_id).unwrap_or(self.id)
    }

    /// Whether `epoch` is a leader epoch of the topic's source (rule E4).
    #[must_use]
    pub fn is_foreign(&self, epoch: LeaderEpoch) -> bool {
        self.adopted.is_some() && epoch >= 0 && generation_of(epoch) < self.first_generation
    }

    /// The leader epoch below which all records are restored ones (rule B21). It is 0 for an adopted topic, whose
    /// producers continue their sequences.
    #[must_use]
    pub fn restored_below(&self) -> LeaderEpoch {
        if self.adopted.is_some() { 0 } else { millrace_types::first_epoch(self.first_generation) }
    }

    pub(crate) fn carried_producers(&self) -> Option<Arc<[millrace_types::ProducerId]>> {
        let carried = &self.adopted.as_ref()?.carried;
        (!carried.is_empty()).then(|| carried.iter().map(|one| one.producer).collect())
    }

    pub(crate) fn origin(&self) -> Origin {
        match &self.adopted {
            None => Origin::Own,
            Some(adopted) if adopted.promotion.is_none() => Origin::Mirror,
            Some(_) => Origin::Promoted,
        }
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
