//! Finds the internal topics that have fewer replicas than they should (membership J15).
//!
//! While a topic with the cluster's own state, such as `__consumer_offsets`, has fewer replicas than
//! configured, the reachable broker with the lowest id submits `EnsureInternalTopic`. The metadata log then plans
//! ordinary reassignments, placed as by a rebalance. The aim is the configured replication factor, or the number of
//! brokers that store data if that is lower. That many brokers must be reachable. If a rack has no reachable data
//! broker, the command waits up to 30 s for one, so that a mere restart does not decide where the replicas go.

use std::fmt;

use crate::image::Image;
use crate::membership::Feature;
use crate::name::apps::STATE_TOPICS;
use crate::topic::{Assignment, Topic};

/// An internal topic with fewer replicas than its configured replication factor.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ShortTopic {
    /// The topic.
    pub name: &'static str,
    /// The fewest replicas that one of its partitions has.
    pub replicas: usize,
    /// Its configured replication factor.
    pub factor: usize,
    /// The number of replicas to which the cluster raises the topic with its present brokers.
    pub aim: usize,
}

/// Lists the internal topics that have too few replicas. A broker that is alone has none, since it cannot do better.
/// Nor has a cluster in which they are on all data brokers, and have a witness.
#[must_use]
pub fn short_topics(image: &Image) -> Vec<ShortTopic> {
    let brokers = image.staying_brokers().count();
    if brokers <= 1 {
        return Vec::new();
    }
    let short = |name: &'static str| {
        let partitions = &image.topic(name)?.partitions;
        let replicas = partitions.iter().map(|known| known.replicas.len()).min()?;
        let factor = usize::try_from(image.defaults().internal_replication_factor(name)).unwrap_or(0);
        // Two replicas without a third voter stop when either broker stops, so they are given only on request.
        let possible = if brokers < 3 && factor > 2 { 0 } else { image.data_brokers().count() };
        let aim = if image.membership().supports(Feature::InternalTopicGrowth) { factor.min(possible) } else { 0 };
        let has_witness = replicas >= image.data_brokers().count() && partitions.iter().all(|it| it.witness.is_some());
        (replicas < factor && !has_witness).then_some(ShortTopic { name, replicas, factor, aim })
    };
    STATE_TOPICS.into_iter().filter_map(short).collect()
}

impl ShortTopic {
    /// Whether the cluster raises the topic by itself.
    #[must_use]
    pub const fn is_raised(&self) -> bool {
        self.replicas < self.aim
    }

    /// Whether the partition with the assignment `known` is due to get more replicas. A partition that moves, or will
    /// move off a leaving broker, has its turn afterwards.
    pub(crate) fn is_due(&self, image: &Image, known: &Assignment) -> bool {
        let stays = known.hosts().all(|id| !image.membership().is_leaving(id));
        known.replicas.len() < self.aim && known.reassignment.is_none() && stays
    }

    /// Whether any partition of `topic` is due to get more replicas.
    pub(crate) fn has_due(&self, image: &Image, topic: &Topic) -> bool {
        topic.partitions.iter().any(|known| self.is_due(image, known))
    }
}

impl fmt::Display for ShortTopic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, replicas, factor, aim } = self;
        write!(f, "The internal topic {name} has {replicas} of {factor} replicas. ")?;
        if self.is_raised() {
            write!(f, "The cluster raises it to {aim} while that many brokers are reachable and have disk space.")
        } else {
            write!(f, "The cluster raises it once it has {factor} data brokers and its upgrade is finalized.")
        }
    }
}

#[cfg(test)]
mod tests {
    use millrace_types::{BrokerId, TopicId};

    use super::*;
    use crate::image::tests::{broker, image};
    use crate::{Broker, BrokerRole, CONSUMER_OFFSETS, Change, Entry, TopicRecord, apply};

    #[test]
    fn two_replicas_and_a_witness_are_enough_for_two_data_brokers() {
        let witness = Some(BrokerId(9));
        for (data_brokers, witness, short) in [(2, witness, 0), (2, None, 1), (3, witness, 1)] {
            let mut image = image(data_brokers, &[]);
            let partitions = vec![Assignment { witness, ..Assignment::new(vec![BrokerId(1), BrokerId(2)]) }];
            let id = TopicId(uuid::Uuid::from_u128(1));
            let name = CONSUMER_OFFSETS.to_owned();
            let topic = Change::CreateTopic(TopicRecord { id, name, partitions, overrides: [].into() });
            let third = Change::RegisterBroker(Broker { role: BrokerRole::Witness, ..broker(9) });
            apply(&mut image, &Entry::new(vec![third, topic])).unwrap();
            assert_eq!(short_topics(&image).len(), short, "{data_brokers} {witness:?}");
        }
    }
}
