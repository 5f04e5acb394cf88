//! Tests decommission, rebalance, drain and the replacement of a lost broker while a producer runs. The tests use real
//! processes and the HTTP interface.
//!
//! `MILLRACE_PARTITIONS` sets how many idle partitions the decommissioned broker holds, besides those of the producer.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

use crate::common::cluster::{Cluster, SharedTopic};
use crate::common::numbers::{PARTITIONS, Progress, TOPIC, check, consume, finish, produce, setting};
use crate::common::until;
use serde_json::{Value, json};

const OPERATIONS: &str = "/api/v1/cluster/operations";

/// Starts a cluster, waits until its feature level is finalized (which operations require), and creates the producer's
/// topic.
fn start(brokers: usize, replicas: usize, settings: &[&str]) -> Cluster {
    let cluster = Cluster::start(brokers, &[], settings);
    for id in 1..=brokers {
        let is_finalized = || cluster.broker(id).json("GET", "/api/v1/cluster/status", "").1["finalized"] == true;
        until("the cluster is finalized", || is_finalized().then_some(()));
    }
    let partitions = usize::try_from(PARTITIONS).expect("small");
    cluster.create(1, &SharedTopic { name: TOPIC, partitions, configs: &[("min.insync.replicas", "2")] }, replicas);
    cluster
}

/// Asks broker `by` to begin an operation, and returns its number.
fn begin(cluster: &Cluster, by: usize, request: &Value) -> u64 {
    let (status, operation) = cluster.broker(by).json("POST", OPERATIONS, &request.to_string());
    assert_eq!(status, 202, "{operation}");
    operation["number"].as_u64().expect("a number")
}

/// Waits until the operation meets the condition according to broker `by`, and returns the operation.
fn await_operation(cluster: &Cluster, by: usize, number: u64, what: &str, is_met: impl Fn(&Value) -> bool) -> Value {
    until(what, || Some(cluster.broker(by).json("GET", &format!("{OPERATIONS}/{number}"), "").1).filter(&is_met))
}

/// Waits until the operation is done. The timeout starts over each time the operation moves a partition.
fn await_done(cluster: &Cluster, by: usize, number: u64) {
    let mut last = Value::Null;
    while last["state"] != "done" {
        let has_advanced =
            |now: &Value| now["state"] == "done" || (now["moved"].is_u64() && now["moved"] != last["moved"]);
        last = await_operation(cluster, by, number, "the operation advances", has_advanced);
    }
}

/// The brokers with a replica of the topic according to broker `by`. Each partition must have `count` replicas.
fn holders(cluster: &Cluster, by: usize, topic: &str, count: usize) -> BTreeSet<u64> {
    let of_partition = |partition: Value| {
        let replicas = partition["replicas"].as_array().expect("a list").clone();
        assert_eq!(replicas.len(), count, "{partition}");
        replicas.into_iter().filter_map(|id| id.as_u64())
    };
    cluster.partitions(by, topic).into_iter().flat_map(of_partition).collect()
}

#[test]
fn a_decommission_ends_although_its_subject_its_executor_and_a_receiver_are_killed() {
    let mut cluster = start(5, 3, &[]);
    // With 3 replicas on 5 brokers, each broker holds 3/5 of the partitions. So create 5/3 times `MILLRACE_PARTITIONS`,
    // to give the decommissioned broker that many.
    let partitions = usize::try_from(setting("MILLRACE_PARTITIONS", 12) * 5 / 3).expect("small");
    cluster.create(1, &SharedTopic { name: "idle", partitions, configs: &[] }, 3);
    cluster.await_in_sync(1, "idle", 3);
    let progress = Arc::new(Progress::default());
    let producer = produce(&cluster.bootstrap(), &progress);
    let mut acknowledged = progress.await_acknowledged(5_000);

    // At 1 byte per second, the operation begins to move only one of the producer's partitions. It is therefore still
    // running during all the kills below.
    let begun = Instant::now();
    let number = begin(&cluster, 1, &json!({"kind": "decommission", "broker": 5, "bytes_per_second": 1}));
    let running =
        await_operation(&cluster, 5, number, "a move", |one| one["moved"] != 0 && one["progress"].is_object());
    let executor = running["progress"]["executor"].as_u64().and_then(|id| usize::try_from(id).ok()).expect("a broker");
    let other = executor % 4 + 1;
    cluster.kill(executor);
    let is_taken_over = |one: &Value| one["progress"].is_object() && one["progress"]["executor"] != executor;
    await_operation(&cluster, other, number, "another executor", is_taken_over);
    cluster.restart(executor);
    cluster.await_in_sync(other, TOPIC, 3);
    cluster.kill(other);
    acknowledged = progress.await_acknowledged(acknowledged + 500);
    cluster.restart(other);
    cluster.await_in_sync(other, TOPIC, 3);
    cluster.kill(5);
    progress.await_acknowledged(acknowledged + 500);
    let (acknowledged, sent) = finish(&progress, producer);

    let faster = json!({"kind": "decommission", "broker": 5, "bytes_per_second": 1_u64 << 30});
    assert_eq!(begin(&cluster, other, &faster), number);
    await_done(&cluster, executor, number);
    println!("decommissioned a broker with {} idle partitions in {:?}", partitions * 3 / 5, begun.elapsed());
    for topic in [TOPIC, "idle"] {
        assert!(!holders(&cluster, executor, topic, 3).contains(&5));
        cluster.await_in_sync(executor, topic, 3);
    }
    check(&consume(&cluster.bootstrap()), &acknowledged, sent);
}

#[test]
fn a_rebalance_raises_the_replicas_and_a_drain_hands_over_all_leaderships() {
    let cluster = start(3, 1, &[]);
    let progress = Arc::new(Progress::default());
    let producer = produce(&cluster.bootstrap(), &progress);
    let acknowledged = progress.await_acknowledged(1_000);
    await_done(&cluster, 2, begin(&cluster, 1, &json!({"kind": "rebalance", "replicas": 3})));
    assert_eq!(holders(&cluster, 2, TOPIC, 3), BTreeSet::from([1, 2, 3]));

    let drained = cluster.leader(TOPIC, 0, None);
    let number = begin(&cluster, 3, &json!({"kind": "drain", "broker": drained}));
    await_operation(&cluster, drained % 3 + 1, number, "the drain", |one| one["progress"]["partitions_left"] == 0);
    assert!(cluster.partitions(drained, TOPIC).iter().all(|partition| partition["leader"] != drained));
    progress.await_acknowledged(acknowledged + 500);
    let (acknowledged, sent) = finish(&progress, producer);
    check(&consume(&cluster.bootstrap()), &acknowledged, sent);
}

#[test]
fn a_lost_broker_is_replaced_on_its_partitions_and_removed() {
    let mut cluster = start(4, 3, &["broker.lost.timeout=1s"]);
    let progress = Arc::new(Progress::default());
    let producer = produce(&cluster.bootstrap(), &progress);
    let acknowledged = progress.await_acknowledged(1_000);
    cluster.kill(4);
    progress.await_acknowledged(acknowledged + 500);
    let (acknowledged, sent) = finish(&progress, producer);
    await_operation(&cluster, 1, 1, "a heal", |one| one["kind"] == "heal" && one["broker"] == 4);
    await_done(&cluster, 1, 1);
    assert_eq!(holders(&cluster, 1, TOPIC, 3), BTreeSet::from([1, 2, 3]));
    cluster.await_in_sync(1, TOPIC, 3);
    check(&consume(&cluster.bootstrap()), &acknowledged, sent);
}
