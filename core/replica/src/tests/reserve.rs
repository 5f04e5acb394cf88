//! A replica without a vote copies only while its broker's disk keeps the reserve. Its partition takes writes meanwhile.

use millrace_storage::LogConfig;

use crate::mutation::{Mutation, assert_noticed};
use crate::testing::Cluster;

const TOTAL: u64 = 1_000_000;
/// The default reserve of a disk of `TOTAL` bytes.
const RESERVE: u64 = 100_000;

/// Three brokers with 20 kB of records, and a spare one whose disk has `free` bytes.
fn fixture(free: u64) -> Cluster {
    let config = LogConfig { segment_bytes: 1 << 20, retention_ms: -1, ..LogConfig::default() };
    let mut cluster = Cluster::with_spares(1, 3, 1, None, config, 2);
    cluster.run_until("a leader", |cluster| cluster.leader().is_some_and(|at| cluster.view(at).reports_latest()));
    for _ in 0..20 {
        cluster.write(&"x".repeat(1_000));
    }
    set_free(&cluster, 3, free);
    cluster
}

fn set_free(cluster: &Cluster, at: usize, free: u64) {
    cluster.nodes[at].storage.space.refresh(TOTAL, free);
}

fn assert_waits(cluster: &mut Cluster, at: usize) {
    cluster.run(10_000);
    cluster.write("while the copy waits");
    assert!(cluster.view(at).waits_for_space() && cluster.view(at).log.size_bytes() == 0 && !cluster.votes(at));
    assert_eq!(cluster.nodes[at].storage.space.report().unwrap().waiting, 1);
}

fn assert_goes_on(cluster: &mut Cluster, at: usize) {
    set_free(cluster, at, 2 * RESERVE);
    let waited = cluster.run_until("a vote", |cluster| cluster.votes(at));
    assert!(waited < 1_000, "{waited} ms");
    cluster.run(1_000);
    assert!(cluster.values(at).len() == 21 && !cluster.nodes[at].storage.space.has_copies());
}

#[test]
fn a_move_waits_for_room_and_goes_on_by_itself() {
    let mut cluster = fixture(RESERVE + 15_000);
    cluster.move_to(&[0, 1, 2, 3], 1);
    assert_waits(&mut cluster, 3);
    assert_goes_on(&mut cluster, 3);
}

#[test]
fn a_copy_does_not_begin_if_only_its_first_records_fit() {
    let mut cluster = fixture(3 * RESERVE);
    cluster.move_to(&[0, 1, 2, 3], 1);
    cluster.run(200);
    cluster.nodes[3].storage.space.set_size(cluster.partition, TOTAL);
    assert_waits(&mut cluster, 3);
}

#[test]
fn the_refill_of_a_wiped_broker_waits_for_room() {
    let mut cluster = Cluster::led(1, 3, LogConfig { retention_ms: -1, ..LogConfig::default() }, 2);
    for _ in 0..20 {
        cluster.write("a record");
    }
    let wiped = (cluster.leader().unwrap() + 1) % 3;
    cluster.wipe(wiped);
    set_free(&cluster, wiped, RESERVE);
    cluster.start(wiped);
    cluster.retarget();
    assert_waits(&mut cluster, wiped);
    assert_goes_on(&mut cluster, wiped);
}

#[test]
fn a_waiting_copy_is_removed_at_once_when_its_move_is_cancelled() {
    let mut cluster = fixture(0);
    cluster.move_to(&[0, 1, 2, 3], 1);
    cluster.run(100_000);
    cluster.move_to(&[0, 1, 2], 2);
    cluster.run_until("the target", |cluster| cluster.reached.last() == Some(&2));
    cluster.finish_move();
    assert!(cluster.run_until("the removal", |cluster| cluster.nodes[3].retired) < 1_000);
    assert!(!cluster.nodes[3].storage.space.has_copies());
}

#[test]
fn voters_use_the_reserve() {
    let mut cluster = fixture(0);
    for at in 0..3 {
        set_free(&cluster, at, 0);
    }
    cluster.write("into the reserve");
}

#[test]
fn a_broken_rule_of_the_reserve_is_noticed() {
    assert_noticed(
        "a_broken_rule_of_the_reserve_is_noticed",
        &[
            (Mutation::CopyIntoReserve, a_move_waits_for_room_and_goes_on_by_itself),
            (Mutation::VoterKeepsReserve, voters_use_the_reserve),
        ],
    );
}
