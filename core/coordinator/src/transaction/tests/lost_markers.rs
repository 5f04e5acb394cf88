//! Histories of a partition that loses markers (transactions T15).

use millrace_types::{InheritedTransaction, LogPlace, MarkerSpan, TopicId};

use super::TransactionRequest::{Add, Continue, Find};
use super::TransactionResponse::Ended;
use super::*;
use crate::mutation::{Mutation, assert_noticed};
use crate::transaction::history::{MAX_RECORD_BYTES, MAX_RUNS};

const NOT_FOUND: TransactionResponse = Failed(ErrorCode::TransactionalIdNotFound);

fn place(offset: Offset) -> LogPlace {
    LogPlace { topic: TopicId::from_u128(1), epoch: 1, nonce: 5, offset }
}

/// The transaction that began at `offset`, as the next leader has it.
fn open(offset: Offset) -> InheritedTransaction {
    InheritedTransaction { first: place(offset), leader_epoch: 2 }
}

/// Runs one transaction for each outcome in partition 0. Number n has its batch at offset 2n, and then its marker.
fn run(host: &mut Host, flow: TransactionFlow, outcomes: &[TransactionOutcome]) -> Producer {
    let mut producer = host.producer(init(None));
    host.shard.set_keeps_histories(true);
    for (offset, outcome) in (0..).step_by(2).zip(outcomes) {
        assert_eq!(host.ask(Add(partitions(producer, &[0], flow, 1))), Done);
        producer = host.producer(end(producer, *outcome, flow, 1));
        let send = host.markers().remove(0);
        assert_eq!(send.after, (offset > 0).then(|| place(offset - 1)));
        let span = MarkerSpan { first: place(offset), marker: place(offset + 1) };
        host.act(|shard, now, out| shard.on_marker(now, send.token, Ok(Some(span)), out));
    }
    host.commit(usize::MAX);
    producer
}

fn find(host: &mut Host, producer: Producer, open: InheritedTransaction) -> TransactionResponse {
    host.ask(Find { producer: producer.id, partition: ("t".into(), 0), inherited: Some(open) })
}

/// Commits a transaction in `count` partitions, unless `id` is refused.
fn commits(host: &mut Host, id: &str, count: i32) -> bool {
    let TransactionResponse::Producer(producer) = host.ask(TransactionRequest::Init(init_of("red", id))) else {
        return false;
    };
    let numbers: Vec<i32> = (0..count).collect();
    assert_eq!(host.ask(Add(AddPartitions { id: id.into(), ..partitions(producer, &numbers, V1, 1) })), Done);
    let commit = EndTransaction { id: id.into(), producer, outcome: Commit, flow: V1, connection: 1 };
    host.ask(TransactionRequest::End(commit));
    while let Some(send) = host.shard.next_marker() {
        let span = MarkerSpan { first: place(0), marker: place(1) };
        host.act(|shard, now, out| shard.on_marker(now, send.token, Ok(Some(span)), out));
    }
    true
}

#[test]
fn a_flood_of_the_same_owner_in_the_same_topic_takes_no_history() {
    for (name, is_refused) in [("tx-flood", true), ("tx-flood-0", false)] {
        let mut host = Host::with_memory(1 << 20);
        host.shard.set_folds_ids(true);
        let producer = run(&mut host, V1, &[Commit]);
        host.advance(3_600_000);
        assert_eq!((0..90).any(|number| !commits(&mut host, &format!("{name}-{number}"), 100)), is_refused);
        assert_eq!(host.config.pools.ids.usage().is_full, is_refused);
        assert_eq!(host.ask(Add(partitions(producer, &[1], V1, 1))), Done);
        let used = host.config.pools.ids.used();
        host.fail_over();
        assert!(host.config.pools.ids.used().abs_diff(used) < 1_000);
        assert_eq!(find(&mut host, producer, open(0)), Ended(Commit));
    }
}

#[test]
fn the_histories_of_known_ids_stay_within_the_share() {
    let mut host = Host::with_memory(100_000);
    let producer = run(&mut host, V1, &[Commit]);
    assert!((0..200).any(|number| !commits(&mut host, &format!("tx-{number}"), 1)));
    let mut add = |count: i32| host.ask(Add(partitions(producer, &(0..count).collect::<Vec<_>>(), V1, 1)));
    assert_eq!((add(55), add(20)), (Failed(ErrorCode::CoordinatorNotAvailable), Done));
}

#[test]
fn a_known_id_gets_its_first_history_although_stored_ids_exceed_the_share() {
    let mut host = Host::with_memory(100_000);
    host.producer(init(None));
    for number in 0..400 {
        host.producer(TransactionRequest::Init(init_of("red", &format!("tx-{number}-0"))));
    }
    assert!(host.config.pools.ids.used() > 100_000);
    let producer = run(&mut host, V1, &[Commit]);
    let many: Vec<i32> = (0..1_000).collect();
    assert_eq!(host.ask(Add(partitions(producer, &many[..30], V1, 1))), Done);
    assert_eq!(host.ask(Add(partitions(producer, &many, V1, 1))), Failed(ErrorCode::CoordinatorNotAvailable));
}

