//! Tests the commands for emergencies, each through a broker that is not the one concerned.

use serde_json::{Value, json};

use crate::common::joined::Joined;
use crate::common::shell::{self, Shell};
use crate::common::until;

fn three() -> (Joined, Shell) {
    let joined = Joined::start(3, &["offsets.topic.num.partitions=1", "group.initial.rebalance.delay.ms=0"]);
    let shell = Shell(joined.bootstrap());
    shell.run("cluster wait", 0);
    (joined, shell)
}

fn document(shell: &Shell, line: &str) -> Value {
    serde_json::from_str(shell.run(line, 0).lines().next().expect("a line")).expect("JSON")
}

#[test]
fn records_and_offsets_are_deleted_and_a_doubtful_request_deletes_nothing() {
    let (_joined, shell) = three();
    shell.run("topic create t --partitions 3", 0);
    (0..3).for_each(|partition| drop(shell.feed("a\nb\nc\n", &format!("produce t --partition {partition}"), 0)));
    shell.run("consume t --group g --from-beginning --max 9", 0);
    let sizes = document(&shell, "topic sizes --json");
    let size = sizes["topics"].as_array().expect("topics").iter().find(|topic| topic["name"] == "t").expect("t");
    assert!(size["bytes"].as_i64() > Some(9 * 61) && size["brokers"]["3"].as_i64() > Some(0), "{sizes}");

    shell.run("topic create c --partitions 1 --config cleanup.policy=compact", 0);
    shell.run("consume c --from-beginning --exit-at-end", 0);
    for (line, code, cause) in [
        ("t --before 2", 5, "name the partition"),
        ("t --partition 0 --before 4", 5, "ends at offset 3"),
        ("t --partition 0 --before -1", 5, "`before` takes"),
        ("t --partition 3 --before end", 4, "no partition 3"),
        ("u --before end", 4, "no topic u"),
        ("c --before end", 5, "The cleanup.policy of topic 'c' lacks delete"),
    ] {
        assert!(shell.run(&format!("topic delete-records {line}"), code).contains(cause), "{line}");
    }
    assert_eq!(shell.run("topic delete-records t --before -1h", 0).matches("at offset 0").count(), 3);
    assert_eq!(shell.run("topic delete-records t --partition 1 --before 2", 0), "t-1 begins at offset 2\n");
    assert_eq!(shell.run("topic delete-records t --before END", 0).matches("at offset 3").count(), 3);

    assert!(shell.run("group delete-offsets g --topic t", 0).starts_with("deleted 3 offset(s)"));
    shell.run("group delete-offsets g --topic t", 4);
}

#[test]
fn a_partition_and_its_leader_move_within_the_throttle_of_kafkas_tool() {
    let (_joined, shell) = three();
    for topic in ["t", "u"] {
        shell.run(&format!("topic create {topic} --replication-factor 1"), 0);
        shell.run(&format!("cluster move {topic} 0 --to 1"), 0);
        // Each record takes a flush, and all share the command's timeout.
        shell.feed(&format!("{}\n", "x".repeat(99_999)).repeat(100), &format!("produce {topic}"), 0);
    }
    assert!(shell.run("cluster move t 0 --leader 2", 5).contains("it has no replica"));
    shell.run("cluster move t 0 --to 1,9", 5);

    // The copy takes two minutes at this rate.
    shell.run("cluster config --broker 2 --set follower.replication.throttled.rate=65536", 0);
    shell.run("topic alter t --config follower.replication.throttled.replicas=0:2", 0);
    shell.run("cluster move t 0 --to 1,2,3 --no-wait", 0);
    let copied = || {
        let sizes = document(&shell, "topic sizes --json");
        sizes["topics"].as_array()?.iter().find(|topic| topic["name"] == "t")?["brokers"]["2"].as_i64()
    };
    until("the first records", || copied().filter(|bytes| *bytes > 0));
    shell.run("cluster move u 0 --to 1,3", 0);
    assert!(copied() < Some(8_000_000), "a move of the same size has ended meanwhile");
    shell.run("cluster config --broker 2 --delete follower.replication.throttled.rate", 0);
    shell.run("cluster move t 0 --to 1,2,3", 0);
    assert!(shell.run("cluster move t 0 --leader 3", 0).contains("the replicas [3,1,2], and broker 3 leads"));
}

#[test]
fn settings_change_and_the_bundle_has_no_secret() {
    let mut joined = Joined::start(1, &[]);
    joined.grow(&["--set", "remote.store.proxy=http://me:hunter2@127.0.0.1:1"]);
    let shell = Shell(joined.client(1).to_owned());
    shell.run("cluster config --set log.retention.ms=3d", 0);
    let value = &document(&shell, "cluster config log.retention.ms --broker 2 --json")[0];
    assert_eq!((&value["value"], &value["source"]), (&json!("259200000"), &json!("cluster")));
    shell.run("cluster config num.partitons", 4);
    shell.run("cluster config --delete num.partitons", 5);
    shell.run("cluster config --set num.partitions=2 --delete num.partitions", 2);
    assert!(shell.run("cluster config --set log.dir=x", 5).contains("restart the broker"));
    shell.run("cluster config --broker 2 --log-level millrace_server=debug", 0);
    drop(joined.broker(2).connect());
    joined.broker(2).logged("a client has connected");
    let bundle = shell.run("cluster bundle", 0);
    assert!(bundle.matches("\"remote.store.proxy\"").count() == 2 && !bundle.contains("hunter2"), "{bundle}");
}

#[test]
fn a_refused_version_is_logged_with_its_client() {
    let (_directory, broker, _) = shell::start();
    let mut socket = std::net::TcpStream::connect(broker.address).expect("it listens");
    std::io::Write::write_all(&mut socket, b"\0\0\0\x0d\0\x01\0\0\0\0\0\x01\0\x03old").expect("sent");
    let line = broker.logged("Fetch version 0 is not served");
    assert!(line.contains("127.0.0.1") && line.contains("old"), "{line}");
}
