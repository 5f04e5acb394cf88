//! Tests of the keys, folders and purges of tiered storage.

use super::*;
use crate::membership::{FEATURE_LEVEL, MembershipChange};
use crate::mutation::{Mutation, assert_noticed};
use crate::tiering::{StoreReport, TieringChange, cluster_folder};
use crate::{
    Change, ConfigOperation, ConfigOperationKind, ConfigResource, DeleteTopics, Entry, ResourceChange, RestoreTopic,
    SetConfigs, TopicRef,
};

const STORE: (&str, &str) = ("remote.store.url", "s3://bucket");
const ON: &str = "remote.storage.enable=true";
const OFF: &str = "remote.storage.enable=false remote.log.delete.on.disable=true";
const OLD: &str = "old/00000000-0000-0000-0000-000000000007-9/";

pub(super) fn at_level(level: u16, config: &[(&str, &str)]) -> Cluster {
    let mut cluster = Cluster::new(1, config);
    apply(&mut cluster.image, &Entry::new(vec![Change::Membership(MembershipChange::SetFeature(level))])).unwrap();
    cluster.create_one(topic("t", 1, 1)).unwrap();
    cluster
}

fn tiered() -> Cluster {
    let mut cluster = at_level(FEATURE_LEVEL, &[STORE]);
    set(&mut cluster, "t", ON).unwrap();
    cluster
}

/// Sets keys of a topic, or without a name those of all brokers.
pub(super) fn set(cluster: &mut Cluster, name: &str, pairs: &str) -> Result<(), String> {
    let resource = if name.is_empty() { ConfigResource::Broker(None) } else { ConfigResource::Topic(name.to_owned()) };
    let pairs = pairs.split(' ').filter_map(|pair| pair.split_once('='));
    let steps = pairs.map(|(key, value)| (key.to_owned(), ConfigOperationKind::Set, Some(value.to_owned())));
    let resources = vec![ResourceChange { resource, operation: ConfigOperation::Incremental(steps.collect()) }];
    let result = cluster.run(Command::SetConfigs(SetConfigs { resources, validate_only: false }));
    let CommandResult::SetConfigs(mut results) = result else { panic!("{result:?}") };
    assert_eq!(state(&reloaded(&cluster.image, cluster.image.local().clone())), state(&cluster.image));
    results.remove(0).1.map_err(|error| error.message)
}

fn state(image: &Image) -> String {
    format!("{:?} {:?}", image.tiering(), image.topics().collect::<Vec<_>>())
}

pub(super) fn reloaded(image: &Image, local: crate::LocalState) -> Image {
    let mut replay = crate::Replay::new(local);
    for record in crate::snapshot_records(image).unwrap().iter() {
        replay.feed(record).unwrap();
    }
    replay.finish().unwrap()
}

fn settings(cluster: &Cluster) -> crate::config::TopicSettings {
    cluster.image.topic("t").unwrap().settings.clone()
}

fn delete(cluster: &mut Cluster, name: &str) {
    cluster.run(Command::DeleteTopics(DeleteTopics { topics: vec![TopicRef::Name(name.to_owned())] }));
}

fn restore(cluster: &mut Cluster, name: &str, path: &str, generation: u32) -> Outcome<CreatedTopic> {
    let request = RestoreTopic { topic: topic(name, 1, 1), path: path.to_owned(), generation, validate_only: false };
    let CommandResult::CreatedTopics(mut results) = cluster.run(Command::RestoreTopic(request)) else { panic!() };
    results.remove(0).1
}

#[test]
fn tiering_needs_a_finalized_upgrade_a_store_and_room_for_a_purge() {
    for pair in [ON, "remote.segment.ms=5"] {
        assert!(set(&mut at_level(1, &[STORE]), "t", pair).unwrap_err().contains("cluster finalize"));
    }
    assert!(set(&mut at_level(FEATURE_LEVEL, &[]), "t", ON).unwrap_err().contains("remote.store.url"));
    let mut cluster = at_level(FEATURE_LEVEL, &[STORE]);
    let purges = (0..crate::tiering::MAX_PURGES).map(|n| Change::Tiering(TieringChange::SetPurge(n.to_string(), None)));
    apply(&mut cluster.image, &Entry::new(purges.collect())).unwrap();
    assert!(set(&mut cluster, "t", ON).unwrap_err().contains("wait for their purge"));
}

