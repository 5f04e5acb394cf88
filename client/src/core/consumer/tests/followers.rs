//! Tests of fetching from a follower that the leader recommends (KIP-392).

use kafka_protocol::messages::RequestKind;

use super::reading::reading;
use super::*;

/// Creates a consumer in rack "b" that reads one partition. Also returns the network and the consumer's first Fetch
/// request.
fn in_rack() -> (Net, ConsumerCore, Sent) {
    let mut net = Net::new(&[("t", &[(1, 1)])]);
    let mut config = config();
    config.client_rack = Some("b".to_owned());
    let core = reading(config, &mut net);
    let sent = net.next();
    (net, core, sent)
}

/// The response of a leader that recommends a follower.
fn redirect(follower: i32) -> ResponseKind {
    let ResponseKind::Fetch(mut response) = fetched(1, 0, ErrorCode::None, Vec::new()) else { panic!("a fetch") };
    response.responses[0].partitions[0].preferred_read_replica = follower.into();
    ResponseKind::Fetch(response)
}

#[test]
fn a_follower_in_the_same_rack_is_read_until_it_fails() {
    let (mut net, mut core, sent) = in_rack();
    let RequestKind::Fetch(request) = &sent.request else { panic!("{sent:?}") };
    assert_eq!((sent.port, &*request.rack_id), (9001, "b"));
    net.answer(&mut core, &sent, redirect(2));
    net.run(&mut core);
    let sent = net.next();
    assert_eq!((sent.port, fetch_offsets(&sent)), (9002, vec![(0, 10)]), "the next fetch goes to the follower");
    net.answer(&mut core, &sent, fetched(1, 0, ErrorCode::None, batch(10, &["a"])));
    net.run(&mut core);
    let sent = net.next();
    assert_eq!((sent.port, fetch_offsets(&sent)), (9002, vec![(0, 11)]));
    let mut sent = sent;
    let rack = |sent: &Sent| match &sent.request {
        RequestKind::Fetch(request) => request.rack_id.to_string(),
        other => panic!("{other:?}"),
    };
    for code in [ErrorCode::OffsetOutOfRange, ErrorCode::OffsetNotAvailable] {
        net.answer(&mut core, &sent, fetched(1, 0, code, Vec::new()));
        net.run(&mut core);
        let asked = net.next();
        assert_eq!((asked.port, fetch_offsets(&asked)), (9001, vec![(0, 11)]), "back to the leader after {code:?}");
        assert_eq!(rack(&asked), "", "without a rack the leader recommends no follower");
        net.answer(&mut core, &asked, fetched(1, 0, ErrorCode::None, Vec::new()));
        net.pass(&mut core, Duration::from_secs(1));
        let asked = net.next();
        net.answer(&mut core, &asked, fetched(1, 0, ErrorCode::None, Vec::new()));
        net.run(&mut core);
        let asked = net.next();
        assert_eq!((asked.port, &*rack(&asked)), (9001, "b"), "later the leader may recommend one again");
        net.answer(&mut core, &asked, redirect(2));
        net.run(&mut core);
        sent = net.next();
        assert_eq!(sent.port, 9002);
    }
    // The follower hangs. The consumer returns to the leader after `fetch_max_wait` plus `silence_timeout` (1 s).
    net.stopped = vec![9002];
    net.pass(&mut core, Duration::from_millis(1_100));
    let asked = net.next();
    assert_eq!((asked.port, fetch_offsets(&asked)), (9001, vec![(0, 11)]));
}

#[test]
fn a_follower_missing_from_the_metadata_is_not_used() {
    let (mut net, mut core, sent) = in_rack();
    net.answer(&mut core, &sent, redirect(77));
    net.run(&mut core);
    let asked = net.next();
    let RequestKind::Fetch(request) = &asked.request else { panic!("{asked:?}") };
    assert_eq!((asked.port, &*request.rack_id), (9001, ""), "the leader answers until there is new metadata");
}

#[test]
fn a_follower_that_refuses_connections_is_not_used() {
    let (mut net, mut core, sent) = in_rack();
    net.dead = vec![9002];
    net.answer(&mut core, &sent, redirect(2));
    net.run(&mut core);
    let asked = net.next();
    let RequestKind::Fetch(request) = &asked.request else { panic!("{asked:?}") };
    assert_eq!((asked.port, &*request.rack_id), (9001, ""), "the next fetch goes to the leader without a pause");
    // The leader recommends the unreachable broker 2 again, so the consumer backs off before its next fetch.
    net.answer(&mut core, &asked, redirect(2));
    net.run(&mut core);
    assert!(net.sent.is_empty(), "{:?}", net.sent);
    net.pass(&mut core, MILLI * 200);
    let asked = net.next();
    assert_eq!((asked.port, fetch_offsets(&asked)), (9001, vec![(0, 10)]));
    net.answer(&mut core, &asked, fetched(1, 0, ErrorCode::None, batch(10, &["a"])));
    assert_eq!(values(poll(&mut core, &mut net).expect("records")), [(10, "a".to_owned())]);
}

#[test]
fn the_consumer_regularly_asks_the_leader_for_the_best_replica() {
    let (mut net, mut core, sent) = in_rack();
    net.answer(&mut core, &sent, redirect(2));
    net.run(&mut core);
    let asked = net.next();
    assert_eq!(asked.port, 9002);
    net.answer(&mut core, &asked, fetched(1, 0, ErrorCode::None, Vec::new()));
    net.run(&mut core);
    let asked = net.next();
    net.pass(&mut core, Duration::from_secs(10));
    net.answer(&mut core, &asked, fetched(1, 0, ErrorCode::None, Vec::new()));
    net.run(&mut core);
    assert_eq!(net.next().port, 9001);
}
