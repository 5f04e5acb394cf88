//! Tests that settings read back as they were set or removed.

use std::collections::BTreeMap;

use super::tiering::{at_level, set};
use super::*;
use crate::config::{self, DescribedKey, Key, Source};
use crate::membership::FEATURE_LEVEL;
use crate::mutation::{Mutation, assert_noticed};
use crate::{ConfigOperation, ConfigOperationKind, ConfigResource, ResourceChange, SetConfigs, SettingsCopier};

type Values = BTreeMap<String, String>;

fn pairs(text: &str) -> Values {
    text.split(' ').filter_map(|pair| pair.split_once('=')).map(|(key, value)| (key.into(), value.into())).collect()
}

fn listed(values: &Values) -> Vec<(String, Option<String>)> {
    values.iter().map(|(key, value)| (key.clone(), Some(value.clone()))).collect()
}

fn create(cluster: &mut Cluster, values: &Values) -> ConfigResource {
    cluster.create_one(NewTopic { configs: listed(values), ..topic("n", 1, 1) }).unwrap();
    ConfigResource::Topic("n".to_owned())
}

/// The described keys, and the source of those that are set on the resource.
fn described(image: &Image, resource: &ConfigResource) -> (Vec<DescribedKey>, Source) {
    let layers = image.layers();
    let none = Values::new();
    match resource {
        ConfigResource::Topic(name) => {
            (config::describe_topic(&image.topic(name).unwrap().overrides, &layers), Source::Topic)
        }
        ConfigResource::Broker(Some(_)) => (config::describe_broker(&layers), Source::DynamicBroker),
        ConfigResource::Broker(None) => {
            (config::describe_cluster_default(image.broker_configs()), Source::DynamicDefault)
        }
        ConfigResource::Group(id) => {
            (config::describe_group(image.group_configs().get(id).unwrap_or(&none), &layers), Source::Group)
        }
        ConfigResource::ClientMetrics(name) => {
            (config::describe_client_metrics(image.client_metrics().get(name).unwrap_or(&none)), Source::ClientMetrics)
        }
    }
}

fn own(cluster: &Cluster, resource: &ConfigResource) -> Values {
    let (mut rows, source) = described(&cluster.image, resource);
    rows.retain(|row| row.source == source);
    rows.into_iter().map(|row| (row.key.name.to_owned(), row.value.unwrap())).collect()
}

/// Returns the resource's own values after `operation`.
fn alter(cluster: &mut Cluster, resource: &ConfigResource, operation: ConfigOperation) -> Values {
    let resources = vec![ResourceChange { resource: resource.clone(), operation }];
    let result = cluster.run(Command::SetConfigs(SetConfigs { resources, validate_only: false }));
    assert!(matches!(&result, CommandResult::SetConfigs(all) if all[0].1.is_ok()), "{result:?}");
    own(cluster, resource)
}

fn replace(cluster: &mut Cluster, resource: &ConfigResource, values: &Values) {
    assert_eq!(alter(cluster, resource, ConfigOperation::Replace(listed(values))), *values);
}

