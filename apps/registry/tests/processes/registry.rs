//! Tests of the schema registry in a cluster, with its commands.

use std::io::Write;
use std::process::Stdio;

use millrace_types::ErrorCode;
use serde_json::{Value, json};

use crate::common::cluster::{Cluster, SharedTopic};
use crate::common::{Broker, program, until};

pub(crate) fn register(cluster: &Cluster, id: usize, subject: &str, schema: &str) -> (u16, Value) {
    let path = format!("/registry/subjects/{subject}/versions");
    cluster.broker(id).json("POST", &path, &json!({"schema": schema}).to_string())
}

/// Runs a command with `input`, and returns its exit code and its output.
pub(crate) fn run(cluster: &Cluster, line: &str, input: &str) -> (i32, String) {
    let mut command = program();
    command.args(line.split(' ')).args(["--bootstrap", &cluster.bootstrap()]);
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("the program starts");
    child.stdin.take().expect("a pipe").write_all(input.as_bytes()).expect("it reads its input");
    let output = child.wait_with_output().expect("it ends");
    (output.status.code().expect("no signal"), String::from_utf8(output.stdout).expect("text"))
}

#[test]
fn the_registry_has_the_guids_the_metadata_and_the_texts_that_clients_of_confluent_expect() {
    let topic = SharedTopic { name: "t", partitions: 1, configs: &[] };
    let cluster = Cluster::start(1, &[topic], &["schema.registry.enable=true"]);
    assert_eq!(register(&cluster, 1, "t-value", "\"int\"").0, 200);
    let get = |path: &str| cluster.broker(1).json("GET", path, "").1;
    let latest = get("/registry/subjects/t-value/versions/latest");
    let guid = latest["guid"].as_str().expect("a GUID");
    assert_eq!(get(&format!("/registry/schemas/guids/{guid}"))["schema"], "\"int\"");
    let refusal = get("/registry/subjects/t-value/versions/a").to_string();
    assert!(refusal.contains("The specified version 'a' is not a valid version id"), "{refusal}");

    let status = get("/api/v1/cluster/status");
    let id = status["cluster_id"].as_str().expect("an id");
    assert_eq!(get("/registry/v1/metadata/id")["scope"]["clusters"]["kafka-cluster"], id);
    assert_eq!(get("/registry/v1/metadata/version")["version"], env!("CARGO_PKG_VERSION"));

    let is_listed = |query: &str| get(&format!("/api/v1/topics{query}")).to_string().contains("_schemas");
    assert!(is_listed("") && !is_listed("?hide_schemas=true"));
}

