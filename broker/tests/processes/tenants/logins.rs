//! Groups of tokens, ACLs without effect, console sessions, audited logins, and checks after a wait.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::{
    FindCoordinatorRequest, GroupId, JoinGroupRequest, MetadataRequest, SaslAuthenticateRequest, SaslHandshakeRequest,
};
use ring::signature::{Ed25519KeyPair, KeyPair};
use serde_json::{Value, json};
use tempfile::{TempDir, tempdir};

use super::rig::{PASSWORD, Teams};
use crate::admin_login::{Http, coordinator, root, settings};
use crate::common::cluster::{Cluster, SharedTopic};
use crate::common::{commit, text, until};

fn key() -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[7; 32]).expect("a key")
}

/// The settings of a broker that takes the tokens of [`bearer`].
fn token_settings(folder: &TempDir) -> [String; 4] {
    let jwk = json!({"kty": "OKP", "crv": "Ed25519", "kid": "k", "x": URL_SAFE_NO_PAD.encode(key().public_key())});
    let jwks = folder.path().join("jwks.json");
    std::fs::write(&jwks, json!({"keys": [jwk]}).to_string()).expect("written");
    [
        format!("sasl.oauthbearer.jwks.endpoint.url={}", jwks.display()),
        "sasl.oauthbearer.expected.issuer=idp".to_owned(),
        "sasl.oauthbearer.expected.audience=kafka".to_owned(),
        "sasl.enabled.mechanisms=PLAIN,OAUTHBEARER".to_owned(),
    ]
}

fn bearer(groups: &Value) -> String {
    let claims = json!({"sub": "ann", "iss": "idp", "aud": "kafka", "exp": 9_000_000_000_u64, "groups": groups});
    let parts = [json!({"alg": "EdDSA", "kid": "k"}), claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string()));
    let signed = parts.join(".");
    format!("Bearer {signed}.{}", URL_SAFE_NO_PAD.encode(key().sign(signed.as_bytes())))
}

#[test]
fn the_groups_of_a_token_allow_and_deny() {
    let folder = tempdir().expect("a folder");
    let teams = Teams::start(&token_settings(&folder).each_ref().map(String::as_str));
    teams.topic("admin", "pay", 1, &[]);
    for whom in ["staff --host 127.0.0.0/8", "contractors --deny", "remote --host 10.0.0.0/8", "x --deny --host ::/0"] {
        let (code, said) = teams.cli("admin", &format!("acl add --operation all --topic pay --principal Group:{whom}"));
        assert!(code == 0 && !said.contains("warning"), "{said}");
    }
    // One connection logs in again with each token, so no earlier decision may stay.
    let mut client = teams.broker.connect();
    for (groups, is_allowed) in [
        (json!(["staff"]), true),
        (json!(["staff", "contractors"]), false),
        (json!(["x", "staff"]), true),
        (json!(["remote"]), false),
        (json!(["staff", {"name": "unreadable"}]), false),
    ] {
        let bearer = bearer(&groups);
        let status = Http::to(&teams.broker).with("Authorization", &bearer).get("topics/pay/records").status;
        assert_eq!(status, if is_allowed { 200 } else { 403 }, "{groups}");
        client.call(&SaslHandshakeRequest::default().with_mechanism(text("OAUTHBEARER")), 1);
        let message = format!("n,,\u{1}auth={bearer}\u{1}\u{1}");
        client.call(&SaslAuthenticateRequest::default().with_auth_bytes(message.into()), 1);
        let topics = client.call(&MetadataRequest::default().with_topics(None), 1).topics;
        assert_eq!(topics.len(), usize::from(is_allowed), "{groups}");
    }
}

/// One of the two brokers has to ask the other, which coordinates the group and filters its offsets.
#[test]
fn the_groups_of_a_token_hold_in_calls_between_brokers() {
    let folder = tempdir().expect("a folder");
    let mut settings = settings(&folder, "SASL_PLAINTEXT");
    settings.retain(|setting| !setting.starts_with("audit"));
    settings.extend(token_settings(&folder));
    let topics = [SharedTopic { name: "pay", partitions: 1, configs: &[] }];
    let cluster = Cluster::start(2, &topics, &settings.iter().map(String::as_str).collect::<Vec<_>>());
    let admin = root(&Http::to(cluster.broker(1)));
    commit(&mut coordinator(&cluster, "g"), "g", "pay", 0, 0);
    for (principal, permission, kind) in
        [("Group:contractors", "DENY", "TOPIC"), ("User:ann", "ALLOW", "TOPIC"), ("Group:staff", "ALLOW", "GROUP")]
    {
        let acl = json!({"principal": principal, "permission": permission, "operation": "ALL",
            "resource_type": kind, "resource_name": "*"});
        assert_eq!(admin.send("POST", "acls", &acl).status, 204);
    }
    for id in [1, 2] {
        let offsets = |groups: Value| {
            let answer = Http::to(cluster.broker(id)).with("Authorization", &bearer(&groups)).get("groups/g");
            answer.body["offsets"].as_array().map(Vec::len)
        };
        until("staff sees the offset", || offsets(json!(["staff"])).filter(|count| *count == 1));
        assert_eq!(offsets(json!(["staff", "contractors"])), Some(0));
    }
}

