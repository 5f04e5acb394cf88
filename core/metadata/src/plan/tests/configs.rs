//! Tests of `AlterConfigs` and `IncrementalAlterConfigs`.

use super::*;
use crate::command::{ConfigOperation, ConfigOperationKind, ConfigResource, ResourceChange, SetConfigs};
use crate::config::Compression;
use crate::name::CONSUMER_OFFSETS;
use ConfigOperationKind::{Append, Delete, Set, Subtract};

fn on_topic(name: &str) -> ConfigResource {
    ConfigResource::Topic(name.to_owned())
}

fn alter(cluster: &mut Cluster, resources: Vec<ResourceChange>) -> Vec<Result<(), (ErrorCode, String)>> {
    match cluster.run(Command::SetConfigs(SetConfigs { resources, validate_only: false })) {
        CommandResult::SetConfigs(results) => {
            results.into_iter().map(|(_, outcome)| outcome.map_err(|error| (error.code, error.message))).collect()
        }
        other => panic!("{other:?}"),
    }
}

fn change(resource: ConfigResource, operations: &[(&str, ConfigOperationKind, Option<&str>)]) -> ResourceChange {
    let operations =
        operations.iter().map(|(key, kind, value)| ((*key).to_owned(), *kind, value.map(str::to_owned))).collect();
    ResourceChange { resource, operation: ConfigOperation::Incremental(operations) }
}

fn step(
    cluster: &mut Cluster,
    resource: ConfigResource,
    operations: &[(&str, ConfigOperationKind, Option<&str>)],
) -> Result<(), (ErrorCode, String)> {
    alter(cluster, vec![change(resource, operations)]).remove(0)
}

fn with_topic() -> Cluster {
    let mut cluster = Cluster::new(2, &[]);
    cluster.create_one(topic("t", 1, 1)).unwrap();
    cluster
}

#[test]
fn single_keys_are_set_and_deleted() {
    let mut cluster = with_topic();
    let set = [("retention.ms", Set, Some("5")), ("compression.type", Set, Some("zstd"))];
    assert_eq!(step(&mut cluster, on_topic("t"), &set), Ok(()));
    let settings = &cluster.image.topic("t").unwrap().settings;
    assert_eq!((settings.retention_ms, settings.compression), (5, Compression::Zstd));
    assert_eq!(step(&mut cluster, on_topic("t"), &[("retention.ms", Delete, None)]), Ok(()));
    let found = cluster.image.topic("t").unwrap();
    assert_eq!((found.settings.retention_ms, found.settings.compression), (604_800_000, Compression::Zstd));
    assert_eq!(found.overrides.len(), 1);
}

#[test]
fn an_alteration_without_a_change_makes_no_entry() {
    let mut cluster = with_topic();
    let epoch = cluster.image.epoch();
    assert_eq!(step(&mut cluster, on_topic("t"), &[("retention.ms", Delete, None)]), Ok(()));
    assert_eq!(cluster.image.epoch(), epoch);
}

#[test]
fn elements_are_appended_to_lists_and_subtracted() {
    let mut cluster = with_topic();
    assert_eq!(step(&mut cluster, on_topic("t"), &[("cleanup.policy", Append, Some("delete"))]), Ok(()));
    assert_eq!(cluster.image.topic("t").unwrap().overrides.get("cleanup.policy").unwrap(), "delete");
    let compact = step(&mut cluster, on_topic("t"), &[("cleanup.policy", Append, Some("compact"))]);
    assert_eq!(compact.unwrap_err().0, ErrorCode::InvalidConfig);
    assert_eq!(step(&mut cluster, on_topic("t"), &[("cleanup.policy", Subtract, Some("delete"))]), Ok(()));
    let settings = &cluster.image.topic("t").unwrap().settings;
    assert!(!settings.delete && !settings.compact, "a topic without a policy keeps all segments");
    assert_eq!(
        step(&mut cluster, on_topic("t"), &[("retention.ms", Append, Some("5"))]),
        Err((ErrorCode::InvalidConfig, "Can't APPEND to key retention.ms because its type is not LIST.".to_owned()))
    );
}

