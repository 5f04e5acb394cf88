//! Tests partitions with two replicas and a witness, which votes but stores no records. Either replica may be
//! killed, and a replica that lacks acknowledged records must not become leader.

use std::sync::Arc;
use std::time::{Duration, Instant};

use kafka_protocol::messages::{DescribeClusterRequest, MetadataRequest};

use crate::common::cluster::{Cluster, SharedTopic};
use crate::common::numbers::{PARTITIONS, Progress, TOPIC, check, consume, finish, produce};
use crate::common::shell::Shell;
use crate::common::until;

/// The broker that stores no records.
const WITNESS: usize = 3;

/// How long to check that no leader is elected: many times the duration of an election.
const WATCHED: Duration = Duration::from_secs(3);

fn topic(partitions: usize) -> SharedTopic<'static> {
    SharedTopic { name: TOPIC, partitions, configs: &[("min.insync.replicas", "1")] }
}

#[test]
fn writes_continue_after_the_kill_of_either_replica() {
    let partitions = usize::try_from(PARTITIONS).expect("small");
    let mut cluster = Cluster::with_witness(&[topic(partitions)], &[]);
    for partition in cluster.partitions(WITNESS, TOPIC) {
        let mut replicas: Vec<i64> =
            partition["replicas"].as_array().expect("a list").iter().filter_map(serde_json::Value::as_i64).collect();
        replicas.sort_unstable();
        assert_eq!((replicas, &partition["witness"]), (vec![1, 2], &serde_json::json!(WITNESS)), "{partition}");
    }
    for (id, replicas, witnesses) in [(1, 4.0, 0.0), (2, 4.0, 0.0), (WITNESS, 0.0, 4.0)] {
        assert_eq!(cluster.metric(id, "millrace_replicas"), replicas, "of broker {id}");
        assert_eq!(cluster.metric(id, "millrace_witnesses"), witnesses, "of broker {id}");
    }
    for id in 1..=WITNESS {
        let mut client = cluster.broker(id).connect();
        until("tools see only the data brokers, and one of them as the controller", || {
            let metadata = client.call(&MetadataRequest::default().with_topics(Some(Vec::new())), 12);
            let listed: Vec<i32> = metadata.brokers.iter().map(|broker| broker.node_id.0).collect();
            let described = client.call(&DescribeClusterRequest::default(), 1);
            let is_described = described.brokers.len() == 2 && described.controller_id.0 == 1;
            (listed == [1, 2] && listed.contains(&metadata.controller_id.0) && is_described).then_some(())
        });
    }
    let progress = Arc::new(Progress::default());
    let producer = produce(&cluster.bootstrap(), &progress);
    let mut acknowledged = progress.await_acknowledged(1_000);
    for (dies, other) in [(1, 2), (2, 1), (1, 2)] {
        // Wait until both replicas are in sync before killing one: the survivor may only lead if it is in sync.
        cluster.await_in_sync(WITNESS, TOPIC, 2);
        acknowledged = progress.await_acknowledged(acknowledged + 500);
        cluster.kill(dies);
        acknowledged = progress.await_acknowledged(acknowledged + 1_000);
        for partition in 0..partitions {
            until("the other leads", || (cluster.leader_by(other, TOPIC, partition) == Some(other)).then_some(()));
        }
        cluster.restart(dies);
    }
    let (acknowledged, sent) = finish(&progress, producer);
    check(&consume(&cluster.bootstrap()), &acknowledged, sent);
}