#[test]
fn an_acl_without_effect_is_refused_or_warned_of() {
    let teams = Teams::start(&[]);
    for (field, value, statuses) in [
        ("host", "10.0.0.0/8", [204, 204]),
        ("host", "db.example", [200, 400]),
        ("principal", "User:not-yet", [204, 204]),
        ("principal", "user:red", [200, 400]),
        ("principal", "Group:x", [200, 200]),
        ("principal", "User:admin", [204, 200]),
        ("resource_name", "red.*", [200, 400]),
        ("operation", "IDEMPOTENT_WRITE", [200, 200]),
    ] {
        let create = |permission: &str| {
            let mut acl = json!({"principal": "User:red", "operation": "READ", "resource_type": "TOPIC",
                "resource_name": "t", "permission": permission});
            acl[field] = value.into();
            teams.http("admin", "POST", "acls", &acl.to_string()).0
        };
        assert_eq!(["ALLOW", "DENY"].map(create), statuses, "{value}");
    }
    let (code, said) = teams.cli("admin", "acl add --principal admin --deny --operation read --topic pay");
    assert!(code == 0 && said.matches("warning").count() == 1 && said.contains("super.users"), "{said}");
}

#[test]
fn a_console_login_holds_and_ends_on_every_broker() {
    let folder = tempdir().expect("a folder");
    let mut settings = settings(&folder, "SASL_PLAINTEXT");
    settings.retain(|setting| !setting.starts_with("audit"));
    let mut cluster = Cluster::start(2, &[], &settings.iter().map(String::as_str).collect::<Vec<_>>());
    let [first, second] = [1, 2].map(|id| Http::to(cluster.broker(id)));
    let [admin, _] = [&first, &second].map(root);
    let at_second = |browser: &Http| {
        let mut moved = browser.clone();
        moved.address = second.address;
        moved
    };
    let statuses = |browser: &Http| [browser.get("session").status, at_second(browser).get("session").status];

    let (browser, token) = first.log_in("alice", "alice-secret");
    assert_eq!(statuses(&browser), [200, 200]);
    let console =
        at_second(&browser).with("X-CSRF-Token", &token).with("Origin", &format!("http://{}", second.address));
    assert_eq!(console.send("DELETE", "session", &Value::Null).status, 204);
    assert_eq!(statuses(&browser), [401, 401]);

    let browser = first.log_in("alice", "alice-secret").0;
    let set = |password: &str| admin.send("POST", "users", &json!({"name": "alice", "password": password})).status;
    assert_eq!(set("new-secret"), 204);
    until("the old password's session ends", || (statuses(&browser) == [401, 401]).then_some(()));
    let browser = first.log_in("alice", "new-secret").0;
    assert_eq!(set("new-secret"), 204);
    assert_eq!(browser.get("session").status, 200, "the same password ends nothing");
    cluster.kill(1);
    assert_eq!(at_second(&browser).get("session").status, 200);
}

#[test]
fn successful_logins_are_audited() {
    let folder = tempdir().expect("a folder");
    let file = folder.path().join("audit.log");
    let teams = Teams::start(&[&format!("audit.log.file={}", file.display())]);
    Http::to(&teams.broker).log_in("red", PASSWORD);
    teams.must("red", "GET", "topics", "");
    drop(teams.wire("red"));
    for request in ["POST /api/v1/session", "", "SaslAuthenticate"] {
        let wanted = format!(r#""request":"{request}","decision":"logged_in""#);
        let is_wanted = |line: &str| line.contains("User:red") && line.contains(&wanted);
        until(&wanted, || std::fs::read_to_string(&file).ok()?.lines().any(is_wanted).then_some(()));
    }
}

#[test]
fn a_join_that_has_waited_needs_its_permission_still() {
    let teams = Teams::start(&[]);
    let mut admin = teams.wire("admin");
    let mut red = teams.wire("red");
    let join = JoinGroupRequest::default()
        .with_group_id(GroupId(text("red.g")))
        .with_session_timeout_ms(60_000)
        .with_protocol_type(text("other"))
        .with_protocols(vec![JoinGroupRequestProtocol::default().with_name(text("p"))]);
    let first = until("the first member", || {
        admin.call(&FindCoordinatorRequest::default().with_key(text("red.g")), 3);
        Some(admin.call(&join, 0)).filter(|joined| joined.error_code == 0)
    });
    red.send(&join, 0);
    let describe = kafka_protocol::messages::DescribeGroupsRequest::default().with_groups(vec![join.group_id.clone()]);
    until("red waits", || (admin.call(&describe, 0).groups[0].members.len() == 2).then_some(()));
    assert_eq!(teams.cli("admin", "acl add --principal red --deny --operation read --group red.g").0, 0);
    admin.call(&join.with_member_id(first.member_id), 0);
    assert_eq!(red.receive::<JoinGroupRequest>(0).1.error_code, 30);
}
