//! The reasons why a move cannot advance, and their description for the operator (membership P9).

use std::mem::discriminant;

use millrace_metadata::Assignment;
use millrace_metadata::moves::{Shortage, Space, shortage};
use millrace_mutation::mutation;
use millrace_types::shell::fill;
use millrace_types::{BrokerId, TopicPartition};

use super::context::OperationContext;

/// The most partitions that a description names for one reason.
const MAX_NAMED: usize = 5;

/// The reason why a move cannot advance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum MoveBlocker {
    /// The partition has no reachable leader.
    NoLeader(TopicPartition),
    /// The move needs this broker, which is unreachable.
    Unreachable(TopicPartition, BrokerId),
    /// The disk of this broker has no room for so many bytes (membership P10).
    NoSpace(TopicPartition, BrokerId, u64),
    /// No broker is left for the partition's witness.
    NoWitnessHost(TopicPartition),
    /// Too few voters are in sync to commit a change of the voters, as when one is lost and another's disk is full.
    NoMajority(TopicPartition),
}

impl MoveBlocker {
    /// The reason why the partition cannot move to the replicas `to` now. A move that only reorders the replicas can
    /// always begin.
    pub(super) fn of(
        context: OperationContext<'_>,
        partition: TopicPartition,
        known: &Assignment,
        to: &[BrokerId],
    ) -> Option<Self> {
        let is_new = |id: &BrokerId| !known.replicas.contains(id);
        let is_order = to.len() == known.replicas.len() && !to.iter().any(is_new) && to != known.replicas;
        if !is_order && context.directory.leader(&partition).is_none() {
            return Some(Self::NoLeader(partition));
        }
        let (topic, _) = context.find(partition)?;
        if shortage(context.image, topic, known) == Some(Shortage::Witness) {
            return Some(Self::NoWitnessHost(partition));
        }
        // The new replicas must be reachable. If the move lowers the replica count, so must all replicas that remain.
        let mut needed = to.iter().filter(|id| is_new(id) || to.len() < known.replicas.len());
        needed.find(|id| !context.is_reachable(**id)).map(|id| Self::Unreachable(partition, *id))
    }

    /// The reason why a running move cannot advance.
    pub(super) fn of_running(
        context: OperationContext<'_>,
        space: &Space,
        partition: TopicPartition,
        known: &Assignment,
    ) -> Option<Self> {
        Self::of(context, partition, known, known.target_replicas())
            .or_else(|| Self::of_copies(space, partition, known))
    }

    /// The likely reason why a move of the partition would not end. It is no certain one, since a voter that lags may
    /// still commit, and a forced partition has fewer voters than the metadata list.
    #[mutation(MoveWithoutMajority => None)]
    pub(super) fn suspected(
        context: OperationContext<'_>,
        partition: TopicPartition,
        known: &Assignment,
    ) -> Option<Self> {
        let leader = context.directory.leader(&partition)?;
        let in_sync = known.replicas.iter().filter(|id| leader.in_sync.contains(id)).count();
        let able = in_sync + usize::from(known.witness.is_some_and(|id| context.is_reachable(id)));
        let voters = known.replicas.len() + usize::from(known.witness.is_some());
        (2 * able <= voters).then_some(Self::NoMajority(partition))
    }

    /// The copy of a running move that waits for disk space, if there is one.
    pub(super) fn of_copies(space: &Space, partition: TopicPartition, known: &Assignment) -> Option<Self> {
        let waits = |id: &BrokerId| Some(Self::NoSpace(partition, *id, *space.waiting.get(&(partition, *id))?));
        known.target_replicas().iter().find_map(waits)
    }

    const fn partition(self) -> TopicPartition {
        match self {
            Self::NoLeader(at) | Self::NoMajority(at) | Self::NoWitnessHost(at) => at,
            Self::Unreachable(at, _) | Self::NoSpace(at, ..) => at,
        }
    }

    fn describe(self, context: OperationContext<'_>) -> String {
        match self {
            Self::NoWitnessHost(partition) => {
                format!("No broker can hold the witness of partition {}. Add a broker.", context.name(partition))
            }
            Self::NoSpace(partition, broker, bytes) => context.directory.lack_of_space(broker, partition, bytes),
            Self::NoLeader(partition) | Self::NoMajority(partition) => {
                let lack = if self == Self::NoLeader(partition) { "no leader" } else { "too few replicas in sync" };
                let topic = context.find(partition).map_or("TOPIC", |(topic, _)| &*topic.name);
                let advice = fill("`millrace explain TOPIC` shows why.", &[("TOPIC", topic)]);
                format!("Partition {} has {lack}. {advice}", context.name(partition))
            }
            Self::Unreachable(partition, broker) => {
                format!("Broker {broker} is unreachable, and partition {} needs it.", context.name(partition))
            }
        }
    }
}

/// Describes each kind of reason among `blockers` once, with the partitions that it holds up.
pub(super) fn describe_all(context: OperationContext<'_>, mut blockers: Vec<MoveBlocker>) -> Vec<String> {
    let mut sentences = Vec::new();
    while let Some(first) = blockers.first().copied() {
        let alike: Vec<_> = blockers.extract_if(.., |one| discriminant(one) == discriminant(&first)).collect();
        sentences.push(first.describe(context));
        let names: Vec<_> = alike.iter().take(MAX_NAMED).skip(1).map(|one| context.name(one.partition())).collect();
        let more = match alike.len().saturating_sub(MAX_NAMED) {
            0 => String::new(),
            count => format!(" and {count} more"),
        };
        sentences.extend((!names.is_empty()).then(|| format!("Also waiting for this: {}{more}.", names.join(", "))));
    }
    sentences
}
