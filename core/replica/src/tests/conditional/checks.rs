//! Conditions, reads, and the time of their answers (rules C1 to C4).

use super::*;

#[test]
fn a_batch_is_atomic_and_each_record_sees_the_earlier_ones() {
    let mut store = KvStore::new(1);
    store.write("a=1 expected.offset=0, a=2 expected.key.offset=0 expected.offset=1", "at 0");
    store.write("b=1, c=1 expected.offset=2", "Offset is 3");
    store.write("b=1, a=3 expected.key.offset=0", "KeyOffset is 1");
    store.write("a, a=3 expected.key.offset=2", "KeyOffset is -1");
    store.write("a expected.key.offset=1, c= expected.key.offset=-1", "at 2");
    assert_eq!(store.list(), "c=@3");
}

#[test]
pub(super) fn a_retry_succeeds_and_a_refusal_uses_no_sequence() {
    let mut store = KvStore::new(1);
    let calls = [(0, 0), (1, 0), (2, 0), (1, 1), (0, 0)].map(|(sequence, offset)| {
        store.send_batch(keyed(&format!("k={sequence} expected.offset={offset}")).producer(7, 0, sequence))
    });
    assert_eq!(
        calls.map(|call| store.outcome(call)),
        ["at 0", "Offset is 1", "OutOfOrderSequenceNumber", "at 1", "at 0"]
    );
    assert_eq!(store.list(), "k=1@1");
}

#[test]
pub(super) fn no_answer_rests_on_uncommitted_records() {
    let mut store = KvStore::new(3);
    for at in 0..3 {
        store.cluster.nodes[at].hold = at != store.at;
    }
    let winner = store.cluster.call(store.at, produce(keyed("k=1 expected.offset=0"), Acks::Leader, Instant::NEVER));
    let calls = [winner, store.send("k=2 expected.key.offset=-1"), store.send_list(), store.send("k=3")];
    store.expect_silence(100);
    store.cluster.heal();
    assert_eq!(calls.map(|call| store.outcome(call)), ["at 0", "KeyOffset is 0", "k=1@0", "at 1"]);
}

#[test]
pub(super) fn an_isolated_leader_neither_reads_nor_refuses() {
    let mut store = KvStore::of(Cluster::new(1, 3, config(100), 1));
    store.write("k=1", "at 0");
    assert_eq!(store.list(), "k=1@0");
    store.cluster.isolate(store.at, false);
    let calls = [store.send_list(), store.send("k=2 expected.offset=2"), store.send("beyond=limit")];
    assert_eq!(calls.map(|call| store.outcome(call)), ["NotLeaderOrFollower"; 3]);
}

#[test]
fn a_witness_confirms_the_leader() {
    let mut store = KvStore::of(Cluster::with_witness(1, 3, Some(2), config(1_000), 1));
    store.write("k=1", "at 0");
    store.cluster.crash(1 - store.at, CrashKind::Power);
    assert_eq!(store.list(), "k=1@0");
}

#[test]
fn a_failed_handover_keeps_the_order_of_conditions() {
    let mut store = KvStore::new(3);
    let successor = (store.at + 1) % 3;
    store.cluster.isolate(successor, false);
    store.send("missing=there");
    store.begin_handover(successor);
    let calls = ["k=1", "k=2 expected.key.offset=1", "k=3 expected.key.offset=-1"].map(|records| store.send(records));
    assert_eq!(store.end(), 1);
    assert_eq!(calls.map(|call| store.outcome(call)), ["at 1", "at 2", "KeyOffset is 2"]);
}

#[test]
fn waiting_answers_are_bounded_in_number_bytes_and_time() {
    for (bytes, room) in [(1, 20_000), (1_000_000, 68)] {
        let mut store = KvStore::new(2);
        store.write(&format!("k={}", "x".repeat(bytes)), "at 0");
        store.cluster.lost.push((store.at, 1 - store.at, "Probe"));
        let calls: Vec<_> = (0..=room).map(|_| store.send_list()).collect();
        assert_eq!(store.outcome(calls[room]), "RequestTimedOut");
        store.expect_silence(9_999);
        assert!(calls[..room].iter().all(|call| store.outcome(*call) == "RequestTimedOut"));
        store.cluster.heal();
        assert_eq!(store.page(Query::key("k".into())).entries.len(), 1);
    }
}

#[test]
fn a_page_ends_with_its_prefix_its_limit_or_its_size() {
    let mut store = KvStore::new(1);
    store.write("a=, b=, b1=, b2=, c=", "at 0");
    for at in 5..8 {
        store.write(&format!("d{at}={}", "x".repeat(600_000)), &format!("at {at}"));
    }
    store.write(&(0..10_001).map(|n| format!("e{n:05}=")).collect::<Vec<_>>().join(", "), "at 8");
    for (query, revisions, has_more) in [
        (Query::key("b".into()), 1..2, false),
        (Query::key("d".into()), 0..0, false),
        (Query::prefix("b".into(), None, 2), 1..3, true),
        (Query::prefix("b".into(), Some(b"b"), 2), 2..4, false),
        (Query::prefix("d".into(), None, 9), 5..7, true),
        (Query::prefix("e".into(), None, u32::MAX), 8..10_008, true),
    ] {
        let page = store.page(query.clone());
        assert!(page.entries.iter().map(|entry| entry.revision).eq(revisions), "{query:?}");
        assert_eq!((page.has_more, page.end, page.keys), (has_more, 10_009, 10_009), "{query:?}");
    }
}
