//! Tests that a new topic is the same whichever broker a client asks.

use serde_json::json;

use crate::common::joined::Joined;
use crate::common::shell::Shell;
use crate::common::until;

/// Creates a topic through each broker, and returns their partitions and replicas.
fn created(joined: &Joined, prefix: &str) -> Vec<(u64, u64)> {
    let create = |place: usize| {
        let (status, topic) = joined.broker(place).json(
            "POST",
            "/api/v1/topics",
            &json!({"name": format!("{prefix}{place}")}).to_string(),
        );
        assert_eq!(status, 201, "{topic}");
        (topic["partitions"].as_u64().expect("a count"), topic["replication_factor"].as_u64().expect("a count"))
    };
    joined.running().into_iter().map(create).collect()
}

#[test]
fn an_unset_replication_factor_follows_the_size_of_a_new_cluster() {
    let mut joined = Joined::start(1, &["offsets.topic.num.partitions=1", "group.initial.rebalance.delay.ms=0"]);
    let shell = Shell(joined.client(1).to_owned());
    assert_eq!(created(&joined, "a"), [(1, 1)]);
    joined.grow(&[]);
    assert_eq!(created(&joined, "b"), [(1, 2); 2]);
    shell.feed("x\n", "produce b1", 0);
    shell.run("consume b1 --group g --from-beginning --max 1", 0);
    joined.grow(&[]);
    joined.grow(&[]);
    assert_eq!(created(&joined, "c"), [(1, 3); 4]);
    assert!(shell.run("cluster config default.replication.factor --json", 0).contains(r#""value":"3""#));
    until("the note", || shell.run("cluster status", 0).contains("1 partition has a single copy: a1").then_some(()));
}

#[test]
fn the_value_of_most_brokers_applies_until_the_cluster_has_its_own() {
    let mut joined = Joined::places(1, &[]);
    joined.run(1, &[], &["--set", "default.replication.factor=1", "--set", "num.partitions=4"]);
    joined.grow(&["--set", "default.replication.factor=2"]);
    joined.grow(&["--set", "default.replication.factor=2", "--set", "min.insync.replicas=2"]);
    assert_eq!(created(&joined, "a"), [(4, 2); 3]);
    let shell = Shell(joined.client(1).to_owned());
    let differs = || shell.run("cluster status", 0).contains("different values of min.insync.replicas");
    until("the note", || differs().then_some(()));
    shell.run("cluster config --set default.replication.factor=3 --set min.insync.replicas=1", 0);
    assert_eq!(created(&joined, "b"), [(4, 3); 3]);
    until("no note", || (!differs()).then_some(()));
    assert!(shell.run("cluster config --broker 2 --set num.partitions=9", 5).contains("All brokers share this key"));
}
