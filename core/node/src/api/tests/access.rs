//! Tests of permissions where state outlives a request or is shared between clients, and of the audit log. The process
//! tests of the broker compare the answers of every API with Kafka's.

use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{
    CreateTopicsRequest, DeleteTopicsRequest, DescribeClusterRequest, DescribeTopicPartitionsRequest, FetchRequest,
    FetchResponse, FindCoordinatorRequest, MetadataRequest, ProduceRequest,
};
use millrace_metadata::Command;
use millrace_replica::ConnectionId;
use millrace_types::acl::{Operation, Permission, ResourceType};
use millrace_types::{ErrorCode, Principal, TopicPartition};
use uuid::Uuid;

use crate::api::access::Resource;
use crate::api::{Checks, Context, Outbox, reports};
use crate::audit::Decision;
use crate::connection_state::{ConnectionState, Origin};
use crate::mutation::{Mutation, assert_noticed};
use crate::testing::admin::text;
use crate::testing::{World, batch, fetch, produce, topic_name};

const REFUSED: i16 = ErrorCode::TopicAuthorizationFailed.code();

/// A broker with the topics `a` and `b`. The user `ann` may read and write `a`, and `root` is a super user.
fn fixture() -> (World, ConnectionId) {
    let mut world = World::with_config(1, &[("authorizer.class.name", "standard"), ("super.users", "User:root")]);
    world.topic("a", 1, &[]);
    world.topic("b", 1, &[]);
    world.acl(Permission::Allow, "ann", Operation::Read, ResourceType::Topic, "a");
    world.acl(Permission::Allow, "ann", Operation::Write, ResourceType::Topic, "a");
    let ann = world.connect_as(Principal::user("ann"));
    (world, ann)
}

fn write(world: &mut World, client: ConnectionId) -> i16 {
    world.request(client, 9, &produce(-1, "a", &[(0, batch(&["x"]))])).responses[0].partition_responses[0].error_code
}

/// Returns the error code of each partition, and whether it has records.
fn results(response: &FetchResponse) -> Vec<(i16, bool)> {
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    partitions.map(|data| (data.error_code, data.records.as_ref().is_some_and(|bytes| !bytes.is_empty()))).collect()
}

fn open_session(world: &mut World, client: ConnectionId) -> i32 {
    world.request(client, 12, &fetch("a", &[(0, 0)]).with_session_epoch(0).with_max_wait_ms(0)).session_id
}

fn incremental(session: i32, epoch: i32) -> FetchRequest {
    fetch("a", &[]).with_topics(Vec::new()).with_session_id(session).with_session_epoch(epoch).with_max_wait_ms(0)
}

fn named(names: impl IntoIterator<Item = impl AsRef<str>>) -> MetadataRequest {
    let topics =
        names.into_iter().map(|name| MetadataRequestTopic::default().with_name(Some(topic_name(name.as_ref()))));
    MetadataRequest::default().with_topics(Some(topics.collect()))
}

/// Takes the audit log, with one line for each event.
fn audited(world: &mut World) -> Vec<String> {
    let line = |event: crate::audit::AuditEvent| {
        let Decision::Access { allowed, operation, resource_name, .. } = event.decision else { panic!("{event:?}") };
        format!("{} {} {allowed} {operation} {resource_name}", event.principal.name(), event.request)
    };
    std::mem::take(&mut world.audits).into_iter().map(line).collect()
}

fn revoked_from_a_producer() {
    let (mut world, ann) = fixture();
    assert_eq!(write(&mut world, ann), 0);
    world.acl(Permission::Deny, "ann", Operation::Write, ResourceType::Topic, "a");
    world.take_log();
    assert_eq!((write(&mut world, ann), world.take_log()), (REFUSED, Vec::new()));
    world.send(ann, 9, 1, &produce(0, "a", &[(0, batch(&["x"]))]));
    assert!(world.closed(ann).is_some() && world.take_log().is_empty(), "acks=0 can only be refused by closing");
}

fn revoked_from_an_idle_session() {
    let (mut world, ann) = fixture();
    let session = open_session(&mut world, ann);
    assert_eq!(results(&world.request(ann, 12, &incremental(session, 1))), []);
    world.acl(Permission::Deny, "ann", Operation::Read, ResourceType::Topic, "a");
    for epoch in [2, 3] {
        assert_eq!(results(&world.request(ann, 12, &incremental(session, epoch))), [(REFUSED, false)]);
    }
}

fn revoked_from_a_waiting_fetch() {
    let (mut world, ann) = fixture();
    world.send(ann, 12, 1, &fetch("a", &[(0, 0)]));
    world.acl(Permission::Deny, "ann", Operation::Read, ResourceType::Topic, "a");
    let root = world.connect_as(Principal::user("root"));
    assert_eq!(write(&mut world, root), 0);
    assert_eq!(results(&world.receive::<FetchRequest>(ann, 12).unwrap().1), [(REFUSED, false)]);
}

