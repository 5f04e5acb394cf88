//! Tests of injected errors, delays and disconnects.

use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kafka_protocol::messages::{ApiKey, FetchRequest, ProduceRequest, ResponseKind};
use kafka_protocol::protocol::Encodable;
use millrace_protocol::lengths::sample;
use millrace_types::{ErrorCode, TopicId};

use crate::api::APIS;
use crate::fault::{Action, Fault, FaultError, Faults, TOPIC_APIS};
use crate::testing::{World, batch, fetch, produce};

const CODE: ErrorCode = ErrorCode::PolicyViolation;
const ERROR: Action = Action::Error(CODE);

fn fixture() -> (World, Faults, TopicId) {
    let mut world = World::new(1);
    let faults = Faults::default();
    world.shared.faults.set(faults.clone()).unwrap();
    let id = world.topic("topic", 1, &[]);
    (world, faults, id)
}

fn of_topic(api: ApiKey, action: Action) -> Fault {
    Fault { topic: Some("topic".to_owned()), ..Fault::once(api, action) }
}

fn write() -> ProduceRequest {
    produce(-1, "topic", &[(0, batch(&["x"]))])
}

fn read(id: TopicId) -> FetchRequest {
    let mut request = fetch("topic", &[(0, 0)]).with_max_wait_ms(0);
    request.topics[0].topic_id = id.0;
    request
}

/// Returns a request with one element in each array, and `topic` in each string.
fn body(key: ApiKey, version: i16, id: TopicId) -> Bytes {
    // The generator takes this byte modulo 4 for an array's length, and modulo 3 for a string. Missing bytes are 0.
    const ONE: u8 = 245;
    let with_id = |before: usize| [&[ONE; 32][..before], &id.0.as_bytes()[..], &[ONE][..]].concat();
    let bits = match (key, version) {
        (ApiKey::Fetch, _) => {
            let mut body = BytesMut::new();
            read(id).encode(&mut body, version).unwrap();
            return body.freeze();
        }
        (ApiKey::OffsetCommit, 1) => {
            return [&b"\0\x01g\0\0\0\0\0\0\0\0\0\x01\0\x05topic\0\0\0\x01"[..], &[0; 22][..]].concat().into();
        }
        (ApiKey::Produce, 13) | (ApiKey::OffsetCommit, 10) => with_id(8),
        (ApiKey::TxnOffsetCommit, 6) => with_id(19),
        (ApiKey::Metadata, 10..) => [&[ONE][..], &[0; 16][..], &[ONE][..]].concat(),
        (ApiKey::FindCoordinator, 4..) => vec![0, ONE, ONE],
        (ApiKey::FindCoordinator, _) => vec![ONE],
        (ApiKey::DescribeConfigs | ApiKey::AlterConfigs | ApiKey::IncrementalAlterConfigs, _) => vec![ONE, 2, ONE],
        (ApiKey::DeleteTopics | ApiKey::DescribeTopicPartitions | ApiKey::ShareFetch, _) => vec![ONE, ONE],
        (ApiKey::AlterUserScramCredentials, _) => vec![ONE, ONE, 1],
        _ => vec![ONE; 200],
    };
    sample::request(key as i16, version, &bits).unwrap()
}

/// Sends a request, and returns its decoded response as text.
fn exchange(world: &mut World, key: ApiKey, version: i16, body: &[u8]) -> Result<String, String> {
    let client = world.connect();
    let mut frame = BytesMut::new();
    for field in [key as i16, version, 0, 7, -1] {
        frame.put_i16(field);
    }
    frame.put_bytes(0, usize::from(key.request_header_version(version) >= 2));
    frame.put_slice(body);
    world.frame(client, frame.freeze());
    let (_, mut body) =
        world.receive_bytes(client).ok_or_else(|| format!("no response: {:?}", world.closed(client)))?;
    body.advance(usize::from(key != ApiKey::ApiVersions && key.response_header_version(version) >= 1));
    // The codec lacks version 1 of OffsetCommit, whose response equals that of version 2.
    let known = if (key, version) == (ApiKey::OffsetCommit, 1) { 2 } else { version };
    let response = ResponseKind::decode(key, &mut body, known).map_err(|error| error.to_string())?;
    if body.is_empty() { Ok(format!("{response:?}")) } else { Err("bytes follow the response".to_owned()) }
}

