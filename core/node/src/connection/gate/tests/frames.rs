//! Tests of the framings, and of the frames that are in order before, during and after a login.

use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::messages::{ApiKey, ApiVersionsRequest, MetadataRequest, SaslAuthenticateRequest};
use millrace_metadata::{Change, Entry, Image, apply};
use millrace_protocol::lengths::sample;
use millrace_types::SaslMechanism::{self, OAuthBearer, Plain, ScramSha256};

use super::client::{Client, authenticate, broker, frame, handshake};
use crate::api::APIS;
use crate::connection::ConnectionEvent;
use crate::login::{LoginDecision, LoginResult};
use crate::testing::World;

#[test]
fn every_mechanism_works_in_every_framing() {
    let shared = broker(&[]);
    for version in [None, Some(0), Some(1), Some(2)] {
        for mechanism in SaslMechanism::EVERY.iter().copied() {
            let mut client = Client::new(&shared);
            client.version = version;
            assert!(!client.core.is_authenticated());
            let secret = if mechanism == OAuthBearer { "alice;idp;kafka;9000;" } else { "a" };
            assert_eq!(client.log_in(mechanism, "alice", secret), Ok(()), "{mechanism} {version:?}");
            assert!(client.core.is_authenticated() && client.is_served());
            assert_eq!((&client.results[..], client.audits.len()), (&[LoginResult::Accepted][..], 0));

            let mut client = Client::new(&shared);
            client.version = version;
            assert_eq!(client.log_in(mechanism, "alice", "wrong"), Err(version.map(|_| 58)), "{mechanism}");
            assert!(client.closed.is_some() && !client.core.is_authenticated());
            assert_eq!((&client.results[..], client.audits.len()), (&[LoginResult::Refused][..], 1));
        }
    }
}

#[test]
pub(super) fn no_other_request_is_answered_before_the_login() {
    let shared = broker(&[]);
    for api in APIS.iter().filter(|api| ![ApiKey::ApiVersions, ApiKey::SaslHandshake].contains(&api.key)) {
        let key = api.key as i16;
        let version = api.max;
        let tags: &[u8] = if api.key.request_header_version(version) >= 2 { &[0] } else { &[] };
        let body = sample::request(key, version, &[]).expect("a layout");
        let request = [&key.to_be_bytes()[..], &version.to_be_bytes(), b"\0\0\0\x07\xff\xff", tags, &body].concat();
        let mut client = Client::new(&shared);
        client.send(request.into());
        client.settle();
        assert!(client.received.is_empty() && client.closed.is_some(), "{:?}", api.key);
        assert_eq!(client.audits[0].request, format!("{:?}", api.key));
    }
}

#[test]
fn api_versions_is_answered_a_few_times_before_the_login() {
    let shared = broker(&[]);
    let mut client = Client::new(&shared);
    client.send(Bytes::from_static(b"\x00\x12\x00\x63\x00\x00\x00\x07\xff\xff\x00whatever"));
    assert_eq!(client.receive::<ApiVersionsRequest>(0).unwrap().error_code, 35);
    let versions = client.call(0, &ApiVersionsRequest::default()).unwrap().api_keys;
    let max = |key| versions.iter().find(|api| api.api_key == key).map(|api| api.max_version);
    assert_eq!((max(17), max(36)), (Some(1), Some(2)));
    assert_eq!(client.log_in(Plain, "alice", "a"), Ok(()));
    assert!((0..20).all(|_| client.call(0, &ApiVersionsRequest::default()).is_some()), "a user has no limit");

    let mut unauthenticated_client = Client::new(&shared);
    assert_eq!(
        (0..20).take_while(|_| unauthenticated_client.call(0, &ApiVersionsRequest::default()).is_some()).count(),
        8
    );
    assert!(unauthenticated_client.closed.is_some());
}

#[test]
fn an_unknown_mechanism_is_answered_with_the_enabled_ones() {
    let shared = broker(&[("listener.name.plaintext.sasl.enabled.mechanisms", "SCRAM-SHA-512")]);
    for name in ["GSSAPI", "PLAIN", "scram-sha-512", ""] {
        let mut client = Client::new(&shared);
        let response = client.call(1, &handshake(name)).unwrap();
        assert_eq!((response.error_code, response.mechanisms), (33, vec!["SCRAM-SHA-512".into()]), "{name}");
        assert!(client.closed.is_some());
    }
}

