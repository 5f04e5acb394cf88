//! A disk that hangs, and a full one: other replicas lead meanwhile.

use std::collections::BTreeSet;

use millrace_raft::RoleKind;
use millrace_storage::{CrashKind, Fault, Operation};
use millrace_types::{ErrorCode, Instant};

use super::corruption::{small_segments, write};
use crate::ReplicaEvent;
use crate::call::{Acks, PartitionAnswer};
use crate::mutation::{Mutation, assert_noticed};
use crate::testing::{Cluster, batch};

fn other_leads(cluster: &Cluster, old: usize) -> bool {
    cluster.leader().is_some_and(|at| at != old && cluster.view(at).reports_latest())
}

/// A flush on the leader hangs. After 3 s the leader must resign and fail the waiting produce. Once its disk works
/// again, it must rejoin the in-sync set as a follower.
fn a_hung_flush() {
    let mut cluster = Cluster::led(41, 3, small_segments(), 2);
    write(&mut cluster, 0);
    cluster.run_until("agreement", Cluster::agree);
    let old = cluster.leader().expect("a leader");
    cluster.nodes[old].hold = true;
    let waits = cluster.produce(old, batch(&["waits"]), Acks::All, Instant::NEVER);
    cluster.run(2_900);
    assert!(!cluster.view(old).is_hung() && cluster.leader() == Some(old), "a flush may take its time");
    let took = cluster.run_until("another leader", |cluster| other_leads(cluster, old));
    assert!(took < 1_000, "{took} ms");
    assert!(cluster.view(old).is_hung());
    let answer = cluster.answers.remove(&waits);
    assert!(matches!(answer, Some(PartitionAnswer::Failed(ErrorCode::NotLeaderOrFollower))), "{answer:?}");
    let written = write(&mut cluster, 1);
    cluster.nodes[old].hold = false;
    cluster.work(old);
    cluster.run_until("agreement", |cluster| cluster.view(old).leader().is_some() && cluster.agree());
    assert!(!cluster.view(old).is_hung());
    let leader = cluster.leader().expect("a leader");
    cluster.run_until("three in sync", |cluster| cluster.view(leader).in_sync() == 3);
    assert_eq!(write(&mut cluster, 2), written + 1);
}

#[test]
fn a_leader_whose_flush_hangs_resigns() {
    a_hung_flush();
}

/// A flush is under way while the process stands still until shortly after the time limit of a hang.
fn a_flush_across_a_pause() {
    let mut cluster = Cluster::led(41, 3, small_segments(), 2);
    write(&mut cluster, 0);
    let leader = cluster.leader().expect("a leader");
    cluster.nodes[leader].hold = true;
    cluster.produce(leader, batch(&["waits"]), Acks::All, Instant::NEVER);
    cluster.run(2_900);
    let now = cluster.now.instant;
    cluster.nodes[leader].replica.as_mut().expect("it runs").set_absent_at(now);
    cluster.run(400);
    assert!(!cluster.view(leader).is_hung() && cluster.leader() == Some(leader));
    cluster.run_until("it hangs", |cluster| cluster.view(leader).is_hung());
}

#[test]
fn a_pause_of_the_process_is_no_hang_of_the_disk() {
    a_flush_across_a_pause();
}

#[test]
fn a_replica_whose_disk_hangs_asks_for_no_votes() {
    let mut cluster = Cluster::led(42, 3, small_segments(), 2);
    write(&mut cluster, 0);
    let leader = cluster.leader().expect("a leader");
    let hung = (leader + 1) % 3;
    cluster.nodes[hung].hold = true;
    cluster.produce(leader, batch(&["x"]), Acks::Leader, Instant::NEVER);
    cluster.run_until("it hangs", |cluster| cluster.view(hung).is_hung());
    cluster.crash(leader, CrashKind::Process);
    for _ in 0..100 {
        cluster.run(20);
        let role = cluster.replica(hung).consensus().role();
        assert!(matches!(role, RoleKind::Unattached | RoleKind::Follower), "{role:?}");
    }
    cluster.nodes[hung].hold = false;
    cluster.work(hung);
    cluster.run_until("a leader", |cluster| cluster.leader().is_some_and(|at| cluster.view(at).reports_latest()));
}

