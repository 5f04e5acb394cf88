//! Single histories of one transactional id.

use super::TransactionRequest::{Add, Describe, Find, List, Verify};
use super::TransactionState::{Complete, Empty, Ongoing, Prepare};
use super::*;
use crate::mutation::{Mutation, assert_noticed};

const FENCED: TransactionResponse = Failed(ErrorCode::ProducerFenced);

fn next(producer: Producer, epochs: i16) -> Producer {
    Producer { epoch: producer.epoch + epochs, ..producer }
}

#[test]
fn markers_wait_for_the_decision_and_name_its_offset() {
    let mut host = Host::new();
    let producer = host.begin(V1);
    let ending = host.send(end(producer, Commit, V1, 1));
    assert!(host.markers().is_empty());
    assert_eq!(host.reply(ending), Some(TransactionResponse::Producer(producer)));
    let sent: Vec<_> = host.markers().into_iter().map(|one| (one.partition.1, one.marker.decided_at)).collect();
    assert_eq!(sent, [(0, Some(2)), (1, Some(2))]);
}

#[test]
fn a_decision_from_before_skipped_epochs_stays_comparable() {
    let epochs = |sent: &[MarkerToSend]| sent.iter().map(|one| one.marker.coordinator_epoch).collect::<Vec<_>>();
    let mut host = Host::new();
    let producer = host.begin(V1);
    host.producer(end(producer, Commit, V1, 1));
    host.epoch = 4_999;
    host.fail_over();
    let markers = host.markers();
    assert_eq!(epochs(&markers), [1_024, 1_024]);
    host.answer_marker(markers[0].token, Err(ErrorCode::InvalidProducerEpoch));
    host.answer_marker(markers[1].token, Err(ErrorCode::TransactionCoordinatorFenced));
    host.advance(100);
    assert_eq!(epochs(&host.write_markers()), [5_000]);
    let producer = host.begin(V1);
    host.producer(end(producer, Commit, V1, 1));
    assert_eq!(epochs(&host.markers()), [5_000, 5_000], "a new decision may have the offset of a lost one");
}

#[test]
fn a_decision_that_looks_new_is_noticed() {
    let rule = (Mutation::RepeatDecisionAfterLeap, a_decision_from_before_skipped_epochs_stays_comparable as fn());
    assert_noticed("a_decision_that_looks_new_is_noticed", &[rule]);
}

#[test]
fn the_next_transaction_waits_for_all_markers_but_not_for_ever() {
    let mut host = Host::new();
    let producer = host.begin(V1);
    host.producer(end(producer, Commit, V1, 1));
    let markers = host.markers();
    let early = host.send(Add(partitions(producer, &[5], V1, 1)));
    host.answer_marker(markers[0].token, Ok(()));
    assert_eq!((host.reply(early), host.describe().topics), (None, vec![("t".into(), vec![1])]));
    host.advance(1_000);
    assert_eq!(host.reply(early), Some(Failed(ErrorCode::ConcurrentTransactions)));
    let again = host.send(Add(partitions(producer, &[5], V1, 1)));
    host.answer_marker(markers[1].token, Ok(()));
    assert_eq!((host.reply(again), host.describe().topics), (Some(Done), vec![("t".into(), vec![5])]));
}

#[test]
fn a_marker_is_repeated_until_it_is_written_or_obsolete() {
    let mut host = Host::new();
    let producer = host.begin(V1);
    host.producer(end(producer, Abort, V1, 1));
    for _ in 0..50 {
        let markers = host.markers();
        assert_eq!(markers.len(), 2);
        markers.iter().for_each(|one| host.answer_marker(one.token, Err(ErrorCode::UnknownTopicOrPartition)));
        assert!(host.markers().is_empty(), "a retry pauses first");
        host.advance(250);
    }
    let markers = host.markers();
    host.answer_marker(markers[0].token, Ok(()));
    host.answer_marker(markers[1].token, Err(ErrorCode::InvalidProducerEpoch));
    assert_eq!((host.describe().state, host.shard.counts().open), (Complete(Abort), 0));
}

