//! Tests of the rules for topics, and of the pools of replicas.

use super::create_partitions::{grow, to};
use super::tiering::{at_level, set};
use super::*;
use crate::config::BrokerConfig;
use crate::tiering::{CopySource, StoreReport, TopicCopy, Undo};
use crate::{AlterReassignments, Broker, DeleteTopics, ReassignPartition, RestoreTopic, TopicRef};

fn with(name: &str, key: &str, value: &str) -> NewTopic {
    NewTopic { configs: vec![(key.to_owned(), Some(value.to_owned()))], ..topic(name, 1, 1) }
}

fn accepted(cluster: &mut Cluster, topics: Vec<NewTopic>) -> Vec<bool> {
    cluster.create(topics).iter().map(|(_, outcome)| outcome.is_ok()).collect()
}

fn restore(cluster: &mut Cluster, topic: NewTopic) {
    let name = topic.name.clone();
    cluster.run(Command::RestoreTopic(RestoreTopic {
        topic,
        path: String::new(),
        generation: 0,
        validate_only: false,
    }));
    assert!(cluster.image.topic(&name).is_some());
}

#[test]
fn a_rule_that_cannot_work_is_refused() {
    let bounds = ["", "odd=1", "replicas=3..2", "retention.ms=-1..7d", "deletion=no..yes", "total.partitions=5"];
    let others = ["a: replicas=1", "a b*: replicas=1", "*: replicas=1; *: replicas=2"].map(str::to_owned);
    for rules in bounds.map(|bound| format!("a*: {bound}")).iter().chain(&others) {
        assert!(BrokerConfig::check_value("topic.rules", rules).is_err(), "{rules}");
    }
    let is_set = |level| set(&mut at_level(level, &[]), "", "topic.rules=*:replicas=1").is_ok();
    assert_eq!([3, 4].map(is_set), [false, true]);
}

#[test]
fn a_bound_holds_for_the_value_in_effect() {
    for (bound, key, good, bad) in [
        ("retention.ms=1h..7d", "retention.ms", "3600000", "-1"),
        ("retention.ms=1h..", "retention.ms", "-1", "5"),
        ("retention.ms=..7d", "cleanup.policy", "delete", ""),
        ("local.retention.ms=..1d", "retention.ms", "5", "-1"),
        ("segment.bytes=16 MiB..1GiB", "segment.bytes", "16777216", "16777215"),
        ("cleanup.policy=Delete", "cleanup.policy", "delete", "delete,compact"),
        ("compression.type=zstd | lz4", "compression.type", "lz4", "gzip"),
        ("min.cleanable.dirty.ratio=0.1..0.5", "min.cleanable.dirty.ratio", "0.1", "0.01"),
    ] {
        let mut cluster = at_level(4, &[("topic.rules", format!("a*: {bound}").as_str())]);
        let (code, text) = refused(cluster.create_one(with("a", key, bad)));
        assert!(code == ErrorCode::PolicyViolation && text.contains(bound), "{text}");
        assert_eq!(accepted(&mut cluster, vec![with("a", key, good), with("b", key, bad)]), [true, true], "{bound}");
    }
}

#[test]
fn the_longest_prefix_decides_and_every_total_holds() {
    let rules = "a*: partitions=..3, total.partitions=..9, deletion=no; ab*: partitions=..-1, deletion=yes";
    let mut cluster = Cluster::new(1, &[("topic.rules", rules)]);
    let topics = vec![topic("a1", 4, 1), topic("ab", 6, 1), topic("a2", 2, 1), topic("a3", 2, 1)];
    assert_eq!(accepted(&mut cluster, topics), [false, true, true, false]);
    let grown = grow(&mut cluster, vec![to("a2", 3), to("ab", 7)]);
    assert!(grown[0].is_ok() && grown[1].is_err(), "{grown:?}");
    let topics = ["a2", "ab"].map(|name| TopicRef::Name(name.to_owned())).into();
    cluster.run(Command::DeleteTopics(DeleteTopics { topics }));
    assert_eq!(cluster.image.partition_count(), 3);
}