#[test]
fn the_only_replica_leads_on_whatever_its_disk_does() {
    let mut cluster = Cluster::led(43, 1, small_segments(), 1);
    cluster.nodes[0].hold = true;
    let token = cluster.produce(0, batch(&["x"]), Acks::All, Instant::NEVER);
    cluster.run(10_000);
    assert!(cluster.view(0).is_hung() && cluster.leader() == Some(0));
    cluster.nodes[0].hold = false;
    cluster.work(0);
    cluster.run_until("an answer", |cluster| cluster.answers.contains_key(&token));
    assert_eq!(cluster.acknowledged(token), 0);
    assert!(!cluster.view(0).is_hung());
}

#[test]
fn a_replica_of_a_process_that_hangs_leaves_leading_to_others() {
    let mut cluster = Cluster::led(44, 3, small_segments(), 2);
    write(&mut cluster, 0);
    cluster.run_until("agreement", Cluster::agree);
    let old = cluster.leader().expect("a leader");
    cluster.step(old, ReplicaEvent::ProcessHangs(true));
    cluster.run_until("another leader", |cluster| other_leads(cluster, old));
    let second = cluster.leader().expect("a leader");
    cluster.run(200);
    cluster.crash(second, CrashKind::Process);
    cluster.run_until("the third leads", |cluster| other_leads(cluster, old));
    cluster.step(old, ReplicaEvent::ProcessHangs(false));
    let third = cluster.leader().expect("a leader");
    cluster.crash(third, CrashKind::Process);
    cluster.start(second);
    cluster
        .run_until("one of the others", |cluster| cluster.leader().is_some_and(|at| cluster.view(at).reports_latest()));
}

/// Writes to the leader every 100 ms for `ms` milliseconds. Returns how many writes were refused, and which replicas
/// have led.
fn write_for(cluster: &mut Cluster, ms: u64) -> (usize, BTreeSet<usize>) {
    let mut tokens = Vec::new();
    let mut led = BTreeSet::new();
    for n in 0..ms / 100 {
        if let Some(at) = cluster.leader() {
            led.insert(at);
            tokens.push(cluster.produce(at, batch(&[&format!("{n:0400}")]), Acks::Leader, Instant::NEVER));
        }
        cluster.run(100);
    }
    let refused = tokens.iter().filter(|token| match cluster.answers.remove(token) {
        Some(PartitionAnswer::Refused { error, .. }) => {
            assert_eq!(error.error_code(), ErrorCode::KafkaStorageError);
            true
        }
        _ => false,
    });
    (refused.count(), led)
}

/// Only the leader's disk is full. It refuses writes for about 2 s and must then hand over. It may lead again only when
/// its disk has space.
fn a_full_leader() {
    let mut cluster = Cluster::led(45, 3, small_segments(), 2);
    write(&mut cluster, 0);
    cluster.run_until("agreement", Cluster::agree);
    let old = cluster.leader().expect("a leader");
    cluster.nodes[old].storage.disk.set_capacity(Some(0));
    let (refused, led) = write_for(&mut cluster, 4_000);
    assert!((15..=25).contains(&refused), "{refused} were refused");
    assert!(led.len() == 2 && cluster.view(old).is_full(), "{led:?}");
    let (refused, led) = write_for(&mut cluster, 10_000);
    assert!(refused == 0 && led.len() == 1 && !led.contains(&old), "{refused} were refused, {led:?} led");
    // A leadership transfer back to `old` must fail while its disk is still full.
    let leader = cluster.leader().expect("a leader");
    let to = cluster.replica(old).consensus().me().key;
    cluster.step(leader, ReplicaEvent::Transfer { to });
    cluster.run(500);
    assert_eq!(cluster.leader(), Some(leader));
    cluster.nodes[old].storage.disk.set_capacity(None);
    cluster.run_until("agreement", Cluster::agree);
    write(&mut cluster, 1);
    cluster.run_until("there is room", |cluster| !cluster.view(old).is_full());
    cluster.run_until("three in sync", |cluster| cluster.view(leader).in_sync() == 3);
    cluster.step(leader, ReplicaEvent::Transfer { to });
    cluster.run_until("it leads again", |cluster| cluster.leader() == Some(old));
}

