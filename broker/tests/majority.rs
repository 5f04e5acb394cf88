//! Tests of a broker without a reachable majority, because of a fault or a wrong configuration.

#![allow(clippy::expect_used, reason = "a test ends where an expectation fails")]

mod common;

use common::cluster::{Cluster, SharedTopic};
use common::{command, lasting_address, program, until, wait};

fn ready(cluster: &Cluster, id: usize) -> (u16, serde_json::Value) {
    cluster.broker(id).json("GET", "/health/ready", "")
}

#[test]
fn a_broker_without_a_majority_is_not_ready_and_gives_the_reason() {
    let mut cluster = Cluster::start(3, &[SharedTopic { name: "t", partitions: 1, configs: &[] }], &[]);
    (1..=3).for_each(|id| until("ready", || (ready(&cluster, id).0 == 200).then_some(())));

    // With only broker 2 down, a majority remains: broker 1 stays ready, and listing the groups still succeeds.
    let bootstrap = cluster.broker(1).address.to_string();
    let groups = || {
        let listed = program().args(["group", "list", "--timeout", "2", "--bootstrap", &bootstrap]).output();
        let listed = listed.expect("it runs");
        (listed.status.success(), String::from_utf8_lossy(&listed.stderr).into_owned())
    };
    cluster.kill(2);
    assert_eq!(ready(&cluster, 1).0, 200);
    until("the groups are listed", || groups().0.then_some(()));

    cluster.kill(3);
    let reason = until("not ready", || {
        let (status, answer) = ready(&cluster, 1);
        (status == 503).then(|| answer["reason"].as_str().expect("a reason").to_owned())
    });
    assert!(reason.contains("1 of 3 brokers"), "{reason}");
    // An isolated broker returns all brokers in its metadata, and the client reports those that it cannot reach.
    let (listed, output) = groups();
    assert!(!listed && output.contains("broker 2 cannot be reached"), "{output}");
    assert!(!output.contains("no broker can be reached"), "{output}");
    cluster.restart(3);
    until("ready again", || (ready(&cluster, 1).0 == 200).then_some(()));

    // Started without its cluster file, broker 1 must exit with an error. Otherwise it would wait for the other brokers
    // without ever connecting to them.
    cluster.kill(1);
    let mut alone = command(&cluster.directory(1), &["node.id=1"]);
    let mut child = alone.stderr(std::process::Stdio::piped()).spawn().expect("it runs");
    assert!(!wait(&mut child).success());
    let output = child.wait_with_output().expect("its output");
    let output = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(output.contains("--cluster-file"), "{output}");
}

#[test]
fn an_unreachable_broker_is_not_ready() {
    // Give broker 1 a wrong address for broker 2, so that they get no session and neither reaches a majority.
    let elsewhere = lasting_address();
    let way = |id: usize, other: usize, address: &str| {
        if id == 1 && other == 2 { elsewhere.clone() } else { address.to_owned() }
    };
    let cluster = Cluster::start_by(2, &[], &[], way);
    let (status, answer) = ready(&cluster, 2);
    assert_eq!((status, &answer["status"]), (503, &"not ready".into()), "{answer}");
}
