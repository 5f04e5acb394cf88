//! The key index follows the log and the settings (rules C5, C6).

use std::sync::atomic::Ordering;

use millrace_protocol::{BatchHeader, Codec, HEADER_LEN, RawRecord};
use millrace_storage::{CompactionConfig, Scrubber};
use millrace_types::TransactionFlow;

use super::*;
use crate::testing::Work;
use crate::tests::corruption::{dir, is_healed, log_file};
use crate::tests::transactions::abort;

/// Each segment holds one batch, so each batch needs a load of its own. No scrub runs.
fn small_segments() -> LogConfig {
    LogConfig { segment_bytes: 120, initial_segment_bytes: 120, integrity: Scrubber::new(0), ..config(1_000) }
}

#[test]
pub(super) fn requests_wait_for_the_load_from_a_cold_disk() {
    let mut store = KvStore::of(Cluster::new(1, 1, small_segments(), 1));
    for at in 0..9 {
        store.write(&format!("k={at}"), &format!("at {at}"));
    }
    store.restart();
    let memory = store.cluster.memory(0);
    memory.cold.store(true, Ordering::Relaxed);
    // The reads of the start are no loads.
    memory.warmed.store(0, Ordering::Relaxed);
    let calls = [store.send("k=x expected.key.offset=-1"), store.send_list(), store.send("k expected.key.offset=8")];
    store.expect_silence(900);
    assert!(memory.warmed.load(Ordering::Relaxed) < 50, "a load without progress pauses");
    memory.keeps.store(true, Ordering::Relaxed);
    assert_eq!(calls.map(|call| store.outcome(call)), ["KeyOffset is 8", "k=8@8", "at 9"]);
}

#[test]
pub(super) fn truncated_records_leave_the_index() {
    let mut store = KvStore::new(3);
    let first = store.at;
    store.write("a=1", "at 0");
    store.cluster.isolate(first, false);
    store.send("a=lost");
    store.follow_leader();
    store.write("b=1", "at 1");
    store.cluster.heal();
    store.cluster.run_until("three in sync", is_healed);
    store.begin_handover(first);
    store.follow_leader();
    assert_eq!((store.at, store.list().as_str()), (first, "a=1@0 b=1@1"));
}

#[test]
pub(super) fn a_load_begins_again_when_unread_tombstones_are_removed() {
    let mut store = KvStore::of(Cluster::new(1, 1, LogConfig { conditional: None, ..small_segments() }, 1));
    for (records, at) in ["a=1", "a", "b=1", "c=1"].iter().zip(0..) {
        store.write(records, &format!("at {at}"));
    }
    store.cluster.run(100);
    store.configure(small_segments());
    let Some(Work::Job(_, load)) = store.cluster.nodes[0].storage.work.pop_back() else { panic!("no load") };
    assert_eq!(load.name(), "load keys");
    let with_value = load.run();
    let backoff = Duration::from_millis(10);
    let compaction = CompactionConfig { delete_retention_ms: 100, map_bytes: 1 << 14, backoff, ..Default::default() };
    store.configure(LogConfig { compaction: Some(compaction), ..small_segments() });
    store.cluster.run(1_000);
    store.cluster.step(0, ReplicaEvent::JobDone(with_value));
    assert_eq!((store.list().as_str(), store.page(Query::key("a".into())).complete_from), ("b=1@2 c=1@3", 2));
}

#[test]
pub(super) fn an_earlier_transaction_is_awaited_and_its_abort_respected() {
    let mut store = KvStore::new(1);
    store.write("k=1", "at 0");
    let batch = keyed("k=aborted").producer(7, 0, 0).transactional().build().unwrap();
    let batches = ValidBatches::check(batch, &BatchLimits::default(), START_WALL).unwrap();
    let token = Some(store.cluster.view(0).verification_token(TransactionFlow::V1));
    let op = PartitionOp::Produce { batches, token, at: None, acks: Acks::All, deadline: Instant::NEVER };
    let open = store.cluster.call(0, op);
    let list = store.send_list();
    assert_eq!(store.outcome(open), "at 1");
    store.expect_silence(1_000);
    store.cluster.call(0, abort(2));
    assert_eq!(store.outcome(list), "k=1@0");
}

#[test]
fn an_unchecked_record_cannot_claim_an_offset_outside_its_batch() {
    let mut store = KvStore::new(1);
    let plain = keyed("k=1 lease.ms=100").build().unwrap();
    let mut record = RawRecord::take(&mut &plain[HEADER_LEN..]).unwrap();
    record.offset_delta = 9;
    let packed = BatchBuilder::new(START_WALL, Codec::Zstd).push(None, None).build().unwrap();
    let batch = BatchHeader::parse(&packed).unwrap().rewritten(std::iter::once(record), None).unwrap();
    store.cluster.produce(0, batch.into(), Acks::All, Instant::NEVER);
    assert_eq!((store.end(), store.list().as_str()), (1, ""));
}