#[test]
fn a_revoked_permission_takes_effect_on_open_connections() {
    let stories: [(Mutation, fn()); 4] = [
        (Mutation::AllowEverything, revoked_from_a_producer),
        (Mutation::KeepOldDecisions, revoked_from_a_producer),
        (Mutation::TrustIdlePartitions, revoked_from_an_idle_session),
        (Mutation::KeepOldDecisions, revoked_from_a_waiting_fetch),
    ];
    for (_, story) in stories.iter() {
        story();
    }
    assert_noticed("a_revoked_permission_takes_effect_on_open_connections", &stories);
}

fn session_of_another_user() {
    let (mut world, ann) = fixture();
    let session = open_session(&mut world, ann);
    let bob = world.connect_as(Principal::user("bob"));
    for epoch in [1, 9] {
        let response = world.request(bob, 12, &incremental(session, epoch));
        assert_eq!((response.error_code, results(&response)), (ErrorCode::FetchSessionIdNotFound.code(), vec![]));
    }
    world.request(bob, 12, &incremental(session, -1));
    let again = world.connect_as(Principal::user("ann"));
    assert_eq!(world.request(again, 12, &incremental(session, 1)).error_code, 0, "Bob could not close it");
}

fn cached_response_of_another_user() {
    let (mut world, ann) = fixture();
    let [root, bob] = ["root", "bob"].map(|user| world.connect_as(Principal::user(user)));
    let large = named((0..1_000).map(|at| at.to_string()).chain(["a", "b"].map(String::from)));
    let large = large.with_allow_auto_topic_creation(false);
    let mut seen = |client| {
        let topics = world.request(client, 12, &large).topics.into_iter();
        topics.filter(|topic| !topic.topic_id.is_nil()).map(|topic| topic.name.unwrap().to_string()).collect::<String>()
    };
    assert_eq!([root, ann, bob, ann, root].map(&mut seen), ["ab", "a", "", "a", "ab"]);
    world.acl(Permission::Deny, "ann", Operation::All, ResourceType::Topic, "a");
    assert!(world.request(ann, 12, &large).topics.iter().all(|topic| topic.error_code == REFUSED));
}

#[test]
fn sessions_and_cached_responses_belong_to_one_user() {
    let stories: [(Mutation, fn()); 2] = [
        (Mutation::ShareAcrossPrincipals, session_of_another_user),
        (Mutation::ShareAcrossPrincipals, cached_response_of_another_user),
    ];
    for (_, story) in stories.iter() {
        story();
    }
    assert_noticed("sessions_and_cached_responses_belong_to_one_user", &stories);
}

fn topic_created_during_a_request() {
    let (mut world, _) = fixture();
    world.acl(Permission::Allow, "ANONYMOUS", Operation::Describe, ResourceType::Topic, "*");
    let shared = world.shared.clone();
    let origin = Origin::plaintext("L".into(), "127.0.0.1".into());
    let cx = Context {
        now: world.now,
        directory: &shared.directory,
        settings: &shared.settings,
        connection: &mut ConnectionState::new(ConnectionId(9), origin),
        api_key: 3,
        version: 12,
        client_id: "",
        shared: &shared,
        out: &mut Outbox::default(),
        checks: Checks::default(),
    };
    assert!(cx.allows(Operation::Describe, Resource::Topic("a")));
    world.acl(Permission::Deny, "ANONYMOUS", Operation::All, ResourceType::Topic, "new");
    world.topic("new", 1, &[]);
    assert!(cx.image().topic("new").is_none() || !cx.allows(Operation::Describe, Resource::Topic("new")));
}

#[test]
fn a_request_does_not_see_a_topic_before_its_acls() {
    topic_created_during_a_request();
    let stories: [(Mutation, fn()); 1] = [(Mutation::TopicsNewerThanAcls, topic_created_during_a_request)];
    assert_noticed("a_request_does_not_see_a_topic_before_its_acls", &stories);
}

#[test]
fn a_refused_partition_names_no_leader() {
    let (mut world, ann) = fixture();
    world.neighbour(2, None);
    let id = world.placed("far", &[&[2]]);
    world.hint(TopicPartition::new(id, 0), 3, 2, &[2]);
    let root = world.connect_as(Principal::user("root"));
    for (client, expected) in [(root, (2, 1)), (ann, (-1, 0))] {
        let produced = world.request(client, 12, &produce(-1, "far", &[(0, batch(&["x"]))]));
        let leader = produced.responses[0].partition_responses[0].current_leader.leader_id.0;
        assert_eq!((leader, produced.node_endpoints.len()), expected);
        let mut request = fetch("", &[(0, 0)]);
        request.topics[0].topic_id = id.0;
        let fetched = world.request(client, 16, &request);
        let leader = fetched.responses[0].partitions[0].current_leader.leader_id.0;
        assert_eq!((leader, fetched.node_endpoints.len()), expected);
    }
}

#[test]
fn the_order_of_a_large_response_does_not_reveal_a_hidden_topic() {
    let (mut world, ann) = fixture();
    let mut first_topic = |last: &str| {
        let request = named((0..998).rev().map(|at| at.to_string()).chain([last.to_owned()]));
        world.request(ann, 12, &request).topics[0].name.clone()
    };
    assert_eq!(first_topic("b"), first_topic("missing"));
}

