//! One team's HTTP clients keep nobody out, and keep no permission by waiting.

use std::io::{Read, Write};
use std::net::TcpStream;

use serde_json::{Value, json};

use super::rig::{Teams, Trial};
use crate::common::{DEADLINE, until};

pub(super) const HTTP_CONNECTIONS: Trial = Trial {
    settings: &[],
    flood: |teams, size| {
        let mut oldest = served(begin(teams, "blue", "GET session", "\r\n"));
        let mut open = Vec::new();
        for _ in 0..10 {
            // Each round displaces the one before it. Blue's connection must not become idle meanwhile.
            open = (0..size).map(|_| served(begin(teams, "red", "GET session", "\r\n"))).collect();
            let login = Teams::authorization("blue");
            write!(oldest, "GET /api/v1/session HTTP/1.1\r\nHost: localhost\r\n{login}\r\n").expect("sent");
        }
        assert!(teams.metric("millrace_http_connections_evicted_total") >= (9 * size) as f64);
        write!(oldest, "GET /health/live HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n").expect("sent");
        assert_eq!(rest(oldest).matches("HTTP/1.1 200").count(), 11, "red displaces only its own connections");
        Box::new(open)
    },
    work: |teams, user| drop(teams.must(user, "GET", "session", "")),
};

pub(super) const SEARCHES: Trial = Trial {
    settings: &[],
    flood: |teams, _| {
        // JSON has six bytes for each of these, so the answer exceeds the buffers of a socket.
        let store = store(teams, "red");
        teams.must("red", "PUT", &format!("{store}/keys/large"), &"\u{1}".repeat(1_000_000));
        let ask = || teams.send("red", "GET", &format!("{store}/records"), "");
        let mut unread = vec![served(ask())];
        until("red is refused", || {
            let mut refusals = 0;
            for mut stream in [(); 10].map(|()| ask()) {
                if status(&mut stream) == 429 {
                    assert!(rest(stream).contains("`searches` has no room for User:red"));
                    refusals += 1;
                } else {
                    unread.push(stream);
                }
            }
            (refusals == 10).then_some(())
        });
        Box::new(unread)
    },
    work: |teams, user| {
        let store = store(teams, user);
        teams.must(user, "PUT", &format!("{store}/keys/a"), "one");
        let mut tail = served(teams.send(user, "GET", &format!("{store}/tail?from=0"), ""));
        assert_eq!(teams.must(user, "GET", &format!("{store}/records"), "")["records"][0]["value"], "one");
        let mut events = String::new();
        let mut buffer = [0; 4_096];
        until("the tail has the record", || {
            let count = tail.read(&mut buffer).expect("events");
            events.push_str(&String::from_utf8_lossy(&buffer[..count]));
            events.contains("event: record").then_some(())
        });
    },
};

pub(super) const TAILS: Trial = Trial {
    settings: &[],
    flood: |teams, size| {
        let path = format!("{}/watch", store(teams, "red"));
        let watches = (0..10 * size).map(|_| teams.send("red", "GET", &path, ""));
        let open: Vec<_> = watches.filter_map(|mut watch| (status(&mut watch) == 200).then_some(watch)).collect();
        assert!((size * 3 / 4..size).contains(&open.len()), "{} of {size}", open.len());
        assert!(teams.http("red", "GET", &path, "").1.contains("`tails` has no room for User:red"));
        Box::new(open)
    },
    work: |teams, user| drop(served(teams.send(user, "GET", &format!("{}/watch", store(teams, user)), ""))),
};

pub(super) const LOCK_WAITS: Trial = Trial {
    settings: &[],
    flood: |teams, size| {
        let path = format!("{}/locks/leader?ttl=1h", store(teams, "red"));
        teams.must("red", "PUT", &path, "first");
        let open: Vec<_> = (0..2 * size).map(|_| teams.send("red", "PUT", &format!("{path}&wait=60s"), "me")).collect();
        until("red has all but the reserve", || (readers(teams, "acquires") == size - 3).then_some(()));
        for _ in 0..8 * size {
            let (_, refusal) = teams.http("red", "PUT", &format!("{path}&wait=1ms"), "me");
            assert!(refusal.contains("`lock_waits` has no room for User:red"), "{refusal}");
        }
        Box::new(open)
    },
    work: |teams, user| drop(teams.must(user, "PUT", &format!("{}/locks/a?ttl=1h&wait=5s", store(teams, user)), "me")),
};

/// Creates a store, and returns its path.
fn store(teams: &Teams, user: &str) -> String {
    let name = teams.fresh(user);
    teams.topic(user, &name, 1, &[("cleanup.policy", "compact"), ("conditional.append.enable", "true")]);
    until("the store is loaded", || {
        (teams.http(user, "GET", &format!("topics/{name}/keys/a"), "").0 == 404).then_some(())
    });
    format!("topics/{name}")
}