#[test]
fn a_coordinator_can_move_in_each_state() {
    for flow in [V1, V2] {
        let mut host = Host::new();
        let producer = host.producer(init(None));
        host.fail_over();
        assert_eq!(host.ask(Add(partitions(producer, &[0, 1], flow, 1))), Done);
        host.send(end(producer, Abort, flow, 1));
        host.fail_over();
        assert_eq!(host.describe().state, Ongoing, "the abort was not committed");
        let after = host.producer(end(producer, Commit, flow, 1));
        assert_eq!(after, next(producer, i16::from(flow == V2)));
        let first = host.markers().remove(0);
        host.answer_marker(first.token, Ok(()));
        host.fail_over();
        assert_eq!((host.producer(end(producer, Commit, flow, 1)), host.describe().state), (after, Prepare(Commit)));
        let again: Vec<_> = host.write_markers().into_iter().map(|one| one.marker).collect();
        assert_eq!(again, [millrace_types::Marker { coordinator_epoch: host.epoch, ..first.marker }; 2]);
        host.fail_over();
        assert_eq!((host.producer(end(producer, Commit, flow, 1)), host.describe().state), (after, Complete(Commit)));
        assert!(host.markers().is_empty());
        assert_eq!(host.ask(end(producer, Abort, flow, 1)), Failed(ErrorCode::InvalidTxnState));
    }
}

#[test]
fn a_new_producer_aborts_the_open_transaction_and_fences_the_old_producer() {
    for flow in [V1, V2] {
        let mut host = Host::new();
        let old = host.begin(flow);
        let starting = host.send(init(None));
        host.advance(1_000);
        assert_eq!(host.reply(starting), Some(Failed(ErrorCode::ConcurrentTransactions)));
        for request in [end(old, Abort, flow, 1), Verify(partitions(old, &[0], flow, 1)), init(Some(old))] {
            assert_eq!(host.ask(request), FENCED);
        }
        let starting = host.send(init(None));
        let marker = host.write_markers()[0].marker;
        assert_eq!((marker.producer, marker.outcome), (next(old, 1), Abort));
        assert_eq!(host.reply(starting), Some(TransactionResponse::Producer(next(old, 2))));
    }
}

#[test]
fn a_producer_can_raise_its_own_epoch_and_repeat_that_request() {
    let mut host = Host::new();
    let first = host.begin(V1);
    host.send(init(Some(first)));
    host.write_markers();
    host.fail_over();
    assert_eq!(host.producer(init(Some(first))), next(first, 2));
    assert_eq!(host.producer(init(Some(next(first, 2)))), next(first, 3));
    assert_eq!(host.ask(init(Some(first))), FENCED);
    assert_eq!(host.ask(init(Some(Producer { id: 1, epoch: 3 }))), FENCED);
}

#[test]
fn no_client_gets_the_highest_epoch() {
    let mut host = Host::at_epoch(i16::MAX - 2);
    let last = host.begin(V2);
    let fresh = host.producer(end(last, Commit, V2, 1));
    assert_eq!((last.epoch, fresh.epoch, fresh.id == last.id), (i16::MAX - 1, 0, false));
    host.fail_over();
    assert_eq!(host.producer(end(last, Commit, V2, 1)), fresh);
    let adding = host.send(Add(partitions(fresh, &[0], V2, 1)));
    assert_eq!(host.write_markers()[0].marker.producer, next(last, 1));
    assert_eq!(host.reply(adding), Some(Done));

    let mut host = Host::at_epoch(i16::MAX - 2);
    let last = host.begin(V1);
    host.advance(TIMEOUT_MS);
    assert_eq!(host.write_markers()[0].marker.producer, next(last, 1));
    assert_eq!(host.ask(Add(partitions(next(last, 1), &[0], V1, 1))), FENCED);
    assert_eq!(host.producer(init(None)).epoch, 0);
}

#[test]
fn a_delayed_request_does_not_end_the_next_transaction() {
    for flow in [V1, V2] {
        let mut host = Host::new();
        let first = host.begin(flow);
        let second = host.producer(end(first, Commit, flow, 2));
        host.write_markers();
        assert_eq!(host.ask(Add(partitions(second, &[0], flow, 2))), Done);
        let mut previous = host.fail_over();
        host.shard.inherit(&mut previous);
        let refusal = if flow == V1 { Superseded } else { FENCED };
        assert_eq!(host.ask(end(first, Commit, flow, 1)), refusal);
        assert_eq!(host.ask(Add(partitions(first, &[1], flow, 1))), refusal);
        assert_eq!(host.describe().state, Ongoing);
    }
}