#[test]
fn contradicting_keys_are_refused_only_on_a_tiered_topic() {
    for (name, pairs, reason) in [
        ("t", "retention.ms=5 local.retention.ms=6", "more than retention.ms property value: 5"),
        ("t", "retention.bytes=0 local.retention.bytes=1", "more than retention.bytes"),
        ("t", "local.retention.ms=-1", "must not be -1"),
        ("t", "remote.log.copy.disable=true local.retention.bytes=5", "identical"),
        ("t", "remote.storage.enable=false", "without deleting remote data"),
        ("t", "cleanup.policy=compact,delete", "cannot become compacted"),
        ("", "log.cleanup.policy=compact", "cannot become compacted"),
    ] {
        assert!(set(&mut tiered(), name, pairs).unwrap_err().contains(reason), "{pairs}");
        assert_eq!(set(&mut at_level(FEATURE_LEVEL, &[STORE]), name, pairs), Ok(()));
    }
}

#[test]
fn the_settings_follow_the_keys_of_topic_and_broker() {
    let mut cluster = tiered();
    let rows = crate::config::describe_topic(&cluster.image.topic("t").unwrap().overrides, &cluster.image.layers());
    let described = rows.into_iter().find(|row| row.key.name == "segment.bytes").unwrap().value.unwrap();
    assert_eq!((settings(&cluster).segment_bytes, described.as_str()), (128 << 20, "134217728"));
    for (name, pairs, local_ms, copies) in [
        ("t", "retention.ms=50 segment.bytes=200000000", 50, true),
        ("t", "cleanup.policy=", -1, true),
        ("", "log.local.retention.ms=7", 7, true),
        ("t", "local.retention.ms=50 remote.log.copy.disable=true", 50, false),
    ] {
        set(&mut cluster, name, pairs).unwrap();
        let tier = settings(&cluster).tier.unwrap();
        assert_eq!((tier.local_retention_ms, tier.copies), (local_ms, copies), "{pairs}");
    }
    assert_eq!(settings(&cluster).segment_bytes, 200_000_000);
}

#[test]
fn a_tiered_topic_does_not_inherit_compaction() {
    let config = [STORE, ("log.cleanup.policy", "compact")];
    let mut cluster = at_level(FEATURE_LEVEL, &config);
    assert!(set(&mut cluster, "t", ON).unwrap_err().contains("Set its cleanup.policy"));
    assert!(!reloaded(&tiered().image, cluster.image.local().clone()).topic("t").unwrap().settings.compact);
}

#[test]
fn of_the_clusters_own_topics_only_that_of_the_registry_can_be_tiered() {
    let mut cluster = at_level(FEATURE_LEVEL, &[STORE, ("schema.registry.enable", "true")]);
    for name in [crate::CONSUMER_OFFSETS, crate::TRANSACTION_STATE, crate::SCHEMAS] {
        cluster.run(Command::EnsureInternalTopic { name: name.to_owned() });
        assert_eq!(set(&mut cluster, name, ON).is_ok(), name == crate::SCHEMAS);
    }
    assert!(set(&mut cluster, crate::SCHEMAS, "remote.segment.ms=5 retention.ms=5").is_err());
    assert!(cluster.image.topic(crate::SCHEMAS).unwrap().settings.tier.as_ref().unwrap().keeps_all_local);
}

#[test]
fn a_folder_that_is_given_up_is_purged_and_never_used_again() {
    let mut cluster = tiered();
    let first = settings(&cluster).tier.unwrap();
    set(&mut cluster, "t", OFF).unwrap();
    assert_eq!((settings(&cluster).tier, settings(&cluster).gone_folder), (None, first.folder));
    set(&mut cluster, "t", ON).unwrap();
    let second = settings(&cluster).tier.unwrap();
    assert!(second.folder > first.folder && second.path != first.path);
    delete(&mut cluster, "t");
    for path in [&first.path, &second.path] {
        let emptied = StoreReport::Emptied(path.clone(), 5);
        let purged = StoreReport::Purged(path.clone());
        for (report, stays) in [(&purged, true), (&emptied, true), (&purged, false), (&emptied, false)] {
            cluster.run(Command::ReportStore(report.clone()));
            assert_eq!(cluster.image.tiering().purges.contains_key(path), stays);
        }
    }
    assert!(!cluster.image.tiering().is_used());
}

#[test]
fn a_reused_folder_is_noticed() {
    let broken = [(Mutation::ReuseFolder, a_folder_that_is_given_up_is_purged_and_never_used_again as fn())];
    assert_noticed("a_reused_folder_is_noticed", &broken);
}

