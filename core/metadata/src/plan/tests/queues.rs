//! Tests the names of a topic's queues, and walks the changes that they guard (queues Q15).

use millrace_types::TopicPartition;

use super::tiering::{at_level, set};
use super::*;
use crate::config::{Source, describe_topic, escape_queue_name};
use crate::membership::FEATURE_LEVEL;
use crate::mutation::{Mutation, assert_noticed};
use crate::stakes::{self, Jobs, Place, Stake};
use crate::{ConfigOperation, ConfigOperationKind, ConfigResource, ResourceChange, SetConfigs};

const UNTIER: &str = "remote.storage.enable=false remote.log.delete.on.disable=true";

/// Sets keys of the group `g` or of a topic. Without `pairs`, it replaces all keys by none.
fn change(name: &str, pairs: &str) -> ResourceChange {
    let resource = if name == "g" { ConfigResource::Group(name.into()) } else { ConfigResource::Topic(name.into()) };
    let steps = pairs.split(' ').filter_map(|pair| pair.split_once('='));
    let steps = steps.map(|(key, value)| (key.to_owned(), ConfigOperationKind::Set, Some(value.to_owned())));
    let operation = if pairs.is_empty() {
        ConfigOperation::Replace(Vec::new())
    } else {
        ConfigOperation::Incremental(steps.collect())
    };
    ResourceChange { resource, operation }
}

fn configure(cluster: &mut Cluster, name: &str, pairs: &str) {
    let result =
        cluster.run(Command::SetConfigs(SetConfigs { resources: vec![change(name, pairs)], validate_only: false }));
    assert!(matches!(&result, CommandResult::SetConfigs(all) if all[0].1.is_ok()), "{result:?}");
}

fn stakes_of(image: &Image, name: &str, request: &str) -> Vec<Stake> {
    let topic = image.topic(if name == "g" { "t" } else { name }).unwrap();
    let first = TopicPartition::new(topic.id, 0);
    match request {
        "add partitions" => stakes::of_growth(image, topic),
        "delete the topic" => stakes::of_topic_deletion(image, topic),
        "delete records" => stakes::of_deletion(image, topic, Place::Below(first, 5)),
        "move offsets" => stakes::of_start(image, name, first, 5),
        "delete offsets" => stakes::of_forgetting(image, name, Place::Topic(topic.id)),
        "delete the group" => stakes::of_forgetting(image, name, Place::Anywhere),
        pairs => stakes::of_settings(image, &change(name, pairs)),
    }
}

#[test]
fn each_harmful_change_is_guarded_unless_it_is_forced() {
    let mut cluster = at_level(FEATURE_LEVEL, &[("remote.store.url", "s3://bucket")]);
    cluster.create_one(topic("dlq.g", 1, 1)).unwrap();
    configure(&mut cluster, "t", "queue.names=g,gone delivery.mode=scheduled remote.storage.enable=true");
    configure(&mut cluster, "dlq.g", "errors.deadletterqueue.group.enable=true remote.storage.enable=true");
    configure(&mut cluster, "g", "share.ordering=key errors.deadletterqueue.topic.name=dlq.g");
    configure(&mut cluster, "g", "share.auto.offset.reset=earliest share.isolation.level=read_committed");
    let list: [(&str, &[Jobs], &[&str]); 14] = [
        ("t", &[Jobs::Unfinished], &["add partitions", "delete the topic", "delete records"]),
        ("t", &[Jobs::Unfinished], &["delivery.mode=immediate", "queue.names=", UNTIER]),
        ("t", &[], &["retention.ms=1000", "queue.names=g", "delivery.mode=immediate queue.guard.enable=false"]),
        ("dlq.g", &[Jobs::Dead, Jobs::Active], &["delete the topic"]),
        ("dlq.g", &[Jobs::Dead], &["delete records", UNTIER, "retention.ms=1000"]),
        ("dlq.g", &[Jobs::Dead], &["retention.bytes=1000000", "errors.deadletterqueue.group.enable=false"]),
        ("dlq.g", &[], &["add partitions", "retention.ms=-1"]),
        ("g", &[Jobs::Unfinished], &["", "share.ordering=none"]),
        ("g", &[Jobs::Unfinished, Jobs::Dead], &["errors.deadletterqueue.topic.name="]),
        ("g", &[Jobs::Dead], &["errors.deadletterqueue.topic.name=dlq.other"]),
        ("g", &[Jobs::Unfinished], &["share.isolation.level=read_uncommitted"]),
        ("g", &[Jobs::NotBegun], &["share.auto.offset.reset=latest"]),
        ("g", &[Jobs::Begun], &["move offsets", "delete offsets", "delete the group"]),
        ("g", &[], &["share.retry.backoff.ms=5", "share.ordering=key", "share.ordering=none share.guard.enable=false"]),
    ];
    let guarded = cluster.image.clone();
    for (name, key) in [("t", "queue"), ("dlq.g", "queue"), ("g", "share")] {
        configure(&mut cluster, name, &format!("{key}.guard.enable=false"));
    }
    for (name, expected, requests) in list {
        for request in requests {
            let found: Vec<_> = stakes_of(&guarded, name, request).iter().map(|it| it.jobs).collect();
            assert_eq!(found, expected, "{name}: {request}");
            assert!(stakes_of(&cluster.image, name, request).is_empty(), "{name}: {request}");
        }
    }
}

