//! Tests the promises of `/health/ready`, and that moves keep the reserve of a disk.

use kafka_protocol::messages::IncrementalAlterConfigsRequest;
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use rustix::process::{Pid, Resource, Rlimit, prlimit};
use serde_json::{Value, json};

use crate::common::cluster::{Cluster, SharedTopic};
use crate::common::joined::{Joined, status};
use crate::common::{Broker, Starting, command, commit, text, until, with_signals};

fn ready(broker: &Broker) -> (u16, Value) {
    broker.json("GET", "/health/ready", "")
}

fn await_ready(broker: &Broker) {
    until("the broker is ready", || (ready(broker).0 == 200).then_some(()));
}

fn await_warning(broker: &Broker, part: &str) {
    until(part, || status(broker)["warnings"].to_string().find(part));
}

/// Sets `replica.move.reserve.bytes` of broker `id`. A reserve of a petabyte leaves no room on any disk of a test.
fn set_reserve(broker: &Broker, id: usize, bytes: u64) {
    let value = Some(text(&bytes.to_string()));
    let config = AlterableConfig::default().with_name(text("replica.move.reserve.bytes")).with_value(value);
    let resource = AlterConfigsResource::default().with_resource_type(4).with_resource_name(text(&id.to_string()));
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource.with_configs(vec![config])]);
    let response = broker.connect().call(&request, 1);
    assert_eq!(response.responses[0].error_code, 0, "{response:?}");
}

fn produce(cluster: &Cluster, value: &str) {
    until("a record", || cluster.broker(cluster.leader("t", 0, None)).connect().produce("t", 0, &[value]).ok());
}

#[test]
fn three_founders_survive_the_loss_of_the_first_as_soon_as_they_serve() {
    let mut joined = Joined::places(3, &[]);
    let starting = [1, 2, 3].map(|place| joined.begin(place, &[1, 2, 3], &[]));
    (1..).zip(starting).for_each(|(place, starting)| joined.ready(place, starting));
    let first = (1..=3).find(|place| joined.id(*place) == 1).expect("broker 1");
    joined.take(first).kill();
    let survivor = joined.broker(first % 3 + 1);
    assert_eq!(survivor.connect().create_replicated("t", 1, 2, &[]), 0);
    await_ready(survivor);
}

#[test]
fn the_third_broker_is_ready_when_the_offsets_of_groups_survive_the_first() {
    let mut joined = Joined::start(1, &["offsets.topic.num.partitions=3"]);
    assert_eq!(joined.broker(1).connect().create_topic("t", 1, &[]), 0);
    commit(&mut joined.broker(1).connect(), "g", "t", 0, 7);
    assert_eq!(joined.status(1)["warnings"], json!([]));
    joined.grow(&[]);
    await_ready(joined.broker(2));
    await_warning(joined.broker(2), "__consumer_offsets has 1 of 3 replicas");
    joined.grow(&[]);
    await_ready(joined.broker(3));
    joined.take(1).kill();
    assert_eq!(ready(joined.broker(3)).0, 200, "a survivor stays in service");
    assert_eq!(joined.status(3)["warnings"], json!([]));
    let offset = || joined.broker(3).json("GET", "/api/v1/groups/g", "").1.to_string().find("\"offset\":7");
    until("the committed offset", offset);
}

#[test]
fn a_restarted_broker_is_ready_when_its_replicas_are_in_sync() {
    let settings = ["replica.catch.up.bytes.per.second=1048576", "replica.fetch.max.bytes=65536"];
    let mut cluster = Cluster::start(3, &[SharedTopic { name: "t", partitions: 1, configs: &[] }], &settings);
    let leader = cluster.leader("t", 0, None);
    let follower = leader % 3 + 1;
    cluster.kill(follower);
    cluster.await_in_sync(leader, "t", 2);
    (0..40).for_each(|_| produce(&cluster, &"x".repeat(60_000)));
    cluster.restart(follower);
    await_ready(cluster.broker(follower));
    let partition = &cluster.partitions(leader, "t")[0];
    assert_eq!(partition["in_sync_replicas"].as_array().map(Vec::len), Some(3), "{partition}");
}

#[test]
fn a_broker_whose_metadata_log_has_stopped_is_not_ready() {
    let directory = tempfile::tempdir().expect("a directory");
    let starting = Starting::run(with_signals("--ignore-signal=XFSZ", &command(directory.path(), &[])));
    let broker = starting.ready();
    await_ready(&broker);
    // With this limit of the size of files, every write to the journal fails.
    let process = Pid::from_raw(i32::try_from(broker.id()).expect("small"));
    prlimit(process, Resource::Fsize, Rlimit { current: Some(0), maximum: Some(0) }).expect("a limit");
    assert_ne!(broker.connect().create_topic("t", 1, &[]), 0);
    let (code, answer) = ready(&broker);
    assert_eq!(code, 503);
    assert_eq!(answer["reason"], "the metadata log has stopped: writing the metadata journal failed");
}

#[test]
fn a_refill_and_a_decommission_wait_for_disk_space_and_say_so() {
    let mut cluster = Cluster::start(4, &[], &[]);
    cluster.create(1, &SharedTopic { name: "t", partitions: 1, configs: &[] }, 3);
    produce(&cluster, "first");
    let replicas = cluster.partitions(1, "t")[0]["replicas"].clone();
    let has = |id: &usize| replicas.as_array().expect("a list").contains(&json!(id));
    let spare = (1..=4).find(|id| !has(id)).expect("a broker");
    let leader = cluster.leader("t", 0, None);
    let wiped = (1..=4).find(|id| has(id) && *id != leader).expect("a follower");
    until("the cluster is finalized", || (status(cluster.broker(leader))["finalized"] == true).then_some(()));
    [spare, wiped].into_iter().for_each(|id| set_reserve(cluster.broker(id), id, 1 << 50));

    cluster.kill(wiped);
    std::fs::remove_dir_all(cluster.directory(wiped)).expect("removed");
    cluster.restart(wiped);
    await_warning(cluster.broker(spare), &format!("Broker {wiped} lacks disk space for partition t-0"));
    cluster.broker(wiped).logged("a move waits for disk space");
    assert_eq!(cluster.metric(wiped, "millrace_replicas_waiting_for_space"), 1.0);
    let explained = cluster.broker(spare).json("GET", "/api/v1/topics/t/explain", "").1;
    assert_eq!(explained["partitions"][0]["summary"], format!("It waits for disk space on broker {wiped}."));
    await_ready(cluster.broker(wiped));
    produce(&cluster, "second");
    set_reserve(cluster.broker(wiped), wiped, 0);
    cluster.await_in_sync(leader, "t", 3);

    let request = json!({"kind": "decommission", "broker": wiped}).to_string();
    assert_eq!(cluster.broker(leader).json("POST", "/api/v1/cluster/operations", &request).0, 202);
    let cause = format!("Broker {spare} lacks disk space");
    until(&cause, || status(cluster.broker(leader))["operations"].to_string().find(&cause));
    assert_eq!(cluster.metric(leader, "millrace_partitions_reassigning"), 0.0, "the move has not begun");
    set_reserve(cluster.broker(spare), spare, 0);
    until("the replica has moved", || {
        cluster.partitions(leader, "t")[0]["replicas"].as_array()?.contains(&json!(spare)).then_some(())
    });
}
