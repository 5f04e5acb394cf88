//! Tests of connections, routing and coordinators, in virtual time.

use std::collections::BTreeMap;

use kafka_protocol::messages::{
    ApiKey, HeartbeatRequest, HeartbeatResponse, ListGroupsRequest, ListGroupsResponse, ProduceRequest, ProduceResponse,
};

use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::RequestKind;
use millrace_types::{ErrorCode, Instant, Now};

use super::*;
use crate::config::ClientConfig;
use crate::core::testing::Net;
use crate::core::{Machine, Random};
use crate::error::ClientError;
use crate::wire::text;

/// A minimal client state machine that only wraps a `Cluster`.
struct Bare(Cluster, BTreeMap<RequestId, Result<ResponseKind>>);

impl Machine for Bare {
    type Event = ();
    fn cluster(&mut self) -> &mut Cluster {
        &mut self.0
    }
    fn advance(&mut self, now: Now) {
        self.0.advance(now.instant);
        while let Some(response) = self.0.poll_answer() {
            self.1.insert(response.id, response.result);
        }
    }
    fn deadline(&self, now: Now) -> Instant {
        self.0.deadline(now.instant)
    }
    fn poll_event(&mut self) -> Option<()> {
        None
    }
}

fn bare(bootstrap: &str) -> Bare {
    Bare(Cluster::new(ClientConfig::new(bootstrap), Random::new(1), 5, true), BTreeMap::new())
}

fn list() -> RequestKind {
    RequestKind::ListGroups(ListGroupsRequest::default())
}

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn an_address_that_refuses_connections_is_skipped() {
    let mut net = Net::new(&[]);
    net.dead = vec![7001];
    let mut machine = bare("x:7001,y:7002");
    let id = machine.0.send(net.now.instant, Target::Any, list(), SECOND * 5);
    net.pass(&mut machine, SECOND);
    let sent = net.next();
    assert_eq!(sent.port, 7002);
    net.answer(&mut machine, &sent, ResponseKind::ListGroups(ListGroupsResponse::default()));
    net.run(&mut machine);
    assert!(matches!(machine.1.get(&id), Some(Ok(ResponseKind::ListGroups(_)))));
}

#[test]
fn a_degraded_broker_is_asked_only_if_no_other_answers() {
    for (dead, stopped, is_other) in [(vec![], vec![], true), (vec![9002], vec![], false), (vec![], vec![9002], false)]
    {
        let mut net = Net::new(&[]);
        let mut machine = bare("x:7001");
        net.dead = dead;
        net.stopped = stopped;
        net.manual = true;
        net.run(&mut machine);
        let sent = net.next();
        let metadata = net.metadata().with_unknown_tagged_field(10_006, vec![0, 0, 0, 1].into());
        net.answer(&mut machine, &sent, ResponseKind::Metadata(metadata));
        net.manual = false;
        machine.0.send(net.now.instant, Target::Any, list(), SECOND * 5);
        net.pass(&mut machine, SECOND);
        assert_eq!(net.next_of(ApiKey::ListGroups).expect("it is sent").port == 9002, is_other);
    }
}

#[test]
fn a_request_for_any_broker_does_not_queue_between_slow_writes() {
    for (flush, admits_another, shares) in [(SECOND / 10, true, true), (SECOND, true, false), (SECOND, false, true)] {
        let mut net = Net::new(&[]);
        net.brokers = vec![1];
        let mut machine = bare("x:7001");
        net.manual = true;
        net.run(&mut machine);
        let bootstrap = net.next();
        net.answer(&mut machine, &bootstrap, ResponseKind::Metadata(net.metadata()));
        net.manual = false;
        machine.0.send(net.now.instant, Target::Broker(1), list(), SECOND * 5);
        net.run(&mut machine);
        let data = net.next();
        net.answer(&mut machine, &data, ResponseKind::ListGroups(ListGroupsResponse::default()));
        net.dead = if admits_another { vec![7001] } else { vec![7001, 9001] };
        net.cut(&mut machine, bootstrap.connection);
        net.pass(&mut machine, SECOND);

        for _ in 0..2 {
            let produce = RequestKind::Produce(ProduceRequest::default().with_acks(-1));
            machine.0.send(net.now.instant, Target::Broker(1), produce, SECOND * 30);
        }
        net.pass(&mut machine, flush);
        let first = net.next();
        net.answer(&mut machine, &first, ResponseKind::Produce(ProduceResponse::default()));
        machine.0.send(net.now.instant, Target::Any, list(), SECOND * 5);
        net.run(&mut machine);
        let sent = net.next_of(ApiKey::ListGroups).expect("it is sent at once");
        assert_eq!(sent.connection == data.connection, shares, "{flush:?} {admits_another}");
    }
}