#[test]
fn an_invalid_key_refuses_the_whole_resource() {
    let mut cluster = with_topic();
    let operations = [("retention.ms", Set, Some("5")), ("segment.bytes", Set, Some("x"))];
    assert_eq!(step(&mut cluster, on_topic("t"), &operations).unwrap_err().0, ErrorCode::InvalidConfig);
    let twice = [("retention.ms", Set, Some("5")), ("retention.ms", Set, Some("6"))];
    assert_eq!(
        step(&mut cluster, on_topic("t"), &twice),
        Err((ErrorCode::InvalidRequest, "Error due to duplicate config keys".to_owned()))
    );
    let null = [("retention.ms", Set, None)];
    assert_eq!(
        step(&mut cluster, on_topic("t"), &null),
        Err((ErrorCode::InvalidRequest, "Null value not supported for : retention.ms".to_owned()))
    );
    assert!(cluster.image.topic("t").unwrap().overrides.is_empty());
    let unknown = step(&mut cluster, on_topic("t"), &[("message.format.version", Set, Some("2.8"))]);
    assert_eq!(
        unknown,
        Err((ErrorCode::InvalidConfig, "Unknown topic config name: message.format.version".to_owned()))
    );
}

#[test]
fn resources_are_checked() {
    let mut cluster = with_topic();
    let code =
        |cluster: &mut Cluster, resource| step(cluster, resource, &[("retention.ms", Set, Some("5"))]).unwrap_err().0;
    assert_eq!(code(&mut cluster, on_topic("nope")), ErrorCode::UnknownTopicOrPartition);
    assert_eq!(code(&mut cluster, on_topic("no good")), ErrorCode::InvalidTopicException);
    assert_eq!(code(&mut cluster, on_topic("")), ErrorCode::InvalidRequest);
    assert_eq!(code(&mut cluster, ConfigResource::Broker(Some(BrokerId(9)))), ErrorCode::InvalidRequest);
    let set = [("retention.ms", Set, Some("5"))];
    let twice = alter(&mut cluster, vec![change(on_topic("t"), &set), change(on_topic("t"), &set)]);
    assert_eq!(twice.len(), 2, "each is answered");
    assert!(twice.iter().all(|result| result.as_ref().unwrap_err().0 == ErrorCode::InvalidRequest));
    let mixed = alter(&mut cluster, vec![change(on_topic("nope"), &set), change(on_topic("t"), &set)]);
    assert!(mixed[0].is_err() && mixed[1].is_ok());
}

#[test]
fn alter_configs_replaces_all_keys() {
    let mut cluster = with_topic();
    step(&mut cluster, on_topic("t"), &[("retention.ms", Set, Some("5"))]).unwrap();
    let values = vec![("segment.ms".to_owned(), Some("9".to_owned()))];
    let replace = ResourceChange { resource: on_topic("t"), operation: ConfigOperation::Replace(values) };
    assert_eq!(alter(&mut cluster, vec![replace.clone()]), [Ok(())]);
    let found = cluster.image.topic("t").unwrap();
    assert_eq!((found.settings.segment_ms, found.settings.retention_ms), (9, 604_800_000));
    let command = SetConfigs { resources: vec![replace], validate_only: true };
    let epoch = cluster.image.epoch();
    cluster.run(Command::SetConfigs(command));
    assert_eq!(cluster.image.epoch(), epoch);
}

#[test]
fn topics_inherit_the_defaults_of_the_broker() {
    let mut cluster = with_topic();
    let retention = |cluster: &Cluster| cluster.image.topic("t").unwrap().settings.retention_ms;
    let set = |value| [("log.retention.ms", Set, Some(value))];
    step(&mut cluster, ConfigResource::Broker(None), &set("100")).unwrap();
    assert_eq!(retention(&cluster), 100);
    step(&mut cluster, ConfigResource::Broker(Some(BrokerId(1))), &set("200")).unwrap();
    assert_eq!(retention(&cluster), 200, "the configuration of the broker precedes the default of all brokers");
    step(&mut cluster, ConfigResource::Broker(Some(BrokerId(2))), &set("300")).unwrap();
    assert_eq!(retention(&cluster), 200, "the configuration of another broker has no effect");
    step(&mut cluster, on_topic("t"), &[("retention.ms", Set, Some("400"))]).unwrap();
    assert_eq!(retention(&cluster), 400, "the configuration of the topic precedes all others");
    step(&mut cluster, on_topic("t"), &[("retention.ms", Delete, None)]).unwrap();
    let clear = [("log.retention.ms", Delete, None)];
    step(&mut cluster, ConfigResource::Broker(Some(BrokerId(1))), &clear).unwrap();
    step(&mut cluster, ConfigResource::Broker(None), &clear).unwrap();
    assert_eq!(retention(&cluster), 604_800_000);
}

