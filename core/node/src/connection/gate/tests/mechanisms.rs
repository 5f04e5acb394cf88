//! Tests of the messages of PLAIN, SCRAM and OAUTHBEARER.

use std::collections::BTreeSet;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use millrace_types::SaslMechanism::{OAuthBearer, Plain, ScramSha256, ScramSha512};
use millrace_types::ScramMechanism::{Sha256, Sha512};

use super::FAILED;
use super::client::{Client, ITERATIONS, attribute, broker, prove, set_password};
use crate::front_state::FrontState;
use crate::login::PasswordCheck;

/// Logs in with alice's password and a right proof. In `last`, `HEADER` and `NONCE` stand for the right values.
fn scram(shared: &Arc<FrontState>, header: &str, first: &str, last: &str) -> Result<(), Option<i16>> {
    let mut client = Client::new(shared);
    client.shake_hands(ScramSha256);
    let challenge = client.token(&format!("{header}{first}"))?;
    let last = last.replace("HEADER", &STANDARD.encode(header)).replace("NONCE", attribute(&challenge, "r"));
    client.token(&prove(Sha256, "a", [first, &challenge, &last]).0).map(drop)
}

#[test]
fn the_variants_of_real_scram_clients_are_accepted() {
    let shared = broker(&[]);
    set_password(&shared, "é,=", Sha256, "a");
    for (header, first, last) in [
        ("y,,", "n=alice,r=x", "c=HEADER,r=NONCE"),
        ("n,a=alice,", "n=alice,r=x", "c=HEADER,r=NONCE"),
        ("n,,", "n=alice,r=x,ext=1", "c=HEADER,r=NONCE,more=2"),
        ("n,a=é=2C=3D,", "n=é=2C=3D,r=x", "c=HEADER,r=NONCE"),
        ("n,,", "n=alice,r=librdkafka", "c=HEADER,r=librdkafkaNONCE"),
    ] {
        assert_eq!(scram(&shared, header, first, last), Ok(()), "{header}{first} {last}");
    }
}

#[test]
fn an_unacceptable_first_scram_message_is_refused() {
    let shared = broker(&[]);
    let long = format!("n=alice,r={}", "x".repeat(9_000));
    for (header, first) in [
        ("p=tls-unique,,", "n=alice,r=x"),
        ("n,,", "m=must,n=alice,r=x"),
        ("n,,", "n=alice,r="),
        ("n,,", "n=alice,r=a b"),
        ("n,,", "n=al=ice,r=x"),
        ("n,,", "n=alice,r=x,tokenauth=true"),
        ("n,,", &long),
        ("", ""),
    ] {
        assert_eq!(scram(&shared, header, first, "c=HEADER,r=NONCE"), FAILED, "{header}{first}");
    }
}

#[test]
pub(super) fn all_of_the_last_scram_message_is_checked() {
    let shared = broker(&[]);
    for last in ["c=eSws,r=NONCE", "c=,r=NONCE", "c=HEADER,r=x", "c=HEADER,r=NONCEx", "r=NONCE,c=HEADER"] {
        assert_eq!(scram(&shared, "n,,", "n=alice,r=x", last), FAILED, "{last}");
    }
}

#[test]
pub(super) fn nobody_acts_as_another_user() {
    let shared = broker(&[]);
    assert_eq!(scram(&shared, "n,a=bob,", "n=alice,r=x", "c=HEADER,r=NONCE"), FAILED);
    for (authorization, is_own) in [("alice", true), ("bob", false)] {
        let token = format!("n,a={authorization},\u{1}host=h\u{1}auth=bearer alice;idp;kafka;9000;\u{1}\u{1}");
        for (mechanism, token) in [(Plain, format!("{authorization}\0alice\0a")), (OAuthBearer, token)] {
            let mut client = Client::new(&shared);
            client.shake_hands(mechanism);
            let _answer = client.token(&token);
            assert_eq!(client.core.is_authenticated(), is_own, "{mechanism} as {authorization}");
        }
    }
}