#[test]
fn the_cursor_of_a_page_names_no_hidden_topic() {
    let (mut world, ann) = fixture();
    let page = world.request(ann, 0, &DescribeTopicPartitionsRequest::default().with_response_partition_limit(1));
    assert_eq!((page.topics.len(), page.next_cursor), (1, None));
}

#[test]
fn refused_changes_do_not_reach_the_metadata_core() {
    let (mut world, ann) = fixture();
    world.acl(Permission::Allow, "ann", Operation::Delete, ResourceType::Topic, "a");
    let unknown = DeleteTopicState::default().with_name(None).with_topic_id(Uuid::from_u128(5));
    let deleted = world.request(ann, 6, &DeleteTopicsRequest::default().with_topics(vec![unknown]));
    assert_eq!(deleted.responses[0].error_code, ErrorCode::UnknownTopicId.code());
    let found = world.request(ann, 3, &FindCoordinatorRequest::default().with_key(text("g")));
    assert_eq!(found.error_code, ErrorCode::GroupAuthorizationFailed.code());
    assert!(world.commands.is_empty());

    // Metadata creates a topic only with both permissions.
    for (operation, name) in [(Operation::Describe, "x"), (Operation::Create, "y")] {
        world.acl(Permission::Allow, "ann", operation, ResourceType::Topic, name);
        world.acl(Permission::Allow, "ann", operation, ResourceType::Topic, "z");
    }
    world.send(ann, 12, 1, &named(["x", "y", "z"]));
    let Some((_, Command::CreateTopics(create))) = world.commands.pop_front() else { panic!("no creation") };
    assert!(create.topics.iter().map(|topic| &topic.name).eq(["z"]));
    world.advance(5_000);
    let topics = world.receive::<MetadataRequest>(ann, 12).unwrap().1.topics;
    let codes: Vec<i16> = topics.iter().map(|topic| topic.error_code).collect();
    assert_eq!(codes, [REFUSED, REFUSED, ErrorCode::LeaderNotAvailable.code()]);
}

#[test]
fn the_reports_about_operations_need_the_permission_to_describe_the_cluster() {
    let (mut world, ann) = fixture();
    let request = DescribeClusterRequest::default().with_unknown_tagged_fields(reports::asking());
    let response = world.request(ann, 2, &request);
    assert_eq!(response.error_code, ErrorCode::ClusterAuthorizationFailed.code());
    assert!(response.unknown_tagged_fields.is_empty());
}

#[test]
fn refusals_are_audited_within_a_bound_and_filtered_lists_are_not() {
    let (mut world, ann) = fixture();
    write(&mut world, ann);
    world.request(
        ann,
        12,
        &MetadataRequest::default().with_topics(None).with_include_topic_authorized_operations(true),
    );
    assert_eq!(audited(&mut world), [""; 0]);
    world.request(ann, 12, &fetch("b", &[(0, 0), (1, 0), (2, 0)]));
    assert_eq!(audited(&mut world), ["ann Fetch false READ b"]);
    world.request(ann, 12, &named((0..2_000).map(|at| format!("{at}{}", "x".repeat(300)))));
    let lines = audited(&mut world);
    assert_eq!((lines.len(), &lines[16][..]), (17, "ann Metadata false DESCRIBE (further resources)"));
    assert!(lines.iter().all(|line| line.len() < 300));
}

#[test]
fn changes_are_audited_without_acls_unless_a_broker_makes_them() {
    let mut world = World::new(1);
    let request =
        CreateTopicsRequest::default().with_topics(vec![CreatableTopic::default().with_name(topic_name("n"))]);
    for principal in [Principal::anonymous(), Principal::broker()] {
        let client = world.connect_as(principal);
        world.send(client, 7, 1, &request);
    }
    assert_eq!(audited(&mut world), ["ANONYMOUS CreateTopics true CREATE n"]);
}

#[test]
fn an_expired_certificate_ends_its_connection() {
    let (mut world, _) = fixture();
    let wall = world.now.wall;
    for (expires, is_closed) in [(wall + 3_600_000, false), (wall - 1, true)] {
        let ann = world.connect_as(Principal::user("ann").certified_until(Some(expires)));
        world.send(ann, 12, 1, &fetch("a", &[(0, 0)]));
        assert_eq!(world.closed(ann).is_some(), is_closed);
    }
}

#[test]
fn a_batch_that_has_waited_for_its_validation_needs_its_permission_still() {
    let (mut world, ann) = fixture();
    world.topic("packed", 1, &[("compression.type", "gzip")]);
    world.acl(Permission::Allow, "ann", Operation::Write, ResourceType::Topic, "packed");
    world.hold = true;
    world.send(ann, 9, 1, &produce(-1, "packed", &[(0, batch(&["x"]))]));
    world.acl(Permission::Deny, "ann", Operation::Write, ResourceType::Topic, "packed");
    world.hold = false;
    world.run();
    let response = world.receive::<ProduceRequest>(ann, 9).unwrap().1;
    assert_eq!(response.responses[0].partition_responses[0].error_code, REFUSED);
}
