//! Conditional appends and reads by key over the wire.

use bytes::Bytes;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::produce_response::PartitionProduceResponse;
use kafka_protocol::messages::{ListOffsetsRequest, ProduceRequest};
use millrace_metadata::{Acceptor, Change, Entry, Image, apply};
use millrace_protocol::conditional::{Condition, Page, Query, TAG, Unmet};
use millrace_replica::ConnectionId;
use millrace_replica::testing::keyed;
use millrace_types::acl::{Operation, Permission, ResourceType};
use millrace_types::quota::QuotaKey;
use millrace_types::{BrokerId, DirectoryId, ErrorCode, Principal};

use crate::mutation::{Mutation, assert_noticed};
use crate::testing::{World, produce, topic_name};

/// A broker with the topics `plain`, `events` and `store`, and a super user's connection. The store has the key `k`.
fn fixture() -> (World, ConnectionId) {
    let mut world = World::with_config(1, &[("authorizer.class.name", "standard"), ("super.users", "User:root")]);
    world.finalize();
    world.topic("plain", 1, &[]);
    world.topic("events", 1, &[("conditional.append.enable", "true")]);
    world.topic("store", 1, &[("conditional.append.enable", "true"), ("cleanup.policy", "compact")]);
    let root = world.connect_as(Principal::user("root"));
    assert_eq!(write(&mut world, root, 9, &put("store", "k=1")).base_offset, 0);
    (world, root)
}

fn put(topic: &str, records: &str) -> ProduceRequest {
    produce(-1, topic, &[(0, keyed(records).build().unwrap())])
}

fn write(world: &mut World, client: ConnectionId, version: i16, request: &ProduceRequest) -> PartitionProduceResponse {
    world.request(client, version, request).responses.remove(0).partition_responses.remove(0)
}

fn get(topic: &str, partitions: &[i32]) -> ListOffsetsRequest {
    let partitions = partitions.iter().map(|index| ListOffsetsPartition::default().with_partition_index(*index));
    let topic = ListOffsetsTopic::default().with_name(topic_name(topic)).with_partitions(partitions.collect());
    ListOffsetsRequest::default()
        .with_topics(vec![topic])
        .with_unknown_tagged_field(TAG, Query::key("k".into()).encode())
}

fn read(world: &mut World, client: ConnectionId, request: &ListOffsetsRequest) -> (i16, Bytes) {
    let response = world.request(client, 6, request);
    (response.topics[0].partitions[0].error_code, response.unknown_tagged_fields[&TAG].clone())
}

#[test]
fn each_produce_version_tells_as_much_of_a_refusal_as_it_can() {
    let (mut world, root) = fixture();
    let unmet = Unmet { record: 1, condition: Condition::KeyOffset, expected: 5, found: 0 };
    let message = "condition failed: record 1 of the batch has millrace.expected.key.offset=5, but the key's last \
                   record has offset 0";
    for version in 3..=12 {
        let refused = write(&mut world, root, version, &put("store", "a=1, k=2 expected.key.offset=5"));
        assert_eq!((refused.error_code, refused.base_offset), (ErrorCode::InvalidRecord.code(), -1));
        let blamed = refused.record_errors.first().map(|error| error.batch_index);
        assert_eq!(blamed.zip(refused.error_message.as_deref()), (version >= 8).then_some((1, message)));
        assert_eq!(refused.unknown_tagged_fields.get(&TAG), (version >= 9).then_some(&unmet.encode()));
    }
    world.send(root, 9, 1, &put("store", "k=2 expected.offset=0").with_acks(0));
    assert!(world.closed(root).is_some());
}

#[test]
fn a_topic_without_the_setting_ignores_headers_unless_the_request_demands_it() {
    let (mut world, root) = fixture();
    assert_eq!(write(&mut world, root, 9, &put("plain", "k=1 expected.offset=5 unknown=1")).base_offset, 0);
    for (topic, error) in [("plain", ErrorCode::PolicyViolation), ("events", ErrorCode::None)] {
        let mut request = put(topic, "k=1");
        request.topic_data[0].partition_data[0].unknown_tagged_fields.insert(TAG, Bytes::new());
        assert_eq!(write(&mut world, root, 9, &request).error_code, error.code());
    }
}

fn write_while_cut_off() {
    let (mut world, root) = fixture();
    let mut image = Image::clone(&world.shared.directory.image());
    let acceptors = vec![Acceptor { broker: BrokerId(2), directory: DirectoryId::from_u128(2) }];
    apply(&mut image, &Entry::new(vec![Change::SetAcceptors { acceptors }])).unwrap();
    world.shared.directory.publish_image(image.into());
    let codes =
        [("plain", "a=1, k=1 expected.offset=5"), ("plain", "k=1 unknown=1"), ("events", "k=1 expected.offset=0")]
            .map(|(topic, records)| write(&mut world, root, 9, &put(topic, records)).error_code);
    assert_eq!(codes, [ErrorCode::NotEnoughReplicas.code(), 0, 0]);
}