#[test]
fn each_key_of_each_resource_reads_back() {
    use ConfigOperationKind::{Append, Delete, Set, Subtract};
    let dynamic = || config::broker_keys().filter(|key| key.is_dynamic());
    let resources: [(ConfigResource, Vec<&Key>); 5] = [
        (ConfigResource::Topic("t".into()), config::TOPIC_KEYS.iter().collect()),
        (ConfigResource::Broker(None), dynamic().collect()),
        (
            ConfigResource::Broker(Some(BrokerId(1))),
            dynamic().filter(|key| !config::POLICY_KEYS.contains(&key.name)).collect(),
        ),
        (ConfigResource::Group("g".into()), config::GROUP_KEYS.iter().collect()),
        (ConfigResource::ClientMetrics("m".into()), config::CLIENT_METRICS_KEYS.iter().collect()),
    ];
    let mut cluster = at_level(FEATURE_LEVEL, &[]);
    for (resource, keys) in resources {
        let before = described(&cluster.image, &resource);
        for key in keys.into_iter().filter(|key| key.name != config::DEAD_LETTER_USER.name) {
            let example = if key.name == config::WITNESS_PLACEMENT.name { "any" } else { "1048576" };
            let name = key.name;
            let value = key.default_text().unwrap_or_else(|| example.to_owned());
            let step = |kind| ConfigOperation::Incremental(vec![(name.to_owned(), kind, Some(value.clone()))]);
            let wanted = Values::from([(name.to_owned(), value.clone())]);
            replace(&mut cluster, &resource, &wanted);
            replace(&mut cluster, &resource, &Values::new());
            assert_eq!(alter(&mut cluster, &resource, step(Set)), wanted);
            if key.is_list() {
                assert_eq!(alter(&mut cluster, &resource, step(Subtract)), pairs(&format!("{name}=")));
                assert_eq!(alter(&mut cluster, &resource, step(Append)), wanted);
            }
            alter(&mut cluster, &resource, step(Delete));
            assert_eq!(described(&cluster.image, &resource), before, "{name}");
        }
        assert!(before.0.iter().all(|row| !row.key.name.ends_with(".throttled.rate")));
    }
}

#[test]
fn no_kind_of_topic_shows_a_key_that_nobody_set() {
    for kind in
        ["delivery.mode=scheduled", "errors.deadletterqueue.group.enable=true", "conditional.append.enable=true"]
    {
        for level in [3, FEATURE_LEVEL] {
            let mut cluster = at_level(level, &[("log.retention.bytes", "5000")]);
            let resource = create(&mut cluster, &pairs(kind));
            let created = cluster.image.topic("n").unwrap().clone();
            assert_eq!(created.overrides.contains_key(config::derived::ENTRY), level > 3);
            assert_eq!(own(&cluster, &resource) == pairs(kind), level > 3);
            let finalized = crate::Change::Membership(crate::membership::MembershipChange::SetFeature(FEATURE_LEVEL));
            if level == 3 {
                apply(&mut cluster.image, &crate::Entry::new(vec![finalized])).unwrap();
            }
            for more in ["", "cleanup.policy=delete", ""] {
                replace(&mut cluster, &resource, &pairs(&format!("{kind} {more}")));
                assert_eq!(cluster.image.topic("n").unwrap().settings, created.settings);
            }
            replace(&mut cluster, &resource, &Values::new());
            assert!(cluster.image.topic("n").unwrap().overrides.is_empty(), "{kind}");
        }
    }
}

#[test]
fn a_store_stays_tiered_when_a_tool_removes_the_key() {
    let mut cluster = at_level(FEATURE_LEVEL, &[("remote.store.url", "s3://bucket")]);
    let file = pairs("conditional.append.enable=true cleanup.policy=compact");
    let resource = create(&mut cluster, &file);
    set(&mut cluster, "n", "remote.storage.enable=true").unwrap();
    replace(&mut cluster, &resource, &file);
    assert!(cluster.image.topic("n").unwrap().is_tiered());
}

#[test]
fn a_copy_shows_the_keys_of_its_source_and_keeps_the_retention() {
    let mut cluster = at_level(FEATURE_LEVEL, &[]);
    let file = pairs("compression.type=producer");
    let copier = SettingsCopier::new(&cluster.image);
    let mut carried = copier.carry("n", 1, &pairs("compression.type=producer retention.ms=-1 cleanup.policy=delete"));
    copier.keep_sources(&mut carried, &file.keys().cloned().collect());
    let resource = create(&mut cluster, &carried.configs);
    assert_eq!(cluster.image.topic("n").unwrap().overrides, carried.configs, "the link would never settle");
    assert_eq!(own(&cluster, &resource), file);
    replace(&mut cluster, &resource, &pairs("segment.ms=9"));
    assert_eq!(cluster.image.topic("n").unwrap().settings.retention_ms, -1);
}

