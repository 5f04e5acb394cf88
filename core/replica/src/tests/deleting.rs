//! Deletions of records, and whether they survive a crash.

use millrace_storage::{CrashKind, LogConfig};
use millrace_types::Instant;

use super::super::mutation::{Mutation, with_broken};
use crate::call::{Acks, PartitionOp};
use crate::testing::{Cluster, batch};

/// Whether an acknowledged deletion survives when every follower loses power right after the acknowledgement.
fn an_answered_deletion_stays(seed: u64) -> bool {
    let mut cluster = Cluster::led(seed, 3, LogConfig { retention_ms: -1, ..LogConfig::default() }, 2);
    let leader = cluster.leader().expect("a leader");
    let token = cluster.produce(leader, batch(&["a", "b", "c", "d", "e"]), Acks::All, Instant::NEVER);
    cluster.run_until("an answer", |cluster| cluster.answers.contains_key(&token));
    cluster.run_until("agreement", Cluster::agree);
    let token = cluster.call(leader, PartitionOp::DeleteRecords { before: 4, deadline: Instant::NEVER });
    cluster.run_until("an answer", |cluster| cluster.answers.contains_key(&token));
    (0..3).filter(|at| *at != leader).all(|at| {
        cluster.crash(at, CrashKind::Power);
        cluster.start(at);
        cluster.view(at).log.log_start() == 4
    })
}

#[test]
fn a_deletion_is_answered_when_it_is_durable_everywhere() {
    for seed in 0..40 {
        assert!(an_answered_deletion_stays(seed), "seed {seed}");
    }
    let noticed =
        with_broken(Some(Mutation::DeleteBeforeDurable), || (0..40).find(|seed| !an_answered_deletion_stays(*seed)));
    assert!(noticed.is_some(), "DeleteBeforeDurable goes unnoticed");
    println!("noticed DeleteBeforeDurable: a_deletion_is_answered_when_it_is_durable_everywhere, seed {noticed:?}");
}

#[test]
fn a_deletion_wakes_the_fetches_of_an_idle_partition() {
    let mut cluster = Cluster::led(1, 1, LogConfig { retention_ms: -1, ..LogConfig::default() }, 1);
    cluster.write("a");
    let watch = cluster.call(0, PartitionOp::Watch { beyond: 1, log_start: None });
    cluster.call(0, PartitionOp::DeleteRecords { before: 1, deadline: Instant::NEVER });
    cluster.run_until("the watch fires", |cluster| cluster.answers.contains_key(&watch));
    assert_eq!(cluster.view(0).log.log_start(), 1);
}

#[test]
fn a_watch_that_a_deletion_has_overtaken_fires_at_once() {
    let mut cluster = Cluster::led(1, 1, LogConfig { retention_ms: -1, ..LogConfig::default() }, 1);
    cluster.write("a");
    let deletion = cluster.call(0, PartitionOp::DeleteRecords { before: 1, deadline: Instant::NEVER });
    cluster.run_until("an answer", |cluster| cluster.answers.contains_key(&deletion));
    let [current, late] = [1, 0].map(|seen| cluster.call(0, PartitionOp::Watch { beyond: 1, log_start: Some(seen) }));
    cluster.run_until("the watch fires", |cluster| cluster.answers.contains_key(&late));
    assert!(!cluster.answers.contains_key(&current));
}
