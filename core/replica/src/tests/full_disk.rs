//! Three replicas whose disks are all full, and whose followers lack the leader's last records.

use std::path::Path;
use std::sync::Arc;

use millrace_storage::{CrashKind, Disk, LogConfig, QueueConfig, Reserve};
use millrace_types::Instant;

use crate::ReplicaEvent;
use crate::call::{Acks, PartitionAnswer, PartitionOp};
use crate::mutation::{Mutation, assert_noticed};
use crate::testing::{Cluster, batch};

fn config(retention_bytes: i64) -> LogConfig {
    // A segment has the same spare bytes on every replica, and too few for the last record.
    LogConfig { retention_ms: -1, retention_bytes, segment_bytes: 500_000, ..LogConfig::default() }
}

/// Starts broker `at` again, on a disk of 64 MiB with a reserve.
fn restart(cluster: &mut Cluster, at: usize) {
    cluster.crash(at, CrashKind::Process);
    let storage = &mut cluster.nodes[at].storage;
    storage.disk.set_capacity(Some(64 << 20));
    let guarded = storage.guarded.insert(Reserve::guard(Arc::new(storage.disk.clone()), u64::MAX));
    guarded.reserve().expect("guarded").end_start();
}

/// Runs the cluster for a quarter of a second, and then keeps the reserves as a broker does.
fn tick(cluster: &mut Cluster) {
    cluster.run(250);
    for at in 0..3 {
        let disk = cluster.nodes[at].storage.guarded.clone().expect("guarded");
        let reserve = disk.reserve().expect("guarded");
        let _may_be_full = reserve.refill();
        reserve.watch();
        if reserve.is_disk_full() {
            cluster.step(at, ReplicaEvent::DiskFull);
        }
    }
}

fn tick_until(cluster: &mut Cluster, what: &str, is_reached: impl Fn(&Cluster) -> bool) {
    let is_over = (0..60).any(|_| {
        tick(cluster);
        is_reached(cluster)
    });
    assert!(is_over, "never comes: {what}: {}", cluster.describe());
}

fn fill(cluster: &Cluster, at: usize) {
    let disk = &cluster.nodes[at].storage.disk;
    disk.create(Path::new("filler"), disk.space().expect("figures").free, 0).expect("fits");
}

/// All replicas have 24 committed records in their active segment. Only the leader has the 25th.
fn all_full(seed: u64) -> (Cluster, usize) {
    let mut cluster = Cluster::led(seed, 3, config(-1), 2);
    for at in 0..3 {
        restart(&mut cluster, at);
        cluster.start(at);
    }
    tick_until(&mut cluster, "a leader", |cluster| {
        cluster.leader().is_some_and(|at| cluster.view(at).reports_latest())
    });
    for _ in 0..24 {
        cluster.write(&"x".repeat(20_000));
    }
    tick_until(&mut cluster, "agreement", Cluster::agree);
    let leader = cluster.leader().expect("a leader");
    for at in (0..3).filter(|at| *at != leader) {
        fill(&cluster, at);
    }
    let records = batch(&[&"x".repeat(100_000)]);
    cluster.produce(leader, records, Acks::All, Instant::NEVER);
    cluster.run(100);
    (cluster, leader)
}

/// With `restarts`, the longest log leads a new epoch, which no follower can reach.
fn walk(restarts: bool, remedy: fn(&mut Cluster, usize)) {
    for seed in 0..3 {
        let (mut cluster, leader) = all_full(seed);
        fill(&cluster, leader);
        for _ in 0..12 {
            tick(&mut cluster);
        }
        if restarts {
            for at in 0..3 {
                restart(&mut cluster, at);
            }
            for at in [leader, (leader + 1) % 3] {
                cluster.start(at);
            }
            cluster.run_until("a leader", |cluster| cluster.leader() == Some(leader));
            cluster.start((leader + 2) % 3);
            for _ in 0..12 {
                tick(&mut cluster);
            }
        }
        let ends = |cluster: &Cluster| (0..3).map(|at| cluster.view(at).log.log_end()).sum::<i64>();
        assert_eq!((ends(&cluster), cluster.view(leader).reports_latest()), (25 + 2 * 24, !restarts), "seed {seed}");
        remedy(&mut cluster, leader);
        tick_until(&mut cluster, "the followers catch up", Cluster::agree);
        for _ in 0..12 {
            tick(&mut cluster);
        }
        assert_eq!(cluster.write(&"x".repeat(50_000)), 25, "seed {seed}");
    }
}

fn delete_records(cluster: &mut Cluster, leader: usize) {
    let token = cluster.call(leader, PartitionOp::DeleteRecords { before: 18, deadline: Instant::NEVER });
    tick_until(cluster, "an answer", |cluster| cluster.answers.contains_key(&token));
    assert!(matches!(cluster.answers[&token], PartitionAnswer::Deleted { low_watermark: 18 }));
}

fn lower_retention(cluster: &mut Cluster, _: usize) {
    for at in 0..3 {
        let replication = crate::Replication { min_in_sync: 2, ..Default::default() };
        cluster.step(at, ReplicaEvent::Configure { log: Box::new(config(200_000)), replication });
    }
}

#[test]
fn deleted_records_make_room_on_all_replicas() {
    walk(false, delete_records);
    walk(true, delete_records);
}

#[test]
fn a_lower_retention_makes_room_on_all_replicas() {
    walk(false, lower_retention);
    walk(true, lower_retention);
}

#[test]
fn only_finished_jobs_make_room() {
    walk(false, |cluster, leader| {
        let queues = Some(Arc::new(QueueConfig { names: vec!["a".into()], max_bytes: u64::MAX }));
        for at in 0..3 {
            let replication = crate::Replication { min_in_sync: 2, ..Default::default() };
            let log = Box::new(LogConfig { queues: queues.clone(), ..config(0) });
            cluster.step(at, ReplicaEvent::Configure { log, replication });
        }
        for start in [0, 18] {
            cluster.jobs.insert("a", crate::apps::UnfinishedJobs { start, next: start, between: 0 });
            for _ in 0..12 {
                tick(cluster);
            }
            assert_eq!(cluster.view(leader).log.log_start(), start);
        }
    });
}

#[test]
fn a_broken_rule_of_making_room_is_noticed() {
    assert_noticed(
        "a_broken_rule_of_making_room_is_noticed",
        &[
            (Mutation::WaitOnFullDisk, a_lower_retention_makes_room_on_all_replicas),
            (Mutation::DeleteOnlyInCommittedEpoch, deleted_records_make_room_on_all_replicas),
        ],
    );
}

#[test]
fn a_topic_that_has_used_up_its_part_of_one_disk_gets_another_leader() {
    let mut cluster = Cluster::led(1, 3, config(-1), 2);
    let first = cluster.leader().unwrap();
    cluster.step(first, ReplicaEvent::DiskFull);
    cluster.run(5_000);
    assert_eq!(cluster.leader(), Some(first), "the topic has room");
    cluster.nodes[first].storage.space.set_used_up([cluster.view(first).partition.topic].into());
    cluster.step(first, ReplicaEvent::DiskFull);
    cluster.run_until("another leader", |cluster| cluster.leader().is_some_and(|leader| leader != first));
}
