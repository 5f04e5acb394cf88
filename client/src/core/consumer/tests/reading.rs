//! Tests of positions, fetches, prefetching and corrupt batches.

use super::*;

/// A consumer of partition 0 that fetches from offset 10.
pub(super) fn reading(config: ConsumerConfig, net: &mut Net) -> ConsumerCore {
    let mut core = ConsumerCore::new(config, Random::new(1)).expect("valid");
    core.assign(net.now, &[partition(0)]).expect("no subscription");
    net.run(&mut core);
    answer_lookups(&mut core, net, 10);
    core
}

#[test]
fn records_come_in_order_and_further_ones_are_prefetched() {
    let mut net = Net::new(&[("t", &[(1, 1)])]);
    let mut core = reading(config(), &mut net);
    let sent = net.next();
    assert_eq!((sent.port, fetch_offsets(&sent)), (9001, vec![(0, 10)]));
    let records = [batch(9, &["before", "a"]), batch(11, &["b"])].concat();
    net.answer(&mut core, &sent, fetched(1, 0, ErrorCode::None, records));
    net.run(&mut core);
    assert_eq!(fetch_offsets(&net.next()), [(0, 12)], "the next fetch does not wait for a poll");
    let polled = poll(&mut core, &mut net).expect("no error");
    assert_eq!(values(polled), [(10, "a".to_owned()), (11, "b".to_owned())]);
    assert_eq!(core.position(&partition(0)), Ok(Some(12)));
    assert_eq!(core.high_watermarks()[&partition(0)], 100);
    assert_eq!(poll(&mut core, &mut net), Ok(Polled::Nothing));
}

#[test]
fn a_batch_with_an_impossible_offset_is_refused_and_earlier_ones_are_kept() {
    let mut net = Net::new(&[("t", &[(1, 1)])]);
    let mut core = reading(config(), &mut net);
    // The second batch's base offset, 2^40, is impossible: the response reports a high watermark of 100.
    let records = [batch(10, &["a"]), batch(1 << 40, &["b"])].concat();
    let sent = net.next();
    net.answer(&mut core, &sent, fetched(1, 0, ErrorCode::None, records));
    assert_eq!(values(poll(&mut core, &mut net).expect("the good batch")), [(10, "a".to_owned())]);
    let sent = net.next();
    assert_eq!(fetch_offsets(&sent), [(0, 11)], "the next fetch begins after the good batch");
    net.answer(&mut core, &sent, fetched(1, 0, ErrorCode::None, batch(1 << 40, &["b"])));
    assert!(matches!(poll(&mut core, &mut net), Err(ClientError::Corrupt { offset: 11, .. })));
    assert_eq!(core.position(&partition(0)), Ok(Some(11)));
}

#[test]
fn batches_before_the_position_are_an_error_and_fetched_again_with_a_backoff() {
    let mut net = Net::new(&[("t", &[(1, 1)])]);
    let mut core = reading(config(), &mut net);
    // Each fetch at offset 10 gets a batch with the corrupt base offset 3; the checksum does not cover that field. The
    // consumer must back off for 100, 200 and 400 ms, plus up to 20 % jitter. Each `pause` (in ms) is slightly longer
    // than that backoff.
    for pause in [130, 250, 490] {
        let sent = net.next();
        assert_eq!(fetch_offsets(&sent), [(0, 10)]);
        net.answer(&mut core, &sent, fetched(1, 0, ErrorCode::None, batch(3, &["a"])));
        assert!(matches!(poll(&mut core, &mut net), Err(ClientError::Corrupt { offset: 10, .. })));
        net.pass(&mut core, MILLI * (pause / 2));
        assert!(net.sent.is_empty(), "fetched again without a pause");
        net.pass(&mut core, MILLI * (pause / 2));
    }
    let sent = net.next();
    net.answer(&mut core, &sent, fetched(1, 0, ErrorCode::None, batch(10, &["b"])));
    assert_eq!(values(poll(&mut core, &mut net).expect("the intact batch")), [(10, "b".to_owned())]);
}

#[test]
fn fetched_bytes_are_bounded() {
    let mut net = Net::new(&[("t", &[(1, 1)])]);
    let mut config = config();
    config.prefetch_max_bytes = 100;
    let mut core = reading(config, &mut net);
    let sent = net.next();
    net.answer(&mut core, &sent, fetched(1, 0, ErrorCode::None, batch(10, &[&"x".repeat(200)])));
    net.run(&mut core);
    assert!(net.sent.is_empty(), "the buffer is full");
    poll(&mut core, &mut net).expect("records");
    poll(&mut core, &mut net).expect("nothing more");
    assert_eq!(fetch_offsets(&net.next()), [(0, 11)]);
}

