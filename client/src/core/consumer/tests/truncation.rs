//! Tests of the consumer's position after a leader change, a log truncation, or the recreation of a topic.

use kafka_protocol::messages::RequestKind;

use super::reading::reading;
use super::*;

/// Answers that leader epoch 1 ends at `end`.
fn answer_epoch_end(core: &mut ConsumerCore, net: &mut Net, sent: &Sent, end: i64) {
    let row = m::offset_for_leader_epoch_response::EpochEndOffset::default().with_leader_epoch(1).with_end_offset(end);
    let topic = m::offset_for_leader_epoch_response::OffsetForLeaderTopicResult::default()
        .with_topic(TopicName(text("t")))
        .with_partitions(vec![row]);
    let response = m::OffsetForLeaderEpochResponse::default().with_topics(vec![topic]);
    net.answer(core, sent, ResponseKind::OffsetForLeaderEpoch(response));
    net.run(core);
}

#[test]
fn after_a_change_of_leaders_the_position_is_checked() {
    let mut net = Net::new(&[("t", &[(1, 1)])]);
    let mut core = reading(config(), &mut net);
    let sent = net.next();
    net.answer(&mut core, &sent, fetched(1, 0, ErrorCode::None, batch(10, &["a", "b"])));
    assert_eq!(values(poll(&mut core, &mut net).expect("records")).len(), 2);
    let sent = net.next();
    net.topics = vec![("t", vec![(2, 2)])];
    net.answer(&mut core, &sent, fetched(1, 0, ErrorCode::NotLeaderOrFollower, Vec::new()));
    net.pass(&mut core, 300 * MILLI);
    let sent = net.next();
    let RequestKind::OffsetForLeaderEpoch(request) = &sent.request else { panic!("{sent:?}") };
    let asked = &request.topics[0].partitions[0];
    assert_eq!((sent.port, asked.leader_epoch, asked.current_leader_epoch), (9002, 1, 2));
    answer_epoch_end(&mut core, &mut net, &sent, 11);
    let sent = net.next();
    assert_eq!(
        (sent.port, fetch_offsets(&sent)),
        (9002, vec![(0, 11)]),
        "the log was truncated to 11, so reading continues there"
    );
}

#[test]
fn a_recreated_topic_is_read_from_its_beginning() {
    for reset in [OffsetReset::Earliest, OffsetReset::Latest, OffsetReset::None] {
        let mut net = Net::new(&[("t", &[(1, 5)])]);
        let mut config = ConsumerConfig { offset_reset: reset, ..config() };
        config.group_id = Some("g".to_owned());
        let mut core = ConsumerCore::new(config, Random::new(1)).expect("valid");
        core.assign(net.now, &[partition(0)]).expect("no subscription");
        core.seek(&partition(0), 10).expect("assigned");
        net.run(&mut core);
        let sent = net.next();
        net.answer(&mut core, &sent, fetched(1, 0, ErrorCode::None, batch(10, &["a", "old"])));
        assert_eq!(values(poll(&mut core, &mut net).expect("records")).len(), 2);
        let sent = net.next();
        assert_eq!(fetch_offsets(&sent), [(0, 12)]);
        // Recreate the topic on the same broker. Its leader epoch restarts at 0, so only the new topic id shows that
        // the topic was recreated.
        net.topics = vec![("t", vec![(1, 0)])];
        net.recreated = 1;
        net.answer(&mut core, &sent, fetched(1, 0, ErrorCode::UnknownTopicId, Vec::new()));
        net.pass(&mut core, 300 * MILLI);
        if reset == OffsetReset::None {
            assert!(matches!(poll(&mut core, &mut net), Err(ClientError::NoPosition { partition: 0, .. })));
            continue;
        }
        let processed: Vec<_> = core.readers.iter().filter_map(|(_, reader)| reader.processed).collect();
        assert_eq!(processed, [], "offsets of the old log must not be committed for the new one");
        let asked = net.sent.iter().find_map(|sent| match &sent.request {
            RequestKind::ListOffsets(request) => Some(request.topics[0].partitions[0].timestamp),
            _ => None,
        });
        assert_eq!(asked, Some(-2), "the lookup of the beginning, with {reset:?}");
        answer_lookups(&mut core, &mut net, 0);
        assert_eq!(fetch_offsets(&net.next()), [(0, 0)]);
    }
}