#[test]
fn any_broker_registers_and_decodes_also_after_the_leader_has_died() {
    let topic = SharedTopic { name: "t", partitions: 1, configs: &[] };
    let mut cluster = Cluster::start(3, &[topic], &["schema.registry.enable=true"]);
    for (id, schema) in [(1, "\"int\""), (2, "\"long\""), (3, "\"double\"")] {
        assert_eq!(register(&cluster, id, "t-value", schema), (200, json!({"id": id, "version": id})));
        let found = cluster.broker(id % 3 + 1).json("GET", &format!("/registry/schemas/ids/{id}"), "");
        assert_eq!(found, (200, json!({"schema": schema})));
    }
    let (status, refusal) = register(&cluster, 1, "t-value", "\"string\"");
    assert_eq!((status, &refusal["error_code"]), (409, &json!(409)));

    let leader = cluster.leader("_schemas", 0, None);
    let written = cluster.broker(leader).connect().produce("_schemas", 0, &["{}"]);
    assert_eq!(written, Err(ErrorCode::InvalidTopicException.code()));
    assert_eq!(cluster.broker(1).json("DELETE", "/api/v1/topics/_schemas", "").0, 400);

    // The zero byte, the id 1, and the number 21 in Avro.
    cluster.broker(cluster.leader("t", 0, None)).connect().produce("t", 0, &["\0\0\0\0\x01*"]).expect("written");
    let (_, found) = cluster.broker(2).json("GET", "/api/v1/topics/t/records", "");
    assert_eq!(found["records"][0]["value_decoded"], json!({"schema_id": 1, "type": "AVRO", "json": "21"}));
    for (filter, count) in [("contains=21", 1), ("contains=21&order=newest", 1), ("contains=22", 0), ("key=21", 0)] {
        let (_, found) = cluster.broker(3).json("GET", &format!("/api/v1/topics/t/records?{filter}"), "");
        assert_eq!(
            (found["records"].as_array().map(Vec::len), &found["cursor"]),
            (Some(count), &Value::Null),
            "{found}"
        );
    }
    assert_eq!(run(&cluster, "consume t -e --decode", ""), (0, "21\n".to_owned()));
    assert_eq!(run(&cluster, "consume t -e", ""), (0, "\0\0\0\0\x01*\n".to_owned()));
    assert_eq!(run(&cluster, "schema check t-value -", "\"string\"").0, 5);
    assert!(run(&cluster, "schema check t-value -", "\"double\"").1.contains("is compatible"));
    assert!(run(&cluster, "schema check typo -", "\"string\"").1.contains("typo has no version"));
    assert_eq!(run(&cluster, "schema delete t-value 3 --permanent", "").0, 0);

    cluster.kill(leader);
    assert_eq!(register(&cluster, leader % 3 + 1, "t-value", "\"float\""), (200, json!({"id": 4, "version": 3})));
    assert_eq!(run(&cluster, "schema get t-value", ""), (0, "\"float\"\n".to_owned()));
    assert_eq!(cluster.broker(leader % 3 + 1).json("GET", "/registry/schemas/ids/3", "").1["error_code"], 40403);
    assert_eq!(run(&cluster, "schema get --id 5", "").0, 4);
}

