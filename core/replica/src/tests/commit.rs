//! When a record is committed, and which requests are answered then.

use millrace_protocol::{BatchLimits, ValidBatches};
use millrace_storage::{Fault, Operation};
use millrace_types::{ErrorCode, Instant};

use super::Fixture;
use crate::call::{Acks, Caller, PartitionAnswer, PartitionOp, ReplyTo};
use crate::event::ReplicaEvent;
use crate::testing::{START_WALL, at_ms, batch, sequenced};

const FROM_PAGE_CACHE: (&str, &str) = ("flush.messages", "1000");

#[test]
fn an_acknowledgement_waits_for_the_flush() {
    for acks in [Acks::Leader, Acks::All] {
        let mut fixture = Fixture::held(&[]);
        let token = fixture.produce_with(batch(&["a", "b"]), acks, Instant::NEVER);
        assert!(fixture.answer(token).is_none());
        assert_eq!(fixture.high_watermark(), 0);
        fixture.work();
        assert_eq!(fixture.acked(token), Some(0));
        assert_eq!(fixture.high_watermark(), 2);
    }
}

#[test]
fn without_acks_nothing_is_waited_for() {
    let mut fixture = Fixture::held(&[]);
    let token = fixture.produce_with(batch(&["a"]), Acks::None, Instant::NEVER);
    assert_eq!(fixture.acked(token), Some(0));
    assert_eq!(fixture.high_watermark(), 0, "readers still wait for the flush");
    fixture.work();
    assert_eq!(fixture.high_watermark(), 1);
}

#[test]
fn one_flush_covers_all_that_came_during_the_one_before() {
    let mut fixture = Fixture::held(&[]);
    let tokens: Vec<u64> = (0..10).map(|n| fixture.produce(&n.to_string())).collect();
    let is_flush = |work: &&crate::testing::Work| matches!(work, crate::testing::Work::Flush(..));
    assert_eq!(fixture.world.storage.work.iter().filter(is_flush).count(), 2, "the second is ready for the next group");
    fixture.work();
    for (offset, token) in tokens.into_iter().enumerate() {
        assert_eq!(fixture.acked(token), i64::try_from(offset).ok());
    }
    assert_eq!(fixture.world.storage.flushes, 2);
}

#[test]
fn calls_of_one_step_get_the_answers_of_single_calls_and_share_a_flush() {
    for failed_write in [None, Some(1), Some(2)] {
        let [single, gathered] = [1, 5].map(|size| {
            let mut fixture = Fixture::new(&[]);
            fixture.produce("first");
            fixture.world.hold = true;
            if let Some(nth) = failed_write {
                fixture.world.storage.disk.inject(Fault::new(Operation::Write, nth));
            }
            let call = |(token, sequence)| {
                let batches =
                    ValidBatches::check(sequenced(5, 0, sequence, &["a"]), &BatchLimits::default(), START_WALL)
                        .unwrap();
                let op =
                    PartitionOp::Produce { batches, token: None, at: None, acks: Acks::All, deadline: Instant::NEVER };
                (ReplyTo { caller: Caller::Metadata, token }, op)
            };
            let mut calls = (10..).zip([0, 1, 1, 7, 2]).map(call);
            for _ in 0..5 / size {
                fixture.world.event(fixture.partition, ReplicaEvent::Calls(calls.by_ref().take(size).collect()));
            }
            fixture.work();
            let answers: Vec<_> = (10..15).map(|token| format!("{:?}", fixture.answer(token).unwrap())).collect();
            (answers, fixture.world.storage.flushes)
        });
        assert_eq!(single.0, gathered.0);
        assert!(failed_write.is_some() || gathered.1 < single.1);
    }
}

#[test]
fn from_the_page_cache_the_first_acknowledgement_waits_for_the_mark_alone() {
    let mut fixture = Fixture::held(&[FROM_PAGE_CACHE]);
    let first = fixture.produce("a");
    assert!(fixture.answer(first).is_none(), "the write-ahead log must say `volatile` first");
    fixture.work();
    assert_eq!(fixture.acked(first), Some(0));
    let second = fixture.produce("b");
    assert_eq!(fixture.acked(second), Some(1));
    assert_eq!(fixture.high_watermark(), 2);
    assert_eq!(fixture.world.storage.flushes, 0);
    assert!(fixture.world.storage.wal.partition(fixture.partition).is_some_and(|state| state.volatile));
}

#[test]
fn from_the_page_cache_a_flush_follows_by_count() {
    let mut fixture = Fixture::new(&[("flush.messages", "5")]);
    for n in 0..4 {
        fixture.produce(&n.to_string());
    }
    assert_eq!(fixture.world.storage.flushes, 0);
    fixture.produce("4");
    assert_eq!(fixture.world.storage.flushes, 1);
    for n in 0..5 {
        fixture.produce(&n.to_string());
    }
    assert_eq!(fixture.world.storage.flushes, 2);
}