/// Returns a consumer that has read a topic up to offset 12.
///
/// The topic was then recreated, and the consumer switched to the new one. Now stale metadata shows the old topic id
/// again, with the leader epoch `epoch`.
fn back_at_the_old_topic(epoch: i32) -> (Net, ConsumerCore) {
    let mut net = Net::new(&[("t", &[(1, 5)])]);
    let mut core = reading(config(), &mut net);
    let sent = net.next();
    net.answer(&mut core, &sent, fetched(1, 0, ErrorCode::None, batch(10, &["a", "b"])));
    assert_eq!(values(poll(&mut core, &mut net).expect("records")).len(), 2);
    // Two rounds: the metadata first shows the recreated topic, then the old one again. `id` is the topic id before the
    // round. `next` is the new value of `net.recreated`, which forms the upper 64 bits of the topic id.
    for (id, next, epoch) in [(1, 1, 5), ((1 << 64) + 1, 0, epoch)] {
        net.topics = vec![("t", vec![(1, epoch)])];
        net.recreated = next;
        let sent = std::iter::from_fn(|| net.next_of(ApiKey::Fetch)).last().expect("a fetch of the current topic");
        net.answer(&mut core, &sent, fetched(id, 0, ErrorCode::UnknownTopicId, Vec::new()));
        net.pass(&mut core, 300 * MILLI);
        if next == 1 {
            answer_lookups(&mut core, &mut net, 0);
        }
    }
    (net, core)
}

#[test]
fn old_metadata_that_names_a_former_topic_does_not_repeat_its_records() {
    let (mut net, mut core) = back_at_the_old_topic(5);
    let sent = net.next_of(ApiKey::OffsetForLeaderEpoch).expect("a check of the position");
    answer_epoch_end(&mut core, &mut net, &sent, 12);
    let last = net.sent.iter().rev().find(|sent| matches!(sent.request, RequestKind::Fetch(_)));
    assert_eq!(fetch_offsets(last.expect("a fetch")), [(0, 12)]);
}

#[test]
fn a_leader_of_an_earlier_epoch_than_the_position_is_not_used() {
    let (mut net, mut core) = back_at_the_old_topic(0);
    net.pass(&mut core, 300 * MILLI);
    assert!(net.next_of(ApiKey::Fetch).is_none(), "it could report the position as out of range");
    net.topics = vec![("t", vec![(1, 5)])];
    net.pass(&mut core, Duration::from_secs(2));
    let sent = net.next_of(ApiKey::OffsetForLeaderEpoch).expect("a check of the position");
    answer_epoch_end(&mut core, &mut net, &sent, 12);
    let sent = net.next_of(ApiKey::Fetch).expect("a fetch");
    assert_eq!(fetch_offsets(&sent), [(0, 12)]);
}

#[test]
fn prefetched_records_of_a_truncated_log_are_dropped() {
    let mut net = Net::new(&[("t", &[(1, 1)])]);
    let mut core = reading(config(), &mut net);
    let sent = net.next();
    net.answer(&mut core, &sent, fetched(1, 0, ErrorCode::None, batch(10, &["a", "b"])));
    assert_eq!(values(poll(&mut core, &mut net).expect("records")).len(), 2);
    let sent = net.next();
    net.answer(&mut core, &sent, fetched(1, 0, ErrorCode::None, batch(12, &["old", "old", "old", "old"])));
    net.run(&mut core);
    let sent = net.next();
    assert_eq!(fetch_offsets(&sent), [(0, 16)]);
    // After an unclean election, epoch 1 ends at 13 in the new leader's log, and new records follow.
    net.topics = vec![("t", vec![(2, 2)])];
    net.answer(&mut core, &sent, fetched(1, 0, ErrorCode::NotLeaderOrFollower, Vec::new()));
    net.pass(&mut core, 300 * MILLI);
    let sent = net.next();
    answer_epoch_end(&mut core, &mut net, &sent, 13);
    assert_eq!(fetch_offsets(&net.next()), [(0, 12)]);
    assert_eq!(poll(&mut core, &mut net), Ok(Polled::Nothing), "no record of the old log");
}

#[test]
fn records_that_were_not_returned_are_dropped_if_the_log_was_truncated_before_them() {
    let mut net = Net::new(&[("t", &[(1, 1)])]);
    let mut core = reading(config(), &mut net);
    let sent = net.next();
    net.answer(&mut core, &sent, fetched(1, 0, ErrorCode::None, batch(10, &["a", "b", "old", "old"])));
    net.run(&mut core);
    assert_eq!(values(core.poll_one(100).expect("records")), [(10, "a".to_owned())]);
    net.run(&mut core);
    let sent = net.next();
    net.topics = vec![("t", vec![(2, 2)])];
    net.answer(&mut core, &sent, fetched(1, 0, ErrorCode::NotLeaderOrFollower, Vec::new()));
    net.pass(&mut core, 300 * MILLI);
    let sent = net.next();
    answer_epoch_end(&mut core, &mut net, &sent, 12);
    assert_eq!(core.positions()[&partition(0)].offset, 11);
    assert_eq!(poll(&mut core, &mut net), Ok(Polled::Nothing), "no record of the old log");
    let sent = net.next();
    assert_eq!((sent.port, fetch_offsets(&sent)), (9002, vec![(0, 11)]));
    net.answer(&mut core, &sent, fetched(1, 0, ErrorCode::None, batch(10, &["a", "b"])));
    assert_eq!(values(poll(&mut core, &mut net).expect("a record")), [(11, "b".to_owned())]);
    assert_eq!(core.positions()[&partition(0)].offset, 12);
}
