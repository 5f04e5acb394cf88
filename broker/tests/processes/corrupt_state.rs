//! Tests of the state that a broker loads from its logs, with real processes (rule W8).

use std::os::unix::fs::FileExt;
use std::path::Path;

use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::{FindCoordinatorRequest, GroupId, OffsetFetchRequest, TopicName};
use tempfile::tempdir;

use crate::common::cluster::{Cluster, SharedTopic};
use crate::common::shell::Shell;
use crate::common::{Broker, commit, text, until};

/// Without the scrub, the load is the first to read the batch.
const SETTINGS: &[&str] =
    &["offsets.topic.num.partitions=1", "log.scrub.bytes.per.second=0", "schema.registry.enable=true"];

/// Flips a bit in the last byte but one of `bytes`, in the segment that has them.
fn flip(root: &Path, bytes: &[u8]) {
    let entries =
        |folder: &Path| std::fs::read_dir(folder).expect("a folder").map(|entry| entry.expect("an entry").path());
    let files = entries(&root.join("topics")).flat_map(|folder| entries(&folder));
    let found = files.filter(|path| path.extension().is_some_and(|extension| extension == "log")).find_map(|path| {
        let position = std::fs::read(&path).expect("a file").windows(bytes.len()).position(|some| some == bytes)?;
        Some((path, position))
    });
    let (path, position) = found.expect("a segment has them");
    let at = bytes.len() - 2;
    let file = std::fs::File::options().write(true).open(path).expect("it opens");
    file.write_all_at(&[bytes[at] ^ 4], (position + at) as u64).expect("written");
}

fn commit_offsets(broker: &Broker) {
    commit(&mut broker.connect(), "billing", "t", 0, 777);
    commit(&mut broker.connect(), "other", "t", 0, 5);
}

/// The offset of the group `billing`, unless `broker` refuses to tell it.
fn committed(broker: &Broker) -> Option<i64> {
    let topic = OffsetFetchRequestTopic::default().with_name(TopicName(text("t"))).with_partition_indexes(vec![0]);
    let request = OffsetFetchRequest::default().with_group_id(GroupId(text("billing"))).with_topics(Some(vec![topic]));
    let response = broker.connect().call(&request, 7);
    (response.error_code == 0).then(|| response.topics[0].partitions[0].committed_offset)
}

fn find_coordinator(broker: &Broker) -> Result<usize, String> {
    let request = FindCoordinatorRequest::default().with_key(text("billing"));
    let response = broker.connect().call(&request, 3);
    usize::try_from(response.node_id.0).map_err(|_| response.error_message.unwrap_or_default().to_string())
}

#[test]
fn a_corrupt_offset_is_repaired_before_its_group_gets_it() {
    let mut cluster = Cluster::start(3, &[SharedTopic { name: "t", partitions: 1, configs: &[] }], SETTINGS);
    until("a coordinator", || find_coordinator(cluster.broker(1)).ok());
    cluster.await_in_sync(1, "__consumer_offsets", 3);
    let leader = cluster.leader("__consumer_offsets", 0, None);
    commit_offsets(cluster.broker(leader));
    let hit = leader % 3 + 1;
    cluster.stop(hit);
    flip(&cluster.directory(hit), &777_i64.to_be_bytes());
    cluster.restart(hit);
    let shell = Shell(cluster.bootstrap());
    let line = format!("cluster move __consumer_offsets 0 --leader={hit}");
    until("the repair", || {
        let _may_be_too_early = shell.command(&line).output().expect("it runs");
        assert!(committed(cluster.broker(hit)).is_none_or(|offset| offset == 777));
        (cluster.metric(hit, "millrace_log_damage_repaired_total") > 0.0).then_some(())
    });
    assert_eq!(until("the offset", || (1..=3).find_map(|id| committed(cluster.broker(id)))), 777);
}

#[test]
fn a_single_broker_names_the_state_that_it_cannot_load_and_the_way_on() {
    let directory = tempdir().expect("a directory");
    let broker = Broker::start(directory.path(), SETTINGS);
    let shell = Shell(broker.address.to_string());
    for line in ["topic create t", "kv create s", "kv put s a first-value", "kv put s b second-value"] {
        shell.run(line, 0);
    }
    shell.feed(r#"{"type":"enum","name":"Colour","symbols":["RED"]}"#, "schema register a -", 0);
    shell.feed(r#""int""#, "schema register b - --type avro", 0);
    commit_offsets(&broker);
    assert!(broker.stop().success());
    for bytes in [&777_i64.to_be_bytes()[..], b"first-value", b"Colour"] {
        flip(directory.path(), bytes);
    }
    let broker = Broker::start(directory.path(), SETTINGS);
    let names = |text: &str, what: &str| text.contains(what) && text.contains("millrace repair");
    let of = |topic: &str| format!("Partition 0 of {topic} has corrupt records within offsets 0 to ");
    until("the refusal", || find_coordinator(&broker).err().filter(|text| names(text, &of("__consumer_offsets"))));
    assert_eq!(committed(&broker), None);
    until("the causes", || {
        let (_, health) = broker.json("GET", "/api/v1/cluster/health", "");
        let names_all =
            ["__consumer_offsets", "s", "_schemas"].iter().all(|topic| names(&health.to_string(), &of(topic)));
        (names_all && health["status"] == "unavailable").then_some(())
    });
    let shell = Shell(broker.address.to_string());
    for (line, topic) in [
        ("kv get s b --timeout 1", "s"),
        ("group describe billing --timeout 1", "__consumer_offsets"),
        ("consume t --group billing --exit-at-end --timeout 1", "__consumer_offsets"),
    ] {
        until(line, || {
            let output = shell.command(line).stderr(std::process::Stdio::piped()).output().expect("it runs");
            names(&String::from_utf8_lossy(&output.stderr), &of(topic)).then_some(())
        });
    }
    let (_, schema) = broker.http("GET", "/registry/subjects/a/versions/1", "");
    assert!(names(&schema, &of("_schemas")), "{schema}");
    assert!(broker.stop().success());
    assert_eq!(crate::repair::offline("repair", directory.path(), &["--accept-loss"]).0, 0);
    let broker = Broker::start(directory.path(), SETTINGS);
    let shell = Shell(broker.address.to_string());
    assert_eq!(until("the coordinator", || committed(&broker)), -1);
    assert_eq!([shell.run("kv get s b", 0).trim(), shell.run("schema get b", 0).trim()], ["second-value", r#""int""#]);
}
