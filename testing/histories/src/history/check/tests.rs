//! Tests of the checker. Each anomaly has one history that contains it, and a similar history that is correct.

use std::collections::BTreeMap;

use super::super::event::{Event, Key, Op, Phase, Sent};
use super::{Kind, check};

const KEY: &str = "t-0";

/// Builds a history. The time advances by one with each call.
#[derive(Default)]
struct History(Vec<Event>);

fn at(places: &[(i64, u64)]) -> BTreeMap<Key, Vec<(i64, u64)>> {
    BTreeMap::from([(KEY.to_owned(), places.to_vec())])
}

fn offsets(offset: i64) -> BTreeMap<Key, i64> {
    BTreeMap::from([(KEY.to_owned(), offset)])
}

fn sends(sends: &[(u64, Option<i64>)]) -> Op {
    let sent = |(value, offset): &(u64, Option<i64>)| Sent { key: KEY.to_owned(), value: *value, offset: *offset };
    Op::Send { sends: sends.iter().map(sent).collect() }
}

impl History {
    fn push(mut self, process: u32, phase: Phase, op: Op) -> Self {
        let at = self.0.len() as u64;
        self.0.push(Event { process, at, phase, op, error: None });
        self
    }

    fn invoke(self, process: u32, values: &[u64]) -> Self {
        let values: Vec<_> = values.iter().map(|value| (*value, None)).collect();
        self.push(process, Phase::Invoke, sends(&values))
    }

    fn ack(self, process: u32, value: u64, offset: i64) -> Self {
        self.push(process, Phase::Ok, sends(&[(value, Some(offset))]))
    }

    fn send(self, process: u32, value: u64, offset: i64) -> Self {
        self.invoke(process, &[value]).ack(process, value, offset)
    }

    fn poll(self, process: u32, places: &[(i64, u64)]) -> Self {
        self.push(process, Phase::Ok, Op::Poll { polls: at(places) })
    }

    fn assign(self, process: u32, from_start: bool) -> Self {
        self.push(process, Phase::Ok, Op::Assign { keys: vec![KEY.to_owned()], from_start })
    }

    fn ends(self, process: u32, end: i64) -> Self {
        self.push(process, Phase::Invoke, Op::Ends { ends: BTreeMap::new() }).end(process, end)
    }

    fn end(self, process: u32, end: i64) -> Self {
        self.push(process, Phase::Ok, Op::Ends { ends: offsets(end) })
    }

    fn commit(self, process: u32, offset: i64) -> Self {
        let commit = |offsets| Op::Commit { group: "g".to_owned(), offsets };
        self.push(process, Phase::Invoke, commit(offsets(offset))).push(process, Phase::Ok, commit(offsets(offset)))
    }

    fn committed(self, process: u32, offsets: BTreeMap<Key, i64>) -> Self {
        let committed = |offsets| Op::Committed { group: "g".to_owned(), offsets };
        self.push(process, Phase::Invoke, committed(BTreeMap::new())).push(process, Phase::Ok, committed(offsets))
    }

    fn member(self, process: u32) -> Self {
        self.push(process, Phase::Ok, Op::Subscribe { group: "g".to_owned() })
    }

    /// Completes the history with a final read that returns `places`, given as (offset, value). Then runs the checker,
    /// and returns the kinds of anomalies found.
    fn drained(self, places: &[(i64, u64)]) -> Vec<Kind> {
        self.assign(99, true).poll(99, places).push(99, Phase::Ok, Op::Drain).kinds()
    }

    fn kinds(self) -> Vec<Kind> {
        check(&self.0, 0).by_kind().into_keys().collect()
    }
}

/// A correct history: process 0 sends the values 10, 11 and 12, which are acknowledged at offsets 0, 1 and 2.
fn three() -> History {
    History::default().send(0, 10, 0).send(0, 11, 1).send(0, 12, 2)
}

const ALL: &[(i64, u64)] = &[(0, 10), (1, 11), (2, 12)];

#[test]
fn a_correct_history_has_no_anomaly() {
    let history = three().poll(1, &[(0, 10), (1, 11)]).poll(1, &[(2, 12)]).ends(2, 3);
    assert_eq!(history.drained(ALL), []);
}

