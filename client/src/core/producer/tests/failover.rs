//! Tests with leaders that fail or become unresponsive.

use super::*;

/// Advances the time until a Produce request goes to broker 2. Returns the request and the elapsed time.
fn sent_to_the_new_leader(core: &mut ProducerCore, net: &mut Net) -> (Sent, Duration) {
    let begun = net.now.instant;
    for _ in 0..3_000 {
        net.pass(core, MILLI);
        let matches_target = |sent: &&Sent| sent.port == 9002 && matches!(sent.request, RequestKind::Produce(_));
        if net.sent.iter().any(|sent| matches_target(&sent)) {
            let at = net.sent.iter().position(|sent| matches_target(&sent)).expect("found");
            return (net.sent.remove(at).expect("found"), net.now.instant.since(begun));
        }
    }
    panic!("no request to the new leader");
}

/// Acknowledges all batches at broker 2. Returns their sequence numbers and values.
fn accepted(core: &mut ProducerCore, net: &mut Net, first: Sent) -> Vec<(i32, String)> {
    let mut accepted = Vec::new();
    let mut next = Some(first);
    while let Some(sent) = next {
        assert_eq!(sent.port, 9002);
        accepted.extend(stamps(&sent).iter().map(|stamp| stamp.2).zip(values(&sent)));
        net.answer(core, &sent, reply(&sent, ErrorCode::None, 10));
        net.run(core);
        let at = net.sent.iter().position(|sent| sent.port == 9002);
        next = at.and_then(|at| net.sent.remove(at));
    }
    accepted
}

fn in_order() -> Vec<(i32, String)> {
    (0..).zip(["a", "b", "c"].map(str::to_owned)).collect()
}

fn all_acknowledged(core: &mut ProducerCore) {
    let outcomes = outcomes(core);
    assert_eq!(outcomes.iter().map(|(id, _)| *id).collect::<Vec<_>>(), [0, 1, 2]);
    assert!(outcomes.iter().all(|(_, result)| result.is_ok()), "{outcomes:?}");
}

#[test]
fn a_hanging_leader_costs_little_more_than_the_silence_time_out() {
    let mut net = Net::new(&[("t", &[(1, 1)])]);
    let (mut core, _unanswered) = three_in_flight(&mut net);
    net.stopped = vec![9001];
    // The other brokers elect a new leader after 700 ms.
    net.pass(&mut core, 700 * MILLI);
    assert!(core.cluster().metadata.leader("t", 0).is_some());
    net.topics = vec![("t", vec![(2, 2)])];
    let (first, took) = sent_to_the_new_leader(&mut core, &mut net);
    assert!(took < 500 * MILLI, "{took:?} after the election");
    assert_eq!(accepted(&mut core, &mut net, first), in_order(), "in order, with the same sequence numbers");
    all_acknowledged(&mut core);
}

#[test]
fn the_producer_waits_for_a_slow_leader() {
    let mut net = Net::new(&[("t", &[(1, 1)])]);
    let (mut core, sent) = three_in_flight(&mut net);
    net.pass(&mut core, Duration::from_secs(20));
    for sent in &sent {
        net.answer(&mut core, sent, reply(sent, ErrorCode::None, 5));
        net.run(&mut core);
    }
    all_acknowledged(&mut core);
}

#[test]
fn a_failed_leader_costs_an_election_and_one_request() {
    let mut net = Net::new(&[("t", &[(1, 1)])]);
    let (mut core, sent) = three_in_flight(&mut net);
    net.dead = vec![9001];
    net.topics = vec![("t", vec![(-1, -1)])];
    net.cut(&mut core, sent[0].connection);
    net.pass(&mut core, 150 * MILLI);
    net.topics = vec![("t", vec![(2, 2)])];
    let (first, took) = sent_to_the_new_leader(&mut core, &mut net);
    assert!(took < 60 * MILLI, "{took:?} after the election");
    assert_eq!(accepted(&mut core, &mut net, first), in_order());
    all_acknowledged(&mut core);
}