#[test]
fn a_forgotten_retention_is_noticed() {
    let broken =
        [(Mutation::ForgetDerivedSettings, a_copy_shows_the_keys_of_its_source_and_keeps_the_retention as fn())];
    assert_noticed("a_forgotten_retention_is_noticed", &broken);
}

#[test]
fn values_have_the_spelling_of_kafka() {
    let mut cluster = at_level(FEATURE_LEVEL, &[]);
    for (key, value, shown) in [
        ("min.cleanable.dirty.ratio", "0.00001", "1.0E-5"),
        ("min.cleanable.dirty.ratio", "0.00025", "2.5E-4"),
        ("min.cleanable.dirty.ratio", "1e-3", "0.001"),
        ("min.cleanable.dirty.ratio", "0", "0.0"),
        ("cleanup.policy", "delete,compact,delete", "delete,compact"),
        ("preallocate", "TRUE", "true"),
        ("retention.bytes", "-2", "-2"),
        ("internal.segment.bytes", "+1024", "1024"),
    ] {
        set(&mut cluster, "t", &format!("{key}={value}")).unwrap();
        assert_eq!(own(&cluster, &ConfigResource::Topic("t".into()))[key], shown);
    }
    let settings = &cluster.image.topic("t").unwrap().settings;
    assert_eq!((settings.retention_bytes, settings.segment_bytes), (-1, 4_096));
}

#[test]
fn other_spellings_of_a_limit_pass_no_rule_and_wait_for_the_finalization() {
    let rules = "*: retention.bytes=..9000, segment.bytes=1MiB..";
    let mut cluster = at_level(FEATURE_LEVEL, &[("log.retention.bytes", "5000"), ("topic.rules", rules)]);
    for pair in ["retention.bytes=-2", "internal.segment.bytes=1024"] {
        assert!(set(&mut cluster, "t", pair).unwrap_err().contains("topic.rules"), "{pair}");
        assert!(set(&mut at_level(3, &[]), "t", pair).unwrap_err().contains("finalize"), "{pair}");
    }
}

#[test]
fn the_keys_of_kafka_4_4_take_no_value_that_needs_a_missing_feature_and_wait_for_the_finalization() {
    let mut cluster = at_level(FEATURE_LEVEL, &[]);
    for pair in ["max.decompressed.message.bytes=2147483639", "remote.copy.lag.bytes=1000", "remote.copy.lag.ms=0"] {
        set(&mut cluster, "t", pair).unwrap();
        assert!(set(&mut at_level(4, &[]), "t", pair).unwrap_err().contains("finalize"), "{pair}");
    }
    for pair in ["max.decompressed.message.bytes=1000", "remote.copy.lag.bytes=-2", "remote.copy.lag.ms=-1"] {
        assert!(set(&mut cluster, "t", pair).unwrap_err().contains("Invalid value"), "{pair}");
    }
    for pair in [
        "share.assignor.offload.enable=false",
        "streams.acceptable.recovery.lag=0",
        "streams.assignor.name=sticky",
        "streams.assignor.offload.enable=false",
        "streams.num.warmup.replicas=20",
        "streams.rack.aware.assignment.tags=zone,rack",
        "streams.task.offset.interval.ms=15000",
    ] {
        let resource = ConfigResource::Group("g".into());
        replace(&mut cluster, &resource, &pairs(pair));
        let resources = vec![ResourceChange { resource, operation: ConfigOperation::Replace(listed(&pairs(pair))) }];
        let result = at_level(4, &[]).run(Command::SetConfigs(SetConfigs { resources, validate_only: false }));
        assert!(format!("{result:?}").contains("finalize"), "{result:?}");
    }
}

#[test]
fn no_topic_rule_names_a_key_that_an_earlier_release_cannot_parse() {
    let mut cluster = at_level(FEATURE_LEVEL, &[]);
    for bound in ["max.decompressed.message.bytes=1..", "remote.copy.lag.bytes=1..", "remote.copy.lag.ms=0"] {
        let refusal = set(&mut cluster, "", &format!("topic.rules=*:{bound}")).unwrap_err();
        assert!(refusal.contains("needs no bound"), "{refusal}");
    }
}