#[test]
fn one_offset_has_one_value() {
    let sent = || History::default().invoke(0, &[10]).invoke(1, &[11]);
    assert_eq!(sent().poll(2, &[(0, 10)]).drained(&[(0, 10)]), []);
    assert_eq!(sent().poll(2, &[(0, 10)]).drained(&[(0, 11)]), [Kind::InconsistentOffsets]);
    assert_eq!(
        sent().ack(0, 10, 0).drained(&[(0, 11)]),
        [Kind::InconsistentOffsets, Kind::LostWrite],
        "an acknowledgement is an observation too"
    );
}

#[test]
fn one_value_has_one_offset() {
    let sent = || History::default().invoke(0, &[10]);
    assert_eq!(sent().drained(&[(0, 10)]), []);
    assert_eq!(sent().drained(&[(0, 10), (1, 10)]), [Kind::Duplicate]);
    assert_eq!(
        sent().ack(0, 10, 0).drained(&[(1, 10)]),
        [Kind::Duplicate],
        "the offsets of the read and the acknowledgement differ"
    );
}

#[test]
fn an_acknowledged_record_below_the_highest_read_must_be_read() {
    assert_eq!(three().drained(&[(0, 10), (2, 12)]), [Kind::LostWrite, Kind::IntPollSkip]);
    let later = three().poll(1, &[(0, 10)]);
    assert_eq!(later.kinds(), [Kind::Undrained], "a slow consumer loses nothing, but the check is incomplete");
}

#[test]
fn the_final_reads_return_every_acknowledged_record() {
    assert_eq!(three().drained(&[(0, 10), (1, 11)]), [Kind::Unseen]);
    assert_eq!(three().invoke(0, &[13]).drained(ALL), [], "the outcome of 13 is unknown");
}

#[test]
fn a_refused_record_must_not_be_read() {
    let refused = || three().invoke(0, &[13]).push(0, Phase::Fail, sends(&[(13, None)]));
    assert_eq!(refused().drained(ALL), []);
    assert_eq!(refused().drained(&[(0, 10), (1, 11), (2, 12), (3, 13)]), [Kind::RefusedRead]);
    let unknown = three().invoke(0, &[13]).push(0, Phase::Info, sends(&[(13, None)]));
    assert_eq!(unknown.drained(&[(0, 10), (1, 11), (2, 12), (3, 13)]), []);
}

#[test]
fn a_value_that_was_never_sent_must_not_be_read() {
    assert_eq!(three().drained(&[(0, 10), (1, 11), (2, 12), (3, 77)]), [Kind::Phantom]);
    let elsewhere = Op::Poll { polls: BTreeMap::from([("t-1".to_owned(), vec![(0, 10)])]) };
    assert_eq!(three().push(1, Phase::Ok, elsewhere).drained(ALL), [Kind::Phantom], "sent to another partition");
}

#[test]
fn offsets_increase_within_a_poll() {
    assert_eq!(three().poll(1, &[(1, 11), (0, 10)]).drained(ALL), [Kind::IntNonmonotonicPoll]);
    assert_eq!(three().poll(1, &[(1, 11), (1, 11)]).drained(ALL), [Kind::IntNonmonotonicPoll]);
    assert_eq!(three().poll(1, &[(0, 10), (1, 11)]).drained(ALL), []);
}

#[test]
fn a_poll_skips_no_record() {
    assert_eq!(three().poll(1, &[(0, 10), (2, 12)]).drained(ALL), [Kind::IntPollSkip]);
    let gap = History::default().send(0, 10, 0).send(0, 12, 2);
    assert_eq!(gap.drained(&[(0, 10), (2, 12)]), [], "no record was ever seen at the offset in between");
}

#[test]
fn offsets_increase_from_poll_to_poll() {
    let read = || three().poll(1, &[(0, 10), (1, 11)]);
    assert_eq!(read().poll(1, &[(1, 11)]).drained(ALL), [Kind::NonmonotonicPoll]);
    assert_eq!(read().poll(1, &[(0, 10)]).drained(ALL), [Kind::NonmonotonicPoll]);
    assert_eq!(read().poll(2, &[(0, 10)]).drained(ALL), [], "another consumer");
    assert_eq!(read().assign(1, true).poll(1, &[(0, 10)]).drained(ALL), [], "after a seek");
    assert_eq!(read().assign(1, false).poll(1, &[(0, 10)]).drained(ALL), [Kind::NonmonotonicPoll], "without a seek");
    let without = read().push(1, Phase::Ok, Op::Assign { keys: vec![], from_start: false });
    assert_eq!(without.poll(1, &[(0, 10)]).drained(ALL), [], "after the partition was assigned again");
    assert_eq!(read().push(1, Phase::Ok, Op::Crash).poll(1, &[(0, 10)]).drained(ALL), []);
}

