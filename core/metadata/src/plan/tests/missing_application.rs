//! Tests of the commands in a build that lacks an application.

use super::tiering::reloaded;
use super::*;
use crate::command::{ConfigOperation, ConfigOperationKind, ConfigResource, ResourceChange, SetConfigs};
use crate::config::{Application, BrokerConfig};
use crate::membership::{FEATURE_LEVEL, MembershipChange};
use crate::{Change, Entry, LocalState};

const KEYS: [&str; 2] = ["conditional.append.enable", "true"];

/// A finalized cluster with the topic `t`, as a broker without keys sees it.
fn without_keys() -> Cluster {
    let mut cluster = Cluster::new(1, &[]);
    cluster.create_one(topic("t", 1, 1)).unwrap();
    let finalized = Change::Membership(MembershipChange::SetFeature(FEATURE_LEVEL));
    apply(&mut cluster.image, &Entry::new(vec![finalized])).unwrap();
    let config = BrokerConfig::default().lacking(&[Application::Keys]);
    cluster.image = reloaded(&cluster.image, LocalState { broker: Some(BrokerId(1)), config, ..LocalState::default() });
    cluster
}

fn create([key, value]: [&str; 2], validate_only: bool) -> Command {
    let configs = vec![(key.to_owned(), Some(value.to_owned()))];
    Command::CreateTopics(CreateTopics { topics: vec![NewTopic { configs, ..topic("new", 1, 1) }], validate_only })
}

fn alter([key, value]: [&str; 2], validate_only: bool) -> Command {
    let operation =
        ConfigOperation::Incremental(vec![(key.to_owned(), ConfigOperationKind::Set, Some(value.to_owned()))]);
    let resources = vec![ResourceChange { resource: ConfigResource::Topic("t".to_owned()), operation }];
    Command::SetConfigs(SetConfigs { resources, validate_only })
}

#[test]
fn a_validation_gets_the_refusal_of_the_real_request() {
    for command in [create, alter] {
        let mut cluster = without_keys();
        let real = cluster.run(command(KEYS, false));
        let CommandResult::Failed(error) = &real else { panic!("{real:?}") };
        assert_eq!(error.code, ErrorCode::PolicyViolation);
        assert!(error.message.contains("lacks the application `keys`"), "{}", error.message);
        assert_eq!(cluster.run(command(KEYS, true)), real);
    }
}

#[test]
fn a_validation_that_needs_no_missing_application_passes_and_changes_nothing() {
    for command in [create, alter] {
        let mut cluster = without_keys();
        let planned = plan(&cluster.image, &mut cluster.ids, command(["retention.ms", "5"], true));
        assert_eq!(planned.entry, None);
        assert!(!matches!(planned.result, CommandResult::Failed(_)), "{:?}", planned.result);
    }
}