#[test]
fn a_request_in_place_of_a_token_ends_the_login() {
    let shared = broker(&[]);
    let begun = || {
        let mut client = Client::new(&shared);
        client.shake_hands(ScramSha256);
        client
    };
    let mut clients = [begun(), begun(), begun()];
    assert_eq!(clients[0].call(1, &handshake("PLAIN")).unwrap().error_code, 34);
    assert_eq!(clients[1].call(0, &ApiVersionsRequest::default()).unwrap().error_code, 34);
    assert_eq!(clients[2].call(1, &MetadataRequest::default()), None);
    assert!(clients.iter().all(|client| client.closed.is_some()));
}

#[test]
fn sasl_requests_outside_a_login_are_answered_with_illegal_state() {
    let mut world = World::new(1);
    let connection = world.connect();
    assert!(world.connection(connection).is_authenticated());
    assert_eq!(world.request(connection, 1, &handshake("PLAIN")).error_code, 34);
    assert_eq!(world.request(connection, 2, &authenticate("\0alice\0a")).error_code, 34);
    assert_eq!(world.closed(connection), None);

    let mut client = Client::new(&broker(&[]));
    assert_eq!(client.log_in(Plain, "alice", "a"), Ok(()));
    assert_eq!(client.call(1, &handshake("PLAIN")).unwrap().error_code, 34, "the session does not expire");
    assert_eq!(client.token("\0bob\0b"), Err(Some(34)));
    assert!(client.is_served());
}

#[test]
fn a_failure_is_answered_after_the_delay_and_no_frame_is_taken_meanwhile() {
    let mut client = Client::new(&broker(&[("connection.failed.authentication.delay.ms", "300")]));
    client.shake_hands(Plain);
    client.send(frame(1, &authenticate("\0alice\0hunter2")));
    assert!(!client.core.wants_frames() && !client.core.is_idle(), "the password is being checked");
    assert!(!format!("{:?} {:?}", client.job, client.core).contains("hunter2"));
    client.advance(40);
    let decision = client.job.take().unwrap().run();
    client.step(ConnectionEvent::Verified(decision));
    client.advance(259);
    assert!(client.received.is_empty() && client.closed.is_none() && !client.core.wants_frames());
    client.advance(1);
    assert_eq!(client.receive::<SaslAuthenticateRequest>(1).unwrap().error_code, 58);
    assert!(client.closed.is_some());
    let audit = format!("{:?}", client.audits);
    assert!(
        ["alice", "10.0.0.1", "test", "PLAIN", "wrong password"].iter().all(|part| audit.contains(part)),
        "{audit}"
    );
    assert!(!audit.contains("hunter2"));
}

#[test]
fn a_cluster_that_cannot_store_users_names_the_remedy() {
    let shared = World::with_config(1, &[("initial.users.file", "users.json")]).shared;
    let mut image = Image::new(shared.directory.image().local().clone());
    let genesis = Change::Genesis { cluster_id: "c".to_owned(), acceptors: Vec::new(), level: 0 };
    apply(&mut image, &Entry::new(vec![genesis])).unwrap();
    shared.directory.publish_image(Arc::new(image));
    let mut client = Client::new(&shared);
    assert_eq!(client.log_in(Plain, "alice", "a"), Err(None));
    assert!(client.closed.unwrap().contains("millrace cluster finalize"));
}

#[test]
fn only_the_start_of_a_long_client_id_is_kept() {
    let mut client = Client::new(&broker(&[]));
    client.send([&b"\0\x11\0\x01\0\0\0\x07\x7f\xff"[..], &[0xff; 32_767], b"\0\x06GSSAPI"].concat().into());
    assert_eq!(client.audits[0].client_id.chars().count(), 256);
}

#[test]
pub(super) fn a_broker_that_cannot_decide_closes_without_an_answer() {
    let shared = broker(&[]);
    let mut busy = Client::new(&shared);
    busy.shake_hands(Plain);
    busy.send(frame(1, &authenticate("\0alice\0a")));
    busy.step(ConnectionEvent::Verified(LoginDecision::Undecided("busy")));
    let mut without_key = Client::new(&shared);
    assert_eq!(without_key.log_in(OAuthBearer, "", "new-key"), Err(None));

    let local = shared.directory.image().local().clone();
    shared.directory.publish_image(Arc::new(Image::new(local)));
    let mut without_metadata = Client::new(&shared);
    assert_eq!(without_metadata.log_in(ScramSha256, "alice", "a"), Err(None));
    let mut without_users = Client::new(&World::with_config(1, &[("initial.users.file", "users.json")]).shared);
    assert_eq!(without_users.log_in(Plain, "alice", "a"), Err(None));

    for client in [busy, without_key, without_metadata, without_users] {
        assert!(client.closed.is_some() && client.received.is_empty() && client.audits.is_empty());
        assert_eq!(client.results, [LoginResult::Undecided]);
    }
}
