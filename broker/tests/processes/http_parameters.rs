//! Tests that no HTTP route ignores a part of a request, guesses at a value, or calls a failure a success.

use serde_json::{Value, json};

use crate::admin_login::{Answer, Http};
use crate::common::{Broker, until};

const ACLS: [&str; 2] = ["authorizer.class.name=standard", "super.users=User:ANONYMOUS"];

#[track_caller]
fn assert_refused(answer: &Answer, cause: &str, request: &str) {
    let names_cause = answer.body["message"].as_str().is_some_and(|message| message.contains(cause));
    assert!(matches!(answer.status, 400 | 422) && names_cause, "{request}: no {cause:?} in {answer:?}");
}

#[test]
fn every_route_refuses_the_parts_that_it_does_not_declare() {
    let folder = tempfile::tempdir().expect("a directory");
    let broker = Broker::start(folder.path(), &[]);
    let http = Http::to(&broker);
    assert_eq!(broker.connect().create_topic("1", 1, &[]), 0);
    let document = http.get("/openapi.json").body;
    for (template, operations) in document["paths"].as_object().expect("paths") {
        let parts: Vec<&str> = template.split('/').map(|part| if part.starts_with('{') { "1" } else { part }).collect();
        let path = parts.join("/");
        for (method, operation) in operations.as_object().expect("operations") {
            let is_lookup = method == "post" && (path == "/registry/subjects/1" || path.contains("/compatibility/"));
            if is_lookup || (method == "get" && !path.starts_with("/api/")) {
                assert_ne!(http.send(&method.to_uppercase(), &format!("{path}?new=1"), &Value::Null).status, 400);
            } else {
                walk(&http, &method.to_uppercase(), &path, operation);
            }
            if method != "get" && template.contains('{') {
                aim_at_nothing(&http, &document, &method.to_uppercase(), template);
            }
        }
    }
    assert_eq!(http.get("topics/1").status, 200);
}

/// The requests that need no resource of the name in their path. They create it or its settings, ask whether they may,
/// or are repeated until nothing of it is left.
const CREATING: [&str; 7] = [
    "PUT /api/v1/queues/{id}",
    "PATCH /api/v1/groups/{id}/configs",
    "PUT /registry/config/{subject}",
    "PUT /registry/mode/{subject}",
    "POST /registry/subjects/{subject}/versions",
    "POST /registry/compatibility/subjects/{subject}/versions",
    "DELETE /api/v1/topics/{name}/restore-points",
];

/// Sends the example of an operation to a resource that does not exist, where no part of it can succeed.
fn aim_at_nothing(http: &Http, document: &Value, method: &str, template: &str) {
    if CREATING.contains(&format!("{method} {template}").as_str()) {
        return;
    }
    let parts: Vec<&str> = template.split('/').map(|part| if part.starts_with('{') { "404" } else { part }).collect();
    let content = document["paths"][template][method.to_lowercase()]["requestBody"]["content"].as_object();
    let body = content.and_then(|all| all.iter().next()).and_then(|(media, content)| {
        let schema = document.pointer(content["schema"]["$ref"].as_str()?.trim_start_matches('#'))?;
        Some((http.with("Content-Type", media), schema["examples"][0].clone()))
    });
    let (http, example) = body.unwrap_or_else(|| (http.clone(), Value::Null));
    let answer = http.send(method, &parts.join("/"), &example);
    assert!(answer.status >= 400, "{method} {template}: {answer:?}");
    assert!(!answer.body.to_string().contains("field `"), "the example of {method} {template}: {answer:?}");
}

#[test]
fn a_produce_request_fails_unless_a_record_is_written() {
    let folder = tempfile::tempdir().expect("a directory");
    let broker = Broker::start(folder.path(), &[]);
    assert_eq!(broker.connect().create_topic("t", 1, &[("max.message.bytes", "1000")]), 0);
    let native = Http::to(&broker);
    let proxy = native.with("Content-Type", "application/vnd.kafka.json.v2+json");
    let large = json!({"value": "x".repeat(5_000)});
    for (http, path, outcomes) in [
        (&native, "topics/t/records", "results"),
        (&proxy, "/topics/t", "offsets"),
        (&proxy, "/topics/t/partitions/0", "offsets"),
    ] {
        for (records, status) in [(json!([large, large]), 413), (json!([large, {"value": "x"}]), 200)] {
            let answer = http.send("POST", path, &json!({"records": records}));
            assert_eq!(
                (answer.status, answer.body[outcomes].as_array().map(Vec::len)),
                (status, Some(2)),
                "{answer:?}"
            );
        }
    }
    assert_eq!(native.get("topics/t/partitions/0").body["high_watermark"], 3);
}