#[test]
fn the_brokers_take_any_negative_limit_after_the_finalization() {
    let pair = "log.retention.bytes=-2";
    assert!(set(&mut at_level(3, &[]), "", pair).unwrap_err().contains("finalize"));
    let mut cluster = at_level(FEATURE_LEVEL, &[("log.retention.bytes", "-9")]);
    replace(&mut cluster, &ConfigResource::Broker(None), &pairs(pair));
    assert_eq!(cluster.image.topic("t").unwrap().settings.retention_bytes, -1);
}

/// Changes a list as the brokers do.
fn derive(key: &str, kind: ConfigOperationKind) -> ConfigOperation {
    let mark = (config::derived::ENTRY.to_owned(), ConfigOperationKind::Set, Some(key.to_owned()));
    ConfigOperation::Incremental(vec![(key.to_owned(), kind, Some("a".to_owned())), mark])
}

#[test]
fn the_lists_of_queues_are_derived_until_a_client_sets_them() {
    let mut cluster = at_level(FEATURE_LEVEL, &[]);
    for (resource, key, file) in [
        (ConfigResource::Topic("t".into()), "queue.names", "segment.ms=9"),
        (ConfigResource::Group("g".into()), "share.topics", "share.ordering=key"),
    ] {
        replace(&mut cluster, &resource, &pairs(file));
        assert_eq!(alter(&mut cluster, &resource, derive(key, ConfigOperationKind::Append)), pairs(file));
        replace(&mut cluster, &resource, &pairs(file));
        let rows = described(&cluster.image, &resource).0;
        assert!(rows.iter().any(|row| row.key.name == key && row.value.as_deref() == Some("a")));
        replace(&mut cluster, &resource, &pairs(&format!("{file} {key}=b,a")));
        replace(&mut cluster, &resource, &pairs(file));
    }
}

#[test]
fn derived_values_end_with_their_queue_and_lift_no_guard() {
    let mut cluster = at_level(FEATURE_LEVEL, &[]);
    let jobs = ConfigResource::Topic("t".into());
    let group = ConfigResource::Group("g".into());
    replace(&mut cluster, &group, &pairs("share.ordering=key"));
    alter(&mut cluster, &group, derive("share.topics", ConfigOperationKind::Append));
    let end = ConfigOperation::Incremental(vec![("share.ordering".to_owned(), ConfigOperationKind::Delete, None)]);
    let change = ResourceChange { resource: group.clone(), operation: end.clone() };
    assert!(!crate::stakes::of_settings(&cluster.image, &change).is_empty());
    alter(&mut cluster, &group, end);
    assert!(cluster.image.group_configs().is_empty());

    for (default, stays) in [("compact", false), ("compact,delete", true)] {
        set(&mut cluster, "", "log.cleanup.policy=compact").unwrap();
        alter(&mut cluster, &jobs, derive("queue.names", ConfigOperationKind::Append));
        set(&mut cluster, "", &format!("log.cleanup.policy={default}")).unwrap();
        alter(&mut cluster, &jobs, derive("queue.names", ConfigOperationKind::Subtract));
        let kept = cluster.image.topic("t").unwrap();
        assert_eq!((kept.overrides.is_empty(), kept.settings.delete), (!stays, false), "{default}");
    }
}

#[test]
fn a_tiered_topic_can_end_its_kind_while_the_default_compacts() {
    let mut cluster =
        at_level(FEATURE_LEVEL, &[("remote.store.url", "s3://bucket"), ("log.cleanup.policy", "compact")]);
    let resource = create(&mut cluster, &pairs("delivery.mode=scheduled remote.storage.enable=true"));
    replace(&mut cluster, &resource, &pairs("remote.storage.enable=true"));
    assert!(!cluster.image.topic("n").unwrap().settings.compact);
}
