//! Retention and the bound in a topic with two queues, with and without a store. `full_disk.rs` has the full disk.

use std::sync::Arc;

use millrace_protocol::{BatchLimits, ValidBatches};
use millrace_storage::{AppendError, CrashKind, LogConfig, QueueConfig};
use millrace_types::{Instant, Offset};

use super::stage::{Stage, config, settings};
use crate::ReplicaEvent;
use crate::apps::UnfinishedJobs;
use crate::call::{Acks, Caller, PartitionAnswer, PartitionOp, ReplyTo};
use crate::mutation::{Mutation, assert_noticed};
use crate::testing::sequenced;
use crate::tests::transactions::{abort, answer, begin};

fn with_queues(is_tiered: bool, max_bytes: u64) -> LogConfig {
    let queues = QueueConfig { names: vec!["a".into(), "b".into()], max_bytes };
    let base = config(settings());
    let tier = if is_tiered { base.tier.clone() } else { None };
    LogConfig { queues: Some(Arc::new(queues)), tier, ..base }
}

fn finish(stage: &mut Stage, queue: &'static str, start: Offset) {
    stage.cluster.jobs.insert(queue, UnfinishedJobs { start, next: start, between: 0 });
}

/// The log start offsets of the replicas after a check of retention.
fn starts(stage: &mut Stage) -> [Offset; 3] {
    stage.cluster.run(400_000);
    stage.settle();
    [0, 1, 2].map(|at| stage.log(at).log_start())
}

#[test]
fn every_kind_of_retention_stops_at_the_oldest_unfinished_job() {
    for (is_tiered, retention_ms, retention_bytes) in [(false, 1, -1), (false, -1, 0), (true, 1, -1), (true, -1, 0)] {
        let mut stage = Stage::new(LogConfig { retention_ms, retention_bytes, ..with_queues(is_tiered, u64::MAX) });
        stage.write("job", 20);
        finish(&mut stage, "a", 20);
        assert_eq!(starts(&mut stage), [0; 3], "one queue does not answer");
        finish(&mut stage, "b", 5);
        assert_eq!(starts(&mut stage), [5; 3]);
        finish(&mut stage, "a", 9);
        finish(&mut stage, "b", 20);
        assert_eq!(starts(&mut stage), [9; 3], "one queue has moved back");

        let leader = stage.leader();
        stage.cluster.crash(leader, CrashKind::Process);
        stage.cluster.start(leader);
        stage.settle();
        assert_eq!(starts(&mut stage), [9; 3]);
        assert!(!is_tiered || stage.count("job") >= 11);
        finish(&mut stage, "a", 20);
        // A check of the store takes one page.
        assert!((0..4).any(|_| starts(&mut stage) == [20; 3]));
    }
}

#[test]
fn a_full_queue_refuses_only_new_batches_until_its_workers_catch_up() {
    for is_tiered in [false, true] {
        let mut stage = Stage::new(with_queues(is_tiered, 1_000));
        let leader = stage.leader();
        let send = |stage: &mut Stage, sequence| {
            stage.settle();
            let token = stage.cluster.produce(leader, sequenced(99, 0, sequence, &["x"]), Acks::All, Instant::NEVER);
            stage.cluster.run_until("an answer", |cluster| cluster.answers.contains_key(&token));
            match stage.cluster.answers.remove(&token) {
                Some(PartitionAnswer::Produced { base_offset, .. }) => Ok(base_offset),
                Some(PartitionAnswer::Refused { error: AppendError::Policy(text), .. }) => Err(text),
                other => panic!("{other:?}"),
            }
        };
        stage.write("job", 20);
        assert_eq!(send(&mut stage, 0), Ok(20));
        begin(&mut stage.cluster, leader, 0);
        finish(&mut stage, "a", 21);
        finish(&mut stage, "b", 0);
        assert!(send(&mut stage, 1).is_err_and(|text| text.starts_with("Queue b is full")));
        assert_eq!(send(&mut stage, 0), Ok(20));
        assert!(matches!(answer(&mut stage.cluster, leader, abort(1)), PartitionAnswer::MarkerCommitted { .. }));

        let letter = sequenced(98, 0, 0, &["letter"]);
        let batches = ValidBatches::check(letter, &BatchLimits::default(), stage.cluster.now.wall).expect("valid");
        let op = PartitionOp::Produce { batches, token: None, at: None, acks: Acks::All, deadline: Instant::NEVER };
        stage.cluster.step(leader, ReplicaEvent::Call { from: ReplyTo { caller: Caller::Calls, token: 0 }, op });
        stage.settle();
        assert!(matches!(stage.cluster.answers.remove(&0), Some(PartitionAnswer::Produced { .. })));

        // Only the first job still waits.
        stage.cluster.jobs.insert("b", UnfinishedJobs { start: 0, next: 21, between: 1 });
        assert!(send(&mut stage, 1).is_ok());
    }
}

#[test]
fn a_deleted_job_is_noticed() {
    assert_noticed(
        "a_deleted_job_is_noticed",
        &[(Mutation::DeleteUnfinishedJobs, every_kind_of_retention_stops_at_the_oldest_unfinished_job)],
    );
}
