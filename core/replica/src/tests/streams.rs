//! Streams of records, and flushes that overlap.

use std::collections::BTreeSet;

use bytes::Bytes;
use millrace_raft::{Denial, Envelope, Message, VoteResponse};
use millrace_storage::{CrashKind, LogConfig};
use millrace_types::{BrokerId, Instant};

use crate::call::Acks;
use crate::event::ReplicaEvent;
use crate::mutation::{Mutation, assert_noticed};
use crate::testing::{Cluster, Work, batch};

/// A cluster whose replicas know all, with its leader and a follower. Messages keep their order.
fn idle() -> (Cluster, usize, usize) {
    let mut cluster =
        Cluster::led(1, 3, LogConfig { segment_bytes: 16 << 20, retention_ms: -1, ..LogConfig::default() }, 2);
    cluster.write("first");
    cluster.run(1_000);
    cluster.delay = 0;
    let leader = cluster.leader().expect("a leader");
    (cluster, leader, (leader + 1) % 3)
}

fn produce(cluster: &mut Cluster, leader: usize, count: usize, bytes: usize) {
    for _ in 0..count {
        cluster.produce(leader, batch(&[&"x".repeat(bytes)]), Acks::All, Instant::NEVER);
        cluster.run(2);
    }
}

#[test]
fn a_follower_appends_and_asks_for_flushes_while_one_is_running() {
    let (mut cluster, leader, follower) = idle();
    cluster.nodes[follower].hold = true;
    produce(&mut cluster, leader, 5, 10);
    let work = cluster.nodes[follower].storage.work.iter();
    let flushes: Vec<_> = work
        .filter_map(|work| if let Work::Flush(_, work) = work { Some((work.upto, work.follows)) } else { None })
        .collect();
    assert_eq!(flushes, [(2, false), (6, true)]);
    assert_eq!(cluster.view(leader).log.high_watermark(), 1, "nothing is acknowledged before its flush");
    cluster.work(follower);
    cluster.run(10);
    assert_eq!(cluster.view(leader).log.high_watermark(), 6);
}

#[test]
fn a_follower_that_confirms_nothing_takes_only_its_part_of_the_memory() {
    let (mut cluster, leader, follower) = idle();
    let send_budget = cluster.send_budget(leader);
    let silent = BrokerId(i32::try_from(follower).expect("small"));
    cluster.lost.push((follower, leader, "Fetch"));
    produce(&mut cluster, leader, 30, 100_000);
    let ends = [follower, 3 - leader - follower].map(|at| cluster.view(at).log.log_end());
    assert_eq!(ends, [1 + 6, 1 + 30], "half of 1 MiB is used up by the sixth batch");
    assert!(send_budget.is_streamed_full(silent, false));
    cluster.lost.clear();
    cluster.run_until("agreement", Cluster::agree);
    assert!(!send_budget.is_streamed_full(silent, false));

    cluster.lost.push((follower, leader, "Fetch"));
    produce(&mut cluster, leader, 10, 100_000);
    assert!(send_budget.is_streamed_full(silent, false));
    cluster.crash(leader, CrashKind::Process);
    assert!(!send_budget.is_streamed_full(silent, false), "a replica that ends gives its part back");
}

#[test]
fn a_silent_follower_gives_its_part_back_when_it_leaves_the_in_sync_replicas() {
    let (mut cluster, leader, follower) = idle();
    let send_budget = cluster.send_budget(leader);
    let silent = BrokerId(i32::try_from(follower).expect("small"));
    cluster.lost.push((follower, leader, "Fetch"));
    produce(&mut cluster, leader, 10, 100_000);
    assert!(send_budget.is_streamed_full(silent, false));
    cluster.run(40_000);
    assert_eq!((cluster.leader(), cluster.view(leader).in_sync()), (Some(leader), 2));
    assert!(!send_budget.is_streamed_full(silent, false));
}

#[test]
fn a_backlog_of_several_epochs_needs_no_response_twice() {
    let (mut cluster, _, behind) = idle();
    cluster.crash(behind, CrashKind::Process);
    for _ in 0..3 {
        let leader = cluster.leader().expect("a leader");
        cluster.crash(leader, CrashKind::Process);
        cluster.start(leader);
        cluster.run_until("a leader", |cluster| cluster.leader().is_some());
        // After so much, a follower fetches again at once.
        cluster.write(&"x".repeat(40_000));
    }
    cluster.answered = Some(BTreeSet::new());
    cluster.start(behind);
    // The write of an epoch's start takes longer than a round trip.
    cluster.nodes[behind].hold = true;
    for _ in 0..40 {
        cluster.run(50);
        cluster.work_once(behind);
    }
    assert_eq!(cluster.values(behind).len(), 4);
    assert!(cluster.answered.is_some_and(|answered| answered.len() >= 2), "older epochs are not streamed");
}

#[test]
fn a_response_waits_for_the_write_of_a_configuration() {
    let (mut cluster, leader, behind) = idle();
    cluster.crash(behind, CrashKind::Process);
    cluster.write("second");
    // The start of an epoch is not streamed.
    cluster.crash(leader, CrashKind::Process);
    cluster.start(leader);
    cluster.run_until("a leader", |cluster| cluster.leader().is_some());
    cluster.run(1_000);
    let leader = cluster.leader().expect("a leader");
    cluster.answered = Some(BTreeSet::new());
    cluster.start(behind);
    cluster
        .run_until("a fetch", |cluster| cluster.runs(behind) && cluster.replica(behind).consensus().fetch().is_some());
    let configuration = cluster.replica(leader).consensus().configuration().clone();
    let epoch = configuration.id.epoch;
    let configuration = Some(configuration);
    let vote = Err(Denial::Epoch);
    let late = VoteResponse { epoch, asked: epoch, pre: true, vote, recovering: false, leader: None, configuration };
    let [from, to] = [leader, behind].map(|at| cluster.nodes[at].storage.me());
    let envelope = Box::new(Envelope { from, to: to.key, message: Message::VoteResponse(late) });
    cluster.nodes[behind].hold = true;
    cluster.step(behind, ReplicaEvent::Peer { envelope, records: Bytes::new() });
    cluster.run(20);
    assert_eq!(cluster.view(behind).log.log_end(), 1);
    cluster.work(behind);
    assert_eq!(cluster.view(behind).log.log_end(), 2, "without another round trip");
}

#[test]
fn broken_rules_are_noticed() {
    assert_noticed(
        "tests/streams.rs",
        &[
            (Mutation::FlushOneAtATime, a_follower_appends_and_asks_for_flushes_while_one_is_running),
            (Mutation::StreamBeyondBudget, a_follower_that_confirms_nothing_takes_only_its_part_of_the_memory),
            (Mutation::DropWaitingResponse, a_backlog_of_several_epochs_needs_no_response_twice),
        ],
    );
}