#[test]
fn a_load_finds_corruption_and_goes_on_after_the_repair() {
    for brokers in [1, 3] {
        let mut store = KvStore::of(Cluster::new(1, brokers, LogConfig { conditional: None, ..small_segments() }, 1));
        for (records, at) in ["a=1", "b=1", "c=1"].iter().zip(0..) {
            store.write(records, &format!("at {at}"));
        }
        let file = log_file(&dir(&store.cluster), 1);
        store.cluster.nodes[store.at].storage.disk.flip_bit(&file, 68, 0).unwrap();
        store.configure(small_segments());
        assert_eq!(store.list(), "Unreadable(1)");
        store.cluster.run(2_000);
        assert_eq!(store.cluster.view(store.at).key_bytes(), if brokers == 1 { 98 } else { 3 * 98 });
    }
}

#[test]
fn a_full_index_takes_only_batches_that_need_no_more_room() {
    let mut store = KvStore::of(Cluster::new(1, 1, config(196), 1));
    store.write("a=1, b=1", "at 0");
    for records in ["c=1", "a=12", "a=1 lease.ms=100"].iter() {
        store.write(records, "Full(196)");
    }
    store.configure(config(180));
    store.write("a, c=1, b=2", "at 2");
    store.configure(config(100));
    store.write("b", "TooManyKeys(100)");
    assert_eq!((store.list().as_str(), store.cluster.view(0).key_bytes()), ("TooManyKeys(100)", 100));
    assert!(store.cluster.view(0).has_too_many_keys());
    store.configure(config(196));
    assert_eq!(store.list(), "b=2@4 c=1@3");
    assert!(!store.cluster.view(0).has_too_many_keys());
}

#[test]
pub(super) fn keys_within_the_limit_load_whatever_their_history() {
    // The second history is too large for the memory of a load, which then reads the log again for the greater keys.
    for count in [2, 18] {
        let mut store = KvStore::of(Cluster::new(1, 1, config(64 << 20), 1));
        let value = "v".repeat(900_000);
        store.write("a=1, z=1 lease.ms=60000", "at 0");
        for at in 0..count {
            store.write(&format!("k{at}={value}"), &format!("at {}", 2 + at));
        }
        for at in 0..count {
            store.write(&format!("k{at}"), &format!("at {}", 2 + count + at));
        }
        store.write("k9=1", &format!("at {}", 2 + 2 * count));
        let keys = store.list();
        let bytes = store.cluster.view(0).key_bytes();
        store.configure(config(0));
        store.configure(config(1_000));
        assert_eq!((store.list(), store.cluster.view(0).key_bytes()), (keys, bytes));
        store.write("a=2 fence=1:z", &format!("at {}", 3 + 2 * count));
    }
}

#[test]
fn a_replica_that_had_too_many_keys_loads_them_again_as_the_leader() {
    let mut store = KvStore::new(3);
    let leader = store.at;
    let follower = (store.at + 1) % 3;
    store.write("a=1, b=1", "at 0");
    store.at = follower;
    store.configure(config(100));
    store.cluster.run(1_000);
    assert_eq!(store.cluster.view(follower).key_bytes(), 100, "it has dropped its index");
    assert!(!store.cluster.view(follower).has_too_many_keys(), "a follower refuses no client");
    store.at = leader;
    store.write("a", "at 2");
    store.begin_handover(follower);
    store.follow_leader();
    assert_eq!((store.at, store.list().as_str()), (follower, "b=1@1"));
}

#[test]
fn keys_below_the_log_start_are_absent_and_take_no_room() {
    // A store without an index knows no keys, so it appends no tombstone (rule C9).
    for (limit, end) in [(1_000, 3), (0, 2)] {
        let mut store = KvStore::new(1);
        store.write("a=1, b=1", "at 0");
        store.configure(config(limit));
        store.cluster.call(0, PartitionOp::DeleteRecords { before: 1, deadline: Instant::NEVER });
        store.cluster.run(200);
        store.configure(config(100));
        let page = store.page(Query::key("a".into()));
        assert_eq!(page, Page { end, complete_from: 1, keys: 1, bytes: 98, ..Page::default() });
    }
}

#[test]
fn the_index_follows_the_settings() {
    let mut store = KvStore::new(1);
    store.write("a=1", "at 0");
    store.configure(config(0));
    store.write("a=2 expected.key.offset=-1", "NoKeys");
    store.write("a=2 expected.offset=1", "at 1");
    store.configure(LogConfig { conditional: None, ..config(0) });
    store.write("a=3 expected.offset=2", "NotLeaderOrFollower");
    store.write("a=3", "at 2");
    let conditional = Some(ConditionalConfig { max_bytes: 97, keeps_values: false });
    store.configure(LogConfig { conditional, ..config(0) });
    store.write("a=4 expected.key.offset=2", "at 3");
    assert_eq!(store.list(), "NotCompacted");
    store.configure(config(98));
    assert_eq!(store.list(), "a=4@3");
}

#[test]
fn a_leader_refuses_new_keys_while_a_follower_reports_a_full_pool() {
    let mut store = KvStore::new(3);
    let follower = (store.at + 1) % 3;
    store.cluster.nodes[follower].storage.pools.get(millrace_pools::Kind::Keys).sized(1);
    store.write("a=1", "at 0");
    store.cluster.run(60_000);
    store.write("b=1", "NoMemory");
    store.write("a=2", "at 1");
    store.cluster.crash(follower, CrashKind::Process);
    store.cluster.run(60_000);
    store.write("b=1", "at 2");
}
