//! Tests the messages that a small append costs, on a leader and one follower.

use std::time::Duration;

use super::compaction::{NOW, Pair, instance, step};
use crate::{BeginEpoch, Compacted, Effect, Envelope, Event, FetchBody, Message, Settings};

const DELAY: Duration = Duration::from_millis(200);

/// A pair whose logs end at 100, and whose follower knows all that the leader knows.
fn idle() -> Pair {
    let mut pair = Pair::new(Compacted::default(), 0, 100, Compacted::default());
    step(&mut pair.leader, Event::Configure(Settings { watermark_delay: DELAY, ..Settings::default() }));
    while let Some(response) = pair.fetch() {
        pair.deliver(Message::FetchResponse(response));
    }
    pair
}

/// Commits the record before `end` and passes it to the follower, which appends it with `Event::AppendedLittle`.
/// Returns the follower's messages.
fn append(pair: &mut Pair, end: i64) -> Vec<Message> {
    step(&mut pair.leader, Event::Appended { end });
    let mut response = pair.fetch().expect("records");
    let FetchBody::Records { spans, .. } = &mut response.body else { panic!("{response:?}") };
    spans[0].epoch = pair.leader.epoch();
    let message = Message::FetchResponse(response);
    let envelope = Envelope { from: instance(1), to: instance(2).key, message };
    pair.follower.step(NOW, Event::Receive(envelope), &mut Vec::new());
    step(&mut pair.leader, Event::Flushed { upto: end });
    step(&mut pair.follower, Event::AppendedLittle { end })
}

#[test]
fn the_fetch_after_a_little_waits_for_the_flush_and_acknowledges() {
    let mut pair = idle();
    assert_eq!(append(&mut pair, 101), []);
    let sent = step(&mut pair.follower, Event::Flushed { upto: 101 });
    assert!(matches!(&sent[..], [Message::Fetch(fetch)] if fetch.acknowledged.offset == 101), "{sent:?}");
}

#[test]
fn a_follower_with_a_slow_disk_fetches_when_the_leader_asks() {
    let mut pair = idle();
    append(&mut pair, 101);
    let message = Message::BeginEpoch(BeginEpoch { epoch: pair.leader.epoch() });
    let sent = step(&mut pair.follower, Event::Receive(Envelope { from: instance(1), to: instance(2).key, message }));
    assert!(matches!(&sent[..], [Message::Fetch(fetch)] if fetch.acknowledged.offset == 100), "{sent:?}");
}

#[test]
fn the_high_watermark_of_a_busy_partition_waits_for_records_or_the_delay() {
    let mut pair = idle();
    append(&mut pair, 101);
    step(&mut pair.follower, Event::Flushed { upto: 101 });
    assert_eq!(pair.fetch().map(|response| response.high_watermark), Some(101), "the first after a pause");
    append(&mut pair, 102);
    assert_eq!((pair.follower.high_watermark(), pair.fetch()), (101, None));
    assert_eq!(pair.leader.deadline(), NOW.after(DELAY));
    let mut effects = Vec::new();
    pair.leader.step(NOW.after(DELAY), Event::Timer, &mut effects);
    let [Effect::Send { message: Message::FetchResponse(response), .. }] = &effects[..] else { panic!("{effects:?}") };
    assert_eq!(response.high_watermark, 102);
}
