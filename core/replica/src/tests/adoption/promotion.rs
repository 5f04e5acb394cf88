//! The cut, through elections, moves and recoveries.

use super::*;
use crate::tests::forcing::{broker, force, wait_out};

fn cut(cluster: &Cluster, at: usize) -> Option<Offset> {
    cluster.replica(at).consensus().configuration().cut
}

#[test]
pub(super) fn the_cut_outlasts_restarts_with_old_metadata() {
    for mut cluster in [mirror(1), mirror(3), Cluster::with_witness(1, 3, Some(2), config(), 1).mirror()] {
        let retried = sequenced(7, 2, 40, &["a"]);
        copy(&mut cluster, &[(3, retried.clone())]).unwrap();
        cluster.promote(0);
        assert_eq!(produce(&mut cluster, retried), Ok(3), "the producer has moved with a retry in flight");
        restart(&mut cluster);
        assert_eq!(copy(&mut cluster, &[(4, batch(&["late"]))]), Err(ErrorCode::PolicyViolation));
        assert_eq!(produce(&mut cluster, sequenced(7, 2, 41, &["b"])), Ok(4));
        assert_eq!(cluster.view(cluster.leader().unwrap()).cut(), Some(4));
    }
}

#[test]
pub(super) fn the_cut_waits_for_the_commit_and_writes_wait_for_the_cut() {
    let mut cluster = mirror(3);
    cluster.call(0, PartitionOp::Copy(Box::new(source(&cluster, &[(0, batch(&["a"]))]))));
    cluster.promote(0);
    let write = cluster.produce(0, batch(&["own"]), Acks::Leader, Instant::NEVER);
    cluster.work(0);
    assert_eq!(cut(&cluster, 0), None);
    cluster.run_until("the cut", |cluster| cut(cluster, 0) == Some(1));
    assert_eq!((cluster.view(0).log.log_end(), cluster.view(0).cut()), (1, None));
    assert!(cluster.view(0).has_cut(), "the Kafka front must not refuse the write for good");
    assert_eq!(outcome(&mut cluster, write), Ok(1));
    assert!((1..3).any(|at| cut(&cluster, at) == Some(1)));
}

#[test]
pub(super) fn a_new_leader_copies_once_a_majority_follows_it() {
    let mut cluster = mirror(3);
    cluster.isolate(0, false);
    cluster.promote(0);
    cluster.run_until("another leader", |cluster| cluster.leader().is_some_and(|at| at != 0));
    let next = cluster.leader().unwrap();
    let call = cluster.call(next, PartitionOp::Copy(Box::new(source(&cluster, &[(0, batch(&["a"]))]))));
    assert_eq!((cut(&cluster, 0), cluster.view(next).log.log_end()), (Some(0), 0));
    assert_eq!(outcome(&mut cluster, call), Ok(0));
    cluster.heal();
    cluster.run_until("the end of the abandoned cut", |cluster| cut(cluster, 0).is_none());
}

#[test]
pub(super) fn open_transactions_are_aborted_once() {
    let mut cluster = mirror(3);
    copy(&mut cluster, &[(0, transactional(9)), (1, transactional(8))]).unwrap();
    cluster.promote(0);
    assert_eq!(cluster.write("own"), 4);
    crate::tests::transactions::begin(&mut cluster, 0, 0);
    restart(&mut cluster);
    let view = cluster.view(cluster.leader().unwrap());
    assert_eq!(
        (view.aborted_at_cut(), view.log.last_stable_offset(), view.log.log_end()),
        (vec![(8, 1), (9, 0)], 5, 6)
    );
}

#[test]
fn the_cut_moves_with_the_partition() {
    let mut cluster = Cluster::with_spares(1, 1, 2, None, config(), 1).mirror();
    copy(&mut cluster, &[(3, batch(&["a"]))]).unwrap();
    cluster.move_to(&[1, 2], 1);
    cluster.promote(0);
    cluster.run_until("the move", |cluster| cluster.are_members(&[1, 2]));
    assert_eq!((cluster.write("own"), cut(&cluster, 1), cut(&cluster, 2)), (4, Some(4), Some(4)));
}

#[test]
fn a_forced_configuration_takes_the_cut_of_its_leader() {
    let mut cluster = mirror(5);
    cluster.crash(4, CrashKind::Power);
    copy(&mut cluster, &[(0, batch(&["a"]))]).unwrap();
    cluster.promote(0);
    cluster.write("own");
    cluster.run(100);
    for at in 0..3 {
        cluster.crash(at, CrashKind::Power);
    }
    cluster.start(4);
    wait_out(&mut cluster);
    assert_eq!(cut(&cluster, 4), None);
    let survivors = [broker(&cluster, 3), broker(&cluster, 4)];
    force(&mut cluster, 4, &survivors).unwrap();
    cluster.run(3_000);
    assert_eq!((cluster.write("more"), cut(&cluster, 4)), (2, Some(1)));
}

#[test]
fn no_write_takes_the_offset_of_a_copied_record_that_a_recovery_has_lost() {
    let mut cluster = mirror(3);
    copy(&mut cluster, &[(0, transactional(7))]).unwrap();
    cluster.crash(2, CrashKind::Power);
    copy(&mut cluster, &[(1, batch(&["lost", "too"]))]).unwrap();
    cluster.promote(0);
    cluster.run(100);
    cluster.crash(0, CrashKind::Power);
    cluster.lost.push((1, 2, "FetchResponse"));
    cluster.start(2);
    cluster.run_until("a vote brings the cut", |cluster| cut(cluster, 2) == Some(3));
    cluster.crash(1, CrashKind::Power);
    wait_out(&mut cluster);
    let survivor = [broker(&cluster, 2)];
    assert_eq!(force(&mut cluster, 2, &survivor).unwrap().log_end, 1);
    cluster.run(3_000);
    assert_eq!((cluster.write("own"), cluster.view(2).aborted_at_cut()), (4, vec![(7, 0)]));
}

#[test]
pub(super) fn a_carried_transaction_stays_open_under_each_leader() {
    let mut cluster = mirror(3);
    copy(&mut cluster, &[(0, transactional(9)), (1, transactional(8))]).unwrap();
    cluster.carry(Some(&[8]));
    cluster.promote(0);
    assert_eq!(cluster.write("own"), 3);
    // The next leader has the cut, but not the order.
    cluster.carry(None);
    restart(&mut cluster);
    cluster.carry(Some(&[8]));
    let leader = cluster.leader().unwrap();
    cluster.promote(leader);
    assert_eq!(cluster.write("more"), 4);
    let view = cluster.view(leader);
    assert_eq!((view.aborted_at_cut(), view.log.last_stable_offset()), (vec![(9, 0)], 1));
}
