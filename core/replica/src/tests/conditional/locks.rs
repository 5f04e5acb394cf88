//! Leases, and the batches that wait for a key (rules C7, C8).

use super::*;
use crate::call::{Caller, ReplyTo};

const ACQUIRE: &str = "lock=me expected.key.offset=-1 lease.ms=1000 wait.ms=4000";

fn cancel(store: &mut KvStore, token: u64) {
    store.cluster.step(store.at, ReplicaEvent::Cancel { from: ReplyTo { caller: Caller::Metadata, token } });
}

#[test]
pub(super) fn a_token_is_valid_until_the_renewed_lease_ends() {
    let mut store = KvStore::new(3);
    store.write(ACQUIRE, "at 0");
    store.cluster.run(900);
    store.send("lock=me fence=0:lock lease.ms=1000");
    store.cluster.run(999);
    store.write("k=1 fence=0:lock", "at 2");
    store.cluster.run(1);
    store.write("lock=me fence=0:lock lease.ms=1000", "Fence is -1");
    store.write(ACQUIRE, "at 4");
    store.write("k=2 fence=0:lock expected.key.offset=0", "Fence is 4");
}

#[test]
pub(super) fn a_new_leader_gives_a_lease_its_whole_time() {
    let mut store = KvStore::new(3);
    store.write(ACQUIRE, "at 0");
    store.write("lock=me fence=0:lock lease.ms=2000", "at 1");
    let contender = store.send(ACQUIRE);
    store.cluster.run(1_500);
    store.cluster.isolate(store.at, false);
    store.follow_leader();
    store.cluster.run(1_900);
    let lease = store.page(Query::key("lock".into())).entries[0].lease.unwrap();
    assert!(lease.token == 0 && lease.remaining <= Duration::from_millis(100), "{lease:?}");
    store.cluster.run(100);
    assert_eq!([store.list(), store.outcome(contender)], ["", "NotLeaderOrFollower"]);
}

#[test]
fn leases_end_once_a_full_disk_has_capacity_again() {
    let config = LogConfig { segment_bytes: 12_000, initial_segment_bytes: 12_000, ..config(1 << 20) };
    let mut store = KvStore::of(Cluster::new(1, 1, config, 1));
    store.write(&(0..300).map(|n| format!("{n}= lease.ms=100")).collect::<Vec<_>>().join(", "), "at 0");
    store.cluster.nodes[0].storage.disk.set_capacity(Some(0));
    store.cluster.run(1_000);
    assert_ne!(store.list(), "");
    store.cluster.nodes[0].storage.disk.set_capacity(None);
    store.cluster.run(110);
    assert_eq!((store.end(), store.list().as_str()), (600, ""));
}

#[test]
fn contenders_get_the_lock_in_their_order_unless_they_have_left() {
    let mut store = KvStore::new(3);
    store.write(ACQUIRE, "at 0");
    let [gone, first, second] = [ACQUIRE; 3].map(|records| store.send(records));
    cancel(&mut store, gone);
    let release = store.send("lock fence=0:lock");
    assert_eq!(store.end(), 3, "the grant is appended in the step of the release");
    assert_eq!([release, first, second].map(|call| store.outcome(call)), ["at 1", "at 2", "at 4"]);
    store.expect_silence(5_000);
}

#[test]
fn a_contender_can_leave_during_an_election() {
    let mut store = KvStore::new(1);
    store.write(ACQUIRE, "at 0");
    store.restart();
    let gone = store.send(ACQUIRE);
    cancel(&mut store, gone);
    store.expect_silence(1_500);
    assert_eq!(store.list(), "");
}

#[test]
fn a_wait_ends_after_its_time_or_half_of_the_timeout_even_if_the_index_begins_again() {
    let mut store = KvStore::new(1);
    store.write("other, lock=held", "at 0");
    store.cluster.call(0, PartitionOp::DeleteRecords { before: 1, deadline: Instant::NEVER });
    store.cluster.run(100);
    store.cluster.answers.clear();
    let [long, short] = ["lock=me expected.key.offset=-1 wait.ms=60000", ACQUIRE].map(|records| store.send(records));
    let conditional = Some(ConditionalConfig { max_bytes: 1_000, keeps_values: false });
    store.configure(LogConfig { conditional, ..config(0) });
    for (call, silence) in [(short, 3_999), (long, 999)] {
        store.expect_silence(silence);
        store.cluster.run(1);
        assert!(store.cluster.answers.contains_key(&call));
        assert_eq!(store.outcome(call), "KeyOffset is 1");
    }
}

#[test]
fn the_next_batch_of_its_producer_ends_a_wait() {
    let mut store = KvStore::new(1);
    store.write(ACQUIRE, "at 0");
    let calls = [(7, 0, ACQUIRE), (7, 0, ACQUIRE), (8, 0, ACQUIRE), (8, 1, "k=1")]
        .map(|(id, sequence, records)| store.send_batch(keyed(records).producer(id, 0, sequence)));
    assert_eq!(calls.map(|call| store.outcome(call)), ["KeyOffset is 0", "at 3", "KeyOffset is 0", "at 1"]);
}

#[test]
fn contenders_are_bounded_and_a_stop_refuses_them() {
    for (bytes, room) in [(1, 1_000), (1_000_000, 8)] {
        let mut store = KvStore::new(1);
        store.write(ACQUIRE, "at 0");
        let records = format!("{ACQUIRE}, k={}", "x".repeat(bytes));
        let calls: Vec<_> = (0..room).map(|_| store.send(&records)).collect();
        store.write(&records, "KeyOffset is 0");
        store.cluster.step(0, ReplicaEvent::Stop);
        assert!(calls.into_iter().all(|call| store.outcome(call) == "NotLeaderOrFollower"));
    }
}

#[test]
fn a_mirror_serves_its_keys_and_ends_leases_only_after_its_promotion() {
    let mut store = KvStore::of(Cluster::new(1, 3, config(4 << 20), 1).mirror());
    let copy = |store: &mut KvStore, offset, records| {
        let batches = crate::tests::adoption::source(&store.cluster, &[(offset, keyed(records).build().unwrap())]);
        store.cluster.call(store.at, PartitionOp::Copy(Box::new(batches)))
    };
    copy(&mut store, 2, "lock=me expected.key.offset=1 lease.ms=1000");
    let read = store.send_list();
    copy(&mut store, 3, "k=1");
    assert_eq!(store.outcome(read), "lock=me@2");
    store.cluster.run(5_000);
    store.cluster.promote(store.at);
    store.cluster.run(900);
    assert_eq!(store.list(), "k=1@3 lock=me@2");
    store.cluster.run(200);
    assert_eq!(store.list(), "k=1@3");
}

#[test]
fn no_lease_ends_while_a_restore_point_holds_its_renewal() {
    let mut store = KvStore::new(3);
    store.write(ACQUIRE, "at 0");
    store.cluster.call(store.at, PartitionOp::Hold { stamp: 1, limit: Duration::from_millis(1_500) });
    store.write("lock=me fence=0:lock lease.ms=1000", "at 1");
    store.cluster.run(1_100);
    assert_eq!(store.list(), "");
}