#[test]
fn the_new_leader_in_an_error_response_is_used_at_once() {
    let mut net = Net::new(&[("t", &[(1, 1)])]);
    let (mut core, sent) = three_in_flight(&mut net);
    net.manual = true;
    let ResponseKind::Produce(mut response) = reply(&sent[0], ErrorCode::NotLeaderOrFollower, -1) else { panic!() };
    let row = &mut response.responses[0].partition_responses[0];
    row.current_leader.leader_id = 2.into();
    row.current_leader.leader_epoch = 2;
    net.answer(&mut core, &sent[0], ResponseKind::Produce(response));
    let (first, took) = sent_to_the_new_leader(&mut core, &mut net);
    assert!(took <= 2 * MILLI, "{took:?}: no metadata, no pause");
    // Further responses of the old leader are ignored.
    for sent in &sent[1..] {
        net.answer(&mut core, sent, reply(sent, ErrorCode::NotLeaderOrFollower, -1));
    }
    net.run(&mut core);
    assert_eq!(accepted(&mut core, &mut net, first), in_order());
    all_acknowledged(&mut core);
}

#[test]
fn a_hanging_leader_at_the_bootstrap_address_gets_no_metadata_request() {
    let mut net = Net::new(&[("t", &[(1, 1)])]);
    let (mut core, _unanswered) = three_in_flight(&mut net);
    net.stopped = vec![9001, 7001];
    net.topics = vec![("t", vec![(2, 2)])];
    let (_, took) = sent_to_the_new_leader(&mut core, &mut net);
    assert!(took <= 510 * MILLI, "{took:?}: one silence time-out, not two");
}

#[test]
fn a_metadata_request_to_a_silent_broker_is_repeated_at_another() {
    let mut net = Net::new(&[("t", &[(1, 1)])]);
    let (mut core, _unanswered) = three_in_flight(&mut net);
    // Broker 1 (port 9001) and the bootstrap address (7001) hang. The Metadata request goes to the bootstrap
    // connection, which has the fewest requests in flight.
    net.stopped = vec![9001, 7001];
    core.cluster().metadata.invalidate();
    net.pass(&mut core, 200 * MILLI);
    assert!(core.cluster().metadata.asking.is_some(), "the request went to the silent broker");
    net.topics = vec![("t", vec![(2, 2)])];
    let (_, took) = sent_to_the_new_leader(&mut core, &mut net);
    assert!(took < 500 * MILLI, "{took:?}");
}

#[test]
fn batches_in_flight_to_a_deleted_topic_are_sent_to_the_recreated_one() {
    let mut net = Net::new(&[("t", &[(1, 5)])]);
    let (mut core, _unanswered) = three_in_flight(&mut net);
    // Broker 1, the old leader, hangs for good. The topic is recreated on broker 2, with leader epoch 0 instead of 5.
    net.stopped = vec![9001];
    net.topics = vec![("t", vec![(2, 0)])];
    net.recreated = 1;
    let (first, took) = sent_to_the_new_leader(&mut core, &mut net);
    assert!(took <= 510 * MILLI, "{took:?}: one silence time-out");
    let others = net.sent.iter().filter(|sent| sent.port == 9002).count();
    assert_eq!(
        others, 0,
        "the new leader accepts any number from an unknown producer, so the first batch is sent alone"
    );
    assert_eq!(accepted(&mut core, &mut net, first), in_order());
    all_acknowledged(&mut core);
}

#[test]
fn batches_that_may_be_in_the_recreated_topic_are_not_duplicated() {
    let mut net = Net::new(&[("t", &[(1, 5)])]);
    let (mut core, _unanswered) = three_in_flight(&mut net);
    net.stopped = vec![9001];
    net.topics = vec![("t", vec![(2, 0)])];
    net.recreated = 1;
    let (first, _) = sent_to_the_new_leader(&mut core, &mut net);
    // The new leader refuses the first batch as out of order. All three batches were in flight when the topic was
    // recreated, so a possible cause is that the second or third is already in the new topic. The producer must fail
    // all three as possibly written, and must not resend them.
    net.answer(&mut core, &first, reply(&first, ErrorCode::OutOfOrderSequenceNumber, -1));
    net.run(&mut core);
    let outcomes = outcomes(&mut core);
    assert_eq!(outcomes.iter().map(|(id, _)| *id).collect::<Vec<_>>(), [0, 1, 2]);
    let uncertain = |result: &Result<_>| result.as_ref().is_err_and(ClientError::possibly_written);
    assert!(outcomes.iter().all(|(_, result)| uncertain(result)), "{outcomes:?}");
    net.pass(&mut core, Duration::from_secs(1));
    assert!(net.sent.iter().all(|sent| sent.port != 9002), "nothing is sent again");
}