#[test]
fn a_degraded_broker_is_tried_again_after_a_minute() {
    let net = Net::new(&[]);
    let mut machine = bare("x:7001");
    let metadata = &mut machine.0.metadata;
    let now = net.now.instant;
    metadata.apply(now, net.metadata().with_unknown_tagged_field(10_006, vec![0, 0, 0, 1].into()), SECOND, SECOND);
    for (seconds, avoided) in [(59, Some(1)), (60, None)] {
        metadata.apply(now.after(SECOND * seconds), net.metadata(), SECOND, SECOND);
        assert_eq!(metadata.avoided, avoided);
    }
}

#[test]
fn late_metadata_count_if_no_other_broker_has_answered() {
    let mut net = Net::new(&[]);
    let mut machine = bare("x:7001,y:7002");
    net.manual = true;
    net.pass(&mut machine, 2 * SECOND);
    for _ in 0..2 {
        let sent = net.next();
        net.answer(&mut machine, &sent, ResponseKind::Metadata(net.metadata()));
        net.run(&mut machine);
        assert_eq!(machine.0.metadata.version, 1);
    }
}

#[test]
fn a_connection_closed_during_negotiation_is_a_retriable_error() {
    let mut net = Net::new(&[]);
    let mut machine = bare("x:7001");
    net.run(&mut machine);
    let id = machine.0.send(net.now.instant, Target::Broker(2), list(), SECOND);
    machine.advance(net.now);
    let Some(NetOutput::Open { connection, .. }) = machine.poll_output() else { panic!("not connected") };
    machine.opened(net.now, connection);
    machine.closed(net.now, connection, &ClientError::protocol("connection", "closed by the broker"));
    machine.advance(net.now);
    let error = machine.1.remove(&id).expect("answered").expect_err("closed");
    assert!(error.is_retriable(), "{error}");
}

#[test]
fn an_address_that_accepts_connections_but_never_responds_is_skipped() {
    let mut net = Net::new(&[]);
    net.stopped = vec![7001, 7002];
    for seed in 1..6 {
        let config = ClientConfig::new("x:7001,y:7002,z:7003");
        let mut machine = Bare(Cluster::new(config, Random::new(seed), 5, true), BTreeMap::new());
        net.pass(&mut machine, Duration::from_millis(1_050));
        assert!(
            !machine.0.metadata.nodes.is_empty(),
            "seed {seed}: a broker has responded after two silence time-outs at the latest"
        );
    }
}

#[test]
fn another_broker_is_tried_if_the_first_one_hangs_before_its_metadata_response() {
    let mut net = Net::new(&[]);
    net.manual = true;
    let mut machine = bare("x:7001,y:7002");
    net.run(&mut machine);
    let asked = net.next();
    assert!(matches!(asked.request, RequestKind::Metadata(_)));
    net.stopped = vec![asked.port];
    net.pass(&mut machine, Duration::from_millis(510));
    let again = net.next();
    assert!(matches!(again.request, RequestKind::Metadata(_)) && again.port != asked.port, "{again:?}");
}

#[test]
fn without_any_broker_the_error_arrives_in_time() {
    let mut net = Net::new(&[]);
    net.dead = vec![7001];
    let mut machine = bare("x:7001");
    let id = machine.0.send(net.now.instant, Target::Any, list(), SECOND);
    net.pass(&mut machine, SECOND / 2);
    assert!(machine.1.is_empty());
    net.pass(&mut machine, SECOND);
    let error = machine.1.remove(&id).expect("answered").expect_err("no broker");
    assert!(matches!(&error, ClientError::NoBroker { addresses, .. } if &**addresses == "x:7001"), "{error}");
}

#[test]
fn a_leader_that_is_missing_for_long_is_requested_less_often() {
    let mut net = Net::new(&[("t", &[(-1, 3)])]);
    let mut machine = bare("x:7001");
    machine.0.metadata.want(net.now.instant, &Arc::from("t"));
    net.pass(&mut machine, SECOND * 2);
    let during_an_election = machine.0.metadata.version;
    assert!(during_an_election >= 25, "{during_an_election}");
    net.pass(&mut machine, SECOND * 60);
    let later = machine.0.metadata.version - during_an_election;
    assert!((50..100).contains(&later), "finally once a second, not ten times: {later}");
    let before = machine.0.metadata.version;
    machine.0.metadata.invalidate();
    net.pass(&mut machine, SECOND);
    let at_once = machine.0.metadata.version - before;
    assert!(at_once >= 10, "a change in another partition is requested quickly: {at_once}");
    net.topics = vec![("t", vec![(2, 4)])];
    net.pass(&mut machine, SECOND * 2);
    assert_eq!(machine.0.metadata.leader("t", 0), Some((2, 4)));
    assert_eq!(machine.0.metadata.doublings(), 0);
}

