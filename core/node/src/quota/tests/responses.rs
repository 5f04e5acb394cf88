//! Checks the place of `throttle_time_ms` against the codec, for every version of every API.

use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::messages::produce_response::NodeEndpoint;
use kafka_protocol::messages::{ApiKey, ProduceResponse, ResponseKind};
use millrace_protocol::lengths::sample;
use millrace_replica::{ConnectionId, Core};
use millrace_types::ErrorCode;

use crate::api::APIS;
use crate::call::Answer;
use crate::connection::{Connection, ConnectionEffect, ConnectionEvent, Origin};
use crate::quota::stamp::stamp;
use crate::testing::{LISTENER, World, at_ms};
use crate::wire::{self, Frame};

/// The served versions whose responses do not have the field, as the codec documents them.
const WITHOUT: &str = "Produce 0, ListOffsets 1, Metadata 0 1 2, OffsetCommit 1 2, OffsetFetch 1 2, FindCoordinator 0, \
    JoinGroup 0 1, Heartbeat 0, LeaveGroup 0, SyncGroup 0, DescribeGroups 0, ListGroups 0, SaslHandshake 0 1, \
    ApiVersions 0, WriteTxnMarkers 1 2, SaslAuthenticate 0 1 2, DescribeQuorum 0 1 2";

/// Returns the broker's response to a request whose fields are made from `bits`. Calls to other cores fail.
fn response(world: &World, key: ApiKey, version: i16, bits: &[u8]) -> Option<Frame> {
    let mut frame = BytesMut::new();
    for field in [key as i16, version, 0, 7, -1] {
        frame.put_i16(field);
    }
    frame.put_bytes(0, usize::from(key.request_header_version(version) >= 2));
    match (key, version) {
        // These versions have no layout. The bytes are acks=1, a timeout, and no topic.
        (ApiKey::Produce, ..=2) => frame.put_slice(&[0, 1, 0, 0, 0, 0, 0, 0, 0, 0]),
        _ => frame.put_slice(&sample::request(key as i16, version, bits)?),
    }
    let origin = Origin::plaintext(LISTENER.into(), "127.0.0.1".into());
    let mut connection = Connection::new(ConnectionId(1), origin, Arc::clone(&world.shared));
    let mut events = vec![ConnectionEvent::Frame(frame.freeze())];
    let mut effects = Vec::new();
    while let Some(event) = events.pop() {
        let now = if matches!(event, ConnectionEvent::Timer) { at_ms(u32::MAX.into()) } else { at_ms(0) };
        connection.step(now, event, &mut effects);
        for effect in effects.drain(..) {
            match effect {
                ConnectionEffect::Send(frame) => return Some(frame),
                ConnectionEffect::Call { token, .. } => {
                    events.push(ConnectionEvent::Answer { token, answer: Answer::Gone(ErrorCode::NotCoordinator) });
                }
                ConnectionEffect::Timer(_) => events.insert(0, ConnectionEvent::Timer),
                _ => {}
            }
        }
    }
    None
}

/// Returns the decoded body as text, or `None` for a version that the codec does not have.
fn decoded(key: ApiKey, version: i16, frame: &Frame) -> Option<String> {
    let mut body = frame.to_bytes().slice(frame.chunks()[0].len()..);
    (key.valid_versions().min..=key.valid_versions().max)
        .contains(&version)
        .then(|| format!("{:?}", ResponseKind::decode(key, &mut body, version).unwrap()))
}

/// Stamps a response, checks that no other field changes, and returns whether the response has the field.
fn check(key: ApiKey, version: i16, plain: &Frame) -> bool {
    let mut stamped = plain.clone();
    stamp(key, version, &mut stamped, 0x0102_0304);
    assert_eq!((stamped.len(), &stamped.chunks()[0]), (plain.len(), &plain.chunks()[0]));
    let has_field = stamped.to_bytes() != plain.to_bytes();
    let expected =
        || decoded(key, version, plain).map(|text| text.replace("throttle_time_ms: 0", "throttle_time_ms: 16909060"));
    assert!(!has_field || decoded(key, version, &stamped) == expected(), "{key:?} {version}");
    has_field
}

#[test]
fn every_response_that_has_the_field_gets_the_wait() {
    let world = World::new(1);
    for api in APIS {
        let listed = WITHOUT.split(", ").find_map(|entry| entry.strip_prefix(&format!("{:?} ", api.key)));
        for version in api.min..=api.max {
            let bits: [&[u8]; 4] = [&[], &[1; 64], &[2; 64], &[255; 64]];
            let responses: Vec<Frame> =
                bits.iter().filter_map(|bits| response(&world, api.key, version, bits)).collect();
            let lacks_field = listed.is_some_and(|versions| versions.split(' ').any(|it| it == version.to_string()));
            assert!(lacks_field || !responses.is_empty(), "{:?} {version} was not answered", api.key);
            for plain in responses {
                assert_eq!(check(api.key, version, &plain), !lacks_field, "{:?} {version}", api.key);
            }
        }
    }
}

#[test]
fn the_field_is_found_before_tagged_fields_and_across_chunks() {
    let redirect = ProduceResponse::default().with_node_endpoints(vec![NodeEndpoint::default()]);
    let frame = wire::respond(ApiKey::Produce, 10, 1, wire::encode_body(&redirect, 10).unwrap()).unwrap();
    assert!(check(ApiKey::Produce, 10, &frame));
    let mut body = Frame::new();
    for byte in [0; 6].iter() {
        body.push(Bytes::copy_from_slice(&[*byte]));
    }
    assert!(check(ApiKey::Heartbeat, 1, &wire::respond(ApiKey::Heartbeat, 1, 1, body.clone()).unwrap()));
    assert!(!check(ApiKey::ApiVersions, 99, &wire::respond(ApiKey::ApiVersions, 99, 1, body).unwrap()));
}
