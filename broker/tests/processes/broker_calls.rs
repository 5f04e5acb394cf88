//! Tests of the calls by which brokers ask each other, of the health verdict, and of commands through `--bootstrap`.

use kafka_protocol::messages::DescribeClusterRequest;
use millrace_node::command::COMMAND_TAG;
use serde_json::{Value, json};

use crate::common::cluster::{Cluster, SharedTopic};
use crate::common::launch::isolated;
use crate::common::{Broker, Starting, program, until};

fn get(broker: &Broker, path: &str) -> Value {
    let (status, body) = broker.json("GET", &format!("/api/v1/{path}"), "");
    assert_eq!(status, 200, "{path}: {body}");
    body
}

/// Waits until the causes in a broker's verdict have exactly these summaries. Returns the verdict.
fn await_causes(broker: &Broker, summaries: &[&str]) -> Value {
    until(&format!("the causes {summaries:?}"), || {
        let verdict = get(broker, "cluster/health");
        let are_equal = verdict["causes"].as_array()?.iter().map(|one| &one["summary"]).eq(summaries.iter().copied());
        are_equal.then_some(verdict)
    })
}

/// Runs a command that knows only `bootstrap`, and returns its exit code and all its output.
fn run(bootstrap: &str, line: &str) -> (Option<i32>, String) {
    let output = program().args(line.split(' ')).args(["--bootstrap", bootstrap]).output().expect("the binary runs");
    (output.status.code(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

/// Sends a broker a GET request in a Kafka connection, and returns the status.
fn status_by_kafka(broker: &Broker, path: &str) -> u16 {
    let command = json!({"method": "GET", "path": path}).to_string();
    let request = DescribeClusterRequest::default().with_unknown_tagged_field(COMMAND_TAG, command.into());
    let result = &broker.connect().call(&request, 0).unknown_tagged_fields[&COMMAND_TAG];
    u16::from_be_bytes([result[0], result[1]])
}

/// Returns the answer of broker `id` to a read of the partition of `single` that broker `leader` leads.
fn read_from(cluster: &Cluster, id: usize, leader: usize) -> Value {
    let partition = until("a leadership", || (0..3).find(|at| cluster.leader_by(id, "single", *at) == Some(leader)));
    get(cluster.broker(id), &format!("topics/single/records?partition={partition}"))
}

#[test]
fn every_broker_gives_the_verdict_and_takes_commands() {
    let topic = SharedTopic { name: "t", partitions: 3, configs: &[("min.insync.replicas", "2")] };
    let mut cluster = Cluster::start(3, &[topic], &["peer.session.timeout.ms=10000"]);
    let bootstrap = cluster.bootstrap();
    cluster.create(1, &SharedTopic { name: "Wide", partitions: 5, configs: &[] }, 3);
    let one = cluster.broker(1);
    assert_eq!(await_causes(one, &[])["status"], "healthy");

    let names = |query: &str| -> Vec<Value> {
        get(one, &format!("topics?{query}")).as_array().expect("a list").iter().map(|row| row["name"].clone()).collect()
    };
    assert_eq!((names("q=wI"), names("sort=partitions&limit=1")), (vec![json!("Wide")], vec![json!("t")]));
    let patch = |body: &str| one.json("PATCH", "/api/v1/topics/t", body).0;
    let changes =
        [r#"{"partitions":6}"#, r#"{"partitions":6}"#, r#"{"partitions":2,"configs":{"retention.ms":"77"}}"#, "{}"];
    assert_eq!(changes.map(patch), [200, 200, 400, 400]);
    assert!(!get(one, "topics/t").to_string().contains(r#""77""#), "a refused change has changed nothing");
    assert_eq!(names("sort=-partitions&offset=1"), [json!("Wide")]);
    assert_eq!(
        ["sort=size", "size=1"].map(|query| one.http("GET", &format!("/api/v1/topics?{query}"), "").0),
        [400; 2]
    );

    let mut client = cluster.broker(2).connect();
    client.await_leaders("t");
    let second = get(one, "brokers/2");
    assert!(second["version"].is_string() && second["disk_free_bytes"].as_u64() > Some(0), "{second}");
    assert!(second["configs"].as_array().expect("settings").iter().any(|one| one["key"] == "num.partitions"));
    assert_eq!(second["clients"][0]["principal"], "User:ANONYMOUS", "{}", second["clients"]);
    await_causes(one, &[]);

    cluster.kill(1);
    for id in [2, 3] {
        let verdict = await_causes(cluster.broker(id), &["Broker 1 is down: 11 partitions lack a replica"]);
        assert_eq!((&verdict["status"], &verdict["causes"][0]["topics"]), (&json!("degraded"), &json!(["Wide", "t"])));
    }
    assert_eq!(get(cluster.broker(2), "topics")[0]["health"], "under-replicated");
    assert_eq!(get(cluster.broker(2), "brokers")[0]["version"], Value::Null);
    for (line, code, start) in [
        ("cluster status", 0, "degraded: Broker 1 is down: 11 partitions lack a replica\n"),
        ("explain t 0", 0, "t-0 is under-replicated."),
        ("explain none", 4, "millrace: there is no topic none"),
        ("cluster drain 9", 4, "millrace: Broker 9 is not registered"),
    ] {
        let (exit, output) = run(&bootstrap, line);
        assert!(exit == Some(code) && output.starts_with(start), "{line}: {exit:?} {output}");
    }

    cluster.kill(2);
    let verdict = until("no majority", || {
        Some(get(cluster.broker(3), "cluster/health")).filter(|verdict| verdict["causes"][0]["kind"] == "no-majority")
    });
    assert_eq!(verdict["status"], "unavailable");
    assert!(run(&bootstrap, "cluster status").1.starts_with("unavailable: No majority"));
}

#[test]
fn records_pass_between_open_brokers_and_no_call_gets_around_acls() {
    let mut cluster = Cluster::start(3, &[], &["peer.session.timeout.ms=10000"]);
    let configs = [("max.message.bytes", "9000000")];
    cluster.create(1, &SharedTopic { name: "single", partitions: 3, configs: &configs }, 1);
    for partition in 0..3 {
        let leader = cluster.leader("single", partition, None);
        let number = i32::try_from(partition).expect("small");
        let values = ["x".repeat(if leader == 2 { 3 << 20 } else { 1 }), "last".to_owned()];
        until("a batch", || cluster.broker(leader).connect().produce("single", number, &[&values[0], &values[1]]).ok());
    }

    // A broker without an HTTP interface still answers the others, with a batch of many pieces.
    cluster.kill(2);
    let usual = cluster.command(2);
    let mut hidden = isolated(usual.get_program());
    hidden.args(usual.get_args().map(|word| if word == "127.0.0.1:0" { "".as_ref() } else { word }));
    let hidden = Starting::run(hidden);
    until("the last record", || read_from(&cluster, 1, 2).to_string().contains(r#""value":"last""#).then_some(()));
    assert!(get(cluster.broker(1), "brokers/2")["version"].is_string());
    drop(hidden);

    // With ACLs and without a cluster key, broker 3 neither serves nor sends a call for records.
    cluster.kill(3);
    cluster.restart_with(3, &["authorizer.class.name=standard", "super.users=User:ANONYMOUS"]);
    for (id, leader) in [(1, 3), (3, 1)] {
        until("the refusal", || {
            read_from(&cluster, id, leader).to_string().contains("broker 3 relays no records").then_some(())
        });
    }
    until("offsets", || {
        cluster.partitions(1, "single").iter().any(|one| one["leader"] == 3 && one["high_watermark"] == 2).then_some(())
    });
    let paths = ["/api/v1/cluster/status", "/api/v1/log-dirs", "not a path"];
    assert_eq!(paths.map(|path| status_by_kafka(cluster.broker(3), path)), [200, 404, 400]);

    // An open Kafka listener is no way around the login of the HTTP interface.
    cluster.kill(3);
    cluster.restart_with(3, &["admin.security.protocol=SASL_PLAINTEXT"]);
    assert_eq!(status_by_kafka(cluster.broker(3), paths[0]), 401);

    cluster.kill(3);
    cluster.restart_with(3, &["authorizer.class.name=standard"]);
    assert_eq!(status_by_kafka(cluster.broker(3), paths[0]), 403);
    let listed =
        until("broker 3", || Some(get(cluster.broker(1), "brokers/3")).filter(|one| one["session"]["up"] == true));
    assert!(listed["configs"].is_null() && listed["clients"].is_null(), "its own ACLs apply: {listed}");
}
