//! Tests of corrupt active segments with real processes (rule W8).

use std::os::unix::fs::FileExt;
use std::path::Path;

use tempfile::tempdir;

use crate::common::cluster::{Cluster, SharedTopic};
use crate::common::{Broker, fetch_request, until};

const KAFKA_STORAGE_ERROR: i16 = 56;

/// Overwrites bytes of the largest segment below the data directory `root`.
fn corrupt(root: &Path, position: u64, bytes: &[u8]) {
    let entries =
        |folder: &Path| std::fs::read_dir(folder).expect("a folder").map(|entry| entry.expect("an entry").path());
    let files = entries(&root.join("topics")).flat_map(|folder| entries(&folder));
    let segments = files.filter(|path| path.extension().is_some_and(|extension| extension == "log"));
    let path = segments.max_by_key(|path| path.metadata().expect("it exists").len()).expect("a segment");
    std::fs::File::options()
        .write(true)
        .open(path)
        .and_then(|file| file.write_all_at(bytes, position))
        .expect("written");
}

#[test]
fn a_bad_block_on_each_replica_loses_no_record() {
    let topic = SharedTopic { name: "t", partitions: 1, configs: &[("min.insync.replicas", "3")] };
    let mut cluster = Cluster::start(3, &[topic], &[]);
    cluster.await_in_sync(1, "t", 3);
    let records: Vec<(i64, String)> = (0..100).map(|offset| (offset, format!("<{offset:03}>").repeat(400))).collect();
    let mut client = cluster.broker(cluster.leader("t", 0, None)).connect();
    records.iter().for_each(|(offset, value)| assert_eq!(client.produce("t", 0, &[value]), Ok(*offset)));
    (1..=3).for_each(|id| cluster.stop(id));
    (1..=3).for_each(|id| corrupt(&cluster.directory(id), 8_192 * id as u64, &[0; 4_096]));
    let starting: Vec<_> = (1..=3).map(|id| crate::common::Starting::run(cluster.command(id))).collect();
    let brokers: Vec<Broker> = starting.into_iter().map(crate::common::Starting::ready).collect();
    for broker in &brokers {
        until("the repair", || (broker.metric("millrace_log_damage_repaired_total") > 0.0).then_some(()));
    }
    let led = |broker: &Broker| Some(broker.connect().metadata("t").partitions[0].leader_id.0).filter(|id| *id > 0);
    let leader = until("a leader", || led(&brokers[0]));
    let mut client = brokers[leader.unsigned_abs() as usize - 1].connect();
    until("all records", || (client.fetch("t", 0, 99, 100).1 == 100).then_some(()));
    assert_eq!(client.fetch_all("t", 0), records);
}

#[test]
fn a_consumer_gets_an_error_for_a_corrupt_batch_that_no_scrub_has_found() {
    let directory = tempdir().expect("a directory");
    let broker = Broker::start(directory.path(), &["log.scrub.bytes.per.second=0"]);
    let mut client = broker.connect();
    assert_eq!(client.create_topic("t", 1, &[]), 0);
    client.await_leaders("t");
    (0..3).for_each(|offset| assert_eq!(client.produce("t", 0, &[&"v".repeat(1_000)]), Ok(offset)));
    corrupt(directory.path(), 1_500, b"w");
    assert_eq!(client.fetch("t", 0, 0, 0).0.len(), 1);
    let response = client.call(&fetch_request("t", 0, 1, 100), 12);
    assert_eq!(response.responses[0].partitions[0].error_code, KAFKA_STORAGE_ERROR);
    until("it is reported", || (broker.metric("millrace_log_damaged_ranges") > 0.0).then_some(()));
}

#[test]
fn consume_prints_the_records_before_the_gap_of_an_only_replica_and_then_fails() {
    let directory = tempdir().expect("a directory");
    let broker = Broker::start(directory.path(), &[]);
    let mut client = broker.connect();
    assert_eq!(client.create_topic("t", 1, &[]), 0);
    client.await_leaders("t");
    let value = "v".repeat(1_000);
    (0..10).for_each(|offset| assert_eq!(client.produce("t", 0, &[&value]), Ok(offset)));
    assert!(broker.stop().success());
    corrupt(directory.path(), 3_000, &[0; 2_000]);
    let broker = Broker::start(directory.path(), &[]);
    let output = crate::common::program()
        .args(["consume", "t", "--exit-at-end", "--timeout=1", &format!("--bootstrap={}", broker.address)])
        .output()
        .expect("it runs");
    let error = String::from_utf8_lossy(&output.stderr);
    assert_eq!(String::from_utf8_lossy(&output.stdout), format!("{value}\n").repeat(2), "{error}");
    assert!(
        !output.status.success() && error.contains("t-0 at offset 2 of an end that its broker cannot read"),
        "{error}"
    );
}
