//! Tests that a broker with another configuration keeps the safety switches of its cluster.

use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::{CreateTopicsRequest, DescribeLogDirsRequest, TopicName};
use millrace_types::ErrorCode;
use serde_json::json;

use crate::common::cluster::Cluster;
use crate::common::joined::Joined;
use crate::common::{Broker, command, text, until};

const ACLS: &str = "authorizer.class.name=standard";
const REGISTRY: &str = "schema.registry.enable=true";

fn register(broker: &Broker, schema: &str) -> serde_json::Value {
    broker.json("POST", "/registry/subjects/t-value/versions", &json!({"schema": schema}).to_string()).1["id"].clone()
}

/// Whether an anonymous client may describe the cluster, by the Kafka protocol and by HTTP.
fn is_open(broker: &Broker) -> [bool; 2] {
    let code = broker.connect().call(&DescribeLogDirsRequest::default(), 4).error_code;
    [code != ErrorCode::ClusterAuthorizationFailed.code(), broker.http("GET", "/api/v1/cluster", "").0 != 403]
}

#[test]
fn a_broker_that_restarts_or_joins_without_its_file_enforces_the_acls() {
    let file = ["--set", ACLS, "--set", "super.users=admin"];
    let mut joined = Joined::places(1, &[]);
    joined.run(1, &[], &file);
    joined.grow(&file);
    joined.grow(&[]);
    assert_eq!(is_open(joined.broker(3)), [false; 2]);
    joined.take(2).kill();
    joined.run(2, &[1], &[]);
    assert_eq!(is_open(joined.broker(2)), [false; 2]);
    joined.broker(2).logged("super.users=User:admin");

    // This is the way back for a lost administrator.
    joined.take(3).kill();
    joined.run(3, &[1], &[&file[..3], &["super.users=ANONYMOUS"]].concat());
    assert_eq!((is_open(joined.broker(3)), is_open(joined.broker(2))), ([true; 2], [false; 2]));
    let named = "Broker 2 gets the cluster's authorizer.class.name";
    until("the note", || joined.broker(3).http("GET", "/api/v1/cluster/health", "").1.contains(named).then_some(()));
}

#[test]
fn a_broker_without_its_file_and_its_disk_lets_no_change_wait_for_the_majority() {
    let mut cluster = Cluster::start(3, &[], &[]);
    let is_finalized = || cluster.broker(1).json("GET", "/api/v1/cluster/status", "").1["finalized"] == true;
    until("the finalization", || is_finalized().then_some(()));
    for id in [1, 2] {
        cluster.kill(id);
        cluster.restart_with(id, &[ACLS]);
    }
    until("the ACLs", || (is_open(cluster.broker(3)) == [false; 2]).then_some(()));
    cluster.kill(3);
    std::fs::remove_dir_all(cluster.directory(3)).expect("removed");
    [1, 2].into_iter().for_each(|id| cluster.broker(id).pause());
    cluster.restart(3);

    let topic = CreatableTopic::default().with_name(TopicName(text("t"))).with_num_partitions(1);
    let request = CreateTopicsRequest::default().with_topics(vec![topic.with_replication_factor(1)]);
    let mut client = cluster.broker(3).connect();
    client.send(&request.with_timeout_ms(20_000), 7);
    // The round trip of another request gives the first one the time to arrive.
    assert_eq!(cluster.broker(3).http("GET", "/health/live", "").0, 200);
    [1, 2].into_iter().for_each(|id| cluster.broker(id).resume());
    assert_ne!(client.receive::<CreateTopicsRequest>(7).1.topics[0].error_code, 0);
}

#[test]
fn a_broker_opens_no_peer_port_around_the_acls_of_its_cluster() {
    let folder = tempfile::tempdir().expect("a folder");
    Broker::start(folder.path(), &[ACLS]).kill();
    let refused = command(folder.path(), &["peer.listener=0.0.0.0:0"]).output().expect("it runs");
    assert!(String::from_utf8_lossy(&refused.stderr).contains("the cluster has ACLs on"), "{refused:?}");
}

#[test]
fn one_broker_switches_the_registry_on_for_all() {
    let mut joined = Joined::start(1, &[]);
    joined.grow(&["--set", REGISTRY]);
    until("the registry", || (joined.broker(1).http("GET", "/registry/subjects", "").0 == 200).then_some(()));
    joined.await_sessions();
    assert_eq!(register(joined.broker(1), "\"int\""), 1);
    assert_eq!(joined.broker(1).json("DELETE", "/api/v1/topics/_schemas", "").0, 400);
}

#[test]
fn a_single_broker_switches_off_by_a_line_and_not_by_its_absence() {
    let folder = tempfile::tempdir().expect("a folder");
    let start = |settings: &[&str]| Broker::start(folder.path(), settings);
    start(&[ACLS]).kill();
    assert_eq!(is_open(&start(&[])), [false; 2]);
    let broker = start(&["authorizer.class.name=none", REGISTRY]);
    assert_eq!((is_open(&broker), register(&broker, "\"int\"")), ([true; 2], json!(1)));
    broker.kill();

    let delete = |broker: Broker| broker.http("DELETE", "/api/v1/topics/_schemas", "").0;
    assert_eq!(delete(start(&[])), 400);
    assert_eq!(delete(start(&["schema.registry.enable=false"])), 204);
    let id = register(&start(&[REGISTRY]), "\"long\"");
    assert_eq!(id.as_i64().map(|id| id / 1_000_000), Some(1), "records may still have the id 1");
}
