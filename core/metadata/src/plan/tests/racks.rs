//! Tests that partitions survive the loss of a rack, whichever broker was unreachable when they were placed.

use super::*;
use crate::image::tests::broker;
use crate::membership::{FEATURE_LEVEL, MembershipChange, OperationKind};
use crate::plan::create_topics::Draft;
use crate::{Assignment, Broker, BrokerRole, CONSUMER_OFFSETS, Change, CreatePartitions, Entry, NewPartitions};
use crate::{TRANSACTION_STATE, fatal_rack};

impl Cluster {
    /// A cluster with one broker for each letter of `racks`. A capital letter stands for a witness.
    fn in_racks(racks: &str) -> Self {
        let mut cluster = Self::new(0, &[("offsets.topic.replication.factor", "3")]);
        cluster.register_racks(racks);
        let level = Change::Membership(MembershipChange::SetFeature(FEATURE_LEVEL));
        apply(&mut cluster.image, &Entry::new(vec![level])).unwrap();
        cluster
    }

    fn register_racks(&mut self, racks: &str) {
        let brokers = (1..).zip(racks.chars()).skip(self.image.brokers().len()).map(|(id, rack)| {
            let role = if rack.is_uppercase() { BrokerRole::Witness } else { BrokerRole::Data };
            Change::RegisterBroker(Broker { rack: Some(rack.to_lowercase().to_string()), role, ..broker(id) })
        });
        apply(&mut self.image, &Entry::new(brokers.collect())).unwrap();
    }

    fn exposed(&self) -> usize {
        self.image.topics().flat_map(|one| &one.partitions).filter_map(|one| fatal_rack(&self.image, one)).count()
    }
}

#[test]
fn no_new_partition_depends_on_one_rack_because_a_broker_restarts() {
    for (racks, factor) in [("aabbc", 3), ("aaabbbcc", 5), ("aabbC", 2), ("aabC", 2)] {
        for absent in (1..).take(racks.len()).map(BrokerId) {
            let mut cluster = Cluster::in_racks(racks);
            cluster.image = cluster.image.with_unreachable([absent].into());
            cluster.create_one(topic("t", 8, factor)).unwrap();
            let topics = vec![NewPartitions { name: "t".to_owned(), count: 16, assignments: None }];
            cluster.run(Command::CreatePartitions(CreatePartitions { topics, validate_only: false }));
            if factor > 2 {
                cluster.create_one(NewTopic::with_defaults("automatic")).unwrap();
                for name in [CONSUMER_OFFSETS, TRANSACTION_STATE] {
                    cluster.run(Command::EnsureInternalTopic { name: name.to_owned() });
                    assert_eq!(cluster.image.topic(name).unwrap().replication_factor(), 3);
                }
            }
            // Restored and adopted topics take this path.
            let (copy, _) = Draft::of_copies(&cluster.image).create(&mut cluster.ids, topic("c", 8, factor)).unwrap();
            for placed in cluster.image.topics().flat_map(|one| &one.partitions).chain(&copy.partitions) {
                assert_eq!(fatal_rack(&cluster.image, placed), None, "{racks} without {absent}: {placed:?}");
                assert_ne!(placed.replicas[0], absent);
            }
        }
    }
}

#[test]
fn a_new_topic_is_writable_even_if_that_costs_a_rack() {
    for (absent, min_in_sync, reachable) in [(ids(&[5]), "3", 3), (ids(&[4, 5]), "1", 2)] {
        let mut cluster = Cluster::in_racks("aaabc");
        cluster.image = cluster.image.with_unreachable(absent.iter().copied().collect());
        let configs = vec![("min.insync.replicas".to_owned(), Some(min_in_sync.to_owned()))];
        cluster.create_one(NewTopic { configs, ..topic("t", 8, 3) }).unwrap();
        for placed in &cluster.image.topic("t").unwrap().partitions {
            assert_eq!(placed.hosts().filter(|id| !absent.contains(id)).count(), reachable);
            assert_eq!(fatal_rack(&cluster.image, placed), Some("a"));
        }
    }
}

#[test]
fn a_rebalance_mends_a_fatal_rack() {
    for (racks, factor) in [("aabbc", 3), ("aaabcb", 5), ("abAc", 2), ("abAC", 2)] {
        let mut cluster = Cluster::in_racks(&racks[..racks.len() - 1]);
        cluster.create_one(topic("t", 4, factor)).unwrap();
        cluster.register_racks(racks);
        assert_eq!(cluster.exposed(), 4, "{racks}");
        cluster.begin(OperationKind::Rebalance { replicas: None }).unwrap();
        cluster.execute();
        assert_eq!(cluster.exposed(), 0, "{racks}");
    }
}

#[test]
fn one_rack_or_two_voters_are_not_reported() {
    for (racks, replicas) in [("aaa", ids(&[1, 2, 3])), ("aab", ids(&[1, 2]))] {
        assert_eq!(fatal_rack(&Cluster::in_racks(racks).image, &Assignment::new(replicas)), None);
    }
}
