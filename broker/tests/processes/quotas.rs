//! Quotas on a broker process: waits over real sockets, and the ways in which a muted connection ends.

use std::io::Write;
use std::path::Path;

use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::{AlterClientQuotasRequest, FetchRequest, MetadataRequest, ProduceRequest};
use kafka_protocol::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};

use crate::common::users::initial_users;
use crate::common::{Broker, Client, api_versions, fetch_request, frame, produce_request, text, until};

/// Sets or removes a quota of the default entity of a type.
fn set_quota(broker: &Broker, entity_type: &str, key: &str, value: Option<f64>) {
    let entity = EntityData::default().with_entity_type(text(entity_type)).with_entity_name(None);
    let change = OpData::default().with_key(text(key)).with_value(value.unwrap_or(0.0)).with_remove(value.is_none());
    let entry = EntryData::default().with_entity(vec![entity]).with_ops(vec![change]);
    let response = broker.connect().call(&AlterClientQuotasRequest::default().with_entries(vec![entry]), 1);
    assert_eq!(response.entries[0].error_code, 0, "{response:?}");
}

/// Returns a connection that is muted for many minutes.
fn muted(broker: &Broker) -> Client {
    let mut client = broker.connect();
    let response = client.call(&produce_request("t", 0, &[&"x".repeat(100_000)], 1), 9);
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    assert!(response.throttle_time_ms > 900_000, "{response:?}");
    client
}

/// Starts a broker with the topic `t`, on which each client id may produce 100 bytes per second.
fn slow_broker(directory: &Path, settings: &[&str]) -> Broker {
    let broker = Broker::start(directory, settings);
    assert_eq!(broker.connect().create_topic("t", 1, &[]), 0);
    broker.connect().await_leaders("t");
    set_quota(&broker, "client-id", "producer_byte_rate", Some(100.0));
    broker
}

#[test]
fn a_muted_connection_is_not_idle_and_does_not_delay_a_shutdown() {
    let directory = tempfile::tempdir().expect("a directory");
    let broker = slow_broker(directory.path(), &["connections.max.idle.ms=1000"]);
    let mut patient = muted(&broker);
    patient.send(&produce_request("t", 0, &["patient"], 1), 9);
    assert!(broker.connect().is_closed(), "a younger connection that is not muted reaches the idle limit");
    assert_eq!(broker.connect().fetch("t", 0, 1, 0).1, 1, "a muted connection is not read");
    assert_eq!(broker.metric(r#"millrace_quota_throttled_total{quota="producer_byte_rate"}"#), 1.0);
    set_quota(&broker, "client-id", "producer_byte_rate", None);
    assert_eq!(patient.receive::<ProduceRequest>(9).1.throttle_time_ms, 0);
    set_quota(&broker, "client-id", "producer_byte_rate", Some(100.0));
    let mut last = muted(&broker);
    assert!(broker.stop().success());
    assert!(last.is_closed());
}

#[test]
fn a_muted_connection_ends_with_its_client_unless_records_are_unread() {
    let directory = tempfile::tempdir().expect("a directory");
    let broker = slow_broker(directory.path(), &[]);
    let mut hasty = muted(&broker);
    let gone = muted(&broker);
    hasty.send(&produce_request("t", 0, &["without acknowledgement"], 0), 9);
    drop((hasty, gone));
    until("one connection has ended", || (broker.metric("millrace_connections") == 1.0).then_some(()));
    set_quota(&broker, "client-id", "producer_byte_rate", None);
    until("the unread record is appended", || (broker.connect().fetch("t", 0, 2, 0).1 == 3).then_some(()));
}

#[test]
fn thread_time_and_new_connections_are_limited() {
    let directory = tempfile::tempdir().expect("a directory");
    let broker = Broker::start(directory.path(), &[]);
    set_quota(&broker, "user", "request_percentage", Some(0.001));
    let mut client = broker.connect();
    until("the client has to wait", || {
        (client.call(&MetadataRequest::default(), 9).throttle_time_ms > 0).then_some(())
    });
    set_quota(&broker, "ip", "connection_creation_rate", Some(1.0));
    let served = (0..100).take_while(|_| broker.connect().try_call(&api_versions(), 3).is_some()).count();
    assert!((10..100).contains(&served), "{served} connections were served");
    assert_eq!(broker.metric(r#"millrace_quota_throttled_total{quota="connection_creation_rate"}"#), 1.0);
}

/// Returns a connection of the user `alice`, or `None` if the broker is not ready for logins yet.
fn logged_in(broker: &Broker) -> Option<Client> {
    let mut client = broker.connect();
    client.try_call(&SaslHandshakeRequest::default().with_mechanism(text("PLAIN")), 1)?;
    let login = SaslAuthenticateRequest::default().with_auth_bytes("\0alice\0password".into());
    (client.try_call(&login, 2)?.error_code == 0).then_some(client)
}

#[test]
fn the_requests_of_a_user_at_its_bound_wait_and_keep_their_order() {
    let folder = tempfile::tempdir().expect("a directory");
    let users = initial_users(folder.path(), &[("alice", "password")]);
    let settings =
        ["listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT", "principal.max.in.flight.bytes=200", &users];
    let broker = Broker::start(&folder.path().join("data"), &settings);
    let mut clients = [(); 3].map(|()| until("alice is logged in", || logged_in(&broker)));
    assert_eq!(clients[0].create_topic("t", 3, &[]), 0);
    clients[0].await_leaders("t");
    for (partition, client) in (0..).zip(&mut clients) {
        let request = |id: i32| frame(&produce_request("t", partition, &[&"x".repeat(id as usize * 10)], -1), 9, id);
        client.stream.write_all(&(0..20).flat_map(request).collect::<Vec<u8>>()).expect("sent");
    }
    for (client, id) in (0..3).flat_map(|client| (0..20).map(move |id| (client, id))) {
        let (correlation, response) = clients[client].receive::<ProduceRequest>(9);
        assert_eq!((correlation, response.responses[0].partition_responses[0].base_offset), (id, id.into()));
    }
    assert!(broker.metric("millrace_principal_in_flight_waits_total") > 0.0);
}

#[test]
fn the_records_of_a_user_do_not_pile_up_behind_a_waiting_fetch() {
    let folder = tempfile::tempdir().expect("a directory");
    let users = initial_users(folder.path(), &[("alice", "password")]);
    let settings = ["listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT", &users];
    let broker = Broker::start(&folder.path().join("data"), &settings);
    let [mut client, mut other] = [(); 2].map(|()| until("alice is logged in", || logged_in(&broker)));
    assert_eq!(client.create_topic("t", 2, &[]), 0);
    client.await_leaders("t");
    let before = broker.metric("millrace_network_received_bytes_total");
    let produce = |id| frame(&produce_request("t", 0, &["x"], -1), 9, id);
    let read = [frame(&fetch_request("t", 1, 0, 600_000), 12, 0), produce(1)].concat();
    client.stream.write_all(&[read.clone(), produce(2).to_vec()].concat()).expect("sent");
    let received = || broker.metric("millrace_network_received_bytes_total") as usize - before as usize;
    until("the first Produce is read", || (received() >= read.len()).then_some(()));
    assert_eq!(received(), read.len());
    other.call(&produce_request("t", 1, &["ends the fetch"], -1), 9);
    let answered = [client.receive::<FetchRequest>(12).0, client.receive::<ProduceRequest>(9).0];
    assert_eq!((answered, client.receive::<ProduceRequest>(9).0), ([0, 1], 2));
}
