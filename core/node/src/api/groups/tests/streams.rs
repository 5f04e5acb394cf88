//! The APIs of streams groups (KIP-1071), and the creation of their internal topics.

use kafka_protocol::messages::streams_group_heartbeat_request::{KeyValue, Subtopology, TaskIds, TopicInfo, Topology};
use millrace_coordinator::Catalog;
use millrace_metadata::config::Fidelity;
use millrace_types::acl::{Operation, Permission, ResourceType};

use super::*;
use crate::mutation::{Mutation, assert_noticed};

const OPEN: [(&str, &str); 2] = [("authorizer.class.name", "standard"), ("allow.everyone.if.no.acl.found", "true")];

fn finalized(config: &[(&str, &str)]) -> GroupApis {
    let mut apis = GroupApis::with_config(config);
    apis.create_offsets_topic();
    apis.world.finalize();
    apis
}

/// A subtopology that reads `t` into a store with the changelog `log`.
fn counting() -> Subtopology {
    let policy = KeyValue::default().with_key(string("cleanup.policy")).with_value(string("compact"));
    Subtopology::default()
        .with_subtopology_id(string("0"))
        .with_source_topics(vec![topic("t")])
        .with_state_changelog_topics(vec![
            TopicInfo::default().with_name(topic("log")).with_topic_configs(vec![policy]),
        ])
}

fn beat(epoch: i32) -> StreamsGroupHeartbeatRequest {
    StreamsGroupHeartbeatRequest::default()
        .with_group_id(group("g"))
        .with_member_id(string("m"))
        .with_member_epoch(epoch)
}

fn joining(part: Subtopology) -> StreamsGroupHeartbeatRequest {
    beat(0)
        .with_rebalance_timeout_ms(1_000)
        .with_topology(Some(Topology::default().with_subtopologies(vec![part])))
        .with_active_tasks(Some(Vec::new()))
        .with_standby_tasks(Some(Vec::new()))
        .with_warmup_tasks(Some(Vec::new()))
}

fn details(response: &StreamsGroupHeartbeatResponse) -> Vec<&str> {
    response.status.iter().flatten().map(|status| status.status_detail.as_str()).collect()
}

fn describing() -> StreamsGroupDescribeRequest {
    StreamsGroupDescribeRequest::default().with_group_ids(vec![group("g"), group("none")])
}

#[test]
fn streams_groups_wait_for_the_end_of_an_upgrade() {
    let response = GroupApis::with_offsets_topic().ask(0, &joining(counting()));
    assert_eq!(response.error_code, ErrorCode::UnsupportedVersion.code());
    assert!(response.error_message.expect("a reason").contains("millrace cluster finalize"));
}

#[test]
fn a_member_gets_its_internal_topics_and_then_its_tasks() {
    for version in 0..=1 {
        let mut apis = finalized(&[]);
        let joined = apis.ask(version, &joining(counting()));
        assert_eq!(details(&joined), ["Internal topics are missing: log"]);
        assert_eq!(joined.heartbeat_interval_ms, 250);
        assert_eq!(apis.world.shared.directory.image().topic("log").expect("it is created").partition_count(), 2);

        let ready = apis.ask(version, &beat(joined.member_epoch));
        assert_eq!(ready.status, Some(Vec::new()));
        assert_eq!(ready.active_tasks.expect("tasks")[0].partitions, [0, 1]);
        assert_eq!((ready.standby_tasks, ready.warmup_tasks), (Some(Vec::new()), Some(Vec::new())));

        let groups = apis.ask(version, &describing()).groups;
        assert_eq!((groups[0].group_state.as_str(), groups[0].group_epoch), ("Stable", 3));
        assert_eq!(groups[0].members[0].assignment.active_tasks[0].partitions, [0, 1]);
        assert_eq!(groups[1].error_code, ErrorCode::GroupIdNotFound.code());
    }
}

#[test]
fn internal_topics_need_the_permission_of_the_caller() {
    let mut apis = finalized(&OPEN);
    apis.world.acl(Permission::Deny, "ANONYMOUS", Operation::Create, ResourceType::Cluster, "kafka-cluster");
    apis.world.acl(Permission::Allow, "ANONYMOUS", Operation::Describe, ResourceType::Topic, "log");
    let joined = apis.ask(0, &joining(counting()));
    assert_eq!(details(&joined), ["Internal topics are missing: log; Unauthorized to CREATE on topics log."]);
    assert!(apis.world.shared.directory.image().topic("log").is_none());

    apis.world.acl(Permission::Allow, "ANONYMOUS", Operation::Create, ResourceType::Topic, "log");
    apis.ask(0, &beat(joined.member_epoch));
    assert!(apis.world.shared.directory.image().topic("log").is_some());
}

#[test]
fn a_refused_creation_is_explained_in_the_status() {
    let mut apis = finalized(&[("topic.rules", "log*: partitions=..1")]);
    let changelog = |number: i32| TopicInfo::default().with_name(topic(&format!("log{number}")));
    let joined = apis.ask(0, &joining(counting().with_state_changelog_topics((0..4).map(changelog).collect())));
    let detail = details(&joined)[0];
    assert!(detail.contains("and 1 additional topics; Creation failed: log0 (The rule `log*: "), "{detail}");
    assert!(detail.ends_with(") and 1 more."), "{detail}");
    assert_eq!(joined.heartbeat_interval_ms, 5_000);
}