#[test]
fn a_missing_topic_is_requested_less_often() {
    let mut net = Net::new(&[]);
    net.manual = true;
    let mut machine = bare("x:7001");
    machine.0.metadata.want(net.now.instant, &Arc::from("t"));
    let missing = kafka_protocol::messages::metadata_response::MetadataResponseTopic::default()
        .with_name(Some(kafka_protocol::messages::TopicName(text("t"))))
        .with_error_code(ErrorCode::UnknownTopicOrPartition.code());
    let mut asked = 0;
    for _ in 0..3_000 {
        net.pass(&mut machine, SECOND / 50);
        while let Some(sent) = net.next_of(ApiKey::Metadata) {
            asked += 1;
            let answer = net.metadata().with_topics(vec![missing.clone()]);
            net.answer(&mut machine, &sent, ResponseKind::Metadata(answer));
        }
    }
    assert!((50..150).contains(&asked), "{asked} times in a minute");
}

#[test]
fn a_broker_is_reached_at_its_advertised_address() {
    let mut net = Net::new(&[]);
    let mut machine = bare("x:7001");
    net.run(&mut machine);
    machine.0.send(net.now.instant, Target::Broker(2), list(), SECOND);
    net.run(&mut machine);
    assert_eq!(net.next().port, 9002);
}

#[test]
fn requests_to_any_broker_are_spread_over_all_brokers() {
    let mut net = Net::new(&[]);
    let mut machine = bare("x:7001");
    net.run(&mut machine);
    let mut asked = std::collections::BTreeSet::new();
    for step in 0..18 {
        let target = if step < 2 { Target::Broker(step + 1) } else { Target::Any };
        machine.0.send(net.now.instant, target, list(), SECOND);
        net.run(&mut machine);
        let sent = net.next();
        net.answer(&mut machine, &sent, ResponseKind::ListGroups(ListGroupsResponse::default()));
        net.run(&mut machine);
        asked.extend((step >= 2).then_some(sent.port));
    }
    assert!(asked.contains(&9001) && asked.contains(&9002), "{asked:?}");
}

#[test]
fn a_request_without_a_response_closes_the_connection() {
    let mut net = Net::new(&[]);
    let mut machine = bare("x:7001");
    net.run(&mut machine);
    let late = machine.0.send(net.now.instant, Target::Broker(1), list(), SECOND);
    let behind = machine.0.send(net.now.instant, Target::Broker(1), list(), SECOND * 30);
    net.pass(&mut machine, SECOND * 2);
    for id in [late, behind] {
        assert!(matches!(machine.1.get(&id), Some(Err(ClientError::Disconnected { .. }))), "{:?}", machine.1.get(&id));
    }
}

#[test]
fn a_group_has_its_own_connection_and_moves_with_its_coordinator() {
    let mut net = Net::new(&[]);
    let mut machine = bare("x:7001");
    let heartbeat = || RequestKind::Heartbeat(HeartbeatRequest::default());
    machine.0.send(net.now.instant, Target::Broker(1), list(), SECOND * 9);
    machine.0.send(net.now.instant, Target::Coordinator(Arc::from("g")), heartbeat(), SECOND * 9);
    net.pass(&mut machine, SECOND);
    let data = net.next();
    let group = net.next();
    assert_eq!((data.port, group.port), (9001, 9001));
    assert_ne!(data.connection, group.connection, "a long poll must not delay heartbeats");
    assert_eq!(machine.0.coordinator("g"), Some(1));
    net.cut(&mut machine, group.connection);
    net.run(&mut machine);
    assert_eq!(machine.0.coordinator("g"), None, "the coordinator must be looked up again");
    let again = machine.0.send(net.now.instant, Target::Coordinator(Arc::from("g")), heartbeat(), SECOND * 9);
    net.pass(&mut machine, SECOND);
    let sent = net.next();
    let sent = if matches!(sent.request, RequestKind::Heartbeat(_)) { sent } else { net.next() };
    net.answer(&mut machine, &sent, ResponseKind::Heartbeat(HeartbeatResponse::default()));
    net.run(&mut machine);
    assert!(matches!(machine.1.get(&again), Some(Ok(_))));
}

#[test]
fn waiting_requests_are_bounded() {
    let mut net = Net::new(&[]);
    net.dead = vec![7001];
    let mut machine = bare("x:7001");
    let ids: Vec<RequestId> =
        (0..=QUEUE_MAX).map(|_| machine.0.send(net.now.instant, Target::Any, list(), SECOND)).collect();
    net.run(&mut machine);
    assert!(matches!(machine.1.get(&ids[QUEUE_MAX]), Some(Err(ClientError::State { .. }))));
    assert!(!machine.1.contains_key(&ids[0]));
}

#[test]
fn an_idle_connection_is_closed() {
    let mut net = Net::new(&[]);
    let mut machine = bare("x:7001");
    machine.0.config.metadata_max_age = Duration::from_secs(10_000);
    net.run(&mut machine);
    assert_eq!(machine.0.connections.len(), 1);
    net.pass(&mut machine, Duration::from_secs(541));
    assert!(machine.0.connections.keys().all(|id| id.0 > 3), "the first connection is gone");
}
