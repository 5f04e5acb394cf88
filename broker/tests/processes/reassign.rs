//! Tests reassignments while a producer runs: no record is lost, and retired replicas are removed from the disk.

use std::sync::Arc;

use crate::common::cluster::{Cluster, SharedTopic};
use crate::common::numbers::{PARTITIONS, Progress, TOPIC, check, consume, finish, produce};
use crate::common::{text, until};
use kafka_protocol::messages::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, BrokerId, ListPartitionReassignmentsRequest, TopicName,
};

/// Asks broker `by` to reassign every partition to `replicas`, or with `None` to cancel the reassignment.
fn reassign(cluster: &Cluster, by: usize, replicas: Option<&[i32]>) {
    let wanted = |partition: i32| {
        let replicas = replicas.map(|ids| ids.iter().map(|id| BrokerId(*id)).collect());
        ReassignablePartition::default().with_partition_index(partition).with_replicas(replicas)
    };
    let topic = ReassignableTopic::default().with_name(TopicName(text(TOPIC)));
    let topics = vec![topic.with_partitions((0..PARTITIONS).map(wanted).collect())];
    let request = AlterPartitionReassignmentsRequest::default().with_timeout_ms(30_000).with_topics(topics);
    let response = cluster.broker(by).connect().call(&request, 1);
    assert_eq!(response.error_code, 0, "{response:?}");
    assert!(response.responses[0].partitions.iter().all(|one| one.error_code == 0), "{response:?}");
}

/// Returns the number of reassignments in progress according to broker `by`.
fn in_progress(cluster: &Cluster, by: usize) -> usize {
    let request = ListPartitionReassignmentsRequest::default().with_timeout_ms(30_000).with_topics(None);
    let response = cluster.broker(by).connect().call(&request, 0);
    response.topics.iter().map(|topic| topic.partitions.len()).sum()
}

fn await_done(cluster: &Cluster, by: usize) {
    until("no reassignment is in progress", || (in_progress(cluster, by) == 0).then_some(()));
}

/// Returns the replicas of all partitions according to broker `by`.
fn replicas(cluster: &Cluster, by: usize) -> Vec<Vec<i64>> {
    let ids = |partition: &serde_json::Value| {
        partition["replicas"].as_array().expect("a list").iter().filter_map(serde_json::Value::as_i64).collect()
    };
    cluster.partitions(by, TOPIC).iter().map(ids).collect()
}

/// Waits until `broker` reports the `expected` replicas. It may learn of a finished reassignment later than its peers.
fn await_replicas(cluster: &Cluster, broker: usize, expected: &[Vec<i64>]) {
    until("the replicas are the expected ones", || (replicas(cluster, broker) == expected).then_some(()));
}

/// Returns the number of partitions with data on a broker.
fn directories(cluster: &Cluster, id: usize) -> usize {
    std::fs::read_dir(cluster.directory(id).join("topics")).map_or(0, Iterator::count)
}

#[test]
fn replicas_move_while_a_producer_runs_and_leave_no_data() {
    let partitions = usize::try_from(PARTITIONS).expect("small");
    let configs = [("min.insync.replicas", "2"), ("segment.bytes", "1048576")];
    let mut cluster = Cluster::start(4, &[], &[]);
    cluster.create(1, &SharedTopic { name: TOPIC, partitions, configs: &configs }, 3);
    let progress = Arc::new(Progress::default());
    let producer = produce(&cluster.bootstrap(), &progress);
    let mut acknowledged = progress.await_acknowledged(1_000);
    // A directory comes with the first record, and no acknowledgement waits for a replica that is out of sync.
    let held = || (1..=4).map(|id| directories(&cluster, id)).sum::<usize>();
    until("each replica has a directory", || (held() == 3 * partitions).then_some(()));
    assert!(directories(&cluster, 1) > 0, "broker 1 has something to lose");

    reassign(&cluster, 1, Some(&[2, 3, 4]));
    await_done(&cluster, 4);
    until("nothing is left on broker 1", || (directories(&cluster, 1) == 0).then_some(()));
    await_replicas(&cluster, 1, &vec![vec![2, 3, 4]; partitions]);
    assert_eq!(cluster.metric(1, "millrace_replicas"), 0.0);
    acknowledged = progress.await_acknowledged(acknowledged + 500);

    // Kill and restart a leader during a reassignment. The reassignment must still finish.
    reassign(&cluster, 3, Some(&[4, 1, 2]));
    let dies = cluster.leader(TOPIC, 0, None);
    let other = 1 + dies % 4;
    cluster.kill(dies);
    acknowledged = progress.await_acknowledged(acknowledged + 500);
    cluster.restart(dies);
    await_done(&cluster, other);
    until("nothing is left on broker 3", || (directories(&cluster, 3) == 0).then_some(()));
    await_replicas(&cluster, 2, &vec![vec![4, 1, 2]; partitions]);

    // Cancel a reassignment soon after its start. The partitions must keep their previous replicas.
    reassign(&cluster, 1, Some(&[1, 2, 3]));
    reassign(&cluster, 2, None);
    await_done(&cluster, 3);
    until("nothing is left on broker 3", || (directories(&cluster, 3) == 0).then_some(()));
    await_replicas(&cluster, 3, &vec![vec![4, 1, 2]; partitions]);

    // After a restart, a broker can be assigned the partitions that were moved away from it earlier.
    cluster.stop(3);
    cluster.restart(3);
    reassign(&cluster, 3, Some(&[3, 4, 1]));
    await_done(&cluster, 1);
    cluster.await_in_sync(3, TOPIC, 3);
    cluster.kill(4);
    progress.await_acknowledged(acknowledged + 500);
    let (acknowledged, sent) = finish(&progress, producer);
    check(&consume(&cluster.bootstrap()), &acknowledged, sent);
}