#[test]
fn a_missing_guard_is_noticed() {
    let broken = [(Mutation::UnguardedQueues, each_harmful_change_is_guarded_unless_it_is_forced as fn())];
    assert_noticed("a_missing_guard_is_noticed", &broken);
}

#[test]
fn jobs_are_compacted_only_by_force_and_a_compacted_topic_stays_so() {
    let mut cluster = at_level(FEATURE_LEVEL, &[]);
    configure(&mut cluster, "g", "share.ordering=key");
    configure(&mut cluster, "t", "queue.names=g");
    set(&mut cluster, "", "log.cleanup.policy=compact").unwrap();
    assert!(cluster.image.topic("t").is_some_and(|it| it.settings.delete && !it.settings.compact));
    assert!(set(&mut cluster, "t", "cleanup.policy=compact").unwrap_err().contains("queue.guard.enable=false"));
    configure(&mut cluster, "t", "cleanup.policy=compact queue.guard.enable=false");

    cluster.create_one(topic("table", 1, 1)).unwrap();
    configure(&mut cluster, "table", "queue.names=g");
    assert!(cluster.image.topic("table").is_some_and(|it| it.settings.compact && !it.settings.delete));
}

#[test]
fn names_hold_any_character_and_outlast_tools_that_do_not_know_them() {
    assert!(set(&mut at_level(3, &[]), "t", "queue.names=g").unwrap_err().contains("finalized"));
    let mut cluster = at_level(FEATURE_LEVEL, &[]);
    let id = " a,%41\u{e4}\u{2003}";
    configure(&mut cluster, "t", &format!("queue.names={}", escape_queue_name(id)));
    configure(&mut cluster, "t", "");
    let topic = cluster.image.topic("t").unwrap();
    assert_eq!(topic.settings.queues, [std::sync::Arc::<str>::from(id)]);
    assert!(describe_topic(&topic.overrides, &cluster.image.layers()).iter().all(|it| it.source != Source::Topic));
    assert!(cluster.image.queue_topics(id).is_empty(), "the group is no queue");
}

#[test]
fn a_group_with_only_the_keys_of_kafka_has_no_guard() {
    let mut cluster = at_level(FEATURE_LEVEL, &[]);
    configure(&mut cluster, "t", "errors.deadletterqueue.group.enable=true");
    configure(&mut cluster, "g", "errors.deadletterqueue.topic.name=t");
    for request in ["", "move offsets", "delete offsets", "delete the group", "delete the topic", "delete records"] {
        assert!(stakes_of(&cluster.image, "g", request).is_empty(), "{request}");
    }
}

#[test]
fn dead_letters_inherit_no_limit_by_size() {
    let mut cluster = at_level(FEATURE_LEVEL, &[("log.retention.bytes", "5000")]);
    for (pair, limit) in [("errors.deadletterqueue.group.enable=true", -1), ("retention.bytes=9000", 9_000)] {
        configure(&mut cluster, "t", pair);
        assert_eq!(cluster.image.topic("t").unwrap().settings.retention_bytes, limit);
    }
}

#[test]
fn a_lower_default_of_retention_is_guarded_while_dead_letters_inherit_it() {
    let mut cluster = at_level(FEATURE_LEVEL, &[]);
    configure(&mut cluster, "g", "share.ordering=key errors.deadletterqueue.topic.name=t");
    for (own, default, expected) in [
        ("errors.deadletterqueue.group.enable=true", "log.retention.ms=1000", 1),
        ("queue.guard.enable=false", "log.retention.ms=1000", 0),
        ("queue.guard.enable=true", "log.retention.ms=-1 log.retention.bytes=1000", 0),
        ("retention.ms=5000", "log.retention.ms=1000", 0),
    ] {
        configure(&mut cluster, "t", own);
        for id in [None, Some(cluster.image.topic("t").unwrap().assignment(0).unwrap().replicas[0])] {
            let change = ResourceChange { resource: ConfigResource::Broker(id), ..change("t", default) };
            assert_eq!(stakes::of_settings(&cluster.image, &change).len(), expected, "{own}, {default}, {id:?}");
        }
    }
}

#[test]
fn a_new_topic_names_the_queue_that_lists_it() {
    let mut cluster = at_level(FEATURE_LEVEL, &[]);
    configure(&mut cluster, "g", "share.ordering=key share.topics=jobs,unguarded");
    for (name, setting, is_named) in [
        ("jobs", Some(("retention.ms", "1")), true),
        ("other", None, false),
        ("unguarded", Some(("queue.guard.enable", "false")), false),
    ] {
        let configs = setting.iter().map(|(key, value)| ((*key).to_owned(), Some((*value).to_owned()))).collect();
        cluster.create_one(NewTopic { configs, ..topic(name, 1, 1) }).unwrap();
        let created = cluster.image.topic(name).unwrap();
        assert_eq!(cluster.image.queues_of(created).count(), usize::from(is_named), "{name}");
        assert!(!crate::config::derived::own(&created.overrides).contains_key("queue.names"));
    }
}