#[test]
fn each_parameter_of_the_list_of_acls_selects() {
    let folder = tempfile::tempdir().expect("a directory");
    let broker = Broker::start(folder.path(), &ACLS);
    let http = Http::to(&broker);
    let usual = json!({"principal": "User:a", "operation": "READ", "resource_type": "TOPIC", "resource_name": "t"});
    let others = [
        ("principal", "User:b"),
        ("operation", "WRITE"),
        ("resource_type", "GROUP"),
        ("resource_name", "u"),
        ("pattern_type", "PREFIXED"),
        ("host", "127.0.0.1"),
        ("permission", "DENY"),
    ];
    for (field, value) in others {
        let mut acl = usual.clone();
        acl[field] = value.into();
        assert!(http.send("POST", "acls", &acl).status < 300);
    }
    for (field, value) in others {
        let listed = http.get(&format!("acls?{field}={value}")).body;
        assert!(listed[0][field] == value && listed[1].is_null(), "{field}: {listed}");
    }
    assert_eq!(
        ["acls?principal=", "acls?principal=User:b&operation=write"].map(|it| http.get(it).body),
        [json!([]), json!([])]
    );
}

fn walk(http: &Http, method: &str, path: &str, operation: &Value) {
    let refused = |http: &Http, query: &str, body: &Value, cause: &str| {
        assert_refused(&http.send(method, &format!("{path}{query}"), body), cause, &format!("{method} {path}{query}"));
    };
    refused(http, "?dry_run=true", &Value::Null, "dry_run");
    refused(http, "?validate_only", &Value::Null, "validate_only");
    refused(http, "?owner=me", &Value::Null, "owner");
    let parameters = operation["parameters"].as_array().map(Vec::as_slice).unwrap_or_default();
    for parameter in parameters.iter().filter(|it| it["in"] == "query") {
        let name = parameter["name"].as_str().expect("a name");
        let kind = parameter["schema"]["type"].to_string();
        if !kind.contains("array") {
            let value = if kind.contains("boolean") { "true" } else { "1" };
            refused(http, &format!("?{name}={value}&{name}=0"), &Value::Null, "twice");
        }
        if kind.contains("boolean") || kind.contains("integer") {
            refused(http, &format!("?{name}=maybe"), &Value::Null, name);
        }
    }
    if method == "GET" {
        return;
    }
    for name in ["If-Match", "If-None-Match", "If-Unmodified-Since", "Idempotency-Key", "X-Dry-Run", "Dry_Run"] {
        if parameters.iter().all(|it| it["name"] != name) {
            refused(&http.with(name, "1"), "", &Value::Null, &name.to_lowercase());
        }
    }
    refused(&http.with("Prefer", "wait=5, Dry-Run"), "", &Value::Null, "prefer");
    let body = &operation["requestBody"];
    if body.is_null() {
        refused(http, "", &json!({"dry_run": true}), "takes no body");
    } else if path.starts_with("/api/")
        && body["content"].get("application/json").is_some()
        && !["/api/v1/session", "/api/v1/restore"].contains(&path)
    {
        refused(http, "", &json!({"preview": true}), "preview");
        refused(http, "", &json!([]), "JSON object");
        refused(&http.with("Content-Type", "text/plain"), "", &json!({}), "application/json");
    }
}