#[test]
fn a_mirrored_topic_serves_reads_and_takes_changes_after_its_promotion() {
    let folder = tempfile::tempdir().expect("a folder");
    let source = Broker::start(&folder.path().join("source"), &["cluster.id=source"]);
    let here = Broker::start(&folder.path().join("here"), &["schema.registry.enable=true"]);
    let send = |broker: &Broker, method, path: &str, body: Value| {
        let (status, answer) = broker.json(method, &format!("/api/v1/{path}"), &body.to_string());
        assert!(status < 300, "{path}: {answer}");
    };
    send(&source, "POST", "topics", json!({"name": "_schemas", "configs": {"cleanup.policy": "compact"}}));
    let key = r#"{"keytype":"SCHEMA","subject":"t-value","version":1,"magic":1}"#;
    let value = r#"{"subject":"t-value","version":1,"id":1,"schema":"\"int\"","deleted":false}"#;
    let noop = json!({"key": r#"{"keytype":"NOOP","magic":0}"#, "value": null});
    send(&source, "POST", "topics/_schemas/records", json!({"records": [noop, {"key": key, "value": value}]}));
    let register =
        |schema: &str| here.json("POST", "/registry/subjects/t-value/versions", &json!({"schema": schema}).to_string());

    assert_eq!(here.json("GET", "/registry/subjects", ""), (200, json!([])));
    assert_eq!(here.json("GET", "/api/v1/topics/_schemas", "").0, 404, "a read creates no topic");
    assert_eq!(register("\"string\"").1["id"], 1);
    let setting = json!({"key": r#"{"keytype":"CONFIG","magic":0}"#, "value": r#"{"validateFields":true}"#});
    send(&source, "POST", "topics/_schemas/records", json!({"records": [setting]}));
    let (_, plan) =
        here.json("POST", "/api/v1/adoption/plan", &json!({"addresses": [source.address.to_string()]}).to_string());
    assert!(plan["not_carried"].to_string().contains("validateFields"), "{plan}");
    send(&here, "PUT", "adoption", json!({"addresses": [source.address.to_string()]}));
    let recopy = json!({"topic": "_schemas", "confirm": true});
    let (status, refusal) = here.http("POST", "/api/v1/adoption/recopy", &recopy.to_string());
    assert!(status == 409 && refusal.contains("1 of t-value"), "the id 1 has two schemas: {refusal}");
    for query in ["", "?permanent=true"] {
        assert_eq!(here.http("DELETE", &format!("/registry/subjects/t-value{query}"), "").0, 200);
    }
    send(&here, "POST", "adoption/recopy", recopy);
    let first = || here.json("GET", "/registry/schemas/ids/1", "").1;
    until("the source's schema", || (first()["schema"] == "\"int\"").then_some(()));
    assert_eq!(register("\"int\""), (200, json!({"id": 1, "version": 1})));
    let (_, refusal) = register("\"long\"");
    assert!(refusal["error_code"] == 42205 && refusal.to_string().contains("adopt promote"), "{refusal}");

    send(&here, "POST", "adoption/promote", json!({"all": true, "accept_loss": true}));
    // The source, and the registry that the recopy has deleted, may have given out further ids.
    let (_, next) = register("\"long\"");
    assert_eq!((next["id"].as_i64().map(|id| id / 1_000_000), &next["version"]), (Some(1), &json!(2)), "{next}");
}

/// Returns the refusal of a recopy between two brokers without a registry, which give `id` to different schemas.
fn refused_recopy(id: i32, partitions_at_source: i32) -> String {
    let folder = tempfile::tempdir().expect("a folder");
    let [source, here] = [("source", "int", partitions_at_source), ("here", "string", 1)].map(|(name, kind, count)| {
        let broker = Broker::start(&folder.path().join(name), &[&format!("cluster.id={name}")]);
        let topic = json!({"name": "_schemas", "partitions": count, "configs": {"cleanup.policy": "compact"}});
        assert!(broker.http("POST", "/api/v1/topics", &topic.to_string()).0 < 300);
        let key = r#"{"keytype":"SCHEMA","subject":"t-value","version":1,"magic":1}"#;
        let value = json!({"subject": "t-value", "version": 1, "id": id, "schema": json!(kind).to_string()});
        let records = json!({"records": [{"key": key, "value": value.to_string()}]});
        assert!(broker.http("POST", "/api/v1/topics/_schemas/records", &records.to_string()).0 < 300);
        broker
    });
    let link = json!({"addresses": [source.address.to_string()]});
    assert!(here.http("PUT", "/api/v1/adoption", &link.to_string()).0 < 300);
    let (status, refusal) = here.http("POST", "/api/v1/adoption/recopy", r#"{"topic": "_schemas", "confirm": true}"#);
    assert_eq!(status, 409, "{refusal}");
    refusal
}

#[test]
fn a_recopy_compares_the_ids_also_while_the_registry_is_off() {
    let refusal = refused_recopy(1, 1);
    assert!(refusal.contains("1 of t-value") && refusal.contains("topic delete"), "{refusal}");
}

#[test]
fn even_the_id_0_refuses_a_recopy_from_a_source_that_cannot_be_compared() {
    let refusal = refused_recopy(0, 2);
    assert!(refusal.contains("cannot be compared"), "{refusal}");
}

#[test]
fn a_topic_takes_only_records_with_its_schemas_through_any_broker() {
    let topic = SharedTopic { name: "t", partitions: 1, configs: &[] };
    let cluster = Cluster::start(3, &[topic], &["schema.registry.enable=true"]);
    let settings =
        "confluent.value.schema.validation=true --set confluent.value.subject.name.strategy=TopicNameStrategy";
    assert_eq!(run(&cluster, &format!("topic alter t --set {settings}"), "").0, 0);
    let leader = cluster.leader("t", 0, None);
    let produce = |value: &str| cluster.broker(leader).connect().produce("t", 0, &[value]).map(drop);
    let invalid = Err(ErrorCode::InvalidRecord.code());
    until("the validation", || (produce("plain") == invalid).then_some(()));
    for id in 1..=9_u8 {
        let record = format!("\0\0\0\0{}*", char::from(id));
        assert_eq!(produce(&record), invalid);
        let schema = json!({"type": "int", "doc": id.to_string()}).to_string();
        assert_eq!(register(&cluster, (leader + usize::from(id % 2)) % 3 + 1, "t-value", &schema).1["id"], id);
        assert_eq!(produce(&record), Ok(()), "a schema that was registered a moment ago");
    }
    assert_eq!(register(&cluster, 1, "other-value", "\"string\"").1["id"], 10);
    assert_eq!(run(&cluster, "produce t --value-schema other-value", "word\n").0, 5);
    assert_eq!(run(&cluster, "produce t --value-schema latest", "7\n").0, 0);
    assert_eq!(run(&cluster, "schema delete t-value 9", "").0, 0);
    until("the deletion", || (produce("\0\0\0\0\x09*") == invalid).then_some(()));
}

#[test]
fn json_is_produced_with_a_schema_and_each_failure_has_its_reason() {
    let topic = SharedTopic { name: "t", partitions: 1, configs: &[] };
    let cluster = Cluster::start(1, &[topic], &["schema.registry.enable=true"]);
    let ask = |method, path: &str, body: &str| cluster.broker(1).json(method, path, body);
    let schema =
        r#"/* Owned by billing. */ {"type": "record", "name": "R", "fields": [{"name": "n", "type": "long"}]}"#;
    assert_eq!(run(&cluster, "schema register t-value -", schema).0, 0);
    assert_eq!(run(&cluster, "schema register t-key -", r#"{"type": "string"}"#).0, 1, "two formats have this text");
    assert_eq!(run(&cluster, "schema register t-key -", r#"{"type": "string", "maxLength": 3}"#).0, 0);
    assert_eq!(run(&cluster, "produce t -k : --key-schema 2 --value-schema t-value:1", "a:{\"n\": 1}\r\n").0, 0);
    let records = |all: &str| {
        ask("POST", "/api/v1/topics/t/records", &format!(r#"{{"value_schema": {{}}, "records": [{all}]}}"#))
    };
    let (status, refusal) = records(r#"{"value": {"n": 2}}, {"value": {"n": "x"}}"#);
    assert_eq!((status, &refusal["message"]), (400, &json!("records[1]: value: field n: expected long, found \"x\"")));
    assert_eq!(records(r#"{"value": {"n": 9007199254740993}}, {"value": "{\"n\": 3}"}"#).0, 200);
    let expected = "{\"n\":1}\n{\"n\":9007199254740993}\n{\"n\":3}\n";
    assert_eq!(run(&cluster, "consume t -e --decode", ""), (0, expected.to_owned()));

    cluster.broker(1).connect().produce("t", 0, &["\0\0\0\0\x01", "\0\0\0\0\x09*", "plain"]).expect("written");
    let found = &ask("GET", "/api/v1/topics/t/records", "").1["records"];
    assert_eq!(found[0]["key_decoded"], json!({"schema_id": 2, "type": "JSON", "json": "\"a\""}));
    let reasons = [3, 4, 5].map(|at| found[at]["value_decode_error"].as_str().unwrap_or("none"));
    assert!(
        reasons[0].contains("in the field n") && reasons[1].contains("no schema 9") && reasons[2] == "none",
        "{reasons:?}"
    );

    assert_eq!(ask("PUT", "/registry/config", r#"{"normalize": true}"#), (200, json!({"normalize": true})));
    assert_eq!(ask("POST", "/registry/contexts/.eu/subjects/u/versions", r#"{"schema": "\"int\""}"#).1["id"], 3);
    assert_eq!(ask("GET", "/registry/contexts/.eu/schemas/ids/1", "").0, 404);
    assert_eq!(ask("GET", "/registry/schemas?subjectPrefix=:*:&limit=1", "").1[0]["subject"], ":.eu:u");
}