#[test]
fn a_timeout_runs_from_the_start_of_the_transaction() {
    for flow in [V1, V2] {
        let mut host = Host::new();
        let producer = host.begin(flow);
        host.advance(TIMEOUT_MS - 1);
        assert_eq!(host.ask(Add(partitions(producer, &[2], flow, 1))), Done);
        host.fail_over();
        assert_eq!(host.describe().state, Ongoing);
        host.advance(1);
        assert_eq!((host.write_markers().len(), host.shard.counts().timed_out), (3, 1));
        let refusal = if flow == V1 { FENCED } else { Failed(ErrorCode::InvalidTxnState) };
        assert_eq!(host.ask(end(producer, Commit, flow, 1)), refusal);
        let aborted = if flow == V1 { FENCED } else { TransactionResponse::Producer(next(producer, 1)) };
        assert_eq!(host.ask(end(producer, Abort, flow, 1)), aborted);
    }
}

#[test]
fn a_producer_gets_a_new_epoch_after_its_timeout_unless_another_has_its_id() {
    for (flow, is_replaced) in [(V1, false), (V1, true), (V2, false), (V2, true)] {
        let mut host = Host::new();
        let producer = host.begin(flow);
        host.advance(TIMEOUT_MS);
        host.write_markers();
        host.fail_over();
        if is_replaced {
            host.producer(init(None));
        }
        let expected = if is_replaced { FENCED } else { TransactionResponse::Producer(next(producer, 2)) };
        assert_eq!(host.ask(init(Some(producer))), expected, "{flow:?}");
    }
}

#[test]
fn a_timeout_in_the_last_epoch_hands_out_a_new_producer_id() {
    let mut host = Host::at_epoch(i16::MAX - 2);
    let last = host.begin(V1);
    host.advance(TIMEOUT_MS);
    host.write_markers();
    assert_eq!(host.ask(end(last, Abort, V2, 1)), FENCED);
    let new = host.producer(init(Some(last)));
    assert!(new.id != last.id && new.epoch == 0, "{new:?}");
}

#[test]
fn a_clock_that_is_behind_delays_a_timeout_at_most_once() {
    let mut host = Host::new();
    host.begin(V1);
    host.now.wall -= 500_000;
    host.fail_over();
    host.advance(TIMEOUT_MS);
    assert_eq!(host.describe().state, Prepare(Abort));
}

#[test]
fn a_jump_of_the_clock_neither_shortens_nor_prolongs_a_transaction() {
    for doubt in [3_600_000, i64::MAX] {
        let mut host = Host::new();
        let producer = host.begin(V1);
        host.advance(1_000);
        host.now.wall += 3_600_000;
        host.shard.set_clock_doubt(doubt);
        assert_eq!(host.ask(Add(partitions(producer, &[2], V1, 1))), Done);
        host.advance(TIMEOUT_MS - 1_001);
        assert_eq!(host.describe().state, Ongoing);
        host.advance(1);
        assert_eq!(host.describe().state, Prepare(Abort));
    }
}

#[test]
fn an_id_that_was_loaded_by_a_doubted_clock_expires_when_the_doubt_ends() {
    let mut host = Host::new();
    host.producer(init(None));
    host.now.wall += 30 * 86_400_000;
    host.shard.set_clock_doubt(i64::MAX);
    host.act(TransactionShard::loaded);
    host.advance(60_000);
    assert_eq!(host.describe().state, Empty);
    host.shard.set_clock_doubt(0);
    host.advance(10_000);
    assert_eq!(host.ask(Describe(ID.into())), Failed(ErrorCode::TransactionalIdNotFound));
}

#[test]
fn a_periodic_check_notices_a_timeout_late() {
    let timeout_check = Some(Duration::from_secs(10));
    let mut host = Host::with_config(TransactionConfig { timeout_check, ..Default::default() });
    host.advance(1_000);
    host.begin(V1);
    host.advance(18_999);
    assert_eq!(host.shard.counts().timed_out, 0);
    host.advance(1);
    assert_eq!(host.shard.counts().timed_out, 1);
}

#[test]
fn an_idle_id_expires() {
    let mut host = Host::with_config(TransactionConfig { id_expiration: Duration::from_secs(1), ..Default::default() });
    let producer = host.begin(V1);
    host.advance(5_000);
    host.producer(end(producer, Commit, V1, 1));
    host.advance(5_000);
    host.write_markers();
    host.advance(999);
    assert_eq!(host.describe().state, Complete(Commit));
    host.advance(1);
    assert_eq!(host.ask(Add(partitions(producer, &[0], V1, 1))), Failed(ErrorCode::InvalidProducerIdMapping));
    host.fail_over();
    assert_eq!(host.ask(Describe(ID.into())), Failed(ErrorCode::TransactionalIdNotFound));
    assert_eq!(host.shard.counts(), TransactionCounts::default());
}

