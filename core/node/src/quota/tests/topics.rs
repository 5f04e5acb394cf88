//! Requests that create and delete partitions under `controller_mutation_rate`.

use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest, MetadataRequest};
use kafka_protocol::protocol::Request;
use millrace_types::ErrorCode::{self, InvalidReplicationFactor, ThrottlingQuotaExceeded, TopicAlreadyExists};
use millrace_types::quota::QuotaKey;

use crate::testing::{World, topic_name};

/// A broker whose client may change 11 partitions at once, and then one per second.
fn fixture() -> World {
    let world = World::new(1);
    world.limit_client(&[(QuotaKey::ControllerMutationRate, 1.0)]);
    world
}

/// Sends a request on a new connection, and carries out its metadata command.
fn call<R: Request>(world: &mut World, version: i16, request: &R) -> R::Response {
    let connection = world.connect();
    world.request_change(connection, version, request)
}

fn creation(topics: &[(&str, i32, i16)]) -> CreateTopicsRequest {
    let topic = |(name, partitions, replicas): &(&str, i32, i16)| {
        let topic = CreatableTopic::default().with_name(topic_name(name));
        topic.with_num_partitions(*partitions).with_replication_factor(*replicas)
    };
    CreateTopicsRequest::default().with_topics(topics.iter().map(topic).collect())
}

/// Returns the errors in the order of the names, and the wait.
fn create(world: &mut World, version: i16, request: &CreateTopicsRequest) -> (Vec<ErrorCode>, i32) {
    let mut response = call(world, version, request);
    response.topics.sort_by_key(|topic| topic.name.to_string());
    (response.topics.iter().map(|topic| ErrorCode::from_code(topic.error_code)).collect(), response.throttle_time_ms)
}

#[test]
pub(super) fn topics_over_the_quota_are_refused() {
    let mut world = fixture();
    let ok = ErrorCode::None;
    let over = ThrottlingQuotaExceeded;
    let request = creation(&[("a", 8, 1), ("b", 8, 1), ("c", 1, 1)]);
    assert_eq!(create(&mut world, 6, &request), (vec![ok, ok, over], 5_000));
    assert_eq!(create(&mut world, 7, &request), (vec![TopicAlreadyExists, TopicAlreadyExists, over], 5_000));
    let grown = CreatePartitionsTopic::default().with_name(topic_name("a")).with_count(10).with_assignments(None);
    let grow = CreatePartitionsRequest::default().with_topics(vec![grown]);
    assert_eq!(call(&mut world, 3, &grow).results[0].error_code, over.code());
    let delete = DeleteTopicsRequest::default().with_topic_names(vec![topic_name("b")]);
    assert_eq!(call(&mut world, 5, &delete).responses[0].error_code, over.code());
    let unknown = vec![MetadataRequestTopic::default().with_name(Some(topic_name("auto")))];
    let metadata = MetadataRequest::default().with_topics(Some(unknown));
    assert_eq!(call(&mut world, 9, &metadata).topics[0].error_code, ErrorCode::UnknownTopicOrPartition.code());
    assert_eq!(world.shared.directory.image().partition_count(), 16);
    let old_grow = call(&mut world, 2, &grow);
    let old_delete = call(&mut world, 4, &delete);
    assert_eq!((old_grow.results[0].error_code, old_grow.throttle_time_ms), (0, 7_000));
    assert_eq!((old_delete.responses[0].error_code, old_delete.throttle_time_ms), (0, 15_000));
    assert_eq!(create(&mut world, 5, &creation(&[("c", 1, 1)])), (vec![ok], 16_000));
    world.advance(16_000);
    assert_eq!(create(&mut world, 6, &creation(&[("d", 50, 1)])), (vec![ok], 0));
}

#[test]
fn topics_that_are_not_created_cost_nothing() {
    let mut world = fixture();
    assert_eq!(create(&mut world, 6, &creation(&[("a", 50, 9)])), (vec![InvalidReplicationFactor], 0));
    let request = creation(&[("a", 50, 1)]);
    assert_eq!(create(&mut world, 6, &request.clone().with_validate_only(true)), (vec![ErrorCode::None], 0));
    assert_eq!(create(&mut world, 6, &request), (vec![ErrorCode::None], 0));
}
