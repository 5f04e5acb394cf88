//! Tests of the settings for containers: Kafka's variables, the port for probes, and `--dev`.

use std::io::{Read, Write};
use std::net::TcpStream;

use tempfile::tempdir;

use crate::common::{Broker, Starting, command, until};

/// Returns the whole response of the monitoring port to a request under a foreign host name.
fn probe(broker: &Broker, path: &str) -> String {
    let address = broker.banner.iter().find_map(|line| line.strip_prefix("monitoring on http://")).expect("a line");
    get(address, "pod.example", path)
}

fn get(address: &str, host: &str, path: &str) -> String {
    let mut stream = TcpStream::connect(address).expect("it listens");
    write!(stream, "GET {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n").expect("sent");
    let mut response = String::new();
    stream.read_to_string(&mut response).expect("a response");
    millrace_kit::openapi::check("GET", path, &response);
    response
}

#[test]
fn a_container_takes_kafkas_variables_and_answers_probes() {
    let directory = tempdir().expect("a directory");
    let mut first = command(directory.path(), &["monitoring.listener=127.0.0.1:0"]);
    first.arg("--dev").envs([("CLUSTER_ID", "first"), ("KAFKA_NODE_ID", "7"), ("KAFKA_HEAP_OPTS", "-Xmx1G")]);
    let broker = Starting::run(first).ready();
    assert!(broker.banner[0].ends_with("broker 7 of cluster first"), "{:?}", broker.banner);
    assert!(broker.banner.contains(&"settings from CLUSTER_ID, KAFKA_NODE_ID".to_owned()), "{:?}", broker.banner);
    broker.logged("KAFKA_HEAP_OPTS");
    broker.logged("needs no login");
    assert_eq!(broker.http("POST", "/api/v1/topics", r#"{"name": "secret"}"#).0, 201);
    until("the topic's series", || probe(&broker, "/metrics").contains("\"secret\"").then_some(()));
    assert!(probe(&broker, "/health/ready").starts_with("HTTP/1.1 200"));
    for path in ["/", "/api/v1/topics", "/openapi.json"] {
        assert!(probe(&broker, path).starts_with("HTTP/1.1 404"), "{path}");
    }
    let console = |host| get(&broker.admin.to_string(), host, "/api/v1/topics");
    assert!(console("192.0.2.1").contains("secret") && !console("foreign.example").contains("secret"));
    broker.stop();

    let settings = ["monitoring.listener=127.0.0.1:0", "authorizer.class.name=standard", "cluster.id=second"];
    let broker = Broker::start(directory.path(), &settings);
    assert!(broker.banner[0].ends_with("of cluster first"), "{:?}", broker.banner);
    broker.logged("`cluster.id` has no effect");
    let metrics = probe(&broker, "/metrics");
    assert!(metrics.contains("\nmillrace_topics ") && !metrics.contains("secret"), "{metrics}");
    broker.stop();

    let for_all = "allow.everyone.if.no.acl.found=true";
    let logins = "listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT";
    let broker = Broker::start(directory.path(), &[settings[0], settings[1], for_all, logins]);
    assert!(!probe(&broker, "/metrics").contains("secret"), "no unauthenticated client can ask by the Kafka protocol");
    let acl = r#"{"principal": "User:ANONYMOUS", "operation": "DESCRIBE", "resource_type": "CLUSTER",
                  "resource_name": "kafka-cluster"}"#;
    assert_eq!(broker.http("POST", "/api/v1/acls", acl).0, 204);
    assert!(probe(&broker, "/metrics").contains("secret"));
}

#[test]
fn the_commands_to_try_name_the_listener_for_the_host() {
    let directory = tempdir().expect("a directory");
    let settings = [
        "listeners=INSIDE://127.0.0.1:0,HOST://127.0.0.2:0",
        "advertised.listeners=INSIDE://kafka.example:29092,HOST://localhost:19092",
        "listener.security.protocol.map=INSIDE:PLAINTEXT,HOST:PLAINTEXT",
    ];
    let broker = Broker::start(directory.path(), &settings);
    let line = until("the commands", || broker.later_output().into_iter().find(|line| line.contains("kcat")));
    assert!(line.contains("-b localhost:19092 "), "{line}");
}