#[test]
fn the_first_id_of_the_store_holds_while_a_topic_is_tiered() {
    let mut cluster = tiered();
    cluster.create_one(topic("u", 1, 1)).unwrap();
    for (name, pairs, id, holds) in
        [("t", ON, 1, 1), ("u", ON, 2, 1), ("t", OFF, 3, 1), ("u", OFF, 4, 1), ("t", ON, 5, 5)]
    {
        set(&mut cluster, name, pairs).unwrap();
        cluster.run(Command::ReportStore(StoreReport::Marked(id)));
        assert_eq!(cluster.image.tiering().store_id, Some(holds));
    }
}

#[test]
fn a_restore_takes_only_the_folder_of_a_topic_that_is_unknown_here() {
    let mut cluster = tiered();
    let own = settings(&cluster).tier.unwrap();
    for path in ["", "old/", "old/ids/", &OLD[3..], &OLD.replace("old", ".."), &format!("{OLD}0/"), &own.path] {
        assert_eq!(refused(restore(&mut cluster, "r", path, 1)).0, ErrorCode::InvalidRequest, "{path}");
    }
    assert!(refused(restore(&mut cluster, "r", OLD, 2_048)).1.contains("generation"));
    delete(&mut cluster, "t");
    assert!(refused(restore(&mut cluster, "t", &own.path, 1)).1.contains("purges"));
    assert_eq!(restore(&mut cluster, "t", OLD, 3).unwrap().id.0.as_u128(), 7);
    assert_eq!(refused(restore(&mut cluster, "t", OLD, 3)).0, ErrorCode::TopicAlreadyExists);
    set(&mut cluster, "t", "retention.ms=5").unwrap();
    assert!(settings(&cluster).tier.is_some_and(|tier| tier.is_restored && tier.path == OLD));
    set(&mut cluster, "t", OFF).unwrap();
    assert_eq!(cluster.image.topic("t").unwrap().first_generation, 3);
}

#[test]
fn any_cluster_id_gives_one_part_of_a_path() {
    assert_eq!(cluster_folder("../a_B-1 ="), "=2E=2E=2Fa_B-1=20=3D/");
}

#[test]
fn the_first_generation_is_stored_beside_the_folder() {
    let stored = r#"{"folder":null,"gone_folder":2,"first_generation":3}"#;
    let record: crate::tiering::TieringRecord = serde_json::from_str(stored).unwrap();
    assert_eq!((record.first_generation, serde_json::to_string(&record).unwrap().as_str()), (3, stored));
}

/// Registers the brokers 2 and 3, of which the latter has no store.
fn grow(cluster: &mut Cluster) {
    let policy = [(crate::Broker::NO_STORE.to_owned(), "true".to_owned())].into();
    let brokers = [crate::image::tests::broker(2), crate::Broker { policy, ..crate::image::tests::broker(3) }];
    apply(&mut cluster.image, &Entry::new(brokers.map(Change::RegisterBroker).into())).unwrap();
}

#[test]
fn no_planned_operation_gives_uploaded_partitions_to_a_broker_without_a_store() {
    use crate::membership::OperationKind::{Decommission, Drain, Rebalance, Replace};
    let [first, second, lacking] = [1, 2, 3].map(BrokerId);
    let operations = [
        (Rebalance { replicas: None }, true),
        (Rebalance { replicas: Some(3) }, true),
        (Decommission { broker: first, reduce_replicas: false }, true),
        (Replace { old: first, new: lacking }, true),
        (Replace { old: first, new: second }, false),
        (Replace { old: lacking, new: second }, false),
        (Decommission { broker: lacking, reduce_replicas: false }, false),
        (Drain { broker: first }, false),
    ];
    for (kind, moves_to_it) in operations {
        for (name, setting) in [("t", ON), ("", "remote.backup.all.enable=true"), ("t", "retention.ms=5")] {
            let mut cluster = at_level(FEATURE_LEVEL, &[STORE]);
            set(&mut cluster, name, setting).unwrap();
            grow(&mut cluster);
            let refusal = cluster.begin(kind).err().map(|error| error.message);
            assert_eq!(refusal.is_some(), moves_to_it && setting.starts_with("remote."), "{kind:?} {setting}");
            assert!(refusal.is_none_or(|text| text.starts_with("Broker 3 has no remote.store.url")));
        }
    }
    let mut cluster = at_level(FEATURE_LEVEL, &[STORE]);
    grow(&mut cluster);
    assert!(set(&mut cluster, "t", ON).unwrap_err().starts_with("Broker 3 has no remote.store.url"));
}
