//! Keys whose records are removed or lost (rules C9, C10).

use super::*;
use crate::tests::forcing::{broker, force, wait_out};

#[test]
pub(super) fn keys_get_tombstones_before_their_records_are_deleted() {
    for brokers in [1, 3] {
        let mut store = KvStore::new(brokers);
        store.write("a=1, b=1, c=1", "at 0");
        store.write("b=2", "at 3");
        let call = store.cluster.call(store.at, PartitionOp::DeleteRecords { before: 3, deadline: Instant::NEVER });
        assert!(!matches!(store.answer(call), PartitionAnswer::Failed(_)));
        assert_eq!((store.list(), store.end()), ("b=2@3".to_owned(), 6), "a watch sees the end of a and c");
        assert_eq!(store.cluster.view(store.at).log.log_start(), 3);
    }
    let mut store = KvStore::new(3);
    store.write("a=1", "at 0");
    store.cluster.isolate(store.at, false);
    store.cluster.call(store.at, PartitionOp::DeleteRecords { before: 1, deadline: Instant::NEVER });
    store.cluster.run(100);
    assert_eq!((store.cluster.view(store.at).log.log_start(), store.end()), (0, 2), "the tombstone is not committed");
}

#[test]
fn retention_deletes_keys_by_tombstones_and_then_comes_to_rest() {
    let mut store = KvStore::new(3);
    store.write("a=1, b=1", "at 0");
    store.configure(LogConfig { retention_ms: 1_000, ..config(4 << 20) });
    store.cluster.run(1_000_000);
    assert_eq!((store.list(), store.end()), (String::new(), 4));
    assert!(store.cluster.view(store.at).log.log_start() >= 2);
}

#[test]
pub(super) fn no_token_repeats_after_a_forced_recovery() {
    let mut store = KvStore::new(3);
    store.write("a=1", "at 0");
    let survivor = (store.at + 1) % 3;
    store.cluster.run(100);
    store.cluster.isolate(survivor, false);
    store.write("lock=old expected.key.offset=-1 lease.ms=60000", "at 1");
    for at in (0..3).filter(|at| *at != survivor) {
        store.cluster.crash(at, CrashKind::Power);
    }
    wait_out(&mut store.cluster);
    let me = broker(&store.cluster, survivor);
    force(&mut store.cluster, survivor, &[me]).unwrap();
    store.follow_leader();
    store.cluster.run(100);
    let token = store.end();
    assert!(token > 1 << 20, "{token}");
    store.write("lock=new expected.key.offset=-1 lease.ms=60000", &format!("at {token}"));
    store.write("k=1 fence=1:lock", &format!("Fence is {token}"));
    store.restart();
    store.cluster.run(1_000);
    assert_eq!((store.list(), store.end()), (format!("a=1@0 lock=new@{token}"), token + 1));
}

#[test]
pub(super) fn the_record_of_a_held_lock_stays() {
    let mut store = KvStore::new(1);
    store.write("a=1, lock=me lease.ms=2000000, b=1", "at 0");
    let call = store.cluster.call(0, PartitionOp::DeleteRecords { before: 2, deadline: Instant::NEVER });
    assert_eq!(store.outcome(call), "PolicyViolation");
    store.configure(LogConfig { retention_ms: 1_000, ..config(4 << 20) });
    store.cluster.run(1_000_000);
    assert_eq!(store.list(), "b=1@2 lock=me@1");
    store.cluster.run(2_000_000);
    assert_eq!(store.list(), "", "retention goes on after the lease");
}

#[test]
fn a_store_whose_keys_do_not_fit_keeps_its_locks() {
    let mut store = KvStore::new(1);
    store.write("a=1, lock=me lease.ms=2000000, b=1", "at 0");
    store.configure(LogConfig { retention_ms: 1_000, ..config(100) });
    assert_eq!(store.list(), "TooManyKeys(100)");
    let call = store.cluster.call(0, PartitionOp::DeleteRecords { before: 2, deadline: Instant::NEVER });
    assert_eq!(store.outcome(call), "PolicyViolation");
    store.cluster.run(1_000_000);
    store.configure(config(4 << 20));
    assert_eq!(store.list(), "a=1@0 b=1@2 lock=me@1");
}

#[test]
pub(super) fn keys_that_a_full_disk_removes_get_their_tombstones_later() {
    let mut store = KvStore::new(1);
    store.write("a=1, b=1", "at 0");
    store.cluster.nodes[0].storage.disk.set_capacity(Some(0));
    for _ in 0..10 {
        store.send(&format!("large={}", "v".repeat(900_000)));
        store.cluster.run(500);
    }
    assert!(store.cluster.view(0).is_full());
    let end = store.end();
    store.cluster.call(0, PartitionOp::DeleteRecords { before: 1, deadline: Instant::NEVER });
    store.cluster.run(100);
    assert_eq!(store.cluster.view(0).log.log_start(), 1);
    store.cluster.nodes[0].storage.disk.set_capacity(None);
    store.cluster.run(1_000);
    assert_eq!(store.end(), end + 1, "a watch sees the end of a");
}

/// A leader that finds so many epochs without a record skips offsets, whoever has won the election.
#[test]
pub(super) fn every_later_leader_knows_of_an_unclean_election() {
    let mut store = KvStore::of(Cluster::new(1, 3, LogConfig { flush_messages: 100, ..config(4 << 20) }, 1));
    store.write("a=1", "at 0");
    let before = store.cluster.view(store.at).epoch();
    for at in 0..3 {
        store.cluster.crash(at, CrashKind::Power);
    }
    for at in 0..3 {
        store.cluster.start(at);
    }
    store.cluster.run_until("a leader", |cluster| cluster.leader().is_some());
    store = KvStore::of(store.cluster);
    assert!(i64::from(store.cluster.view(store.at).epoch() - before) >= millrace_types::SKIPPED_EPOCHS);
    assert!(store.end() >= 1 << 30);
}
