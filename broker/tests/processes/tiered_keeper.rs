//! Tests the keys of tiered storage, the purge of folders, and the reports about a wrong store.

use std::path::Path;

use serde_json::{Value, json};

use crate::common::cluster::{Cluster, SharedTopic};
use crate::common::site::BRIEF_POINTS;
use crate::common::{Broker, until};

const TIERED: &[(&str, &str)] =
    &[("remote.storage.enable", "true"), ("remote.segment.ms", "50"), ("local.retention.bytes", "0")];

fn get(broker: &Broker, path: &str) -> Value {
    broker.json("GET", &format!("/api/v1/{path}"), "").1
}

fn await_tiers(broker: &Broker, is_wanted: impl Fn(&Value) -> bool) -> Value {
    until("the tiers", || Some(get(broker, "topics/t/partitions")[0]["tiers"].clone()).filter(&is_wanted))
}

/// The number of files below `path` that belong to the topic with this id.
fn objects(path: &Path, id: &str) -> usize {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| objects(&entry.path(), id)).sum(),
        Err(_) => usize::from(path.to_string_lossy().contains(id)),
    }
}

#[test]
fn a_lone_broker_keeps_its_records_beside_a_wrong_store_and_purges_the_right_one() {
    let [data, wrong] = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    let store = data.path().join("remote");
    let broker = Broker::start(data.path(), &[]);
    assert_eq!(broker.connect().create_topic("t", 1, &[TIERED[0], ("local.retention.ms", "-1")]), 40);
    assert!(!store.exists());
    assert_eq!(broker.connect().create_topic("t", 1, TIERED), 0);
    broker.connect().produce("t", 0, &["a"]).expect("written");
    await_tiers(&broker, |tiers| tiers["local_start_offset"] == 1 && tiers["remote_bytes"].as_u64() > Some(0));
    assert!(broker.metric("millrace_tiered_remote_bytes") > 0.0);
    broker.stop();

    let broker = Broker::start(data.path(), &[&format!("remote.store.url={}", wrong.path().display())]);
    until("a record", || broker.connect().produce("t", 0, &["b"]).ok());
    let is_stalled = |tiers: &Value| tiers["trouble"].to_string().contains("wrong bucket");
    let tiers = await_tiers(&broker, |tiers| is_stalled(tiers) && tiers["upload_lag_bytes"] != 0);
    assert_eq!((&tiers["local_start_offset"], objects(wrong.path(), "")), (&json!(1), 0));
    assert_eq!(get(&broker, "topics/t/explain")["partitions"][0]["health"], "slow");
    assert_eq!(get(&broker, "cluster/health")["causes"][0]["topics"], json!(["t"]));
    assert!(broker.metric("millrace_tiered_trouble") > 0.0);
    broker.stop();

    let broker = Broker::start(data.path(), &[&["remote.sweep.interval.ms=100"][..], &BRIEF_POINTS].concat());
    await_tiers(&broker, |tiers| tiers["local_start_offset"] == 2);
    let id = get(&broker, "topics/t")["id"].as_str().expect("an id").to_owned();
    for (deletes, status) in [("false", 400), ("true", 200)] {
        assert!(objects(&store, &id) > 0);
        let change = json!({"configs": {"remote.storage.enable": "false", "remote.log.delete.on.disable": deletes}});
        assert_eq!(broker.http("PATCH", "/api/v1/topics/t", &change.to_string()).0, status);
    }
    until("the end of the purge", || (broker.metric("millrace_tiered_purges") < 1.0).then_some(()));
    assert_eq!((objects(&store, &id), &get(&broker, "topics/t/partitions")[0]["log_start_offset"]), (0, &json!(2)));
}

#[test]
fn any_broker_names_the_one_with_another_directory_and_a_survivor_purges() {
    let stores = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    let [shared, other] = stores.each_ref().map(|store| format!("remote.store.url={}", store.path().display()));
    let mut cluster = Cluster::start(
        3,
        &[SharedTopic { name: "t", partitions: 1, configs: TIERED }],
        &[&[&*shared][..], &BRIEF_POINTS].concat(),
    );
    until("a record", || cluster.broker(cluster.leader("t", 0, None)).connect().produce("t", 0, &["a"]).ok());
    (1..=3).for_each(|id| drop(await_tiers(cluster.broker(id), |tiers| tiers["tiered_offset"].is_number())));
    cluster.stop(1);
    cluster.restart_with(1, &[&other]);
    until("the cause", || get(cluster.broker(2), "cluster/health").to_string().find("Uploads of broker 1 are stalled"));
    until("the note", || get(cluster.broker(3), "topics/t/explain")["notes"].to_string().find("not shared"));
    let id = get(cluster.broker(2), "topics/t")["id"].as_str().expect("an id").to_owned();
    assert_eq!(cluster.broker(2).http("DELETE", "/api/v1/topics/t", "").0, 204);
    cluster.kill(1);
    until("the purge", || (objects(stores[0].path(), &id) == 0).then_some(()));
}
