//! Tests of fetch sessions, and of the time for which a fetch lets the broker wait.

use kafka_protocol::messages::RequestKind;

use super::*;

/// A consumer of 300 partitions of broker 1, and its first fetch.
fn wide(config: ConsumerConfig) -> (ConsumerCore, Net, Sent) {
    let mut net = Net::new(&[("t", &[(1, 1); 300])]);
    let mut core = ConsumerCore::new(config, Random::new(1)).expect("valid");
    core.assign(net.now, &(0..300).map(partition).collect::<Vec<_>>()).expect("no subscription");
    net.run(&mut core);
    answer_lookups(&mut core, &mut net, 10);
    let sent = net.next();
    (core, net, sent)
}

fn request(sent: &Sent) -> &m::FetchRequest {
    let RequestKind::Fetch(request) = &sent.request else { panic!("{sent:?}") };
    request
}

/// The session's id and epoch, the number of named partitions, and the forgotten ones.
fn shape(sent: &Sent) -> (i32, i32, usize, Vec<i32>) {
    let request = request(sent);
    let forgotten = request.forgotten_topics_data.iter().flat_map(|topic| topic.partitions.clone()).collect();
    (request.session_id, request.session_epoch, fetch_offsets(sent).len(), forgotten)
}

/// Answers in `session` with records of partition 7, and returns the next fetch.
fn answer(core: &mut ConsumerCore, net: &mut Net, sent: &Sent, session: i32, records: Vec<u8>) -> Sent {
    let ResponseKind::Fetch(response) = fetched(1, 7, ErrorCode::None, records) else { unreachable!() };
    net.answer(core, sent, ResponseKind::Fetch(response.with_session_id(session)));
    net.run(core);
    net.next()
}

#[test]
fn a_session_names_only_the_partitions_that_have_changed() {
    let (mut core, mut net, sent) = wide(config());
    assert_eq!(shape(&sent), (0, 0, 300, vec![]));
    let sent = answer(&mut core, &mut net, &sent, 5, batch(10, &["a"]));
    assert_eq!((shape(&sent), fetch_offsets(&sent)), ((5, 1, 1, vec![]), vec![(7, 11)]));
    core.pause(&partition(3), true).expect("assigned");
    core.seek(&partition(7), 40).expect("assigned");
    let sent = answer(&mut core, &mut net, &sent, 5, batch(11, &["stale"]));
    assert_eq!((shape(&sent), fetch_offsets(&sent)), ((5, 2, 1, vec![3]), vec![(7, 40)]));
    assert_eq!(poll(&mut core, &mut net), Ok(Polled::Nothing));
    core.pause(&partition(3), false).expect("assigned");
    let sent = answer(&mut core, &mut net, &sent, 5, Vec::new());
    assert_eq!(fetch_offsets(&sent), [(3, 10), (7, 40)]);

    core.assign(net.now, &[partition(7), partition(8)]).expect("no subscription");
    let sent = answer(&mut core, &mut net, &sent, 5, batch(40, &["b"]));
    assert_eq!(shape(&sent), (5, 0, 2, vec![]), "a new assignment replaces the session");
    assert_eq!(values(poll(&mut core, &mut net).expect("records")), [(40, "b".to_owned())]);
}

#[test]
fn a_fetch_names_all_partitions_without_a_session() {
    let (mut core, mut net, sent) = wide(config());
    let sent = answer(&mut core, &mut net, &sent, 0, Vec::new());
    assert_eq!(shape(&sent), (0, 0, 300, vec![]), "the broker has granted none");
    let sent = answer(&mut core, &mut net, &sent, 5, Vec::new());
    let evicted = m::FetchResponse::default().with_error_code(ErrorCode::FetchSessionIdNotFound.code());
    net.answer(&mut core, &sent, ResponseKind::Fetch(evicted));
    assert_eq!(poll(&mut core, &mut net), Ok(Polled::Nothing));
    assert_eq!(shape(&net.next()), (5, 0, 300, vec![]));
}

#[test]
fn a_fetch_waits_briefly_while_a_partition_is_expected_back() {
    let (mut core, mut net, sent) = wide(ConsumerConfig { max_partition_fetch_bytes: 100, ..config() });
    assert_eq!(request(&sent).max_wait_ms, 500);
    let mut sent = answer(&mut core, &mut net, &sent, 5, batch(10, &[&"x".repeat(200)]));
    assert_eq!((shape(&sent).3, request(&sent).max_wait_ms), (vec![7], 2), "its buffer is full");
    for (passed, wait) in [(100, 50), (400, 250), (700, 500)] {
        net.pass(&mut core, MILLI * passed);
        sent = answer(&mut core, &mut net, &sent, 5, Vec::new());
        assert_eq!(request(&sent).max_wait_ms, wait);
    }
}

#[test]
fn a_record_leaves_no_work_for_the_other_partitions() {
    let (mut core, mut net, sent) = wide(config());
    answer(&mut core, &mut net, &sent, 5, [batch(10, &["a"]), batch(11, &["b"])].concat());
    for offset in [10, 11] {
        core.poll_begun(net.now);
        assert_eq!(core.next_record(1).expect("intact").map(|record| record.offset), Some(offset));
        assert!(core.is_calm());
    }
}
