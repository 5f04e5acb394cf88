//! Tests of the memory budget. `testing/checks/memory.py` has 5,000 connections of all kinds at once.

use std::io::Write;
use std::time::Duration;

use kafka_protocol::messages::MetadataRequest;
use tempfile::{TempDir, tempdir};

use crate::common::shell::Shell;
use crate::common::{Broker, Client, frame, produce_request, until};

const MIB: f64 = (1 << 20) as f64;

/// A broker with 8 MiB for requests, 2 MiB for responses and 8 MiB for keys, and a client of its topic `t`.
fn small_broker() -> (TempDir, Broker, Client) {
    let directory = tempdir().expect("a directory");
    let broker = Broker::start(directory.path(), &["memory.budget.bytes=64MiB", "max.replicas=1000"]);
    let mut client = broker.connect();
    assert_eq!(client.create_topic("t", 1, &[]), 0);
    client.await_leaders("t");
    (directory, broker, client)
}

#[test]
fn slow_producers_wait_within_the_share_and_others_pass_them() {
    let (_directory, broker, mut ordinary) = small_broker();
    for (size, begun) in [(1_000_000, 30_000), (60_000, 50_000)] {
        let request = frame(&produce_request("t", 0, &[&"s".repeat(size)], 1), 9, 1);
        let mut slow: Vec<Client> = (0..if size > 60_000 { 40 } else { 300 }).map(|_| broker.connect()).collect();
        for step in [0..begun / 2, begun / 2..begun] {
            slow.iter_mut().for_each(|client| client.stream.write_all(&request[step.clone()]).expect("sent"));
        }
        // Large requests grow their buffers only with their bytes, so they need more of these to fill the share.
        if size > 60_000 {
            slow.iter_mut()
                .for_each(|client| client.stream.write_all(&request[begun..2 * begun + 10_000]).expect("sent"));
        }
        until("some wait", || (broker.metric("millrace_memory_waiting_connections") > 0.0).then_some(()));
        assert!(broker.metric("millrace_requests_arriving_bytes") <= 8.0 * MIB);
        for size in [10, 10_000, 900_000] {
            ordinary.produce("t", 0, &[&"o".repeat(size)]).expect("it passes");
        }
        drop(slow);
        until("the memory is free", || (broker.metric("millrace_requests_arriving_bytes") < 4.0 * MIB).then_some(()));
    }
}

#[test]
fn more_requests_than_the_share_all_complete() {
    let (_directory, broker, mut reader) = small_broker();
    let values = ["x".repeat(10), "x".repeat(20_000), "x".repeat(700_000)];
    std::thread::scope(|scope| {
        for _ in 0..30 {
            scope.spawn(|| {
                let mut client = broker.connect();
                values.iter().for_each(|value| _ = client.send(&produce_request("t", 0, &[value], 1), 9));
                assert!(values.iter().all(|_| client.receive_frame().is_some()));
            });
        }
    });
    assert_eq!(reader.produce("t", 0, &["last"]), Ok(90));
}

#[test]
fn clients_that_take_no_responses_are_closed() {
    let (_directory, broker, mut ordinary) = small_broker();
    assert_eq!(ordinary.create_topic("wide", 500, &[]), 0);
    let requests = frame(&MetadataRequest::default().with_topics(None), 9, 1).repeat(2_000);
    let mut deaf: Vec<Client> = (0..5).map(|_| broker.connect()).collect();
    for client in &mut deaf {
        client.stream.set_write_timeout(Some(Duration::from_millis(100))).expect("set");
        let _unread = client.stream.write_all(&requests);
    }
    until("one is closed", || (broker.metric("millrace_memory_closed_connections_total") > 0.0).then_some(()));
    assert_eq!(ordinary.produce("t", 0, &["a"]), Ok(0));
}

#[test]
fn stores_share_the_memory_for_keys() {
    let (_directory, broker, _) = small_broker();
    let shell = Shell(broker.address.to_string());
    let value = "v".repeat(900_000);
    let put = |store: &str, key: usize| broker.http("PUT", &format!("/api/v1/topics/{store}/keys/{key}"), &value);
    ["a", "b"].iter().for_each(|store| _ = shell.run(&format!("kv create {store}"), 0));
    let outcomes: Vec<_> = (0..8).map(|key| put(["a", "b"][key % 2], key)).collect();
    assert!(outcomes[..6].iter().all(|(status, _)| *status == 200), "{outcomes:?}");
    assert!(outcomes[7].1.contains("memory.budget.bytes"), "{outcomes:?}");
    shell.run("kv delete a 0", 0);
    assert_eq!(put("b", 7).0, 200);
}

#[test]
fn large_bodies_over_http_count_as_requests() {
    let (_directory, broker, _) = small_broker();
    let begin = |_| {
        let mut stream = std::net::TcpStream::connect(broker.admin).expect("it listens");
        let head = "POST /api/v1/topics/t/records HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json";
        // A body reserves nothing before 16 KiB of it have arrived.
        write!(stream, "{head}\r\nContent-Length: 1000000\r\n\r\n{}", " ".repeat(20_000)).expect("sent");
        stream
    };
    let slow: Vec<_> = (0..5).map(begin).collect();
    until("four wait", || (broker.metric("millrace_memory_waiting_connections") == 4.0).then_some(()));
    drop(slow);
    until("the memory is free", || (broker.metric("millrace_requests_arriving_bytes") < MIB).then_some(()));
}

#[test]
fn clients_that_leave_while_they_wait_are_forgotten() {
    let (_directory, broker, _) = small_broker();
    let begin = |_| {
        let mut client = broker.connect();
        client.stream.write_all(&[&5_000_000_i32.to_be_bytes()[..], &[0; 40_000]].concat()).expect("sent");
        client
    };
    let waiting = || broker.metric("millrace_memory_waiting_connections");
    let mut clients: Vec<Client> = (0..100).map(begin).collect();
    until("some wait", || (waiting() > 0.0).then_some(()));
    clients.extend((0..50).map(begin));
    until("all of these wait", || (waiting() > 50.0).then_some(()));
    clients.truncate(100);
    until("they are gone", || (broker.metric("millrace_connections") <= 100.0).then_some(()));
    assert_eq!(broker.metric("millrace_memory_closed_connections_total"), 0.0, "no holder had to make room for that");
}