#[test]
fn broker_keys_are_checked() {
    let mut cluster = with_topic();
    let mut error = |key: &str, value: &str| {
        step(&mut cluster, ConfigResource::Broker(None), &[(key, Set, Some(value))]).unwrap_err()
    };
    for key in ["node.id", "num.network.threads"] {
        let (code, text) = error(key, "5");
        assert_eq!(code, ErrorCode::InvalidRequest);
        assert!(text.starts_with(&format!("Cannot update these configs dynamically: Set({key})")), "{text}");
        assert!(text.contains("restart the broker"), "{text}");
    }
    assert_eq!(error("no.such.key", "5").0, ErrorCode::InvalidConfig);
    assert_eq!(error("log.retention.ms", "x").0, ErrorCode::InvalidRequest);
    assert_eq!(error("log.cleanup.policy", "compact").0, ErrorCode::InvalidRequest);
}

#[test]
fn compaction_is_accepted_once_an_upgrade_is_finalized() {
    let mut cluster = with_topic();
    let compact = [("cleanup.policy", Append, Some("compact")), ("min.cleanable.dirty.ratio", Set, Some("0.01"))];
    assert!(step(&mut cluster, on_topic("t"), &compact).unwrap_err().1.contains("millrace cluster finalize"));
    let finalize =
        crate::Change::Membership(crate::membership::MembershipChange::SetFeature(crate::membership::FEATURE_LEVEL));
    crate::apply(&mut cluster.image, &crate::Entry::new(vec![finalize])).unwrap();
    assert_eq!(step(&mut cluster, on_topic("t"), &compact), Ok(()));
    let settings = &cluster.image.topic("t").unwrap().settings;
    assert!(settings.compact && settings.delete && settings.min_dirty_millionths == 10_000);
}

#[test]
fn the_offsets_topic_stays_compacted() {
    let mut cluster = Cluster::new(1, &[]);
    cluster.run(Command::EnsureInternalTopic { name: CONSUMER_OFFSETS.to_owned() });
    let delete = step(&mut cluster, on_topic(CONSUMER_OFFSETS), &[("cleanup.policy", Set, Some("delete"))]);
    assert_eq!(delete.unwrap_err().0, ErrorCode::InvalidConfig);
    let other = step(&mut cluster, on_topic(CONSUMER_OFFSETS), &[("segment.bytes", Set, Some("65536"))]);
    assert_eq!(other, Ok(()));
    assert!(cluster.image.topic(CONSUMER_OFFSETS).unwrap().settings.compact);
}

#[test]
fn keys_that_may_have_no_effect_are_accepted_and_kept() {
    let mut cluster = with_topic();
    for (key, value, kept) in [
        ("unclean.leader.election.enable", "FALSE", "false"),
        ("remote.storage.enable", "false", "false"),
        ("remote.log.copy.disable", "true", "true"),
        ("remote.log.delete.on.disable", "true", "true"),
        ("local.retention.ms", "5", "5"),
        ("local.retention.bytes", "-1", "-1"),
        ("delete.retention.ms", "5", "5"),
        ("min.compaction.lag.ms", "5", "5"),
        ("max.compaction.lag.ms", "5", "5"),
        ("min.cleanable.dirty.ratio", ".10", "0.1"),
        ("preallocate", "true", "true"),
        ("compression.lz4.level", "12", "12"),
        ("leader.replication.throttled.replicas", "0:1, 1:2", "0:1,1:2"),
        ("follower.replication.throttled.replicas", "*", "*"),
        ("cleanup.policy", "", ""),
    ] {
        assert_eq!(step(&mut cluster, on_topic("t"), &[(key, Set, Some(value))]), Ok(()), "{key}");
        assert_eq!(cluster.image.topic("t").unwrap().overrides.get(key).map(String::as_str), Some(kept), "{key}");
        let mut configured = topic(&format!("with-{key}"), 1, 1);
        configured.configs = vec![(key.to_owned(), Some(value.to_owned()))];
        assert_eq!(cluster.create_one(configured).unwrap().overrides.get(key).map(String::as_str), Some(kept), "{key}");
        assert_eq!(step(&mut cluster, on_topic("t"), &[(key, Delete, None)]), Ok(()), "{key}");
        assert!(cluster.image.topic("t").unwrap().overrides.is_empty(), "{key}");
    }
}