#[test]
fn a_leader_that_may_have_missed_the_setting_ignores_no_condition() {
    write_while_cut_off();
    let stories: [(Mutation, fn()); 1] = [(Mutation::IgnoreConditionsWhileCutOff, write_while_cut_off)];
    assert_noticed("a_leader_that_may_have_missed_the_setting_ignores_no_condition", &stories);
}

#[test]
fn a_read_that_cannot_be_served_names_its_cause() {
    let (mut world, root) = fixture();
    for (request, error, message) in [
        (get("plain", &[0]), ErrorCode::PolicyViolation, "the topic needs conditional.append.enable=true"),
        (get("events", &[0]), ErrorCode::PolicyViolation, "a key-value store needs cleanup.policy=compact"),
        (get("missing", &[0]), ErrorCode::UnknownTopicOrPartition, ""),
        (get("store", &[1]), ErrorCode::UnknownTopicOrPartition, ""),
        (get("store", &[0, 0]), ErrorCode::InvalidRequest, ""),
        (get("store", &[0]).with_unknown_tagged_field(TAG, Bytes::new()), ErrorCode::InvalidRequest, ""),
    ] {
        assert_eq!(read(&mut world, root, &request), (error.code(), message.into()));
    }
}

#[test]
fn a_read_needs_the_permission_to_read() {
    let (mut world, _) = fixture();
    let ann = world.connect_as(Principal::user("ann"));
    world.acl(Permission::Allow, "ann", Operation::Write, ResourceType::Topic, "store");
    for topic in ["store", "plain", "missing"] {
        assert_eq!(
            read(&mut world, ann, &get(topic, &[0])),
            (ErrorCode::TopicAuthorizationFailed.code(), Bytes::new())
        );
    }
    world.acl(Permission::Allow, "ann", Operation::Read, ResourceType::Topic, "store");
    let (error, page) = read(&mut world, ann, &get("store", &[0]));
    assert_eq!((error, &Page::decode(&page).unwrap().entries[0].value[..]), (0, &b"1"[..]));
}

#[test]
fn a_read_counts_towards_the_consumer_byte_rate() {
    let (mut world, root) = fixture();
    write(&mut world, root, 9, &put("store", &format!("k={}", "x".repeat(6_000))));
    world.limit_client(&[(QuotaKey::ConsumerByteRate, 1_000.0)]);
    let waits = [6, 10].map(|version| world.request(root, version, &get("store", &[0])).throttle_time_ms);
    assert!(matches!(waits, [0, 2_000..2_400]) && !world.connection(root).wants_frames(), "{waits:?}");
}

#[test]
fn a_closed_connection_gets_no_lock() {
    let (mut world, root) = fixture();
    let [gone, next] = [(); 2].map(|()| world.connect_as(Principal::user("root")));
    for client in [gone, next] {
        world.send(client, 9, 1, &put("store", "k=me expected.key.offset=-1 wait.ms=400"));
    }
    world.disconnect(gone);
    write(&mut world, root, 9, &put("store", "k"));
    let (_, granted) = world.receive::<ProduceRequest>(next, 9).unwrap();
    assert_eq!(granted.responses[0].partition_responses[0].base_offset, 2);
}

#[test]
fn a_client_that_loses_its_permission_gets_no_lock() {
    let (mut world, root) = fixture();
    world.acl(Permission::Allow, "ann", Operation::All, ResourceType::Topic, "store");
    let ann = world.connect_as(Principal::user("ann"));
    world.send(ann, 9, 1, &put("store", "k=me expected.key.offset=-1 wait.ms=400"));
    world.advance(100);
    assert_eq!(world.closed(ann), None);
    world.acl(Permission::Deny, "ann", Operation::Write, ResourceType::Topic, "store");
    world.advance(100);
    assert!(world.closed(ann).is_some());
    write(&mut world, root, 9, &put("store", "k"));
    assert_eq!(write(&mut world, root, 9, &put("store", "k=next")).base_offset, 2);
}

#[test]
fn a_super_user_whose_certificate_expires_gets_no_lock() {
    let (mut world, root) = fixture();
    let expiring = world.connect_as(Principal::user("root").certified_until(Some(world.now.wall + 50)));
    world.send(expiring, 9, 1, &put("store", "k=me expected.key.offset=-1 wait.ms=400"));
    world.advance(100);
    assert!(world.closed(expiring).is_some());
    write(&mut world, root, 9, &put("store", "k"));
    assert_eq!(write(&mut world, root, 9, &put("store", "k=next")).base_offset, 2);
}
