//! Tests of partitions that a rebalance takes away and gives back.

use super::membership::{committed, heartbeat, join, member, next_rebalance};
use super::*;
use crate::config::Assignor;

/// A member without a listener or automatic commits, which has fetched the offsets 3 to 5.
pub(super) fn stocked() -> (ConsumerCore, Net) {
    let mut net = Net::new(&[("t", &[(1, 1)])]);
    let mut core = member(Assignor::Range, &mut net);
    core.config.auto_commit = false;
    core.has_listener = false;
    core.drain_timeout = Duration::ZERO;
    supply(&mut core, &mut net);
    (core, net)
}

fn supply(core: &mut ConsumerCore, net: &mut Net) {
    let sent = net.next_of(ApiKey::Fetch).expect("a fetch");
    net.answer(core, &sent, fetched(1, 0, ErrorCode::None, batch(3, &["a", "b", "c"])));
    net.run(core);
}

fn take_away(core: &mut ConsumerCore, net: &mut Net, code: ErrorCode) {
    heartbeat(core, net, code);
    next_rebalance(core, net);
    assert!(core.assignment().is_empty());
    // Ends the fetch that was in flight.
    supply(core, net);
}

fn give_back(core: &mut ConsumerCore, net: &mut Net, offset: i64) {
    join(core, net, 2, &[partition(0)]);
    assert_eq!(next_rebalance(core, net), Rebalance::Assigned(vec![partition(0)]));
    assert!(core.processed().is_empty(), "another member may have committed more");
    committed(core, net, Some(offset));
}

#[test]
fn a_pause_always_returns_and_a_position_unless_it_is_in_doubt() {
    for (code, has_listener, offset, expected) in [
        (ErrorCode::RebalanceInProgress, false, 3, 6),
        (ErrorCode::RebalanceInProgress, false, 9, 9),
        (ErrorCode::RebalanceInProgress, true, 3, 3),
        (ErrorCode::UnknownMemberId, false, 3, 3),
        (ErrorCode::GroupIdNotFound, false, 3, 3),
    ] {
        let (mut core, mut net) = stocked();
        core.has_listener = has_listener;
        poll(&mut core, &mut net).expect("records");
        core.pause(&partition(0), true).expect("assigned");
        take_away(&mut core, &mut net, code);
        give_back(&mut core, &mut net, offset);
        assert_eq!(core.position(&partition(0)), Ok(Some(expected)), "{code} {has_listener} {offset}");
        assert!(net.next_of(ApiKey::Fetch).is_none(), "paused");
    }
}

#[test]
fn calls_in_the_middle_of_a_rebalance_take_effect() {
    for rewinds in [false, true] {
        let (mut core, mut net) = stocked();
        core.pause(&partition(0), true).expect("assigned");
        take_away(&mut core, &mut net, ErrorCode::RebalanceInProgress);
        core.pause(&partition(0), false).expect("parked");
        core.seek(&partition(0), 50).expect("parked");
        if rewinds {
            core.rewind();
        }
        give_back(&mut core, &mut net, 3);
        assert_eq!(fetch_offsets(&net.next_of(ApiKey::Fetch).expect("a fetch")), [(0, if rewinds { 3 } else { 50 })]);
    }
}

#[test]
fn a_stream_and_its_receipt_outlast_an_eager_rebalance() {
    let (mut core, mut net) = stocked();
    let (_, mut stream) = core.split().expect("a partition");
    let (_, ticket) = core.next_of(&mut stream).expect("a record");
    take_away(&mut core, &mut net, ErrorCode::RebalanceInProgress);
    give_back(&mut core, &mut net, 3);
    assert!(core.is_current(&ticket) && core.is_open(stream) && core.split().is_none());
    assert_eq!(core.processed()[&partition(0)].offset, 3);
    core.finish(&ticket, true);
    assert_eq!(core.processed()[&partition(0)].offset, 4);
}

#[test]
fn a_record_that_is_dropped_during_a_rebalance_is_read_again() {
    for is_done in [false, true] {
        let (mut core, mut net) = stocked();
        let (_, ticket) = core.next_with_ticket().expect("intact").expect("a record");
        take_away(&mut core, &mut net, ErrorCode::RebalanceInProgress);
        core.finish(&ticket, is_done);
        give_back(&mut core, &mut net, 3);
        assert_eq!((core.position(&partition(0)), core.check_finished()), (Ok(Some(3 + i64::from(is_done))), Ok(())));
    }
}

#[test]
fn the_next_stream_waits_for_the_handler_of_the_previous_one() {
    for (code, offset) in [(ErrorCode::UnknownMemberId, 3), (ErrorCode::RebalanceInProgress, 5)] {
        let (mut core, mut net) = stocked();
        let (_, mut previous) = core.split().expect("a partition");
        let (_, ticket) = core.next_of(&mut previous).expect("a record");
        take_away(&mut core, &mut net, code);
        give_back(&mut core, &mut net, offset);
        supply(&mut core, &mut net);
        let (_, mut next) = core.split().expect("a partition");
        assert!(!core.is_open(previous) && !core.is_current(&ticket) && core.next_of(&mut next).is_none());
        assert!(core.finish(&ticket, true), "it wakes the stream");
        assert_eq!(core.next_of(&mut next).map(|(record, _)| record.offset), Some(offset));
    }
}