#[test]
fn unsupported_settings_are_refused_with_the_reason() {
    let mut cluster = with_topic();
    for (settings, reason) in [
        (&[("unclean.leader.election.enable", "true")][..], "unclean.recovery.strategy"),
        (&[("remote.storage.enable", "true")], "millrace cluster finalize"),
        (&[("compression.type", "lz4"), ("compression.lz4.level", "12")], "one level"),
        (&[("min.compaction.lag.ms", "6"), ("max.compaction.lag.ms", "5")], "(6) > max.compaction.lag.ms (5)"),
        (&[("min.cleanable.dirty.ratio", "1.1")], "Value must be no more than 1"),
        (&[("min.cleanable.dirty.ratio", "NaN")], "Not a number of type DOUBLE"),
        (&[("leader.replication.throttled.replicas", "*,0:1")], "partition:broker"),
        (&[("leader.replication.throttled.replicas", "none")], "partition:broker"),
        (&[("retention.ms", "7d")], "Not a number of type LONG"),
        (&[("cleanup.policy", "compact"), ("delete.retention.ms", "5")], "compaction"),
    ] {
        let operations: Vec<_> = settings.iter().map(|(key, value)| (*key, Set, Some(*value))).collect();
        let (code, text) = step(&mut cluster, on_topic("t"), &operations).unwrap_err();
        assert!(code == ErrorCode::InvalidConfig && text.contains(reason), "{settings:?}: {text}");
    }
    let default = [("compression.type", Set, Some("lz4")), ("compression.lz4.level", Set, Some("9"))];
    assert_eq!(step(&mut cluster, on_topic("t"), &default), Ok(()));
    let mut cluster = Cluster::new(1, &[]);
    cluster.run(Command::EnsureInternalTopic { name: CONSUMER_OFFSETS.to_owned() });
    let (_, text) =
        step(&mut cluster, on_topic(CONSUMER_OFFSETS), &[("delete.retention.ms", Set, Some("5"))]).unwrap_err();
    assert!(text.contains("millrace cluster finalize"), "{text}");
}

#[test]
fn groups_have_a_configuration() {
    let mut cluster = with_topic();
    let group = |name: &str| ConfigResource::Group(name.to_owned());
    let mut set = |name: &str, key: &str, value: &str| step(&mut cluster, group(name), &[(key, Set, Some(value))]);
    assert_eq!(set("g", "consumer.session.timeout.ms", "50000"), Ok(()));
    assert_eq!(set("g", "share.auto.offset.reset", "by_duration:P1DT2H3M4.5S"), Ok(()));
    for (name, key, value, code) in [
        ("g", "consumer.session.timeout.ms", "5", ErrorCode::InvalidConfig),
        ("g", "streams.session.timeout.ms", "5", ErrorCode::InvalidConfig),
        ("g", "streams.num.standby.replicas", "3", ErrorCode::InvalidConfig),
        ("g", "consumer.heartbeat.interval.ms", "15001", ErrorCode::InvalidConfig),
        ("g", "share.auto.offset.reset", "by_duration:5M", ErrorCode::InvalidConfig),
        ("g", "retention.ms", "5", ErrorCode::InvalidConfig),
        ("", "consumer.session.timeout.ms", "50000", ErrorCode::InvalidRequest),
    ] {
        assert_eq!(set(name, key, value).unwrap_err().0, code, "{key}={value}");
    }
    assert_eq!(cluster.image.group_configs()["g"].len(), 2);
    let gone = [("consumer.session.timeout.ms", Delete, None), ("share.auto.offset.reset", Delete, None)];
    assert_eq!(step(&mut cluster, group("g"), &gone), Ok(()));
    assert!(cluster.image.group_configs().is_empty());
}