#[test]
fn a_seek_drops_the_response_to_an_earlier_fetch() {
    let mut net = Net::new(&[("t", &[(1, 1)])]);
    let mut core = reading(config(), &mut net);
    let sent = net.next();
    core.seek(&partition(0), 50).expect("assigned");
    net.answer(&mut core, &sent, fetched(1, 0, ErrorCode::None, batch(10, &["a"])));
    net.run(&mut core);
    assert_eq!(poll(&mut core, &mut net), Ok(Polled::Nothing));
    assert_eq!(fetch_offsets(&net.next()), [(0, 50)]);
    assert!(core.seek(&partition(9), 1).is_err(), "not assigned");
}

#[test]
fn an_offset_out_of_range_is_handled_as_configured() {
    let mut net = Net::new(&[("t", &[(1, 1)])]);
    let mut core = reading(config(), &mut net);
    let sent = net.next();
    net.answer(&mut core, &sent, fetched(1, 0, ErrorCode::OffsetOutOfRange, Vec::new()));
    net.run(&mut core);
    answer_lookups(&mut core, &mut net, 77);
    assert_eq!(fetch_offsets(&net.next()), [(0, 77)]);

    let mut net = Net::new(&[("t", &[(1, 1)])]);
    let mut strict = config();
    strict.offset_reset = OffsetReset::None;
    let mut core = ConsumerCore::new(strict, Random::new(1)).expect("valid");
    core.assign(net.now, &[partition(0)]).expect("no subscription");
    net.run(&mut core);
    assert!(matches!(poll(&mut core, &mut net), Err(ClientError::NoPosition { partition: 0, .. })));
    core.seek(&partition(0), 5).expect("assigned");
    net.run(&mut core);
    assert_eq!(fetch_offsets(&net.next()), [(0, 5)]);
}

#[test]
fn a_corrupt_batch_is_reported_and_fetched_again() {
    let mut net = Net::new(&[("t", &[(1, 1)])]);
    let mut core = reading(config(), &mut net);
    let sent = net.next();
    let mut broken = batch(11, &["b"]);
    *broken.last_mut().expect("bytes") ^= 1;
    net.answer(&mut core, &sent, fetched(1, 0, ErrorCode::None, [batch(10, &["a"]), broken.clone()].concat()));
    assert_eq!(values(poll(&mut core, &mut net).expect("the good batch")), [(10, "a".to_owned())]);
    // The consumer fetches the corrupt batch again after a backoff. Each `pause` is just above that backoff: 100, 200
    // and 400 ms, plus up to 20 % jitter.
    for pause in [130, 250, 490] {
        let error = poll(&mut core, &mut net).expect_err("the corrupt batch");
        assert!(matches!(error, ClientError::Corrupt { offset: 11, .. }), "{error}");
        let prefetched = net.next();
        assert_eq!(fetch_offsets(&prefetched), [(0, 12)]);
        net.answer(&mut core, &prefetched, fetched(1, 0, ErrorCode::None, batch(12, &["dropped"])));
        net.pass(&mut core, MILLI * (pause / 2));
        assert!(net.sent.is_empty(), "fetched again without a pause");
        net.pass(&mut core, MILLI * (pause / 2));
        let sent = net.next();
        assert_eq!(fetch_offsets(&sent), [(0, 11)]);
        net.answer(&mut core, &sent, fetched(1, 0, ErrorCode::None, broken.clone()));
    }
    poll(&mut core, &mut net).expect_err("still corrupt");
    let prefetched = net.next();
    net.answer(&mut core, &prefetched, fetched(1, 0, ErrorCode::None, Vec::new()));
    net.pass(&mut core, Duration::from_secs(2));
    let sent = net.next();
    net.answer(&mut core, &sent, fetched(1, 0, ErrorCode::None, batch(11, &["b"])));
    assert_eq!(values(poll(&mut core, &mut net).expect("the intact batch")), [(11, "b".to_owned())]);
}

#[test]
fn a_paused_partition_is_not_fetched() {
    let mut net = Net::new(&[("t", &[(1, 1)])]);
    let mut core = reading(config(), &mut net);
    core.pause(&partition(0), true).expect("assigned");
    let sent = net.next();
    net.answer(&mut core, &sent, fetched(1, 0, ErrorCode::None, batch(10, &["a"])));
    assert_eq!(poll(&mut core, &mut net), Ok(Polled::Nothing));
    assert!(net.sent.is_empty());
    core.pause(&partition(0), false).expect("assigned");
    assert_eq!(values(poll(&mut core, &mut net).expect("records")).len(), 1);
}