#[test]
fn every_version_of_every_api_responds_with_the_injected_error() {
    let (mut world, faults, id) = fixture();
    let mut wrong = Vec::new();
    for (key, version) in APIS.iter().flat_map(|api| (api.min..=api.max).map(move |version| (api.key, version))) {
        let code = match (key, version) {
            // These versions of Produce always get UNSUPPORTED_VERSION, and a fault for a login is refused.
            (ApiKey::Produce, ..=2) | (ApiKey::SaslHandshake | ApiKey::SaslAuthenticate, _) => continue,
            // These versions have no error code, and refuse with an empty list.
            (ApiKey::DescribeLogDirs, ..=2) => 0,
            _ => CODE.code(),
        };
        // The host of these tests has no group coordinator, and only brokers send the batched version.
        let is_left_out = matches!(
            (key, version),
            (ApiKey::OffsetFetch | ApiKey::OffsetDelete | ApiKey::ShareFetch | ApiKey::ShareAcknowledge, _)
                | (ApiKey::AddPartitionsToTxn, 4..)
        );
        let by_topic = (TOPIC_APIS.contains(&key) && !is_left_out).then(|| of_topic(key, ERROR));
        for fault in by_topic.into_iter().chain([Fault::once(key, ERROR)]) {
            faults.clear();
            faults.add(fault.clone()).unwrap();
            let response = exchange(&mut world, key, version, &body(key, version, id));
            if !response.as_ref().is_ok_and(|text| text.contains(&format!("error_code: {code},"))) {
                wrong.push(format!("{key:?} {version} {:?}: {response:?}", fault.topic));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
    assert!(world.commands.is_empty() && world.take_log().is_empty(), "a refused request changes nothing");
}

#[test]
fn an_error_by_topic_spares_other_topics_and_writes_nothing() {
    for version in [9, 13] {
        let (mut world, faults, id) = fixture();
        let mut both = write();
        let mut other = produce(-1, "other", &[(0, batch(&["x"]))]);
        both.topic_data[0].topic_id = id.0;
        other.topic_data[0].topic_id = world.topic("other", 1, &[]).0;
        both.topic_data.extend(other.topic_data.clone());
        faults.add(of_topic(ApiKey::Produce, ERROR)).unwrap();
        let client = world.connect();
        let mut results = |request: &ProduceRequest| -> Vec<(i16, i64)> {
            let topics = world.request(client, version, request).responses;
            topics
                .iter()
                .flat_map(|one| &one.partition_responses)
                .map(|one| (one.error_code, one.base_offset))
                .collect()
        };
        assert_eq!(results(&other), [(0, 0)]);
        assert_eq!(results(&both), [(CODE.code(), -1), (0, 1)]);
        assert_eq!(results(&both), [(0, 0), (0, 2)]);
    }
}

#[test]
fn an_error_reaches_an_idle_topic_of_a_fetch_session() {
    let (mut world, faults, id) = fixture();
    let client = world.connect();
    let session = world.request(client, 13, &read(id).with_session_epoch(0)).session_id;
    let next = |epoch| read(id).with_topics(Vec::new()).with_session_id(session).with_session_epoch(epoch);
    faults.add(of_topic(ApiKey::Fetch, ERROR)).unwrap();
    assert_eq!(world.request(client, 13, &next(1)).responses[0].partitions[0].error_code, CODE.code());
    assert_eq!(world.request(client, 13, &next(2)).error_code, 0);
}

#[test]
fn a_delay_keeps_the_order_of_its_connection_and_spares_others() {
    let (mut world, faults, _) = fixture();
    let slow = world.connect();
    let other = world.connect();
    faults.add(Fault::once(ApiKey::Produce, Action::Delay(Duration::from_millis(500)))).unwrap();
    world.send(slow, 9, 1, &write());
    world.send(slow, 9, 2, &write());
    world.request(other, 9, &write());
    world.advance(499);
    assert!(world.receive_bytes(slow).is_none());
    world.advance(1);
    for number in [1, 2] {
        let (correlation, response) = world.receive::<ProduceRequest>(slow, 9).unwrap();
        assert_eq!(
            (correlation, response.responses[0].partition_responses[0].base_offset),
            (number, i64::from(number))
        );
    }
}

#[test]
fn only_a_disconnect_after_the_request_leaves_its_record() {
    for (action, written) in [(Action::DisconnectBefore, 0), (Action::DisconnectAfter, 1)] {
        let (mut world, faults, _) = fixture();
        let first = world.connect();
        let second = world.connect();
        let fault = Fault::once(ApiKey::Produce, action);
        faults.add(Fault { client: Some("another".to_owned()), ..fault.clone() }).unwrap();
        faults.add(Fault { broker: Some(2), ..fault.clone() }).unwrap();
        faults.add(Fault { client: Some("test".to_owned()), broker: Some(1), ..fault }).unwrap();
        world.send(first, 9, 1, &write());
        assert!(world.closed(first).is_some() && world.receive_bytes(first).is_none());
        assert_eq!(world.request(second, 9, &write()).responses[0].partition_responses[0].base_offset, written);
        assert_eq!(faults.list().iter().map(|one| one.hits).collect::<Vec<_>>(), [0, 0, 1]);
    }
}

#[test]
fn a_full_list_forgets_only_used_up_faults() {
    let faults = Faults::default();
    let fault = Fault::once(ApiKey::Produce, ERROR);
    assert_eq!((0..2_000).find_map(|_| faults.add(fault.clone()).err()), Some(FaultError::Full));
    faults.hit(|_| true).unwrap();
    faults.add(fault).unwrap();
    assert!(!faults.remove(1) && faults.remove(2));
}