#[test]
fn from_the_page_cache_a_flush_follows_by_time() {
    let mut fixture = Fixture::new(&[FROM_PAGE_CACHE, ("flush.ms", "200")]);
    fixture.produce("a");
    fixture.world.advance(100);
    fixture.produce("b");
    assert_eq!(fixture.world.storage.flushes, 0);
    fixture.world.advance(99);
    assert_eq!(fixture.world.storage.flushes, 0);
    fixture.world.advance(1);
    assert_eq!(fixture.world.storage.flushes, 1, "200 ms after the first unflushed append");
    fixture.world.advance(10_000);
    assert_eq!(fixture.world.storage.flushes, 1, "nothing is left to flush");
}

#[test]
fn a_topic_that_goes_back_to_flushing_is_no_longer_volatile() {
    let mut fixture = Fixture::new(&[FROM_PAGE_CACHE]);
    fixture.produce("a");
    let volatile =
        |fixture: &Fixture| fixture.world.storage.wal.partition(fixture.partition).is_some_and(|state| state.volatile);
    assert!(volatile(&fixture));
    fixture.configure(&[("flush.messages", "1")]);
    assert!(!volatile(&fixture));
    assert_eq!(fixture.world.storage.flushes, 1);
    fixture.world.hold = true;
    let token = fixture.produce("b");
    assert!(fixture.answer(token).is_none());
    fixture.work();
    assert_eq!(fixture.acked(token), Some(1));
}

#[test]
fn a_duplicate_waits_like_the_batch_it_repeats() {
    let mut fixture = Fixture::held(&[]);
    let first = fixture.produce_with(sequenced(7, 0, 0, &["a", "b"]), Acks::All, Instant::NEVER);
    let again = fixture.produce_with(sequenced(7, 0, 0, &["a", "b"]), Acks::All, Instant::NEVER);
    assert!(fixture.answer(first).is_none() && fixture.answer(again).is_none());
    fixture.work();
    assert_eq!((fixture.acked(first), fixture.acked(again)), (Some(0), Some(0)));
    assert_eq!(fixture.high_watermark(), 2, "it is in the log once");
    let late = fixture.produce_with(sequenced(7, 0, 0, &["a", "b"]), Acks::All, Instant::NEVER);
    assert_eq!(fixture.acked(late), Some(0), "what is committed is acknowledged at once");
}

#[test]
fn sequences_are_checked() {
    let mut fixture = Fixture::new(&[]);
    let corrupt_range = |fixture: &mut Fixture, sequence| {
        fixture.produce_with(sequenced(7, 0, sequence, &["x"]), Acks::All, Instant::NEVER)
    };
    let first = corrupt_range(&mut fixture, 0);
    assert_eq!(fixture.acked(first), Some(0));
    let skipped = corrupt_range(&mut fixture, 2);
    assert_eq!(fixture.failed(skipped), Some(ErrorCode::OutOfOrderSequenceNumber));
    let fenced = fixture.produce_with(sequenced(7, 1, 0, &["y"]), Acks::All, Instant::NEVER);
    assert_eq!(fixture.acked(fenced), Some(1));
    let old = corrupt_range(&mut fixture, 1);
    assert_eq!(fixture.failed(old), Some(ErrorCode::InvalidProducerEpoch));
}

#[test]
fn a_deadline_ends_the_wait_but_not_the_write() {
    let mut fixture = Fixture::held(&[]);
    let token = fixture.produce_with(batch(&["a"]), Acks::All, at_ms(40_000).instant);
    let hasty = fixture.produce_with(batch(&["a"]), Acks::All, at_ms(50).instant);
    fixture.world.advance(29_999);
    assert!(fixture.answer(hasty).is_none(), "it waits for no other replica: its own flush is waited for longer");
    fixture.world.advance(1);
    assert_eq!(fixture.failed(hasty), Some(ErrorCode::RequestTimedOut));
    fixture.world.advance(9_999);
    assert!(fixture.answer(token).is_none());
    fixture.world.advance(1);
    assert_eq!(fixture.failed(token), Some(ErrorCode::RequestTimedOut));
    fixture.work();
    assert_eq!(fixture.high_watermark(), 2);
    assert!(fixture.answer(token).is_none() && fixture.answer(hasty).is_none(), "a call is answered once");
}

#[test]
fn a_watch_fires_once_when_the_high_watermark_passes_it() {
    let mut fixture = Fixture::held(&[]);
    let watch = fixture.call(PartitionOp::Watch { beyond: 0, log_start: None });
    let later = fixture.call(PartitionOp::Watch { beyond: 1, log_start: None });
    fixture.produce("a");
    assert!(fixture.answer(watch).is_none(), "appended is not committed");
    fixture.work();
    assert!(matches!(fixture.answer(watch), Some(PartitionAnswer::Advanced)));
    assert!(fixture.answer(later).is_none());
    let behind = fixture.call(PartitionOp::Watch { beyond: 0, log_start: None });
    assert!(matches!(fixture.answer(behind), Some(PartitionAnswer::Advanced)), "at once");
    fixture.produce("b");
    fixture.work();
    assert!(matches!(fixture.answer(later), Some(PartitionAnswer::Advanced)));
    assert!(fixture.answer(watch).is_none());
}

#[test]
fn a_cancelled_watch_stays_silent() {
    let mut fixture = Fixture::new(&[]);
    let watch = fixture.call(PartitionOp::Watch { beyond: 0, log_start: None });
    fixture.cancel(watch);
    fixture.produce("a");
    assert!(fixture.answer(watch).is_none());
}
