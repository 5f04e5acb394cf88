//! Tests of Produce on a topic that validates schemas.

use bytes::Bytes;
use kafka_protocol::messages::ProduceRequest;
use millrace_cluster::calls::RoutedAnswer;
use millrace_protocol::{BatchBuilder, Codec, RecordFields};
use millrace_replica::ConnectionId;
use millrace_types::ErrorCode;
use millrace_types::schema::SchemaId;

use crate::apps::{AppCall, registered};
use crate::call::Answer;
use crate::command::ServiceCall;
use crate::testing::{START_WALL, World, produce};

const VERSION: i16 = 9;

/// The code, the base offset and the blamed records of a partition.
type Outcome = (ErrorCode, i64, Vec<i32>);

fn fixture() -> (World, ConnectionId) {
    let mut world = World::with_config(1, &[("schema.registry.enable", "true")]);
    world.finalize();
    world.topic("t", 2, &[("confluent.value.schema.validation", "true")]);
    let connection = world.connect();
    (world, connection)
}

/// A batch whose values name these ids. 0 is a null, and 255 plain text.
fn batch(codec: Codec, ids: &[u8]) -> Bytes {
    let value = |id: u8| if id == 255 { b"plain".to_vec() } else { vec![0, 0, 0, 0, id, 42] };
    let push = |batch: BatchBuilder, id: &u8| batch.push(Some(b"any key"), (*id > 0).then(|| value(*id)).as_deref());
    ids.iter().fold(BatchBuilder::new(START_WALL, codec), push).build().expect("a batch")
}

/// Answers the next question as a registry with the schemas below 10, and returns the ids in it.
fn answer(world: &mut World) -> Vec<String> {
    let Some((to, ServiceCall::App(AppCall::Validate(uses)))) = world.service_calls.pop_front() else {
        panic!("no question")
    };
    let is_known = |id| id < SchemaId::Number(10);
    let objections: Vec<_> = uses.iter().map(|used| (!is_known(used.id)).then(|| format!("no {}", used.id))).collect();
    let registered = &world.shared.apps.registered;
    registered.confirm(registered.generation(), uses.iter().filter(|used| is_known(used.id)).cloned());
    world.answer(to, Answer::Routed(RoutedAnswer::Data(registered::encode(&objections))));
    world.run();
    uses.iter().map(|used| used.id.to_string()).collect()
}

fn outcomes(world: &mut World, connection: ConnectionId) -> Vec<Outcome> {
    let (_, response) = world.receive::<ProduceRequest>(connection, VERSION).expect("a response");
    let all = response.responses[0].partition_responses.iter();
    all.map(|it| {
        (
            ErrorCode::from_code(it.error_code),
            it.base_offset,
            it.record_errors.iter().map(|one| one.batch_index).collect(),
        )
    })
    .collect()
}

#[test]
fn each_record_without_a_registered_schema_is_named_and_a_null_passes() {
    for codec in [Codec::None, Codec::Lz4] {
        let (mut world, connection) = fixture();
        world.send(connection, VERSION, 1, &produce(-1, "t", &[(0, batch(codec, &[1, 20, 0, 255, 20, 2]))]));
        world.run();
        assert_eq!(answer(&mut world), ["1", "2", "20"]);
        assert_eq!(outcomes(&mut world, connection), [(ErrorCode::InvalidRecord, -1, vec![1, 3, 4])]);
        world.send(connection, VERSION, 2, &produce(-1, "t", &[(0, batch(codec, &[1, 0, 2]))]));
        world.run();
        assert_eq!(outcomes(&mut world, connection), [(ErrorCode::None, 0, vec![])], "known schemas need no question");
    }
}

#[test]
fn a_later_request_does_not_overtake_one_that_waits_and_one_question_serves_all_partitions() {
    let (mut world, connection) = fixture();
    let both = [0, 1].map(|partition| (partition, batch(Codec::None, &[1, 1])));
    world.send(connection, VERSION, 1, &produce(-1, "t", &both));
    world.send(connection, VERSION, 2, &produce(-1, "t", &[(0, batch(Codec::None, &[0]))]));
    world.run();
    assert_eq!(answer(&mut world), ["1"]);
    assert_eq!(outcomes(&mut world, connection), [(ErrorCode::None, 0, vec![]), (ErrorCode::None, 0, vec![])]);
    assert_eq!(outcomes(&mut world, connection), [(ErrorCode::None, 2, vec![])]);
}

#[test]
fn without_an_answer_of_the_registry_nothing_is_written_and_clients_retry() {
    let (mut world, connection) = fixture();
    world.send(
        connection,
        VERSION,
        1,
        &produce(-1, "t", &[0, 1].map(|partition| (partition, batch(Codec::None, &[1])))),
    );
    world.run();
    let (to, _) = world.service_calls.pop_front().expect("a question");
    world.answer(to, Answer::Routed(RoutedAnswer::Failed(ErrorCode::RequestTimedOut)));
    world.run();
    assert_eq!(outcomes(&mut world, connection), vec![(ErrorCode::NotEnoughReplicas, -1, vec![]); 2]);
}

#[test]
fn a_header_names_the_schema_in_place_of_the_value() {
    let (mut world, connection) = fixture();
    let mut batch = BatchBuilder::new(START_WALL, Codec::None);
    let guid = [1; 17];
    let headers = [(&b"__value_schema_id"[..], Some(&guid[..]))].into_iter();
    batch.append(START_WALL, &RecordFields { key: None, value: Some(&[0, 0, 0, 0, 1]), headers });
    world.send(connection, VERSION, 1, &produce(-1, "t", &[(0, batch.build().expect("a batch"))]));
    world.run();
    assert_eq!(answer(&mut world), ["01010101-0101-0101-0101-010101010101"]);
}