#[test]
fn records_that_were_not_returned_wait_while_their_partition_is_paused() {
    let mut net = Net::new(&[("t", &[(1, 1)])]);
    let mut core = reading(config(), &mut net);
    let sent = net.next();
    net.answer(&mut core, &sent, fetched(1, 0, ErrorCode::None, batch(10, &["a", "b"])));
    net.run(&mut core);
    assert_eq!(values(core.poll_one(100).expect("records")), [(10, "a".to_owned())]);
    core.pause(&partition(0), true).expect("assigned");
    assert_eq!(poll(&mut core, &mut net), Ok(Polled::Nothing));
    assert_eq!(core.position(&partition(0)), Ok(Some(11)));
    core.pause(&partition(0), false).expect("assigned");
    assert_eq!(values(poll(&mut core, &mut net).expect("records")), [(11, "b".to_owned())]);
}

#[test]
fn a_lookup_without_a_leader_waits_for_new_metadata() {
    let mut net = Net::new(&[("t", &[(1, 1)])]);
    let mut core = ConsumerCore::new(config(), Random::new(1)).expect("valid");
    core.assign(net.now, &[partition(0)]).expect("assigned");
    net.run(&mut core);
    let sent = net.next_of(ApiKey::ListOffsets).expect("a lookup of the first offset");
    net.topics = vec![("t", vec![(-1, 1)])];
    let row = m::list_offsets_response::ListOffsetsPartitionResponse::default()
        .with_error_code(ErrorCode::NotLeaderOrFollower.code());
    let topic = m::list_offsets_response::ListOffsetsTopicResponse::default()
        .with_name(TopicName(text("t")))
        .with_partitions(vec![row]);
    let response = ResponseKind::ListOffsets(m::ListOffsetsResponse::default().with_topics(vec![topic]));
    net.answer(&mut core, &sent, response);
    // The partition has no leader for 3 s. The consumer must not spin meanwhile: `pass` panics if the consumer asks to
    // be woken at a time that has already come.
    net.pass(&mut core, Duration::from_secs(3));
    net.topics = vec![("t", vec![(1, 2)])];
    net.pass(&mut core, Duration::from_secs(3));
    assert!(net.next_of(ApiKey::ListOffsets).is_some(), "a new lookup after the election");
}

#[test]
fn records_after_the_high_watermark_of_the_response_are_accepted() {
    let mut net = Net::new(&[("t", &[(1, 1)])]);
    let mut core = ConsumerCore::new(config(), Random::new(1)).expect("valid");
    core.assign(net.now, &[partition(0)]).expect("no subscription");
    net.run(&mut core);
    answer_lookups(&mut core, &mut net, 98);
    let sent = net.next();
    // The records reach offset 101 although the response's high watermark is 100. This happens if the log grows after
    // the broker has determined the high watermark, and before it reads.
    let records = [batch(98, &["a", "b", "c"]), batch(101, &["d"])].concat();
    net.answer(&mut core, &sent, fetched(1, 0, ErrorCode::None, records));
    assert_eq!(values(poll(&mut core, &mut net).expect("no error")).len(), 4);
}

#[test]
fn a_paused_partition_with_a_full_buffer_does_not_stop_the_others() {
    let mut net = Net::new(&[("t", &[(1, 1), (1, 1)])]);
    let mut config = config();
    config.prefetch_max_bytes = 100;
    let mut core = ConsumerCore::new(config, Random::new(1)).expect("valid");
    core.assign(net.now, &[partition(0), partition(1)]).expect("no subscription");
    net.run(&mut core);
    answer_lookups(&mut core, &mut net, 10);
    let sent = net.next();
    net.answer(&mut core, &sent, fetched(1, 0, ErrorCode::None, batch(10, &[&"x".repeat(200)])));
    core.pause(&partition(0), true).expect("assigned");
    net.run(&mut core);
    assert_eq!(fetch_offsets(&net.next()), [(1, 10)]);
    assert_eq!((core.readers.buffered(), core.position(&partition(0))), (0, Ok(Some(10))));
}

#[test]
fn records_before_an_offset_out_of_range_are_kept_and_fetches_are_retried_slowly() {
    let mut net = Net::new(&[("t", &[(1, 1)])]);
    let mut core = reading(config(), &mut net);
    let sent = net.next();
    net.answer(&mut core, &sent, fetched(1, 0, ErrorCode::None, batch(10, &["a"])));
    net.run(&mut core);
    core.pause(&partition(0), true).expect("assigned");
    let sent = net.next();
    net.answer(&mut core, &sent, fetched(1, 0, ErrorCode::OffsetOutOfRange, Vec::new()));
    net.run(&mut core);
    core.pause(&partition(0), false).expect("assigned");
    let mut asked = 0;
    for _ in 0..100 {
        net.pass(&mut core, 50 * MILLI);
        while let Some(sent) = net.next_of(ApiKey::Fetch) {
            asked += 1;
            net.answer(&mut core, &sent, fetched(1, 0, ErrorCode::OffsetOutOfRange, Vec::new()));
        }
    }
    assert!((3..15).contains(&asked), "{asked} fetches in five seconds");
    assert_eq!(values(poll(&mut core, &mut net).expect("records")), [(10, "a".to_owned())]);
}
