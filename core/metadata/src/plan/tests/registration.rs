//! Tests of `RegisterBroker` and `EnsureInternalTopic`.

use super::*;
use crate::command::{CreatePartitions, DeleteTopics, NewPartitions, TopicRef};
use crate::image::tests::broker;
use crate::membership::{FEATURE_LEVEL, MembershipChange, MembershipCommand};
use crate::name::{CONSUMER_OFFSETS, TRANSACTION_STATE};

#[test]
fn an_unchanged_registration_makes_no_entry() {
    let mut cluster = Cluster::new(1, &[]);
    assert_eq!(cluster.run(Command::RegisterBroker(broker(1))), CommandResult::Registered);
    assert_eq!(cluster.image.epoch(), 1);
    let mut again = broker(1);
    again.incarnation = 2;
    assert_eq!(cluster.run(Command::RegisterBroker(again.clone())), CommandResult::Registered);
    assert_eq!(cluster.image.broker(BrokerId(1)), Some(&again));
    assert_eq!(cluster.image.epoch(), 2);
}

#[test]
fn the_offsets_topic_is_created_once() {
    let config = [("offsets.topic.num.partitions", "7"), ("offsets.topic.segment.bytes", "8192")];
    let mut cluster = Cluster::new(3, &config);
    let ensure = || Command::EnsureInternalTopic { name: CONSUMER_OFFSETS.to_owned() };
    let first = cluster.run(ensure());
    assert!(matches!(first, CommandResult::InternalTopic { partitions: 7, .. }), "{first:?}");
    assert_eq!(cluster.run(ensure()), first);
    assert_eq!(cluster.image.epoch(), 2);
    let found = cluster.image.topic(CONSUMER_OFFSETS).unwrap();
    assert_eq!(found.replication_factor(), 3);
    assert_eq!(found.settings.segment_bytes, 8192);
    assert!(found.internal && found.settings.compact && !found.settings.delete);
}

#[test]
fn the_offsets_topic_needs_a_broker_for_each_replica() {
    let ensure = || Command::EnsureInternalTopic { name: CONSUMER_OFFSETS.to_owned() };
    let mut two = Cluster::new(2, &[]);
    let CommandResult::Failed(error) = two.run(ensure()) else { panic!("two brokers for three replicas") };
    assert_eq!(error.code, ErrorCode::InvalidReplicationFactor);
    assert!(error.message.contains("only 2 broker(s) are registered"), "{}", error.message);
    assert!(two.image.topic(CONSUMER_OFFSETS).is_none());
    for (brokers, factor, replicas) in [(1, "3", 1), (2, "2", 2), (3, "1", 1)] {
        let mut cluster = Cluster::new(brokers, &[("offsets.topic.replication.factor", factor)]);
        assert!(matches!(cluster.run(ensure()), CommandResult::InternalTopic { .. }));
        let found = cluster.image.topic(CONSUMER_OFFSETS).unwrap();
        assert_eq!(found.replication_factor(), replicas, "{brokers} brokers, {factor} wanted");
    }
}

#[test]
fn other_topics_are_not_created_as_internal_ones() {
    let mut cluster = Cluster::new(1, &[]);
    let result = cluster.run(Command::EnsureInternalTopic { name: "mine".to_owned() });
    assert!(matches!(result, CommandResult::Failed(error) if error.code == ErrorCode::InvalidTopicException));
    assert!(cluster.image.topic("mine").is_none());
}

/// Kafka's topic of share groups is flagged as internal. Millrace keeps no state in it, so clients can create, change
/// and delete it like an ordinary topic.
#[test]
fn clients_can_create_change_and_delete_unused_internal_topics() {
    let name = "__share_group_state";
    let mut cluster = Cluster::new(1, &[]);
    let result = cluster.run(Command::EnsureInternalTopic { name: name.to_owned() });
    assert!(matches!(result, CommandResult::Failed(error) if error.code == ErrorCode::UnknownTopicOrPartition));
    cluster.create_one(topic(name, 1, 1)).expect("as in Kafka");
    let found = cluster.image.topic(name).unwrap();
    assert!(found.internal && found.settings.delete && !found.settings.compact);
    let more = NewPartitions { name: name.to_owned(), count: 2, assignments: None };
    let command = CreatePartitions { topics: vec![more], validate_only: false };
    let CommandResult::CreatedPartitions(results) = cluster.run(Command::CreatePartitions(command)) else { panic!() };
    assert!(results[0].1.is_ok(), "{results:?}");
    let result = cluster.run(Command::DeleteTopics(DeleteTopics { topics: vec![TopicRef::Name(name.to_owned())] }));
    assert!(matches!(result, CommandResult::DeletedTopics(results) if results[0].1.is_ok()));
}