/// Sends `METHOD PATH` on a connection that stays open. `more` follows the usual headers.
fn begin(teams: &Teams, user: &str, line: &str, more: &str) -> TcpStream {
    let mut stream = TcpStream::connect(teams.broker.admin).expect("the interface listens");
    stream.set_read_timeout(Some(DEADLINE)).expect("set");
    let line = line.replace(' ', " /api/v1/");
    let login = Teams::authorization(user);
    stream.write_all(format!("{line} HTTP/1.1\r\nHost: localhost\r\n{login}{more}").as_bytes()).expect("sent");
    stream
}

fn status(stream: &mut TcpStream) -> u16 {
    let mut start = [0; 12];
    stream.read_exact(&mut start).expect("a response");
    String::from_utf8_lossy(&start[9..]).parse().expect("a status")
}

#[track_caller]
fn served(mut stream: TcpStream) -> TcpStream {
    assert_eq!(status(&mut stream), 200);
    stream
}

fn rest(stream: TcpStream) -> String {
    std::io::read_to_string(stream).expect("the rest")
}

fn readers(teams: &Teams, kind: &str) -> usize {
    teams.metric(&format!("millrace_http_record_readers{{kind=\"{kind}\"}}")) as usize
}

fn set_quota(teams: &Teams, entity: &Value, key: &str, rate: f64) {
    teams.must("admin", "PATCH", "quotas", &json!({"entity": entity, "quotas": {key: rate}}).to_string());
}

#[test]
fn a_quota_holds_no_memory_and_spares_the_probes() {
    let teams = Teams::start(&[]);
    let red = store(&teams, "red");
    let blue = store(&teams, "blue");
    teams.must("red", "PUT", &format!("{red}/keys/a"), &"x".repeat(50_000));
    set_quota(&teams, &json!({"user": "red"}), "consumer_byte_rate", 100.0);
    teams.must("red", "GET", &format!("{red}/records"), "");
    let _delayed = [(); 8].map(|()| teams.send("red", "GET", &format!("{red}/records"), ""));
    until("more searches wait than the pool has memory for", || (readers(&teams, "searches") == 8).then_some(()));
    teams.must("blue", "GET", &format!("{blue}/records"), "");

    set_quota(&teams, &json!({"user": "blue"}), "request_percentage", 0.001);
    until("blue is delayed", || {
        teams.must("blue", "GET", "session", "");
        (teams.metric("millrace_quota_throttled_total{quota=\"request_percentage\"}") > 0.0).then_some(())
    });
    set_quota(&teams, &json!({"ip": "127.0.0.1"}), "connection_creation_rate", 1.0);
    let mut burst = [(); 30].map(|()| teams.send("red", "GET", "session", ""));
    teams.must("", "GET", "/health/live", "");
    assert!(burst.iter_mut().any(|stream| status(stream) == 429));
}

#[test]
fn stalled_logins_block_no_upload_and_a_wait_keeps_no_right() {
    let teams = Teams::start(&[]);
    let red = store(&teams, "red");
    let blue = store(&teams, "blue");
    let chunked = "Transfer-Encoding: chunked\r\n\r\n1\r\n{\r\n";
    let stalled = [(); 48].map(|()| begin(&teams, "", "POST session", chunked));
    let mut late = begin(&teams, "blue", &format!("PUT {blue}/keys/late"), chunked);
    teams.must("blue", "PUT", &format!("{blue}/keys/a"), &"x".repeat(20_000));
    served(begin(&teams, "blue", &format!("PUT {blue}/keys/b"), &format!("{chunked}0\r\n\r\n")));
    stalled[0].set_nonblocking(true).expect("set");
    assert!(stalled[0].peek(&mut [0]).is_err(), "the uploads have not waited for the logins' end");

    teams.must("admin", "DELETE", "users/blue", "");
    late.write_all(b"0\r\n\r\n").expect("sent");
    assert_eq!(status(&mut late), 401);

    teams.must("red", "PUT", &format!("{red}/locks/a?ttl=1h"), "first");
    let mut waiting = teams.send("red", "PUT", &format!("{red}/locks/a?ttl=1h&wait=60s"), "second");
    until("red waits", || (readers(&teams, "acquires") == 1).then_some(()));
    let acl = "acls?principal=User:red&operation=ALL&resource_type=TOPIC&resource_name=red.&pattern_type=PREFIXED";
    teams.must("admin", "DELETE", acl, "");
    assert_eq!(status(&mut waiting), 403);
}
