//! The handshake of a connection, the order of its responses, and its timeouts.

use bytes::{BufMut, BytesMut};
use kafka_protocol::messages::{ApiVersionsResponse, HeartbeatRequest, api_versions_response::ApiVersion};
use kafka_protocol::protocol::Encodable;

use super::*;

const SECOND: Duration = Duration::from_secs(1);

fn at(seconds: u64) -> Instant {
    Instant::from_micros(seconds * 1_000_000)
}

fn answer(correlation_id: i32, body: &[u8]) -> Bytes {
    let mut frame = BytesMut::new();
    frame.put_i32(correlation_id);
    frame.put_slice(body);
    frame.freeze()
}

fn versions(code: i16, version: i16) -> Vec<u8> {
    let heartbeat = ApiVersion::default().with_api_key(ApiKey::Heartbeat as i16).with_max_version(0);
    let mut body = BytesMut::new();
    let response = ApiVersionsResponse::default().with_error_code(code).with_api_keys(vec![heartbeat]);
    response.encode(&mut body, version).expect("encode");
    body.to_vec()
}

fn ready() -> Connection {
    let mut connection = Connection::new(at(0), Arc::from("b:1"), text("c"), SECOND);
    connection.opened(at(0)).expect("open");
    assert!(matches!(connection.frame(at(0), answer(0, &versions(0, 3))), Ok(FrameOutcome::Ready)));
    connection
}

#[test]
fn a_request_times_out_only_when_its_response_stands_still() {
    let mut connection = ready();
    connection.send(at(0), RequestId(1), HeartbeatRequest::default().into(), 5 * SECOND, true).expect("sent");
    connection.receiving(at(4));
    let has_expired = |seconds| connection.expired(at(seconds), 99 * SECOND).is_some();
    assert_eq!((has_expired(8), has_expired(9), connection.silent_at(SECOND)), (false, true, at(5)));
}

#[test]
fn an_old_broker_gets_a_second_request_with_version_0() {
    let mut connection = Connection::new(at(0), Arc::from("b:1"), text("c"), SECOND);
    connection.opened(at(0)).expect("open");
    let again = connection.frame(at(0), answer(0, &versions(35, 0))).expect("understood");
    let FrameOutcome::Renegotiate(bytes) = again else { panic!("{again:?}") };
    assert_eq!(bytes[6..8], [0, 0], "version 0");
    assert!(matches!(connection.frame(at(0), answer(1, &versions(0, 0))), Ok(FrameOutcome::Ready)));
}

#[test]
fn a_response_out_of_order_is_an_error() {
    let mut connection = ready();
    for id in [10, 11] {
        let request = RequestKind::Heartbeat(HeartbeatRequest::default());
        connection.send(at(0), RequestId(id), request, SECOND, true).expect("send");
    }
    assert!(!connection.has_capacity(at(0), 2) && connection.has_capacity(at(0), 3));
    let first = connection.frame(at(0), answer(1, &[0, 27])).expect("in order");
    let FrameOutcome::Answer(RequestId(10), body) = first else { panic!("{first:?}") };
    assert!(matches!(*body, Ok(ResponseKind::Heartbeat(body)) if body.error_code == 27));
    assert!(connection.frame(at(0), answer(7, &[0, 0])).is_err(), "wrong correlation id");
}

#[test]
fn a_connection_without_a_response_expires() {
    let mut connection = Connection::new(at(0), Arc::from("b:1"), text("c"), SECOND);
    assert!(connection.expired(at(0), 9 * SECOND).is_none());
    assert!(connection.expired(at(1), 9 * SECOND).is_some(), "the time limit for the setup is a second");
    connection = ready();
    let request = RequestKind::Heartbeat(HeartbeatRequest::default());
    connection.send(at(2), RequestId(1), request, 3 * SECOND, true).expect("send");
    assert_eq!(connection.deadline(at(2), 9 * SECOND), at(5));
    assert!(connection.expired(at(4), 9 * SECOND).is_none() && connection.expired(at(5), 9 * SECOND).is_some());
    assert_eq!(connection.abandon(), [RequestId(1)]);
    assert_eq!(connection.expired(at(12), 9 * SECOND), Some("idle"));
}

#[test]
fn an_unsupported_api_is_an_error_of_the_request_only() {
    let mut connection = ready();
    let request = RequestKind::Fetch(Default::default());
    let error = connection.send(at(0), RequestId(1), request, SECOND, true).expect_err("not offered");
    assert_eq!(error, ClientError::UnsupportedVersion { api: "Fetch" });
    assert_eq!(connection.in_flight(), 0);
}