fn commit(cluster: &mut Cluster, change: crate::Change) {
    crate::apply(&mut cluster.image, &crate::Entry::new(vec![change])).unwrap();
}

#[test]
fn the_transaction_topic_needs_a_finalized_upgrade_and_flushes_every_record() {
    let ensure = || Command::EnsureInternalTopic { name: TRANSACTION_STATE.to_owned() };
    for (brokers, replicas) in [(1, 1), (4, 3)] {
        let mut cluster = Cluster::new(brokers, &[("transaction.state.log.num.partitions", "7")]);
        let result = cluster.run(ensure());
        assert!(matches!(result, CommandResult::Failed(error) if error.code == ErrorCode::UnsupportedVersion));
        let mut unflushed = topic(TRANSACTION_STATE, 1, 1);
        unflushed.configs.push(("flush.messages".to_owned(), Some("2".to_owned())));
        assert_eq!(refused(cluster.create_one(unflushed)).0, ErrorCode::InvalidConfig);
        commit(&mut cluster, crate::Change::Membership(MembershipChange::SetFeature(FEATURE_LEVEL)));
        assert!(matches!(cluster.run(ensure()), CommandResult::InternalTopic { partitions: 7, .. }));
        let created = cluster.image.topic(TRANSACTION_STATE).unwrap().clone();
        assert_eq!((created.partitions[0].replicas.len(), created.settings.min_insync_replicas), (replicas, 2));

        // A client of release 0.1.0 could create the topic without any settings.
        commit(&mut cluster, crate::Change::SetTopicConfig { id: created.id, overrides: Default::default() });
        cluster.run(ensure());
        let adopted = cluster.image.topic(TRANSACTION_STATE).unwrap();
        assert!(adopted.settings.compact && adopted.overrides["flush.messages"] == "1");
    }
}

#[test]
fn finalizing_an_upgrade_shrinks_the_segments_of_the_offsets_topic_unless_an_operator_chose_them() {
    for (before, largest_batch, after) in [(100, 1, 8), (50, 1, 50), (100, 20, 100)] {
        let mut cluster = Cluster::new(1, &[]);
        cluster.run(Command::EnsureInternalTopic { name: CONSUMER_OFFSETS.to_owned() });
        let topic = cluster.image.topic(CONSUMER_OFFSETS).unwrap().clone();
        let mut overrides = topic.overrides.clone();
        overrides.insert("segment.bytes".to_owned(), (before << 20).to_string());
        overrides.insert("max.message.bytes".to_owned(), (largest_batch << 20).to_string());
        commit(&mut cluster, crate::Change::SetTopicConfig { id: topic.id, overrides });
        let mut upgraded = cluster.image.brokers().values().next().unwrap().clone();
        upgraded.feature_level = FEATURE_LEVEL;
        commit(&mut cluster, crate::Change::RegisterBroker(upgraded));
        cluster.run(Command::Membership(MembershipCommand::Finalize));
        assert_eq!(cluster.image.membership().feature_level, FEATURE_LEVEL);
        assert_eq!(cluster.image.topic(CONSUMER_OFFSETS).unwrap().settings.segment_bytes, after << 20);
    }
}

#[test]
fn an_upgrade_from_level_1_is_finalized_when_the_brokers_have_the_new_level() {
    let mut cluster = Cluster::new(1, &[]);
    commit(&mut cluster, crate::Change::Membership(crate::membership::MembershipChange::SetFeature(1)));
    for (level, is_pending) in [(1, true), (FEATURE_LEVEL, false)] {
        let mut broker = cluster.image.brokers().values().next().unwrap().clone();
        broker.feature_level = level;
        commit(&mut cluster, crate::Change::RegisterBroker(broker));
        cluster.run(Command::Membership(MembershipCommand::Finalize));
        let image = &cluster.image;
        assert_eq!((image.membership().feature_level, image.has_upgrade_to_finalize()), (level, is_pending));
    }
}