#[test]
fn no_record_is_skipped_between_polls() {
    assert_eq!(three().poll(1, &[(0, 10)]).poll(1, &[(2, 12)]).drained(ALL), [Kind::PollSkip]);
    let rebalanced = three().member(1).poll(1, &[(0, 10)]).push(1, Phase::Ok, Op::Rebalance { keys: vec![] });
    assert_eq!(rebalanced.poll(1, &[(2, 12)]).drained(ALL), [], "another member may have read it");
    let failed = three().poll(1, &[(0, 10)]).push(1, Phase::Fail, Op::Poll { polls: BTreeMap::new() });
    assert_eq!(failed.poll(1, &[(2, 12)]).drained(ALL), [Kind::PollSkip], "a failed poll does not change the position");
}

#[test]
fn a_truncated_log_is_an_anomaly() {
    let reported = |text: &str| {
        let mut history = three().push(1, Phase::Fail, Op::Poll { polls: BTreeMap::new() });
        history.0.last_mut().unwrap().error = Some(text.to_owned());
        history.drained(ALL)
    };
    assert_eq!(reported("t-0 was truncated to 1, below the position 2"), [Kind::Truncated]);
    assert_eq!(reported("poll was not finished in time"), []);
}

#[test]
fn records_of_one_operation_keep_their_order() {
    let sent = |first, second| History::default().invoke(0, &[10, 11]).ack(0, 10, first).ack(0, 11, second);
    assert_eq!(sent(0, 1).drained(&[(0, 10), (1, 11)]), []);
    assert_eq!(sent(1, 0).drained(&[(0, 11), (1, 10)]), [Kind::IntNonmonotonicSend]);
    let acknowledged_late = History::default().invoke(0, &[10, 11]).ack(0, 11, 1).ack(0, 10, 0);
    assert_eq!(acknowledged_late.drained(&[(0, 10), (1, 11)]), [], "acknowledgements may arrive in any order");
}

#[test]
fn records_of_operations_keep_their_order() {
    // Both records were sent before either was acknowledged, so the rule for real-time order does not apply.
    let sent = |process, first, second| {
        History::default().invoke(0, &[10]).invoke(process, &[11]).ack(0, 10, first).ack(process, 11, second)
    };
    assert_eq!(sent(0, 0, 1).drained(&[(0, 10), (1, 11)]), []);
    assert_eq!(sent(0, 1, 0).drained(&[(0, 11), (1, 10)]), [Kind::NonmonotonicSend]);
    assert_eq!(sent(1, 1, 0).drained(&[(0, 11), (1, 10)]), [], "two processes");
}

#[test]
fn a_record_is_above_those_acknowledged_before_it_was_sent() {
    let late = History::default().send(0, 10, 1).send(1, 11, 0);
    assert_eq!(late.drained(&[(0, 11), (1, 10)]), [Kind::RealtimeOrder]);
    let concurrent = History::default().invoke(0, &[10]).invoke(1, &[11]).ack(0, 10, 1).ack(1, 11, 0);
    assert_eq!(concurrent.drained(&[(0, 11), (1, 10)]), []);
}

#[test]
fn an_end_is_above_the_acknowledged_records() {
    assert_eq!(three().ends(2, 3).drained(ALL), []);
    assert_eq!(three().ends(2, 2).drained(ALL), [Kind::StaleEnd]);
    let meanwhile = History::default().send(0, 10, 0).push(2, Phase::Invoke, Op::Ends { ends: BTreeMap::new() });
    let meanwhile = meanwhile.send(0, 11, 1).end(2, 1);
    assert_eq!(meanwhile.drained(&[(0, 10), (1, 11)]), [], "acknowledged after the request");
}

#[test]
fn an_end_does_not_decrease() {
    let sent = || History::default().invoke(0, &[10]).invoke(1, &[11]);
    assert_eq!(sent().ends(2, 2).ends(3, 1).drained(&[(0, 10), (1, 11)]), [Kind::StaleEnd]);
    assert_eq!(sent().ends(2, 1).ends(3, 2).drained(&[(0, 10), (1, 11)]), []);
}

