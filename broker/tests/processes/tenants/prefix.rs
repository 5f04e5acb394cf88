//! A team's prefix is enough for its subjects, queues and locks, and for a diagnosis.

mod routes;

use std::any::Any;

use serde_json::json;

use super::rig::{Teams, Trial};
use crate::common::until;

const REGISTRY: &str = "schema.registry.enable=true";

pub(super) const SCHEMAS: Trial = Trial { settings: &[REGISTRY, "schema.registry.max.bytes=1MiB"], flood, work };

fn register(teams: &Teams, user: &str, subject: &str, doc: &str) -> (u16, String) {
    let schema = json!({"type": "record", "name": "R", "doc": doc, "fields": []}).to_string();
    teams.http(user, "POST", &format!("/registry/subjects/{subject}/versions"), &json!({"schema": schema}).to_string())
}

fn flood(teams: &Teams, size: usize) -> Box<dyn Any> {
    for (bytes, count) in [(size / 10, 100), (size / 100, 20)] {
        let attempt = |_| {
            let subject = teams.fresh("red");
            register(teams, "red", &subject, &format!("{subject}{}", "x".repeat(bytes)))
        };
        let refusals: Vec<_> = (0..count).map(attempt).filter(|(status, _)| *status != 200).collect();
        let are_clear = refusals.iter().all(|(status, text)| *status == 422 && text.contains("no room for User:red"));
        assert!(are_clear && (count - 15..count).contains(&refusals.len()), "{refusals:?}");
    }
    Box::new(())
}

fn work(teams: &Teams, user: &str) {
    let subject = teams.fresh(user);
    let attempt = || Some(register(teams, user, &subject, &subject)).filter(|(status, _)| *status != 500);
    let (status, answer) = until("a leader of _schemas", attempt);
    assert_eq!(status, 200, "{answer}");
}

fn acl(teams: &Teams, user: &str, permission: &str, operation: &str, kind: &str, name: &str) {
    let pattern = if name.ends_with(['.', '-']) { "PREFIXED" } else { "LITERAL" };
    let acl = json!({"principal": format!("User:{user}"), "permission": permission, "operation": operation,
        "resource_type": kind, "resource_name": name, "pattern_type": pattern});
    teams.must("admin", "POST", "acls", &acl.to_string());
}