#[test]
fn broker_keys_without_effect_are_refused_with_their_reasons() {
    let mut cluster = with_topic();
    let keys = ["num.io.threads", "log.cleaner.threads", "replication.quota.window.num"];
    let (code, text) =
        step(&mut cluster, ConfigResource::Broker(None), &keys.map(|key| (key, Set, Some("8")))).unwrap_err();
    assert_eq!(code, ErrorCode::InvalidConfig);
    for key in keys {
        assert!(text.contains(key) && text.contains(crate::config::why_no_effect(key).unwrap()), "{text}");
    }
    assert_eq!(step(&mut cluster, ConfigResource::Broker(None), &keys.map(|key| (key, Delete, None))), Ok(()));
}

#[test]
fn conditional_appends_need_a_finalized_upgrade_and_an_ordinary_topic() {
    use crate::membership::{FEATURE_LEVEL, MembershipChange};
    let mut cluster = Cluster::new(1, &[]);
    cluster.create_one(topic("t", 1, 1)).unwrap();
    let keys = [("conditional.append.enable", Set, Some(" TRUE")), ("conditional.append.max.bytes", Set, Some("5"))];
    for key in keys {
        let (code, message) = step(&mut cluster, on_topic("t"), &[key]).unwrap_err();
        assert!(code == ErrorCode::InvalidConfig && message.contains("millrace cluster finalize"), "{message}");
    }
    let finalized = crate::Change::Membership(MembershipChange::SetFeature(FEATURE_LEVEL));
    apply(&mut cluster.image, &crate::Entry::new(vec![finalized])).unwrap();
    let off = ("conditional.append.enable", Delete, None);
    for (key, bytes) in [(keys[0], Some(256 << 20)), (keys[1], Some(5)), (off, None)] {
        assert_eq!(step(&mut cluster, on_topic("t"), &[key]), Ok(()));
        assert_eq!(cluster.image.topic("t").unwrap().settings.conditional_bytes, bytes);
    }
    cluster.run(Command::EnsureInternalTopic { name: CONSUMER_OFFSETS.to_owned() });
    let (_, message) = step(&mut cluster, on_topic(CONSUMER_OFFSETS), &keys).unwrap_err();
    assert!(message.ends_with("must keep conditional.append.enable=false."), "{message}");
}

#[test]
fn the_budget_limits_the_configurations_of_groups() {
    let mut cluster = Cluster::new(1, &[("group.state.total.bytes", "1MiB")]);
    let keys = [("consumer.session.timeout.ms", Set, Some("50000"))];
    let mut fits = |name: String| step(&mut cluster, ConfigResource::Group(name), &keys).is_ok();
    assert_eq!((0..200).find(|number| !fits(format!("red-{number}"))), Some(106));
    assert!(fits("blue".to_owned()));
    assert_eq!(cluster.image.owner_without_room_for_group_configs().unwrap().to_string(), "Prefix:red*");
}

#[test]
fn the_keys_of_placement_change_after_the_finalization() {
    let set = |level, key, value| {
        step(&mut super::tiering::at_level(level, &[]), ConfigResource::Broker(None), &[(key, Set, Some(value))])
    };
    for (key, value) in [
        ("auto.rebalance.bytes.per.second", "1048576"),
        ("auto.rebalance.delay.ms", "60000"),
        ("auto.rebalance.enable", "true"),
        ("leader.preferred.racks", "a"),
    ] {
        assert!(set(4, key, value).unwrap_err().1.contains("millrace cluster finalize"), "{key}");
        assert_eq!(set(5, key, value), Ok(()), "{key}");
    }
}

#[test]
fn the_intervals_of_assignments_and_compaction_change_after_the_finalization() {
    let set = |level, key, value| {
        step(&mut super::tiering::at_level(level, &[]), ConfigResource::Broker(None), &[(key, Set, Some(value))])
    };
    for (key, is_bounded) in [
        ("group.consumer.assignment.interval.ms", true),
        ("group.streams.assignment.interval.ms", true),
        ("log.cleaner.backoff.ms", false),
    ] {
        assert!(set(4, key, "15000").unwrap_err().1.contains("millrace cluster finalize"), "{key}");
        assert_eq!(set(5, key, "15000"), Ok(()), "{key}");
        assert_eq!(set(5, key, "15001").is_err(), is_bounded, "{key}");
    }
}
