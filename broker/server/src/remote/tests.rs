//! Tests of the lanes, with a store whose puts hang.

use std::sync::Arc;
use std::time::Duration;

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, bounded};
use millrace_stores::RemoteStore;
use millrace_tier::{Call, Failure, Lane, Outcome, Request, Response};
use millrace_types::Instant;

use super::StoreThreads;
use super::queue::{BOUND, Queue};
use crate::clock::Clock;

const TIMEOUT: Duration = Duration::from_secs(60);

/// A put reports its start, and hangs until the test ends.
struct Hanging(Sender<()>, Receiver<()>);

impl RemoteStore for Hanging {
    fn call(&self, request: &Request) -> Outcome {
        if matches!(request, Request::Put(..)) {
            let _ = (self.0.send(()), self.1.recv());
        }
        Ok(Response::Done)
    }
}

fn hanging(timeout: Duration) -> (StoreThreads, Receiver<()>, Sender<()>) {
    let (start, started) = bounded(99);
    let (hold, held) = bounded(0);
    (
        StoreThreads::new(Some(Arc::new(Hanging(start, held))), timeout, Duration::from_millis(500), Clock::start()),
        started,
        hold,
    )
}

fn call(lane: Lane, outcomes: &Sender<Outcome>, next: Vec<Call>) -> Call {
    let request = if lane == Lane::Upload { Request::Put("a".into(), vec![]) } else { Request::Delete("a".into()) };
    let outcomes = outcomes.clone();
    Call { lane, request, done: Box::new(move |_, outcome| outcomes.send(outcome).map(|()| next).unwrap_or_default()) }
}

#[test]
fn a_hung_lane_is_bounded_and_holds_up_neither_other_lanes_nor_the_stop() {
    let (threads, started, _hold) = hanging(TIMEOUT * 10);
    let (sender, outcomes) = bounded(9);
    for _ in 0..4 {
        threads.call(call(Lane::Upload, &sender, vec![]));
        started.recv_timeout(TIMEOUT).unwrap();
    }
    (0..=BOUND).for_each(|_| threads.call(call(Lane::Upload, &sender, vec![])));
    assert_eq!(outcomes.try_recv().unwrap().unwrap_err().cause, "65536 calls already wait for the store");

    threads.call(call(Lane::Read, &sender, vec![call(Lane::Delete, &sender, vec![])]));
    (0..2).for_each(|_| assert_eq!(outcomes.recv_timeout(TIMEOUT), Ok(Ok(Response::Done))));
    assert!(started.is_empty());
    drop((threads, sender));
    assert_eq!(outcomes.recv_timeout(TIMEOUT), Err(RecvTimeoutError::Disconnected));
}

#[test]
fn hung_calls_and_those_behind_them_fail_at_their_deadline() {
    let (threads, _started, _hold) = hanging(Duration::from_millis(20));
    let (sender, outcomes) = bounded(9);
    (0..6).for_each(|_| threads.call(call(Lane::Upload, &sender, vec![])));
    (0..6).for_each(|_| assert_eq!(outcomes.recv_timeout(TIMEOUT), Ok(Err(millrace_stores::timed_out()))));
}

#[test]
fn held_changes_are_bounded_and_wait_for_their_release_while_reads_go_on() {
    let (threads, _started, _hold) = hanging(TIMEOUT * 10);
    let (sender, outcomes) = bounded(BOUND);
    threads.hold_changes();
    threads.call(Call { request: Request::Get("a".into(), None), ..call(Lane::Read, &sender, vec![]) });
    assert_eq!((outcomes.recv_timeout(TIMEOUT), threads.has_held_changes()), (Ok(Ok(Response::Done)), false));

    (0..BOUND).for_each(|_| threads.call(call(Lane::Delete, &sender, vec![])));
    threads.call(call(Lane::Upload, &sender, vec![]));
    assert_eq!(outcomes.try_recv().unwrap().unwrap_err().failure, Failure::Unavailable);
    assert!(outcomes.is_empty() && threads.has_held_changes());

    threads.release_changes();
    (0..BOUND).for_each(|_| assert_eq!(outcomes.recv_timeout(TIMEOUT), Ok(Ok(Response::Done))));
}

#[test]
fn the_threads_of_a_burst_end_although_single_calls_keep_arriving() {
    let (threads, started, hold) = hanging(TIMEOUT);
    let (sender, outcomes) = bounded(9);
    for _ in 0..4 {
        threads.call(call(Lane::Upload, &sender, vec![]));
        started.recv_timeout(TIMEOUT).unwrap();
    }
    assert_eq!(threads.count(), 4);
    drop((started, hold));
    (0..4).for_each(|_| assert_eq!(outcomes.recv_timeout(TIMEOUT), Ok(Ok(Response::Done))));
    millrace_kit::until("one thread", || {
        threads.call(call(Lane::Upload, &sender, vec![]));
        assert_eq!(outcomes.recv_timeout(TIMEOUT), Ok(Ok(Response::Done)));
        (threads.count() <= 1).then_some(())
    });
}

#[test]
fn a_backlog_does_not_expire_while_the_store_answers() {
    let mut queue = Queue::default();
    let (sender, _) = bounded(0);
    let at = Instant::from_micros;
    let timeout = Duration::from_micros(10);
    (0..2).for_each(|_| queue.push(at(0), call(Lane::Read, &sender, vec![])));
    let (ticket, ..) = queue.begin(at(0), timeout).unwrap();
    assert!(queue.end(at(9), ticket, &Ok(Response::Done)).is_some());
    assert_eq!([18, 19].map(|now| queue.expire(at(now), timeout).len()), [0, 1]);
}

#[test]
fn a_broker_without_a_store_refuses_calls() {
    let threads = StoreThreads::open(None, None, Clock::start()).unwrap();
    let (sender, outcomes) = bounded(1);
    threads.call(call(Lane::Control, &sender, vec![]));
    assert_eq!(outcomes.recv_timeout(TIMEOUT).unwrap().unwrap_err().failure, Failure::Refused);
}
