//! Tests of the topic of the schema registry.

use super::*;
use crate::command::{
    ConfigOperation, ConfigResource, CreatePartitions, DeleteTopics, NewPartitions, ResourceChange, SetConfigs,
    TopicRef,
};
use crate::membership::{FEATURE_LEVEL, Feature, MembershipChange};
use crate::name::apps::SCHEMAS;

fn ensure() -> Command {
    Command::EnsureInternalTopic { name: SCHEMAS.to_owned() }
}

/// Tries each change that a client can ask for, and returns whether it has changed the metadata.
fn changes(cluster: &mut Cluster) -> [bool; 3] {
    let name = SCHEMAS.to_owned();
    let validate_only = false;
    let operation = ConfigOperation::Replace(vec![("retention.ms".to_owned(), Some("1".to_owned()))]);
    let resources = vec![ResourceChange { resource: ConfigResource::Topic(name.clone()), operation }];
    let topics = vec![NewPartitions { name: name.clone(), count: 2, assignments: None }];
    let commands = [
        Command::SetConfigs(SetConfigs { resources, validate_only }),
        Command::CreatePartitions(CreatePartitions { topics, validate_only }),
        Command::DeleteTopics(DeleteTopics { topics: vec![TopicRef::Name(name)] }),
    ];
    commands.map(|command| {
        let before = cluster.image.epoch();
        cluster.run(command);
        cluster.image.epoch() != before
    })
}

#[test]
fn without_the_registry_it_is_an_ordinary_topic() {
    let mut cluster = Cluster::new(3, &[]);
    assert!(matches!(cluster.run(ensure()), CommandResult::Failed(_)));
    cluster.create_one(topic(SCHEMAS, 1, 3)).unwrap();
    assert_eq!(changes(&mut cluster), [true; 3]);
}

#[test]
fn the_registry_alone_creates_and_changes_it() {
    for key in [("schema.registry.enable", "true"), ("schema.registry.listener", ":8081")] {
        let mut cluster = Cluster::new(3, &[key]);
        assert_eq!(refused(cluster.create_one(topic(SCHEMAS, 1, 3))).0, ErrorCode::InvalidTopicException);
        assert!(matches!(cluster.run(ensure()), CommandResult::Failed(_)), "compaction needs a finalized upgrade");
        let finalized = crate::Change::Membership(MembershipChange::SetFeature(FEATURE_LEVEL));
        apply(&mut cluster.image, &crate::Entry::new(vec![finalized])).unwrap();
        let created = cluster.run(ensure());
        assert!(matches!(created, CommandResult::InternalTopic { partitions: 1, .. }), "{created:?}");
        let found = cluster.image.topic(SCHEMAS).unwrap();
        assert!(found.replication_factor() == 3 && found.settings.compact && !found.settings.delete);
        assert_eq!(changes(&mut cluster), [false; 3]);
    }
}

#[test]
fn validation_needs_the_registry_and_a_finalized_upgrade() {
    let refusal = |level: u16, registry: &str| {
        let mut cluster = super::tiering::at_level(level, &[("schema.registry.enable", registry)]);
        let mut wanted = topic("checked", 1, 1);
        wanted.configs.push(("confluent.key.schema.validation".to_owned(), Some("true".to_owned())));
        cluster.create_one(wanted).err().map(|error| error.message).unwrap_or_default()
    };
    assert!(refusal(Feature::SchemaValidation.level() - 1, "true").contains("finalized"));
    assert!(refusal(FEATURE_LEVEL, "false").contains("schema.registry.enable"));
    assert_eq!(refusal(FEATURE_LEVEL, "true"), "");
}