#[test]
fn subjects_and_contexts_belong_to_the_owner_of_their_prefix() {
    let teams = Teams::start(&[REGISTRY, "allow.everyone.if.no.acl.found=true"]);
    acl(&teams, "admin", "ALLOW", "ALL", "TOPIC", "_schemas");
    acl(&teams, "red", "ALLOW", "ALL", "TOPIC", "pink-");
    acl(&teams, "red", "DENY", "ALL", "TOPIC", "red.secret");
    let read = |user, subject: &str| teams.http(user, "GET", &format!("/registry/subjects/{subject}/versions/1"), "").0;
    for subject in ["red.t-value", "red.t-shop.Paid", "red.Paid", "pink-Paid", ":.eu:red.Paid", ":.red:shop.Paid"] {
        let outcomes = ["red", "blue"].map(|user| (register(&teams, user, subject, "").0, read(user, subject)));
        assert_eq!(outcomes, [(200, 200), (403, 403)], "{subject}");
    }
    for subject in ["shop.Paid", "a-b", "red.secret-R", ":.eu:shop.Paid", ":.blue:shop.Paid", ":.red:blue.t-value"] {
        assert_eq!(register(&teams, "red", subject, "").0, 403, "{subject}");
    }
    for topic in ["a", "red.a"] {
        acl(&teams, "blue", "ALLOW", "ALL", "TOPIC", topic);
        acl(&teams, "red", "ALLOW", "ALL", "TOPIC", &format!("{topic}-EU"));
        let ends = ["shop.Paid", "b", "b.proto", "EU-value", "b-shop.Paid", "EU"];
        let outcomes = ends.map(|end| register(&teams, "blue", &format!("{topic}-{end}"), "").0);
        assert_eq!(outcomes, [200, 403, 403, 403, 403, 403], "{topic}");
    }
    let set = |scope: &str| teams.http("red", "PUT", &format!("/registry/config/{scope}"), r#"{"normalize": true}"#).0;
    assert_eq!([":.red:", ":.eu:", ":.blue:"].map(set), [200, 403, 403]);
    assert_eq!((register(&teams, "admin", ":.red:blue.t-value", "").0, set(":.red:")), (200, 403));

    acl(&teams, "blue", "ALLOW", "READ", "TOPIC", "red.t");
    let referring = json!({"schema": r#"{"type": "array", "items": "R"}"#,
        "references": [{"name": "R", "subject": "red.t-shop.Paid", "version": 1}]});
    let added = teams.must("blue", "POST", "/registry/subjects/blue.List/versions", &referring.to_string());
    let id = &added["id"];
    let path = "/registry/subjects/red.t-shop.Paid/versions/1";
    assert_eq!(teams.must("red", "GET", &format!("{path}/referencedby"), ""), json!([id]));
    let (_, refusal) = teams.http("red", "DELETE", path, "");
    assert!(refusal.contains(&format!("Schema {id} ")) && !refusal.contains("blue"), "{refusal}");
}

#[test]
fn a_team_creates_queues_and_learns_nothing_of_other_topics() {
    let teams = Teams::start(&[]);
    teams.topic("blue", "blue.dlq", 1, &[("errors.deadletterqueue.group.enable", "true")]);
    for target in ["blue.dlq", "blue.missing", "dlq.missing"] {
        let wanted = json!({"configs": {"errors.deadletterqueue.topic.name": target}}).to_string();
        let (status, refusal) = teams.http("red", "PUT", "queues/red.q", &wanted);
        assert!(status == 403 && refusal.contains(target), "{refusal}");
    }
    assert_eq!(teams.must("red", "GET", "topics", ""), json!([]));
    let queue = teams.must("red", "PUT", "queues/red.q", "{}");
    assert_eq!((&queue["dead_letter_topic"], &queue["problems"]), (&json!("red.q.dlq"), &json!([])));

    let redrive = |user, body| teams.http(user, "POST", "queues/red.q/redrive", body).0;
    until("the leaders", || (redrive("red", r#"{"discard": true}"#) == 200).then_some(()));
    acl(&teams, "blue", "ALLOW", "READ", "GROUP", "red.q");
    acl(&teams, "blue", "ALLOW", "READ", "TOPIC", "red.");
    assert_eq!(redrive("blue", "{}"), 200);
    acl(&teams, "green", "ALLOW", "ALL", "GROUP", "red.q.redrive");
    assert_eq!(redrive("blue", "{}"), 403);

    acl(&teams, "red", "DENY", "WRITE", "TOPIC", "red.q.dlq");
    assert_ne!(teams.must("admin", "GET", "queues/red.q", "")["problems"], json!([]));
    assert_eq!(teams.must("admin", "PUT", "queues/red.q", "{}")["problems"], json!([]));
}

#[test]
fn a_team_locks_explains_and_sees_its_quota() {
    let teams = Teams::start(&[]);
    for user in ["red", "blue"] {
        let quota = json!({"entity": {"user": user}, "quotas": {"producer_byte_rate": 7_654_321}});
        teams.must("admin", "PATCH", "quotas", &quota.to_string());
    }
    for (line, expected, part) in [
        ("lock job --acquire", 5, "--topic PREFIX.millrace-locks"),
        ("lock job --acquire --topic red.millrace-locks", 0, ""),
        ("explain red.millrace-locks", 0, "red.millrace-locks-0 is healthy"),
        ("quota list --json", 0, "7654321"),
    ] {
        let (code, text) = teams.cli("red", line);
        assert!(code == expected && text.contains(part), "{line}: {code} {text}");
        assert!(!text.contains("blue") && !text.contains("unknown"), "{line}: {text}");
    }
    let (_, refusal) = teams.http("red", "DELETE", "topics/red.millrace-locks", "");
    assert!(refusal.contains("held locks free"), "{refusal}");
}

#[test]
fn a_list_of_quotas_is_not_audited_as_denied() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("audit.log");
    let teams = Teams::start(&[&format!("audit.log.file={}", path.display())]);
    for (user, is_partial) in [("red", true), ("admin", false)] {
        let (code, text) = teams.cli(user, "quota list");
        assert_eq!((code, text.contains("only your own")), (0, is_partial), "{text}");
    }
    assert!(teams.broker.stop().success());
    let log = std::fs::read_to_string(path).expect("an audit log");
    assert!(log.contains("User:red") && !log.contains("denied"), "{log}");
}
