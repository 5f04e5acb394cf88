//! Brokers that stand still, as in a snapshot or a live migration of their machines.

use std::time::{Duration, Instant};

use kafka_protocol::messages::ProduceRequest;

use crate::common::cluster::{Cluster, SharedTopic};
use crate::common::{Client, produce_request, until};

const TOPIC: &str = "t";

/// Returns three brokers with one partition, and its leader.
fn start(settings: &[&str]) -> (Cluster, usize) {
    let topic = SharedTopic { name: TOPIC, partitions: 1, configs: &[("min.insync.replicas", "2")] };
    let cluster = Cluster::start(3, &[topic], settings);
    let leader = cluster.leader(TOPIC, 0, None);
    cluster.await_in_sync(leader, TOPIC, 3);
    (cluster, leader)
}

fn send_with_acks_1(client: &mut Client, value: &str) {
    client.send(&produce_request(TOPIC, 0, &[value], 1), 9);
}

fn next_error(client: &mut Client) -> i16 {
    client.receive::<ProduceRequest>(9).1.responses[0].partition_responses[0].error_code
}

fn values(cluster: &Cluster, leader: usize) -> Vec<String> {
    cluster.broker(leader).connect().fetch_all(TOPIC, 0).into_iter().map(|(_, value)| value).collect()
}

fn total(cluster: &Cluster, metric: &str) -> f64 {
    (1..=3).map(|id| cluster.metric(id, metric)).sum()
}

#[test]
fn a_short_stall_changes_no_leader_loses_no_record_and_is_logged() {
    let (cluster, leader) = start(&[]);
    let mut client = cluster.broker(leader).connect();
    let elections = total(&cluster, "millrace_elections_won_total");
    for id in 1..=3 {
        cluster.broker(id).pause();
        send_with_acks_1(&mut client, &id.to_string());
        let end = Instant::now() + Duration::from_millis(700);
        until("the end of the stall", || (Instant::now() >= end).then_some(()));
        cluster.broker(id).resume();
        assert_eq!(next_error(&mut client), 0);
        cluster.broker(id).logged("this process stood still for");
        assert!(cluster.metric(id, "millrace_process_stalls_total") >= 1.0);
    }
    assert_eq!(client.produce(TOPIC, 0, &["4"]), Ok(3));
    assert_eq!(values(&cluster, leader), ["1", "2", "3", "4"]);
    assert_eq!(total(&cluster, "millrace_elections_won_total"), elections);
}

#[test]
fn a_leader_that_was_replaced_during_its_stall_acknowledges_nothing() {
    for settings in [&[][..], &["peer.session.timeout.ms=400"]] {
        let (cluster, old) = start(settings);
        let mut client = cluster.broker(old).connect();
        until("a first record", || client.produce(TOPIC, 0, &["before"]).ok());
        cluster.broker(old).pause();
        let new = until("another leader", || cluster.leader_by(old % 3 + 1, TOPIC, 0).filter(|id| *id != old));
        until("a write", || cluster.broker(new).connect().produce(TOPIC, 0, &["after"]).ok());
        (0..20).for_each(|_| send_with_acks_1(&mut client, "during"));
        cluster.broker(old).resume();
        let acknowledged = (0..20).filter(|_| next_error(&mut client) == 0).count();
        assert_eq!(acknowledged, 0, "{settings:?}");
    }
}

#[test]
fn neither_a_silent_follower_nor_a_dead_leader_is_waited_for() {
    let (mut cluster, leader) = start(&["peer.session.timeout.ms=60000", "replica.lag.time.max.ms=600000"]);
    let follower = leader % 3 + 1;
    cluster.broker(follower).pause();
    assert_eq!(cluster.broker(leader).connect().produce(TOPIC, 0, &["a"]), Ok(0));
    assert!(cluster.reaches(leader, follower));
    cluster.broker(follower).resume();
    cluster.await_in_sync(leader, TOPIC, 3);

    cluster.kill(leader);
    assert_eq!(values(&cluster, cluster.leader(TOPIC, 0, Some(leader))), ["a"]);
}