#[test]
fn usual_values_are_taken_and_ambiguous_ones_are_refused() {
    let folder = tempfile::tempdir().expect("a directory");
    let broker = Broker::start(folder.path(), &[&ACLS[..], &["offsets.topic.num.partitions=1"]].concat());
    let http = Http::to(&broker);
    let configs = json!({"cleanup.policy": "compact", "conditional.append.enable": true, "retention.ms": 60_000});
    assert_eq!(http.send("POST", "topics", &json!({"name": "s", "partitions": 1, "configs": configs})).status, 201);
    assert_eq!(http.send("PUT", "topics/s/keys/?key=..", &json!(1)).status, 200);
    let reset = || http.send("PATCH", "groups/g/offsets", &json!({"to": 0, "topics": ["s"]}));
    until("the group has an offset", || (reset().status == 200).then_some(()));
    for (method, path, body, cause) in [
        ("PATCH", "groups/g/offsets", json!({"to": "latest", "topics": []}), "`topics` is empty"),
        ("PATCH", "groups/g/offsets", json!({"to": "latest", "topics": null}), "topics: "),
        ("PATCH", "groups/g/offsets", json!({"to": "1700000000000"}), "@1700000000000"),
        ("PATCH", "groups/g/offsets", json!({"to": -1}), "to: "),
        ("POST", "groups/g/restore", json!({"before": 1_700_000_000}), "like seconds"),
        ("POST", "restore-points", json!({"since": 1_700_000_000}), "like seconds"),
        ("PATCH", "topics/s", json!({"configs": {"retention.ms": []}}), "configs.retention.ms: "),
        ("DELETE", "topics/s/records?before=end&partition=", Value::Null, "partition: "),
        ("DELETE", "topics/s/records", Value::Null, "the parameter `before`"),
        ("GET", "topics/s?100%", Value::Null, "100%"),
        ("GET", "acls?operation=", Value::Null, "operation"),
        ("GET", "groups?state=idle", Value::Null, "Stable"),
        ("DELETE", "/registry/subjects/s/", Value::Null, "is empty"),
        ("GET", "cluster/may-stop?brokr=2", Value::Null, "brokr"),
        ("PUT", "/registry/config?subject=s", json!({"compatibility": "NONE"}), "subject"),
        ("DELETE", "/registry/contexts/../config", Value::Null, "is empty"),
        ("DELETE", "/registry/config/", Value::Null, "is empty"),
    ] {
        assert_refused(&http.send(method, path, &body), cause, path);
    }
    assert_eq!(
        ["empty", "Stable"].map(|it| http.get(&format!("groups?state={it}")).body["total"].as_u64()),
        [Some(1), Some(0)]
    );
    for (method, path, ignored) in [
        ("GET", "topics/s/records?_=1&pretty", "_, pretty"),
        ("DELETE", "topics/s/keys/a?trace_id=1&dry_run=False", "trace_id, dry_run"),
    ] {
        let answer = http.send(method, path, &Value::Null);
        assert!(answer.status == 200 && answer.head.contains(&format!("ignored-parameters: {ignored}")), "{answer:?}");
    }
    for (method, path) in [("POST", "subjects/s/versions?normalize=None&latestOnly=true"), ("DELETE", "config/s/")] {
        assert_ne!(http.send(method, &format!("/registry/{path}"), &json!({})).status, 400, "{path}");
    }
    assert_eq!(http.with("Content-Encoding", "gzip").send("PUT", "topics/s/keys/a", &json!(7)).status, 200);
    assert_eq!(http.get("topics/s/keys/a").body, 7);
    for (parent, child) in [("topics/s", "/keys"), ("topics/s", "/locks"), ("topics/s", ""), ("groups/g", "")] {
        for name in ["..", "%2E%2E", ".", "", "/", "../"] {
            http.send("DELETE", &format!("{parent}{child}/{name}"), &Value::Null);
            assert_eq!(http.get(parent).status, 200, "{parent}{child}/{name}");
        }
    }
    assert_eq!(http.send("DELETE", "topics/s", &Value::Null).status, 204);
}

#[test]
#[cfg(debug_assertions)]
fn the_responses_to_the_command_line_are_validated() {
    let folder = tempfile::tempdir().expect("a directory");
    let broker = Broker::start(folder.path(), &[]);
    for (flag, address) in [("--bootstrap", broker.address), ("--admin", broker.admin)] {
        let before = broker.transcript.check();
        let output = millrace_kit::program().args(["cluster", "status", flag, &address.to_string()]).output();
        // A named binary may be a release build.
        assert!(broker.transcript.check() > before || std::env::var_os("MILLRACE_BINARY").is_some(), "{output:?}");
    }
}
