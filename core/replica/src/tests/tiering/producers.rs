//! A replica that has lost all producer snapshots of a tiered log.

use std::path::Path;

use millrace_protocol::{BatchBuilder, Codec};
use millrace_storage::mutation as of_storage;
use millrace_storage::{AppendError, CrashKind, Disk, SimDisk};
use millrace_types::Instant;

use super::stage::{Stage, config, settings};
use super::uploaded;
use crate::call::{Acks, PartitionAnswer};
use crate::mutation::{Mutation, assert_noticed};
use crate::testing::{Cluster, START_WALL, sequenced};

fn lose_snapshots(disk: &SimDisk) {
    let topics = Path::new("topics");
    let dir = topics.join(&disk.list(topics).unwrap()[0].name);
    for file in disk.list(&dir).unwrap().iter().filter(|file| file.name.ends_with("snapshot")) {
        disk.remove_file(&dir.join(&file.name)).unwrap();
    }
}

/// Asks the leader to hand over to `at`, and returns the leader afterwards.
fn offer_leadership(stage: &mut Stage, at: usize) -> usize {
    stage.settle();
    let leader = stage.leader();
    let to = stage.cluster.replica(at).consensus().me().key;
    stage.cluster.step(leader, crate::ReplicaEvent::Transfer { to });
    stage.settle();
    stage.leader()
}

#[test]
fn others_lead_while_the_lost_producers_may_retry() {
    let (mut stage, leader) = uploaded();
    stage.cluster.produce(leader, sequenced(9, 0, 0, &["once"]), Acks::All, Instant::NEVER);
    stage.write("second", 20);
    let damaged = (leader + 1) % 3;
    stage.cluster.crash_after(damaged, CrashKind::Process, lose_snapshots);
    stage.cluster.start(damaged);
    let leader = offer_leadership(&mut stage, damaged);
    let retry = stage.cluster.produce(leader, sequenced(9, 0, 0, &["once"]), Acks::All, Instant::NEVER);
    stage.cluster.run(100);
    assert_eq!(stage.cluster.acknowledged(retry), 20);
    stage.cluster.run(900_000);
    assert_eq!(offer_leadership(&mut stage, damaged), damaged);
}

#[test]
fn a_later_start_does_not_take_the_same_loss_for_a_new_one() {
    let (mut stage, leader) = uploaded();
    let damaged = (leader + 1) % 3;
    for is_first in [true, false] {
        stage.cluster.crash_after(damaged, CrashKind::Process, lose_snapshots);
        stage.cluster.start(damaged);
        assert_eq!(offer_leadership(&mut stage, damaged) == damaged, !is_first);
        stage.cluster.run(900_000);
    }
}

#[test]
fn a_leader_without_its_producers_is_noticed() {
    assert_noticed(
        "a_leader_without_its_producers_is_noticed",
        &[(Mutation::LeadWithoutProducers, others_lead_while_the_lost_producers_may_retry)],
    );
}

#[test]
fn a_retry_fails_if_the_only_replica_has_lost_its_producer_also_after_another_restart() {
    let mut stage = Stage::new(config(settings()));
    stage.cluster = Cluster::led(1, 1, config(settings()), 1);
    let batches = [0, 1].map(|sequence| sequenced(9, 0, sequence, &["once"]));
    for batch in &batches {
        stage.cluster.produce(0, batch.clone(), Acks::All, Instant::NEVER);
    }
    stage.write("second", 20);
    stage.cluster.crash_after(0, CrashKind::Process, lose_snapshots);
    for producer in [10, 11] {
        stage.cluster.start(0);
        stage.settle();
        for batch in &batches {
            let retry = stage.cluster.produce(0, batch.clone(), Acks::All, Instant::NEVER);
            stage.cluster.run(100);
            let answer = stage.cluster.answers.remove(&retry);
            assert!(
                matches!(answer, Some(PartitionAnswer::Refused { error: AppendError::LostProducer(9), .. })),
                "{answer:?}"
            );
        }
        let new = BatchBuilder::new(START_WALL + 600_000, Codec::None).producer(producer, 0, 7).push(None, None);
        let new = stage.cluster.produce(0, new.build().unwrap(), Acks::All, Instant::NEVER);
        // The sealed segment gets a snapshot, which lacks the lost producer.
        stage.settle();
        stage.cluster.acknowledged(new);
        stage.cluster.crash(0, CrashKind::Power);
    }
}

#[test]
fn a_retry_that_is_appended_twice_is_noticed() {
    of_storage::assert_noticed(
        "a_retry_that_is_appended_twice_is_noticed",
        &[(
            of_storage::Mutation::AppendWithoutProducers,
            a_retry_fails_if_the_only_replica_has_lost_its_producer_also_after_another_restart,
        )],
    );
}