#[test]
fn only_the_new_flow_may_abort_without_a_transaction() {
    let mut host = Host::new();
    let producer = host.producer(init(None));
    for (outcome, flow) in [(Commit, V1), (Abort, V1), (Commit, V2)] {
        assert_eq!(host.ask(end(producer, outcome, flow, 1)), Failed(ErrorCode::InvalidTxnState));
    }
    assert_eq!(host.describe().state, Empty);
    assert_eq!(host.producer(end(producer, Abort, V2, 1)), next(producer, 1));
    let described = host.describe();
    assert_eq!((described.state, described.started), (Complete(Abort), host.now.wall));
}

#[test]
fn a_partition_is_verified_until_the_decision_and_found_until_the_completion() {
    let mut host = Host::new();
    let producer = host.begin(V1);
    let known = |host: &mut Host, number| {
        let found = host.ask(Find { producer: producer.id, partition: ("t".into(), number), inherited: None });
        (host.ask(Verify(partitions(producer, &[number], V1, 1))) == Done, found == Done)
    };
    assert_eq!((known(&mut host, 1), known(&mut host, 2)), ((true, true), (false, false)));
    host.producer(end(producer, Commit, V1, 1));
    assert_eq!(known(&mut host, 1), (false, true));
    host.write_markers();
    assert_eq!(known(&mut host, 1), (false, false));
}

#[test]
fn a_list_applies_each_filter() {
    let mut host = Host::new();
    let producer = host.begin(V1);
    host.advance(5);
    let any = TransactionFilter::default;
    for (filter, count) in [
        (TransactionFilter { states: ["Ongoing".to_owned()].into(), producers: [producer.id].into(), ..any() }, 1),
        (TransactionFilter { states: ["Empty".to_owned()].into(), ..any() }, 0),
        (TransactionFilter { producers: [1].into(), ..any() }, 0),
        (TransactionFilter { older_than: Some(Duration::from_millis(4)), ..any() }, 1),
        (TransactionFilter { older_than: Some(Duration::from_millis(5)), ..any() }, 0),
    ] {
        assert!(matches!(host.ask(List(Arc::new(filter))), TransactionResponse::Listed(ids) if ids.len() == count));
    }
}

#[test]
fn limits_are_enforced_and_a_full_shard_serves_its_ids() {
    let mut host = Host::with_config(TransactionConfig { max_record_bytes: 200, ..Default::default() });
    host.config.pools.open.sized(2_000);
    let producer = host.begin(V1);
    host.config.pools.ids.sized(0);
    for (id, timeout_ms, error) in [
        (String::new(), 1, ErrorCode::InvalidRequest),
        ("x".repeat(32_768), 1, ErrorCode::InvalidRequest),
        ("x".to_owned(), 0, ErrorCode::InvalidTransactionTimeout),
        ("x".to_owned(), 900_001, ErrorCode::InvalidTransactionTimeout),
        ("x".to_owned(), 900_000, ErrorCode::CoordinatorNotAvailable),
    ] {
        assert_eq!(
            host.ask(TransactionRequest::Init(InitProducer { timeout_ms, ..init_of("red", &id) })),
            Failed(error)
        );
    }
    let many: Vec<i32> = (0..100).collect();
    assert_eq!(host.ask(Add(partitions(producer, &many, V1, 1))), Failed(ErrorCode::UnknownServerError));
    assert_eq!(host.ask(Add(partitions(producer, &many[..15], V1, 1))), Failed(ErrorCode::CoordinatorNotAvailable));
    assert_eq!(host.ask(Add(partitions(producer, &many[..5], V1, 1))), Done);
}

#[test]
fn broken_rules_are_noticed() {
    assert_noticed(
        "broken_rules_are_noticed",
        &[
            (Mutation::MarkersBeforeDecision, markers_wait_for_the_decision_and_name_its_offset),
            (Mutation::CompleteBeforeMarkers, the_next_transaction_waits_for_all_markers_but_not_for_ever),
            (Mutation::GiveUpMarkers, a_marker_is_repeated_until_it_is_written_or_obsolete),
            (Mutation::AbortWithoutFencing, a_new_producer_aborts_the_open_transaction_and_fences_the_old_producer),
            (Mutation::HandOutHighestEpoch, no_client_gets_the_highest_epoch),
            (Mutation::ServeOlderConnections, a_delayed_request_does_not_end_the_next_transaction),
            (Mutation::RestartTimeoutAtLoad, a_timeout_runs_from_the_start_of_the_transaction),
        ],
    );
}