#[test]
fn a_committed_offset_does_not_decrease() {
    let read = || three().member(1).poll(1, ALL).commit(1, 2);
    assert_eq!(read().committed(2, offsets(2)).drained(ALL), []);
    assert_eq!(read().committed(2, offsets(1)).drained(ALL), [Kind::LostCommit]);
    assert_eq!(read().committed(2, BTreeMap::new()).drained(ALL), [Kind::LostCommit], "no offset is committed");
    assert_eq!(read().commit(1, 3).committed(2, offsets(2)).drained(ALL), [Kind::LostCommit]);
    let before = read().committed(2, offsets(3)).committed(3, offsets(2));
    assert_eq!(before.drained(ALL), [Kind::LostCommit], "a queried offset counts as known");
}

#[test]
fn a_commit_with_an_unknown_outcome_may_apply_late() {
    let commit = || Op::Commit { group: "g".to_owned(), offsets: offsets(1) };
    let begun = || three().member(1).poll(1, ALL).push(1, Phase::Invoke, commit());
    let late = |end| begun().push(1, end, commit()).commit(1, 2).committed(2, offsets(1)).drained(ALL);
    assert_eq!(late(Phase::Info), []);
    assert_eq!(late(Phase::Ok), [Kind::LostCommit]);
    assert_eq!(late(Phase::Fail), [Kind::LostCommit]);
    assert_eq!(begun().commit(3, 2).committed(2, offsets(1)).drained(ALL), [], "no response yet");
    let other = begun().push(1, Phase::Info, commit()).commit(1, 3).committed(2, offsets(2));
    assert_eq!(other.drained(ALL), [Kind::LostCommit], "another offset than the one in doubt");
}

#[test]
fn a_response_may_be_out_of_date_by_the_allowed_time() {
    let history = || three().ends(2, 2).member(1).poll(1, ALL).commit(1, 2).committed(2, offsets(1));
    let history = history().assign(99, true).poll(99, ALL).push(99, Phase::Ok, Op::Drain);
    let kinds = |stale| check(&history.0, stale).by_kind().into_keys().collect::<Vec<_>>();
    assert_eq!(kinds(0), [Kind::StaleEnd, Kind::LostCommit]);
    assert_eq!(kinds(1), [], "an acknowledgement one moment before the request does not count");
}

#[test]
fn a_group_skips_no_record() {
    let read = |places| three().member(1).poll(1, places).commit(1, 2).drained(ALL);
    assert_eq!(read(&[(0, 10), (1, 11)]), []);
    assert_eq!(read(&[(1, 11)]), [Kind::GroupSkip]);
    let two = three().member(1).member(2).poll(1, &[(0, 10)]).poll(2, &[(1, 11)]).commit(2, 2);
    assert_eq!(two.drained(ALL), [], "any member may have read it");
}

#[test]
fn a_history_without_final_reads_is_incomplete() {
    assert_eq!(three().poll(1, ALL).kinds(), [Kind::Undrained]);
}

#[test]
fn operations_and_records_are_counted() {
    let history = three().invoke(0, &[13, 14]).push(0, Phase::Fail, sends(&[(13, None)])).poll(1, ALL);
    let counts = check(&history.0, 0).counts;
    assert_eq!((counts.ops, counts.sent, counts.acknowledged), (5, 5, 3));
    assert_eq!((counts.unknown, counts.refused, counts.read), (1, 1, 3));
}

#[test]
fn the_longest_times_without_an_acknowledgement_are_reported() {
    let fault = |what: &str| Op::Fault { what: what.to_owned() };
    let begun = |history: History, what| history.push(1_000, Phase::Invoke, fault(what));
    let over = |history: History, what| history.push(1_000, Phase::Ok, fault(what));
    let history = over(begun(three(), "before"), "before");
    let mut history = over(begun(begun(history, "kill"), "later"), "kill");
    let moments = [0, 10, 20, 30, 40, 95, 5, 25, 50, 96, 60];
    for (event, ms) in history.0.iter_mut().zip(moments) {
        event.at = ms * 1_000_000;
    }
    history.0.sort_by_key(|event| event.at);
    let counts = check(&history.0, 0).counts;
    assert_eq!((counts.longest_gap_ms, counts.longest_partition_gap_ms), (65, 65));
    assert_eq!(counts.longest_gap_faults, ["kill"]);
}
