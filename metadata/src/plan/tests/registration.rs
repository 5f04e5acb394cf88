//! Tests of `RegisterBroker` and `EnsureInternalTopic`.

use super::*;
use crate::command::{CreatePartitions, DeleteTopics, NewPartitions, TopicRef};
use crate::image::tests::broker;
use crate::name::CONSUMER_OFFSETS;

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

/// Kafka's transaction and share group topics are flagged as internal. Millrace keeps no state in them, so clients can
/// create, change and delete them like ordinary topics.
#[test]
fn clients_can_create_change_and_delete_unused_internal_topics() {
    for name in ["__transaction_state", "__share_group_state"] {
        let mut cluster = Cluster::new(1, &[]);
        let result = cluster.run(Command::EnsureInternalTopic { name: name.to_owned() });
        assert!(matches!(result, CommandResult::Failed(error) if error.code == ErrorCode::UnknownTopicOrPartition));
        cluster.create_one(topic(name, 1, 1)).expect("as in Kafka");
        let found = cluster.image.topic(name).unwrap();
        assert!(found.internal && found.settings.delete && !found.settings.compact);
        let more = NewPartitions { name: name.to_owned(), count: 2, assignments: None };
        let command = CreatePartitions { topics: vec![more], validate_only: false };
        let CommandResult::CreatedPartitions(results) = cluster.run(Command::CreatePartitions(command)) else {
            panic!()
        };
        assert!(results[0].1.is_ok(), "{results:?}");
        let result = cluster.run(Command::DeleteTopics(DeleteTopics { topics: vec![TopicRef::Name(name.to_owned())] }));
        assert!(matches!(result, CommandResult::DeletedTopics(results) if results[0].1.is_ok()));
    }
}
