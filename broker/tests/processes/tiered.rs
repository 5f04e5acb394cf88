//! Tests tiered storage on a directory: uploads, local deletion, remote reads, and replicas that begin at the tail.

use std::path::Path;

use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{ListOffsetsRequest, TopicName};

use crate::common::cluster::{Cluster, SharedTopic};
use crate::common::site::BRIEF_POINTS;
use crate::common::site::{Site, TIERED, create};
use crate::common::{Broker, text, until};

const TOPIC: &str = "t";
const SEGMENT: f64 = 65_536.0;
const CONFIGS: &[(&str, &str)] =
    &[("remote.storage.enable", "true"), ("segment.bytes", "65536"), ("local.retention.bytes", "1")];
const OFTEN: &str = "log.retention.check.interval.ms=100";

fn local_start(leader: &Broker) -> i64 {
    let partition = ListOffsetsPartition::default().with_timestamp(-4);
    let topic = ListOffsetsTopic::default().with_name(TopicName(text(TOPIC))).with_partitions(vec![partition]);
    let request = ListOffsetsRequest::default().with_replica_id((-1).into()).with_topics(vec![topic]);
    leader.connect().call(&request, 9).topics[0].partitions[0].offset
}

/// Appends ten segments of three records, and waits until the leader has deleted all but two from its disk.
fn fill(leader: &Broker, written: &mut Vec<(i64, String)>) {
    let mut client = leader.connect();
    for _ in 0..30 {
        let value = format!("{:04}", written.len()).repeat(5_000);
        written.push((until("the record is accepted", || client.produce(TOPIC, 0, &[&value]).ok()), value));
    }
    until("local segments are deleted", || (local_start(leader) >= written[written.len() - 6].0).then_some(()));
}

fn reads_back(leader: &Broker, written: &[(i64, String)]) {
    let read = leader.connect().fetch_all(TOPIC, 0);
    assert!(read == written, "{} records were written, and {} others are read", written.len(), read.len());
}

fn bytes_below(path: &Path) -> u64 {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| bytes_below(&entry.path())).sum(),
        Err(_) => path.metadata().map_or(0, |file| file.len()),
    }
}

#[test]
fn records_outlive_the_local_disks_and_a_new_replica_begins_at_the_tail() {
    let store = tempfile::tempdir().expect("created");
    let url = format!("remote.store.url={}", store.path().display());
    let mut cluster =
        Cluster::start(3, &[SharedTopic { name: TOPIC, partitions: 1, configs: CONFIGS }], &[&url, OFTEN]);
    let first = cluster.leader(TOPIC, 0, None);
    let mut written = Vec::new();
    fill(cluster.broker(first), &mut written);
    reads_back(cluster.broker(first), &written);
    for id in 1..=3 {
        let is_small = || cluster.metric(id, "millrace_topic_log_bytes") <= 2.0 * SEGMENT;
        until("each replica deletes its segments", || is_small().then_some(()));
    }

    cluster.kill(first);
    let second = cluster.leader(TOPIC, 0, Some(first));
    fill(cluster.broker(second), &mut written);
    reads_back(cluster.broker(second), &written);

    std::fs::remove_dir_all(cluster.directory(first)).expect("removed");
    cluster.restart(first);
    until("the new replica has records", || (cluster.metric(first, "millrace_topic_log_bytes") > 0.0).then_some(()));
    cluster.await_in_sync(second, TOPIC, 3);
    let copied = cluster.metric(first, "millrace_peer_received_bytes_total");
    assert!(copied < 3.0 * SEGMENT, "the new replica has received {copied} bytes");

    // From here on, each acknowledgement needs the new replica.
    cluster.stop(second);
    let third = cluster.leader(TOPIC, 0, Some(second));
    fill(cluster.broker(third), &mut written);
    reads_back(cluster.broker(third), &written);
}

#[test]
fn a_lone_broker_needs_only_the_key_of_the_topic() {
    let directory = tempfile::tempdir().expect("created");
    let broker = Broker::start(directory.path(), &[OFTEN]);
    let store = directory.path().join("remote");
    assert_eq!(broker.connect().create_topic("local", 1, &[]), 0);
    assert!(!store.exists() && broker.metric("millrace_store_calls_total") == 0.0);

    assert_eq!(broker.connect().create_topic(TOPIC, 1, CONFIGS), 0);
    let mut written = Vec::new();
    fill(&broker, &mut written);
    assert!(bytes_below(&store) > 480_000 && broker.metric("millrace_store_bytes_total") > 480_000.0);
    broker.kill();
    let broker = Broker::start(directory.path(), &[&[OFTEN][..], &BRIEF_POINTS].concat());
    reads_back(&broker, &written);

    assert!(broker.http("DELETE", "/api/v1/topics/t", "").0 < 300);
    until("the topic's objects are deleted", || (bytes_below(&store) < 20_000).then_some(()));
    assert!(broker.stop().success());
}

/// Flips a bit of `word` in each segment below `path` that has it, and returns the number of those.
fn corrupt(path: &Path, word: &[u8]) -> usize {
    if let Ok(entries) = std::fs::read_dir(path) {
        return entries.flatten().map(|entry| corrupt(&entry.path(), word)).sum();
    }
    let mut bytes = std::fs::read(path).expect("read");
    let Some(at) = bytes.windows(word.len()).position(|window| window == word) else { return 0 };
    bytes[at] ^= 4;
    std::fs::write(path, bytes).expect("written");
    1
}