#[test]
fn a_replica_without_all_acknowledged_records_does_not_lead() {
    let mut cluster = Cluster::with_witness(&[topic(1)], &[]);
    cluster.await_in_sync(WITNESS, TOPIC, 2);
    let write = |cluster: &Cluster, at: usize, value: &str| {
        let mut client = cluster.broker(at).connect();
        until("a leader that takes writes", || client.produce(TOPIC, 0, &[value]).ok());
    };
    let stays = cluster.leader(TOPIC, 0, None);
    let stale = 3 - stays;
    write(&cluster, stays, "both");
    assert_eq!(cluster.broker(WITNESS).connect().produce(TOPIC, 0, &["none"]), Err(6), "NOT_LEADER_OR_FOLLOWER");
    cluster.kill(stale);
    write(&cluster, stays, "alone");
    cluster.kill(stays);
    // Restart the witness (the voter without records) too. It must remember that broker `stale` lacks a record, and
    // refuse to vote for that broker.
    cluster.kill(WITNESS);
    cluster.restart(WITNESS);
    cluster.restart(stale);
    until("the two brokers can reach each other", || {
        (cluster.reaches(stale, WITNESS) && cluster.reaches(WITNESS, stale)).then_some(())
    });
    let watched = Instant::now();
    let mut client = cluster.broker(stale).connect();
    while watched.elapsed() < WATCHED {
        assert_eq!(client.produce(TOPIC, 0, &["lost"]), Err(6), "NOT_LEADER_OR_FOLLOWER");
    }
    assert_eq!(cluster.leader_by(stale, TOPIC, 0), None, "it lacks a record");
    cluster.restart(stays);
    assert_eq!(cluster.leader(TOPIC, 0, Some(stale)), stays);
    write(&cluster, stays, "again");
    cluster.await_in_sync(WITNESS, TOPIC, 2);
    let held = cluster.broker(stays).connect().fetch_all(TOPIC, 0);
    assert_eq!(held.iter().map(|(_, value)| value.as_str()).collect::<Vec<_>>(), ["both", "alone", "again"]);
    cluster.kill(stays);
    assert_eq!(cluster.leader(TOPIC, 0, Some(stays)), stale);
    write(&cluster, stale, "of the other");
    let held = cluster.broker(stale).connect().fetch_all(TOPIC, 0);
    assert_eq!(held.last().map(|(offset, value)| (*offset, value.as_str())), Some((3, "of the other")));
}

#[test]
fn a_rolling_restart_of_three_data_brokers_stops_no_pair() {
    let mut cluster = Cluster::start(3, &[], &[]);
    cluster.create(1, &SharedTopic { name: "three", partitions: 1, configs: &[] }, 3);
    let shell = Shell(cluster.bootstrap());
    let is_noted = || shell.run("cluster status", 0).contains("two replicas and no witness");
    // One topic gets its witnesses late, and the other at its creation.
    shell.run("cluster config --set witness.placement=dedicated", 0);
    let warns = |name: &str| shell.run(&format!("topic create {name} --partitions 3 -r 2"), 0).contains("no witness");
    assert!(warns("late"));
    until("the note", || is_noted().then_some(()));
    shell.run("cluster config --delete witness.placement", 0);
    assert!(!warns("new"));
    until("all witnesses", || (!is_noted()).then_some(()));
    for (round, id) in [1, 2, 3, 1].into_iter().enumerate() {
        shell.run(&format!("cluster wait --may-stop {id}"), 0);
        if round < 3 {
            cluster.stop(id);
        } else {
            cluster.kill(id);
        }
        for name in ["late", "new"] {
            for partition in 0..3 {
                let mut leader = until("a write without the broker", || {
                    let mut clients = (1..=3).filter(|at| *at != id).map(|at| cluster.broker(at).connect());
                    clients.find_map(|mut client| client.produce(name, partition, &["x"]).is_ok().then_some(client))
                });
                assert!(leader.fetch_all(name, partition).len() > round, "{name}-{partition}");
            }
        }
        cluster.restart(id);
    }
}

#[test]
fn replicas_move_to_the_broker_of_the_witness_also_from_a_dead_broker() {
    let mut cluster = Cluster::start(3, &[], &["replica.lag.time.max.ms=2000"]);
    cluster.create(1, &SharedTopic { name: "t", partitions: 1, configs: &[("min.insync.replicas", "2")] }, 3);
    let shell = Shell(cluster.broker(1).address.to_string());
    for (to, witness) in [("1,2", Some(3)), ("1,2,3", None), ("1,2", Some(3)), ("1,3", Some(2))] {
        shell.run(&format!("cluster move t 0 --to {to}"), 0);
        until("the witness", || (cluster.partitions(1, "t")[0]["witness"].as_i64() == witness).then_some(()));
    }
    let write = |cluster: &Cluster, at: [usize; 2], value: &str| {
        until("a write", || at.into_iter().find(|id| cluster.broker(*id).connect().produce("t", 0, &[value]).is_ok()))
    };
    write(&cluster, [1, 3], "before");
    shell.run("cluster wait --may-stop 3", 0);
    cluster.kill(3);
    shell.run("cluster decommission 3", 0);
    let leader = write(&cluster, [1, 2], "after");
    let mut held: Vec<String> = cluster.broker(leader).connect().fetch_all("t", 0).into_iter().map(|it| it.1).collect();
    held.dedup();
    assert_eq!(held, ["before", "after"]);
}