#[test]
fn a_leader_without_room_hands_over_to_one_that_has_some() {
    a_full_leader();
}

#[test]
fn a_leader_without_descriptors_hands_over_after_two_failed_appends_in_a_row() {
    let mut cluster = Cluster::led(48, 3, small_segments(), 2);
    write(&mut cluster, 0);
    let old = cluster.leader().expect("a leader");
    let fail_append = |cluster: &mut Cluster| {
        cluster.run_until("agreement", Cluster::agree);
        cluster.nodes[old].storage.disk.inject(Fault::new(Operation::Write, 1).on(".log").without_descriptors());
        assert_eq!(write_for(cluster, 100).0, 1);
        cluster.run(1_000);
    };
    fail_append(&mut cluster);
    // The simulated disk has written a part of the refused batch. A batch of the same size covers that part.
    assert_eq!(write_for(&mut cluster, 100).0, 0);
    fail_append(&mut cluster);
    assert_eq!(cluster.leader(), Some(old), "an append has succeeded between the failures");
    fail_append(&mut cluster);
    assert!(other_leads(&cluster, old));
}

#[test]
fn where_all_disks_are_full_one_replica_leads_and_refuses() {
    let mut cluster = Cluster::led(46, 3, small_segments(), 2);
    write(&mut cluster, 0);
    cluster.run_until("agreement", Cluster::agree);
    for at in 0..3 {
        cluster.nodes[at].storage.disk.set_capacity(Some(0));
    }
    let (_, led) = write_for(&mut cluster, 15_000);
    assert_eq!(led.len(), 3, "each is tried");
    let (refused, led) = write_for(&mut cluster, 15_000);
    assert!(refused == 150 && led.len() == 1, "{refused} were refused, {led:?} led");
    for at in 0..3 {
        cluster.nodes[at].storage.disk.set_capacity(None);
    }
    cluster.run_until("agreement", Cluster::agree);
    write(&mut cluster, 1);
    cluster.run_until("agreement", Cluster::agree);
}

/// A follower with a full disk fetches the same records again, after longer and longer pauses.
fn a_full_follower() {
    let mut cluster = Cluster::led(47, 3, small_segments(), 2);
    write(&mut cluster, 0);
    cluster.run_until("agreement", Cluster::agree);
    let leader = cluster.leader().expect("a leader");
    let full = (leader + 1) % 3;
    cluster.nodes[full].storage.disk.set_capacity(Some(0));
    let mut asked = BTreeSet::new();
    for n in 0..200 {
        cluster.produce(leader, batch(&[&format!("{n:0400}")]), Acks::Leader, Instant::NEVER);
        cluster.run(100);
        let at = cluster.replica(full).refetch_at();
        asked.extend((at != Instant::NEVER).then_some(at));
    }
    assert!((5..=10).contains(&asked.len()), "asked {} times in 20 s", asked.len());
    cluster.nodes[full].storage.disk.set_capacity(None);
    cluster.run_until("agreement", Cluster::agree);
}

#[test]
fn a_follower_without_room_asks_less_and_less_often() {
    a_full_follower();
}

#[test]
fn a_broken_rule_of_full_and_hung_disks_is_noticed() {
    assert_noticed(
        "a_broken_rule_of_full_and_hung_disks_is_noticed",
        &[
            (Mutation::NeverStalled, a_hung_flush),
            (Mutation::BlameDiskForPause, a_flush_across_a_pause),
            (Mutation::LeadFull, a_full_leader),
            (Mutation::NoPause, a_full_follower),
        ],
    );
}