#[test]
fn the_store_repairs_the_active_segments_of_a_lone_broker() {
    let site = Site::new();
    let rarely = ["remote.backup.interval.ms=1h"];
    let broker = site.start("old", &rarely);
    create(&broker, TOPIC, 1, &[TIERED]);
    for value in ["first", "precious", "last"] {
        broker.connect().produce(TOPIC, 0, &[value]).expect("accepted");
    }
    for line in
        ["kv create s", "topic alter s --config remote.storage.enable=true", "kv put s a precious", "backup create"]
    {
        site.ok(&broker, line);
    }
    assert!(broker.stop().success());
    assert_eq!(corrupt(&site.path("old/topics"), b"precious"), 2);

    let broker = site.start("old", &rarely);
    for line in ["consume t --from-beginning --exit-at-end --timeout 2", "kv get s a --timeout 2"] {
        until("the repair", || site.run(&broker, line, "").1.contains("precious").then_some(()));
    }
    assert_eq!(until("a write", || broker.connect().produce(TOPIC, 0, &["later"]).ok()), 3);
    site.ok(&broker, "kv put s a later");
}

fn await_health(broker: &Broker, text: &str) {
    until(text, || broker.json("GET", "/api/v1/cluster/health", "").1.to_string().find(text));
}

#[test]
fn a_copy_uploads_only_after_its_original_and_points_keep_the_records_of_its_empty_log() {
    let site = Site::new();
    let original = site.start("old", &[]);
    create(&original, TOPIC, 2, &[TIERED]);
    assert_eq!(original.connect().produce(TOPIC, 0, &["early"]), Ok(0));
    site.ok(&original, "backup create");
    assert!(original.stop().success());
    let copied =
        std::process::Command::new("cp").arg("-a").args(["old", "old.copy"].map(|name| site.path(name))).status();
    assert!(copied.expect("cp runs").success());
    std::fs::write(site.path("old.copy/restored.json"), "").expect("declared");

    let original = site.start("old", &[]);
    until("a sign of life", || site.path("store/old/alive").exists().then_some(()));
    // The second start finds no declaration.
    for partition in 0..2 {
        let copy = site.start("old.copy", &[]);
        await_health(&copy, "Stop this copy");
        original.connect().produce(TOPIC, partition, &["late"]).expect("accepted");
        site.ok(&original, "backup create");
        copy.kill();
    }
    (0..8).for_each(|number| create(&original, &format!("forgotten{number}"), 1, &[]));
    site.ok(&original, "backup create");
    original.kill();
    site.shorten_watch("old");
    // This claim lies above the epochs that a restored broker skips.
    let folder = site.files("old").into_iter().find(|path| path.join("0").exists()).expect("the topic's folder");
    std::fs::write(folder.join("0/manifests/0000005000-0000000000"), "").expect("written");

    let copy = site.start("old.copy", &[]);
    await_health(&copy, "incomplete: partition 1 of t: the partition is empty");
    await_health(&copy, "topic restore TOPIC --replace --before now --accept-loss");
    assert!(copy.connect().metadata(TOPIC).partitions[0].leader_epoch > 5_000);
    let newest = site.files("old/points").into_iter().rfind(|path| path.extension().is_some_and(|kind| kind == "json"));
    assert!(!std::fs::read_to_string(newest.expect("a point")).expect("read").contains("forgotten"));
    site.ends(&copy, "topic restore t --replace --before now --accept-loss --dry-run", 0, "1: offsets 0 to 1");
}

#[test]
fn new_records_on_old_directories_hide_no_loss_from_the_health_or_a_restored_group() {
    let site = Site::new();
    let original = site.start("old", &[]);
    create(&original, TOPIC, 2, &[TIERED]);
    create(&original, "local", 1, &[]);
    for topic in [TOPIC, "local"] {
        assert_eq!(original.connect().produce(topic, 0, &["early"]), Ok(0));
        crate::common::commit(&mut original.connect(), "g", topic, 0, 1);
    }
    site.ok(&original, "backup create --name early");
    assert!(original.stop().success());
    let copied =
        std::process::Command::new("cp").arg("-a").args(["old", "old.copy"].map(|name| site.path(name))).status();
    assert!(copied.expect("cp runs").success());
    std::fs::write(site.path("old.copy/restored.json"), "").expect("declared");

    let write = |name: &str| {
        let broker = site.start(name, &[]);
        for partition in 0..2 {
            until("a write", || broker.connect().produce(TOPIC, partition, &[name]).ok());
        }
        broker
    };
    let original = write("old");
    crate::common::commit(&mut original.connect(), "g", TOPIC, 0, 2);
    site.ok(&original, "backup create --name late");
    original.kill();
    site.shorten_watch("old");

    let copy = write("old.copy");
    await_health(&copy, "partition 1 of t: the partition has begun again");
    site.ends(&copy, "group restore g --point late", 5, "partition 0 of t has lost records");
    let restored = site.ends(&copy, "group restore g --point early", 0, "not checked local");
    assert!(!restored.contains("not checked t"), "{restored}");
}