#[test]
fn a_topic_that_breaks_a_rule_can_change_in_other_ways() {
    let mut cluster = Cluster::new(3, &[("topic.rules", "*: replicas=3, retention.ms=..1d")]);
    restore(&mut cluster, topic("a", 1, 1));
    assert_eq!(["segment.ms=5", "retention.ms=-1"].map(|pair| set(&mut cluster, "a", pair).is_ok()), [true, false]);
    for (replicas, expected) in [(&[2][..], 1), (&[1, 2][..], 1), (&[1, 2, 3][..], 3)] {
        let partitions = vec![ReassignPartition { topic: "a".to_owned(), partition: 0, replicas: Some(ids(replicas)) }];
        cluster.run(Command::AlterReassignments(AlterReassignments { partitions, allow_factor_change: true }));
        assert_eq!(cluster.image.topic("a").unwrap().partitions[0].target_replicas().len(), expected);
    }
}

#[test]
fn topics_without_a_user_share_one_part_of_the_smallest_broker() {
    let mut cluster = Cluster::new(2, &[]);
    let policy = BrokerConfig::new([("max.replicas", "64")]).unwrap().policy();
    cluster.run(Command::RegisterBroker(Broker { policy, ..crate::image::tests::broker(2) }));
    cluster.create_one(topic("a", 30, 2)).unwrap();
    let topics = vec![topic("b", 10, 2), topic("c", 17, 2), topic("d", 16, 2), topic(crate::CONSUMER_OFFSETS, 50, 2)];
    assert_eq!(accepted(&mut cluster, topics), [true, false, true, true]);
    assert!(cluster.create_one(topic("e", 1, 2)).unwrap_err().is_lack_of_replica_room());
    assert!(grow(&mut cluster, vec![to("a", 31)])[0].is_err());
    for (partitions, fits) in [(9, false), (8, true)] {
        let topics = vec![topic("f", partitions, 2)];
        cluster.run(Command::CreateTopicsInReserve(CreateTopics { topics, validate_only: false }));
        assert_eq!(cluster.image.topic("f").is_some(), fits);
    }
    restore(&mut cluster, topic("e", 100, 2));
}

#[test]
fn an_undo_keeps_the_limits_when_it_begins_and_when_it_ends() {
    let rules = "*: total.partitions=..4, retention.ms=..7d";
    let mut cluster = at_level(4, &[("remote.store.url", "s3://bucket"), ("topic.rules", rules)]);
    let begins = |topic: NewTopic| {
        let name = topic.name.clone();
        let replaces = cluster.image.topic(&topic.name).map(|old| old.id);
        let source = CopySource { point: String::new(), folder: String::new(), copy_of: None, ancestors: Vec::new() };
        let undo = Some(Undo { topic, replaces, is_numbered: false, failure: None });
        let copy = Box::new(TopicCopy { source, folder: String::new(), generation: 1, undo });
        !matches!(cluster.run(Command::ReportStore(StoreReport::CopyBegins(name, copy))), CommandResult::Failed(_))
    };
    let topics =
        [with("t", "retention.ms", "-1"), topic("t", 5, 1), topic("a", 4, 1), topic("a", 2, 1), topic("b", 2, 1)];
    assert_eq!(topics.map(begins), [false, false, false, true, true]);
    for (name, fits) in [("a", true), ("b", false)] {
        let path = cluster.image.tiering().copies[name].folder.clone();
        let request = RestoreTopic { topic: topic(name, 2, 1), path, generation: 1, validate_only: false };
        cluster.run(Command::RestoreTopic(request));
        assert_eq!(cluster.image.topic(name).is_some(), fits);
    }
}

#[test]
fn settings_cannot_fill_the_metadata() {
    let large = with("a", "leader.replication.throttled.replicas", &"0:1,".repeat(2_000));
    assert_eq!(refused(Cluster::new(1, &[]).create_one(large)).0, ErrorCode::InvalidConfig);
}
