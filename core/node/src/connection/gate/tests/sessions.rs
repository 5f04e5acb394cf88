//! Tests of the end of sessions, and of re-authentication.

use kafka_protocol::messages::{DescribeClusterRequest, FetchRequest, MetadataRequest, SaslHandshakeRequest};
use millrace_metadata::security::SecurityChange;
use millrace_types::SaslMechanism::{OAuthBearer, Plain, ScramSha256, ScramSha512};
use millrace_types::ScramMechanism::{Sha256, Sha512};

use super::FAILED;
use super::client::{Client, attribute, broker, change, frame, handshake, prove, set_password};
use crate::login::LoginResult::{Accepted, Renewed, SessionEnded};
use crate::testing::fetch;

const LIMIT: &[(&str, &str)] = &[("connections.max.reauth.ms", "400")];

#[test]
fn requests_have_the_permissions_of_the_user() {
    let shared = broker(&[("authorizer.class.name", "standard"), ("super.users", "User:alice")]);
    let request = DescribeClusterRequest::default().with_include_cluster_authorized_operations(true);
    for (user, password, is_allowed) in [("alice", "a", true), ("bob", "b", false)] {
        let mut client = Client::new(&shared);
        assert_eq!(client.log_in(ScramSha512, user, password), Ok(()));
        assert_eq!(client.call(0, &request).unwrap().cluster_authorized_operations != 0, is_allowed, "{user}");
    }
}

#[test]
pub(super) fn the_lifetime_is_the_shorter_of_token_and_limit() {
    for (config, mechanism, secret, lifetime) in [
        (&[][..], Plain, "a", 0),
        (LIMIT, ScramSha256, "a", 400),
        (&[], OAuthBearer, "alice;idp;kafka;9000;", 9_000),
        (LIMIT, OAuthBearer, "alice;idp;kafka;9000;", 400),
        (LIMIT, OAuthBearer, "alice;idp;kafka;300;", 300),
        (&[], OAuthBearer, "alice;idp;kafka;-10000;", 20_000),
        (&[], OAuthBearer, "alice;idp;kafka;9223372036854775807;", 315_360_000_000),
    ] {
        let mut client = Client::new(&broker(config));
        assert_eq!(client.log_in(mechanism, "alice", secret), Ok(()));
        assert_eq!(client.answer.session_lifetime_ms, lifetime, "{mechanism} {secret}");
    }
}

#[test]
pub(super) fn an_expired_session_serves_only_a_new_login() {
    for version in [None, Some(0), Some(2)] {
        let mut client = Client::new(&broker(LIMIT));
        client.version = version;
        assert_eq!(client.log_in(ScramSha256, "alice", "a"), Ok(()));
        client.advance(5_000);
        assert_eq!(client.log_in(ScramSha256, "alice", "a"), Ok(()), "an idle client logs in before its next request");
        client.advance(399);
        assert!(client.is_served());
        client.advance(1);
        assert!(!client.is_served());
        assert_eq!(client.results, [Accepted, Renewed, SessionEnded]);
    }
}

#[test]
fn earlier_requests_are_answered_before_a_new_login_or_the_close() {
    let waiting = || {
        let mut client = Client::new(&broker(LIMIT));
        assert_eq!(client.log_in(Plain, "alice", "a"), Ok(()));
        client.send(frame(12, &fetch("t", &[(0, 0)])));
        // The fetch asks for 500 ms, but waits only until the session expires.
        client.advance(350);
        client
    };
    let mut renewing = waiting();
    let mut expired = waiting();
    renewing.send(frame(1, &handshake("PLAIN")));
    assert!(!renewing.core.wants_frames(), "nothing is read past the handshake");
    expired.send(frame(1, &MetadataRequest::default()));
    for client in [&mut renewing, &mut expired] {
        assert!(client.received.is_empty() && client.closed.is_none());
        client.advance(50);
        assert_eq!(client.receive::<FetchRequest>(12).unwrap().responses.len(), 1);
    }
    assert!(expired.received.is_empty() && expired.closed.is_some());
    assert_eq!(renewing.receive::<SaslHandshakeRequest>(1).unwrap().error_code, 0);
    assert_eq!(renewing.token("\0alice\0a").as_deref(), Ok(""));
    assert!(renewing.is_served());
}

#[test]
pub(super) fn user_and_mechanism_stay_the_same() {
    let shared = broker(LIMIT);
    for (mechanism, user, password) in [(Plain, "bob", "b"), (ScramSha256, "alice", "a"), (Plain, "alice", "wrong")] {
        let mut client = Client::new(&shared);
        assert_eq!(client.log_in(Plain, "alice", "a"), Ok(()));
        assert_eq!(client.log_in(mechanism, user, password), FAILED, "{mechanism} {user}");
        assert!(!client.is_served());
        assert_eq!(client.audits[0].principal.name(), "alice");
    }
}

/// Sends alice's first SCRAM message, and returns her last one.
fn prepare_proof(client: &mut Client) -> String {
    client.shake_hands(ScramSha256);
    let challenge = client.token("n,,n=alice,r=x").unwrap();
    prove(Sha256, "a", ["n=alice,r=x", &challenge, &format!("c=biws,r={}", attribute(&challenge, "r"))]).0
}

#[test]
pub(super) fn a_recorded_login_does_not_extend_a_session() {
    let mut client = Client::new(&broker(LIMIT));
    let recorded = prepare_proof(&mut client);
    assert!(client.token(&recorded).is_ok());
    prepare_proof(&mut client);
    assert_eq!(client.token(&recorded), Err(Some(58)));
}

#[test]
pub(super) fn a_session_ends_with_its_credential() {
    let shared = broker(&[]);
    let logins = [(Plain, "alice", "a"), (ScramSha256, "alice", "a"), (ScramSha512, "alice", "a"), (Plain, "bob", "b")];
    let mut clients = logins.map(|(mechanism, user, password)| {
        let mut client = Client::new(&shared);
        assert_eq!(client.log_in(mechanism, user, password), Ok(()));
        client
    });
    set_password(&shared, "alice", Sha256, "new");
    assert_eq!(clients.each_mut().map(Client::is_served), [false, false, true, true]);
    change(&shared, SecurityChange::RemoveCredentials(vec![("alice".to_owned(), Sha512)]));
    assert_eq!(clients.each_mut().map(Client::is_served), [false, false, false, true]);
    assert!(clients[2].reason().contains("changed or removed"));
}

#[test]
fn a_password_that_changes_during_the_login_is_refused() {
    let shared = broker(&[]);
    let mut client = Client::new(&shared);
    let proof = prepare_proof(&mut client);
    set_password(&shared, "alice", Sha256, "new");
    assert_eq!(client.token(&proof), Err(Some(58)));
    assert!(!client.core.is_authenticated());
}

#[test]
fn a_waiting_fetch_ends_with_its_password() {
    let shared = broker(&[]);
    let mut client = Client::new(&shared);
    assert_eq!(client.log_in(ScramSha256, "alice", "a"), Ok(()));
    client.send(frame(12, &fetch("t", &[(0, 0)])));
    set_password(&shared, "alice", Sha256, "new");
    client.advance(500);
    assert!(client.received.is_empty() && client.closed.is_some() && client.reason().contains("changed or removed"));
}