#[test]
fn a_strict_broker_refuses_an_internal_topic_that_kafka_refuses() {
    let mut apis = GroupApis::in_world(World::with_fidelity(1, &[], Fidelity::of_dev(true, &[])));
    apis.create_offsets_topic();
    apis.world.finalize();
    let small = KeyValue::default().with_key(string("segment.bytes")).with_value(string("10000"));
    let changelog = TopicInfo::default().with_name(topic("log")).with_topic_configs(vec![small]);
    let joined = apis.ask(0, &joining(counting().with_state_changelog_topics(vec![changelog])));
    assert!(details(&joined).concat().contains("Creation failed: log (segment.bytes=10000 is refused"), "{joined:?}");
    assert!(apis.world.shared.directory.image().topic("log").is_none());
}

#[test]
fn a_strict_broker_refuses_more_internal_topics_than_kafka_creates_at_once() {
    let mut apis = GroupApis::in_world(World::with_fidelity(1, &[], Fidelity::of_dev(true, &[])));
    apis.create_offsets_topic();
    apis.world.finalize();
    let wide = TopicInfo::default().with_name(topic("wide")).with_partitions(10_000);
    let writer = counting().with_repartition_sink_topics(vec![topic("wide")]);
    let reader = Subtopology::default().with_subtopology_id(string("1")).with_repartition_source_topics(vec![wide]);
    let topology = Topology::default().with_subtopologies(vec![writer, reader]);
    let joined = apis.ask(0, &joining(counting()).with_topology(Some(topology)));
    assert!(details(&joined).concat().contains("Creation failed: The request is refused"), "{joined:?}");
    assert!(apis.world.shared.directory.image().topic("log").is_none());
}

#[test]
fn streams_groups_can_be_switched_off() {
    let mut apis = finalized(&[("group.coordinator.rebalance.protocols", "classic,consumer")]);
    assert_eq!(apis.ask(0, &joining(counting())).error_code, ErrorCode::UnsupportedVersion.code());
}

#[test]
fn a_group_has_its_own_settings() {
    let mut apis = finalized(&[]);
    apis.configure_group(&[
        ("streams.assignment.interval.ms", "7"),
        ("streams.heartbeat.interval.ms", "6000"),
        ("streams.initial.rebalance.delay.ms", "9"),
        ("streams.num.standby.replicas", "2"),
        ("streams.session.timeout.ms", "50000"),
    ]);
    let catalog = ImageCatalog::new(apis.world.shared.directory.image());
    let defaults = GroupConfig::default().streams;
    let own = catalog.streams_settings("g", defaults);
    let times = [own.timing.assignment_interval, own.timing.heartbeat_interval, own.timing.session_timeout];
    assert_eq!(times, [7, 6_000, 50_000].map(Duration::from_millis));
    assert_eq!((own.initial_delay, own.standbys), (Duration::from_millis(9), 2));
    assert_eq!(catalog.streams_settings("other", defaults), defaults);
}

#[test]
fn the_default_intervals_of_assignments_change_while_the_broker_runs() {
    let mut apis = finalized(&[]);
    let defaults = GroupConfig::default();
    for (broker, key, value, expected) in [
        (None, "group.consumer.assignment.interval.ms", "7", [7, 1_000]),
        (Some(millrace_types::BrokerId(1)), "group.streams.assignment.interval.ms", "9", [7, 9]),
    ] {
        let operation = ConfigOperation::Replace(vec![(key.to_owned(), Some(value.to_owned()))]);
        let resources = vec![ResourceChange { resource: ConfigResource::Broker(broker), operation }];
        apis.world.change(Command::SetConfigs(SetConfigs { resources, validate_only: false }));
        let catalog = ImageCatalog::new(apis.world.shared.directory.image());
        let timings =
            [catalog.timing("g", defaults.consumer.timing), catalog.streams_settings("g", defaults.streams).timing];
        assert_eq!(timings.map(|timing| timing.assignment_interval), expected.map(Duration::from_millis));
    }
}

#[test]
fn a_creation_without_permission_is_noticed() {
    assert_noticed(
        "a_creation_without_permission_is_noticed",
        &[(Mutation::CreateTopicsForAnyMember, internal_topics_need_the_permission_of_the_caller)],
    );
}

#[test]
fn a_hidden_topic_hides_the_group() {
    let mut apis = finalized(&OPEN);
    apis.ask(0, &joining(counting()));
    apis.world.acl(Permission::Deny, "ANONYMOUS", Operation::All, ResourceType::Topic, "log");
    let refused = ErrorCode::TopicAuthorizationFailed.code();
    assert_eq!(apis.ask(0, &joining(counting())).error_code, refused);
    let groups = apis.ask(0, &describing()).groups;
    assert!(groups[0].error_code == refused && groups[0].topology.is_none() && groups[0].members.is_empty());
}

#[test]
fn unusable_requests_are_refused() {
    let reading = |name: &str| joining(counting().with_source_topics(vec![topic(name)]));
    let mut apis = finalized(&[]);
    for (request, error) in [
        (reading(CONSUMER_OFFSETS), ErrorCode::StreamsInvalidTopology),
        (reading("a b"), ErrorCode::StreamsInvalidTopology),
        (joining(counting().with_source_topic_regex(vec![string("t.*")])), ErrorCode::InvalidRequest),
        (joining(counting()).with_warmup_tasks(None), ErrorCode::InvalidRequest),
        (joining(counting()).with_warmup_tasks(Some(vec![TaskIds::default()])), ErrorCode::InvalidRequest),
    ] {
        assert_eq!(apis.ask(0, &request).error_code, error.code(), "{request:?}");
    }
}
