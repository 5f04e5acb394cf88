//! Tests of the schema registry in a cluster, with its commands.

use std::io::Write;
use std::process::Stdio;

use millrace_types::ErrorCode;
use serde_json::{Value, json};

use crate::common::cluster::{Cluster, SharedTopic};
use crate::common::{Broker, program, until};

fn register(cluster: &Cluster, id: usize, subject: &str, schema: &str) -> (u16, Value) {
    let path = format!("/registry/subjects/{subject}/versions");
    cluster.broker(id).json("POST", &path, &json!({"schema": schema}).to_string())
}

/// Runs a command with `input`, and returns its exit code and its output.
fn run(cluster: &Cluster, line: &str, input: &str) -> (i32, String) {
    let mut command = program();
    command.args(line.split(' ')).args(["--bootstrap", &cluster.bootstrap()]);
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("the program starts");
    child.stdin.take().expect("a pipe").write_all(input.as_bytes()).expect("it reads its input");
    let output = child.wait_with_output().expect("it ends");
    (output.status.code().expect("no signal"), String::from_utf8(output.stdout).expect("text"))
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
    send(&here, "PUT", "adoption", json!({"addresses": [source.address.to_string()]}));
    send(&here, "POST", "adoption/recopy", json!({"topic": "_schemas", "confirm": true}));
    let first = || here.json("GET", "/registry/schemas/ids/1", "").1;
    until("the source's schema", || (first()["schema"] == "\"int\"").then_some(()));
    assert_eq!(register("\"int\""), (200, json!({"id": 1, "version": 1})));
    let (_, refusal) = register("\"long\"");
    assert!(refusal["error_code"] == 42205 && refusal.to_string().contains("adopt promote"), "{refusal}");

    send(&here, "POST", "adoption/promote", json!({"all": true, "accept_loss": true}));
    assert_eq!(register("\"long\""), (200, json!({"id": 2, "version": 2})));
}
