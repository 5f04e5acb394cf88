//! Tests of the HTTP interface in a cluster: any broker answers for all of them, or reports which parts are unknown.

#![allow(clippy::expect_used, reason = "a test ends where an expectation fails")]

mod common;

use common::cluster::{Cluster, SharedTopic};
use common::{commit, text, until};
use kafka_protocol::messages::FindCoordinatorRequest;
use serde_json::{Value, json};

const PARTITIONS: usize = 3;

/// Starts three brokers, and creates the topic `t` on all of them with five records in each partition.
fn cluster(settings: &[&str]) -> Cluster {
    let settings = [&["offsets.topic.num.partitions=3"], settings].concat();
    let cluster = Cluster::start(3, &[SharedTopic { name: "t", partitions: PARTITIONS, configs: &[] }], &settings);
    for partition in 0..PARTITIONS {
        let number = i32::try_from(partition).expect("small");
        until("five records", || {
            let mut leader = cluster.broker(cluster.leader("t", partition, None)).connect();
            leader.produce("t", number, &["a", "b", "c", "d", "e"]).ok()
        });
    }
    cluster
}

/// Returns the coordinator of a group.
fn coordinator(cluster: &Cluster, group: &str) -> usize {
    until("a coordinator", || {
        let request = FindCoordinatorRequest::default().with_coordinator_keys(vec![text(group)]);
        let found = cluster.broker(1).connect().call(&request, 4).coordinators.into_iter().next()?;
        usize::try_from(found.node_id.0).ok().filter(|_| found.error_code == 0)
    })
}

/// Creates a group by committing offset 2 in a partition of `t`, as if it had read two records.
fn read_two(cluster: &Cluster, group: &str, partition: usize) {
    let mut client = cluster.broker(coordinator(cluster, group)).connect();
    commit(&mut client, group, "t", i32::try_from(partition).expect("small"), 2);
}

fn get(cluster: &Cluster, id: usize, path: &str) -> (u16, Value) {
    cluster.broker(id).json("GET", &format!("/api/v1/{path}"), "")
}

#[test]
fn any_broker_describes_all_groups_and_partitions() {
    let cluster = cluster(&[]);
    let names: Vec<String> = (0..6).map(|number| format!("g{number}")).collect();
    for (at, group) in names.iter().enumerate() {
        read_two(&cluster, group, at % PARTITIONS);
    }
    for id in 1..=3 {
        until("every group is known", || {
            let (status, list) = get(&cluster, id, "groups");
            assert_eq!(status, 200, "{list}");
            let known: Vec<&str> = list["groups"].as_array()?.iter().filter_map(|group| group["id"].as_str()).collect();
            (known == names && list["unknown"] == json!([])).then_some(())
        });
        for group in &names {
            let (status, group) = get(&cluster, id, &format!("groups/{group}"));
            assert_eq!((status, &group["total_lag"]), (200, &json!(3)), "{group}");
            assert_eq!(group["offsets"][0]["high_watermark"], 5, "{group}");
        }
        assert_eq!(get(&cluster, id, "groups/none").0, 404);
        for partition in cluster.partitions(id, "t") {
            assert_eq!((&partition["log_start_offset"], &partition["high_watermark"]), (&json!(0), &json!(5)));
        }
    }
}

#[test]
fn a_change_by_any_broker_is_known_to_all_at_once() {
    let cluster = cluster(&[]);
    let ask = |id: usize, method, path: &str, body| cluster.broker(id).json(method, &format!("/api/v1/{path}"), body);
    for id in 1..=3 {
        let (next, last) = (id % 3 + 1, (id + 1) % 3 + 1);
        assert_eq!(ask(id, "POST", "topics", r#"{"name": "new", "partitions": 2}"#).0, 201);
        assert_eq!(ask(next, "GET", "topics/new", "").1["partitions"], 2);
        assert_eq!(ask(next, "PATCH", "topics/new", r#"{"configs": {"retention.ms": "60000"}}"#).0, 200);
        let (_, topic) = ask(last, "GET", "topics/new", "");
        let set = |config: &Value| config["key"] == "retention.ms" && config["value"] == "60000";
        assert!(topic["configs"].as_array().expect("a list").iter().any(set), "{topic}");
        assert_eq!(ask(last, "DELETE", "topics/new", "").0, 204);
        assert_eq!(ask(id, "GET", "topics/new", "").0, 404);
    }
}

#[test]
fn groups_of_a_paused_broker_are_reported_as_unknown() {
    // The session timeout is long, so that the paused broker counts as reachable during the requests, and no other
    // broker takes over.
    let cluster = cluster(&["peer.session.timeout.ms=5000"]);
    let halted = cluster.leader("t", 0, None);
    let asked = halted % 3 + 1;
    let group = |of: &dyn Fn(usize) -> bool| {
        let mut names = (0..100).map(|number| format!("g{number}"));
        names.find(|group| of(coordinator(&cluster, group))).expect("three brokers coordinate")
    };
    let (its, other) = (group(&|id| id == halted), group(&|id| id != halted));
    read_two(&cluster, &its, 0);
    read_two(&cluster, &other, 0);
    let (its, other) = (format!("groups/{its}"), format!("groups/{other}"));
    until("all is known", || (get(&cluster, asked, &other).1["total_lag"] == 3).then_some(()));

    cluster.broker(halted).pause();
    let paths = ["groups", &other, "topics/t/partitions", &its];
    let answers = std::thread::scope(|scope| {
        let cluster = &cluster;
        let waiting = paths.map(|path| scope.spawn(move || get(cluster, asked, path)));
        waiting.map(|answer| answer.join().expect("no panic"))
    });
    let [(_, list), (_, described), (_, partitions), (status, error)] = &answers;
    assert_eq!(list["unknown"][0]["coordinator"], halted, "{list}");
    assert_eq!(list["groups"].as_array().map(Vec::len), Some(1), "{list}");
    assert_eq!((&described["offsets"][0]["offset"], &described["total_lag"]), (&json!(2), &Value::Null), "{described}");
    assert_eq!((&partitions[0]["leader"], &partitions[0]["high_watermark"]), (&json!(halted), &Value::Null));
    let names_it = error["message"].as_str().is_some_and(|message| message.contains(&format!("broker {halted}")));
    assert!(*status == 504 && names_it, "{error}");

    cluster.broker(halted).resume();
    until("all is known again", || (get(&cluster, asked, &other).1["total_lag"] == 3).then_some(()));
}