#[test]
pub(super) fn every_failure_has_the_same_answer() {
    let shared = broker(&[]);
    let mut answers = BTreeSet::new();
    for mechanism in [Plain, ScramSha256, ScramSha512, OAuthBearer] {
        for (user, password) in [("alice", "b"), ("nobody", "a"), ("alice", ""), ("", "a"), ("alice", "a\0a")] {
            let mut client = Client::new(&shared);
            assert_eq!(client.log_in(mechanism, user, password), FAILED, "{mechanism} {user}");
            answers.insert((format!("{:?}", client.answer), client.ms));
        }
    }
    assert_eq!(answers.len(), 1, "{answers:?}");
}

#[test]
pub(super) fn an_unknown_user_looks_like_a_known_one() {
    let brokers = [broker(&[]), broker(&[])];
    for shared in brokers.iter() {
        set_password(shared, "only512", Sha512, "c");
    }
    let mut salts = BTreeSet::new();
    for user in ["alice", "nobody", "nobody2", "only512"] {
        let [one, other] = brokers.each_ref().map(|shared| {
            let mut client = Client::new(shared);
            client.shake_hands(ScramSha256);
            client.token(&format!("n,,n={user},r=x")).expect("a challenge")
        });
        assert_eq!(attribute(&one, "s"), attribute(&other, "s"), "all brokers make up the same salt");
        assert_eq!(attribute(&one, "i"), ITERATIONS.to_string());
        let salt = STANDARD.decode(attribute(&one, "s")).unwrap();
        assert!(salt.len() == 26 && salt.iter().all(u8::is_ascii_alphanumeric), "{salt:?}");
        assert!(salts.insert(salt), "{user} has the salt of another name");
    }
    assert_eq!(Client::new(&brokers[0]).log_in(ScramSha256, "only512", "c"), FAILED);
}

#[test]
fn a_clear_password_may_be_that_of_either_credential() {
    let shared = broker(&[]);
    set_password(&shared, "alice", Sha512, "new");
    set_password(&shared, "only512", Sha512, "c");
    let is_right = |user, password: &str| PasswordCheck::new(&shared.directory.image(), user, password.into()).run();
    assert!(is_right("alice", "a") && is_right("alice", "new") && is_right("only512", "c"));
    assert!(!is_right("alice", "c") && !is_right("only512", "") && !is_right("nobody", ""));
}

#[test]
pub(super) fn nobody_logs_in_as_anonymous() {
    let shared = broker(&[]);
    set_password(&shared, "ANONYMOUS", Sha256, "x");
    for (mechanism, secret) in [
        (Plain, "x"),
        (ScramSha256, "x"),
        (OAuthBearer, "ANONYMOUS;idp;kafka;9000;"),
        (OAuthBearer, ";idp;kafka;9000;"),
    ] {
        assert_eq!(Client::new(&shared).log_in(mechanism, "ANONYMOUS", secret), FAILED, "{mechanism} {secret}");
    }
}

#[test]
pub(super) fn every_claim_of_a_token_is_checked() {
    let shared = broker(&[]);
    for token in ["carol;idp;kafka;-29999;", "carol;idp;kafka;90000;30000"] {
        let mut client = Client::new(&shared);
        assert_eq!(client.log_in(OAuthBearer, "", token), Ok(()), "{token} is within the skew");
        assert!(client.is_served());
    }
    for (token, reason) in [
        ("carol;other;kafka;9000;", "another issuer"),
        ("carol;idp;web;9000;", "another audience"),
        ("carol;idp;kafka;;", "no expiry"),
        ("carol;idp;kafka;-30000;", "has expired"),
        ("carol;idp;kafka;90000;30001", "not valid yet"),
        ("signed by another", "forged"),
    ] {
        let mut client = Client::new(&shared);
        assert_eq!(client.log_in(OAuthBearer, "", token), FAILED, "{token}");
        assert!(client.reason().contains(reason), "{token}: {}", client.reason());
    }
}

#[test]
fn a_refused_token_is_not_followed_by_a_second_attempt() {
    let mut client = Client::new(&broker(&[]));
    client.shake_hands(OAuthBearer);
    assert!(client.token(&super::client::bearer("forged")).unwrap().contains("invalid_token"));
    assert_eq!(client.token(&super::client::bearer("carol;idp;kafka;9000;")), Err(Some(58)));
}