#[test]
fn an_id_that_commits_offsets_is_not_folded() {
    let mut host = Host::with_memory(100_000);
    let id = "tx-0-0";
    host.shard.set_folds_ids(true);
    host.shard.set_keeps_histories(true);
    let producer = host.producer(TransactionRequest::Init(init_of("red", id)));
    let offsets = vec![("__consumer_offsets".into(), 0)];
    let add = Add(AddPartitions { id: id.into(), partitions: offsets, ..partitions(producer, &[], V1, 1) });
    assert_eq!(host.ask(add.clone()), Done);
    let commit = EndTransaction { id: id.into(), producer, outcome: Commit, flow: V1, connection: 1 };
    host.ask(TransactionRequest::End(commit));
    let send = host.markers().remove(0);
    let span = MarkerSpan { first: place(0), marker: place(1) };
    host.act(|shard, now, out| shard.on_marker(now, send.token, Ok(Some(span)), out));
    for number in 1..200 {
        assert!(commits(&mut host, &format!("tx-0-{number}"), 1));
        host.advance(10_000);
    }
    assert_eq!(host.ask(add), Done);
}

#[test]
fn an_id_keeps_the_histories_of_its_last_two_producer_ids() {
    let mut host = Host::at_epoch(i16::MAX - 2);
    let producer = run(&mut host, V1, &[Commit]);
    for (epochs, expected) in [(1, Ended(Commit)), (i16::MAX, NOT_FOUND)] {
        for _ in 0..epochs {
            host.producer(init(None));
        }
        assert_eq!(find(&mut host, producer, open(0)), expected);
    }
}

#[test]
fn the_next_coordinator_knows_the_outcome_of_each_lost_marker() {
    let outcomes = [Commit, Abort, Abort, Commit, Commit, Abort];
    for flow in [V1, V2] {
        let mut host = Host::new();
        let producer = run(&mut host, flow, &outcomes);
        assert_eq!(host.ask(Add(partitions(producer, &[0], flow, 1))), Done);
        host.fail_over();
        let write = |host: &mut Host, offset| host.ask(Continue(partitions(producer, &[0], flow, 1), open(offset)));
        for (offset, outcome) in (0..).step_by(2).zip(outcomes) {
            assert_eq!(find(&mut host, producer, open(offset)), Ended(outcome), "{flow:?} at {offset}");
            assert_eq!(write(&mut host, offset), Failed(ErrorCode::ConcurrentTransactions));
        }
        assert_eq!((find(&mut host, producer, open(12)), write(&mut host, 12)), (Done, Done), "it is ongoing");
    }
}

#[test]
fn a_marker_of_another_log_ends_nothing() {
    let mut host = Host::new();
    let producer = run(&mut host, V1, &[Commit]);
    assert_eq!(host.ask(Add(partitions(producer, &[0], V1, 1))), Done);
    let recreated = LogPlace { topic: TopicId::from_u128(2), ..place(0) };
    let wiped = LogPlace { nonce: 6, ..place(0) };
    let behind_the_loss = LogPlace { epoch: 2, ..place(0) };
    for first in [recreated, wiped, behind_the_loss] {
        assert_eq!(find(&mut host, producer, InheritedTransaction { first, leader_epoch: 3 }), Done, "{first:?}");
    }
}

#[test]
fn a_transaction_from_before_the_history_gets_no_outcome() {
    let mut host = Host::new();
    let outcomes: Vec<_> = [Commit, Abort].into_iter().cycle().take(MAX_RUNS + 1).collect();
    let producer = run(&mut host, V1, &outcomes);
    assert_eq!(host.ask(Add(partitions(producer, &[0], V1, 1))), Done);
    assert_eq!((find(&mut host, producer, open(0)), find(&mut host, producer, open(2))), (NOT_FOUND, Ended(Abort)));
    let longest_name = 249;
    assert!(host.log.iter().flatten().all(|record| record.size() + longest_name <= MAX_RECORD_BYTES + 1));
}

#[test]
fn a_history_ends_at_a_gap_and_with_its_id() {
    let gap: fn(&mut Host, Producer) = |host, producer| {
        host.ask(Add(partitions(producer, &[0], V1, 1)));
        host.ask(end(producer, Abort, V1, 1));
        host.write_markers();
    };
    let expiry: fn(&mut Host, Producer) = |host, _| host.advance(7 * 24 * 3_600_000);
    for then in [gap, expiry] {
        let mut host = Host::new();
        let producer = run(&mut host, V1, &[Commit]);
        then(&mut host, producer);
        host.commit(usize::MAX);
        host.fail_over();
        assert_eq!(find(&mut host, producer, open(0)), NOT_FOUND);
    }
}

#[test]
fn a_doubted_clock_expires_no_history() {
    for (doubt, expected) in [(3_600_000, Ended(Commit)), (0, NOT_FOUND)] {
        let mut host = Host::new();
        let producer = run(&mut host, V1, &[Commit]);
        host.shard.set_clock_doubt(doubt);
        // The id expires by its monotonic deadline, and the shard then checks the histories.
        host.advance(7 * 24 * 3_600_000);
        host.commit(usize::MAX);
        host.fail_over();
        assert_eq!(find(&mut host, producer, open(0)), expected);
    }
}

#[test]
fn no_history_is_written_before_the_upgrade_is_finalized() {
    let mut host = Host::new();
    let producer = host.begin(V1);
    host.ask(end(producer, Commit, V1, 1));
    for send in host.markers() {
        let span = MarkerSpan { first: place(0), marker: place(1) };
        host.act(|shard, now, out| shard.on_marker(now, send.token, Ok(Some(span)), out));
    }
    assert_eq!(host.describe().state, TransactionState::Complete(Commit));
    assert!(host.log.iter().flatten().all(|one| one.key == record::encode_key(ID)));
}

#[test]
fn an_overlooked_loss_is_noticed() {
    assert_noticed(
        "an_overlooked_loss_is_noticed",
        &[(Mutation::OverlookLostMarker, the_next_coordinator_knows_the_outcome_of_each_lost_marker)],
    );
}
