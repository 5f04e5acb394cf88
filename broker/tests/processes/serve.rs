//! Tests of a broker as its users see it: start, serve, stop, start again.

use crate::common::{Broker, Client, Starting, command, fetch_request, frame, produce_request, signal, until, wait};
use kafka_protocol::messages::{FetchRequest, ProduceRequest};
use rustix::process::Signal;
use std::io::{BufRead, BufReader, Read, Write};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};
use tempfile::tempdir;

/// Returns the error output of a broker that does not start.
pub(crate) fn refused(mut command: Command) -> String {
    let mut child = command.stderr(Stdio::piped()).spawn().expect("the binary runs");
    assert!(!wait(&mut child).success());
    let mut error = String::new();
    child.stderr.take().expect("piped").read_to_string(&mut error).expect("text");
    error
}

#[test]
fn a_client_on_loopback_can_be_told_localhost() {
    let directory = tempdir().expect("a directory");
    let broker = Broker::start(directory.path(), &["advertised.localhost=true"]);
    let metadata = broker.connect().call(&kafka_protocol::messages::MetadataRequest::default(), 12);
    assert_eq!(metadata.brokers[0].host.as_str(), "localhost");
}

#[test]
fn produces_and_fetches_over_the_wire() {
    let directory = tempdir().expect("a directory");
    let broker = Broker::start(directory.path(), &[]);
    let mut client = broker.connect();
    let versions = client.call(&crate::common::api_versions(), 3);
    assert_eq!(versions.error_code, 0);
    assert!(versions.api_keys.iter().any(|api| api.api_key == 0), "Produce is served");

    assert_eq!(client.create_topic("orders", 2, &[]), 0);
    assert_eq!(client.create_topic("orders", 2, &[]), 36, "TOPIC_ALREADY_EXISTS");
    client.await_leaders("orders");
    assert_eq!(client.produce("orders", 1, &["a", "b"]), Ok(0));
    assert_eq!(client.produce("orders", 1, &["c"]), Ok(2));
    let expected = [(0, "a".to_owned()), (1, "b".to_owned()), (2, "c".to_owned())];
    assert_eq!(client.fetch_all("orders", 1), expected);
    assert_eq!(client.fetch_all("orders", 0), []);
    assert_eq!(client.produce("orders", 7, &["x"]), Err(3), "UNKNOWN_TOPIC_OR_PARTITION");
}

#[test]
fn a_waiting_fetch_is_answered_after_a_produce_on_another_connection() {
    let directory = tempdir().expect("a directory");
    let broker = Broker::start(directory.path(), &[]);
    let mut producer = broker.connect();
    assert_eq!(producer.create_topic("t", 4, &[]), 0);
    producer.await_leaders("t");
    for partition in 0..4 {
        let mut consumer = broker.connect();
        let sent = consumer.send(&fetch_request("t", partition, 0, 60_000), 12);
        assert_eq!(producer.produce("t", partition, &["wake up"]), Ok(0));
        let (received, response) = consumer.receive::<FetchRequest>(12);
        assert_eq!(received, sent);
        assert_eq!(response.responses[0].partitions[0].high_watermark, 1);
    }
}

#[test]
fn records_without_acks_are_appended_after_their_producer_has_disconnected() {
    let directory = tempdir().expect("a directory");
    let broker = Broker::start(directory.path(), &[]);
    let mut client = broker.connect();
    // Make the broker compress the records with gzip. That is slow, so the producer disconnects before all are
    // appended.
    assert_eq!(client.create_topic("t", 1, &[("compression.type", "gzip")]), 0);
    client.await_leaders("t");
    let text = (0..100_000).map(|number| number.to_string()).collect::<String>();
    let mut producer = broker.connect();
    for _ in 0..20 {
        producer.send(&produce_request("t", 0, &[&text], 0), 9);
    }
    drop(producer);
    until("all of them are there", || {
        let (_, high_watermark) = client.fetch("t", 0, 0, 0);
        (high_watermark == 20).then_some(())
    });
}

#[test]
fn pipelined_requests_are_answered_in_their_order() {
    let directory = tempdir().expect("a directory");
    let broker = Broker::start(directory.path(), &["num.network.threads=2"]);
    let mut client = broker.connect();
    assert_eq!(client.create_topic("t", 3, &[]), 0);
    client.await_leaders("t");
    let mut sent = Vec::new();
    for round in 0..200 {
        sent.push(client.send(&produce_request("t", round % 3, &["v"], -1), 9));
    }
    for id in sent {
        let (received, response) = client.receive::<ProduceRequest>(9);
        assert_eq!(received, id);
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    }
    let counts: usize = (0..3).map(|partition| client.fetch_all("t", partition).len()).sum();
    assert_eq!(counts, 200);
}

#[test]
fn large_frames_in_small_pieces_and_small_frames_in_one_piece() {
    let directory = tempdir().expect("a directory");
    let broker = Broker::start(directory.path(), &[]);
    let mut client = broker.connect();
    assert_eq!(client.create_topic("t", 1, &[]), 0);
    client.await_leaders("t");
    let large = "x".repeat(900_000);
    let bytes = frame(&produce_request("t", 0, &[&large], -1), 9, 1);
    for piece in bytes.chunks(10_007) {
        client.stream.write_all(piece).expect("sent");
    }
    let many: Vec<u8> = (2..50).flat_map(|id| frame(&produce_request("t", 0, &["s"], -1), 9, id)).collect();
    client.stream.write_all(&many).expect("sent");
    for id in 1..50 {
        assert_eq!(client.receive::<ProduceRequest>(9).0, id);
    }
    let records = client.fetch_all("t", 0);
    assert_eq!(records.len(), 49);
    assert_eq!(records[0].1, large);
}

#[test]
fn a_client_that_reads_late_gets_every_response() {
    let directory = tempdir().expect("a directory");
    let broker = Broker::start(directory.path(), &[]);
    let mut client = broker.connect();
    assert_eq!(client.create_topic("t", 1, &[]), 0);
    client.await_leaders("t");
    let large = "x".repeat(900_000);
    assert_eq!(client.produce("t", 0, &[&large]), Ok(0));
    // Send 60 fetches without reading any response. The responses exceed the kernel's buffers plus the broker's limit
    // on unsent bytes, so the broker must pause until the client reads.
    let sent: Vec<i32> = (0..60).map(|_| client.send(&fetch_request("t", 0, 0, 0), 12)).collect();
    let is_paused = || broker.metric("millrace_network_sent_bytes_total") > f64::from(4 << 20);
    until("the broker has stopped accepting requests", || is_paused().then_some(()));
    for id in sent {
        let (received, response) = client.receive::<FetchRequest>(12);
        assert_eq!(received, id);
        let records = response.responses[0].partitions[0].records.as_ref().map_or(0, bytes::Bytes::len);
        assert!(records > 900_000, "{records} bytes");
    }
}

#[test]
fn a_clean_stop_writes_the_marker_and_keeps_all_records() {
    let directory = tempdir().expect("a directory");
    let broker = Broker::start(directory.path(), &[]);
    let mut client = broker.connect();
    assert_eq!(client.create_topic("kept", 1, &[("flush.messages", "1000000")]), 0);
    client.await_leaders("kept");
    for number in 0..20 {
        assert_eq!(client.produce("kept", 0, &[&number.to_string()]), Ok(number));
    }
    let before = client.fetch_all("kept", 0);
    // A fetch that waits for a minute must not delay the stop.
    let mut waiting = broker.connect();
    waiting.send(&fetch_request("kept", 0, 20, 60_000), 12);
    let begun = Instant::now();
    assert!(broker.stop().success());
    assert!(begun.elapsed().as_secs() < 30, "it waited for the fetch");
    assert!(directory.path().join("clean").exists(), "the marker of a clean stop");

    let broker = Broker::start(directory.path(), &[]);
    assert!(!directory.path().join("clean").exists(), "the marker is consumed");
    let mut client = broker.connect();
    assert_eq!(client.fetch_all("kept", 0), before);
    assert_eq!(client.produce("kept", 0, &["next"]), Ok(20));
}

#[test]
fn a_deleted_topic_leaves_no_data() {
    let directory = tempdir().expect("a directory");
    let broker = Broker::start(directory.path(), &[]);
    let mut client = broker.connect();
    assert_eq!(client.create_topic("gone", 3, &[]), 0);
    client.await_leaders("gone");
    for partition in 0..3 {
        assert_eq!(client.produce("gone", partition, &["x"]), Ok(0));
    }
    let topics = directory.path().join("topics");
    let directories = || std::fs::read_dir(&topics).expect("topics").count();
    assert_eq!(directories(), 3);
    assert_eq!(broker.http("DELETE", "/api/v1/topics/gone", "").0, 204);
    until("the data is removed", || (directories() == 0).then_some(()));
    assert_eq!(client.create_topic("gone", 1, &[]), 0, "the name is free again");
    client.await_leaders("gone");
    assert_eq!(client.produce("gone", 0, &["y"]), Ok(0), "and the topic is another one");
}

#[test]
fn a_second_broker_on_the_same_directory_does_not_start() {
    let directory = tempdir().expect("a directory");
    let _broker = Broker::start(directory.path(), &[]);
    let error = refused(command(directory.path(), &[]));
    assert!(error.contains(&directory.path().display().to_string()), "{error}");
}

#[test]
fn an_invalid_configuration_ends_the_start_with_one_line() {
    let directory = tempdir().expect("a directory");
    for (setting, expected) in [
        ("num.partition=3", "did you mean `num.partitions`?"),
        ("num.partitions=0", "Value must be at least 1"),
        ("admin.listener=0.0.0.0:0", "loopback addresses only"),
        ("log.level=a=loud", "log.level"),
        ("log.level=bogus", "`bogus` is no level; write one of off, error, warn, info, debug, trace"),
        ("listeners=SSL://127.0.0.1:0", "TLS needs a certificate"),
        ("advertised.listeners=0.0.0.0:9092", "every interface"),
    ] {
        let error = refused(command(directory.path(), &[setting]));
        assert!(error.contains(expected), "{setting}: {error}");
        assert_eq!(error.trim_end().lines().count(), 1, "{error}");
    }
}

#[test]
fn an_invalid_cluster_file_ends_the_start_with_one_line() {
    let root = tempdir().expect("a directory");
    let file = root.path().join("cluster.toml");
    let data = root.path().join("data");
    let brokers = "cluster_id = \"x\"\n[[brokers]]\nid = 1\npeer = \"127.0.0.1:21990\"\n";
    std::fs::write(&file, brokers).expect("written");
    let name = file.display().to_string();
    let set = |key: &str, value: &str| format!("{key}={value}");
    for (settings, expected) in [
        (vec![set("cluster.file", &name), set("peer.listener", "off")], "`cluster.file` needs a port".to_owned()),
        (vec![set("cluster.file", "nowhere.toml")], "`cluster.file`: cannot read nowhere.toml".to_owned()),
        (vec![set("cluster.file", &name), set("node.id", "7")], format!("{name}: there is no broker 7")),
        (vec![set("cluster.file", &name), set("peer.listener", "127.0.0.1:1")], format!("as {name}:3:6 says")),
        (vec![set("cluster.file", &name), set("peer.listener", "x")], "`peer.listener`: `x` has no port".to_owned()),
    ] {
        let settings: Vec<&str> = settings.iter().map(String::as_str).collect();
        let error = refused(command(&data, &settings));
        assert!(error.contains(&expected), "{settings:?}: {error}");
        assert_eq!(error.trim_end().lines().count(), 1, "{error}");
    }
    assert!(Broker::start(&data, &[]).stop().success());
    let error = refused(command(&data, &[&set("cluster.file", &name)]));
    assert!(error.contains("but `cluster.file` is of cluster x"), "{error}");
}

#[test]
fn a_directory_without_its_identity_is_rejected_and_not_changed() {
    let directory = tempdir().expect("a directory");
    let broker = Broker::start(directory.path(), &[]);
    assert!(broker.stop().success());
    let file = directory.path().join("directory.json");
    let aside = directory.path().join("aside.json");
    std::fs::rename(&file, &aside).expect("renamed");
    let error = refused(command(directory.path(), &[]));
    assert!(error.contains("directory.json is missing") && error.contains("from a copy"), "{error}");
    assert!(!file.exists(), "no other one is made");
    std::fs::rename(&aside, &file).expect("renamed");
    assert!(Broker::start(directory.path(), &[]).stop().success(), "put back, it serves as before");
}

#[test]
fn a_used_port_is_reported() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = taken.local_addr().expect("an address").to_string();
    let directory = tempdir().expect("a directory");
    let setting = format!("listeners={address}");
    let error = refused(command(directory.path(), &[&setting]));
    assert!(error.contains(&format!("cannot listen on PLAINTEXT://{address} (--listen")), "{error}");
    for key in ["admin.listener", "peer.listener", "schema.registry.listener", "monitoring.listener"] {
        let error = refused(command(directory.path(), &[&format!("{key}={address}")]));
        assert!(error.contains(&format!("`{key}`)")), "{error}");
    }
}

#[test]
fn each_listener_returns_its_own_address() {
    let directory = tempdir().expect("a directory");
    let listeners = "listeners=A://127.0.0.1:0,B://[::1]:0";
    let mut command = crate::common::program();
    command.args(["--admin", "", "--set", listeners, "--data-dir"]).arg(directory.path());
    let broker = Starting::run(command).ready();
    let lines = broker.banner.iter().filter_map(|line| line.strip_prefix("listening on ")?.rsplit('/').next());
    let addresses: Vec<std::net::SocketAddr> = lines.map(|line| line.parse().expect("an address")).collect();
    assert_eq!(addresses.len(), 2);
    for address in addresses {
        let mut client = Client::connect(address);
        let response = client.call(&kafka_protocol::messages::MetadataRequest::default().with_topics(None), 12);
        let broker = response.brokers.first().expect("itself");
        let address_of_broker: std::net::SocketAddr =
            (broker.host.parse::<std::net::IpAddr>().expect("an address"), u16::try_from(broker.port).expect("a port"))
                .into();
        assert_eq!(address_of_broker, address);
    }
}

#[test]
fn few_descriptors_serve_many_partitions_and_leave_the_admin_interface_reachable() {
    let directory = tempdir().expect("a directory");
    // Without the key, one address would leave a reserve for others.
    let limited = crate::common::launch::with_descriptors(256, &command(directory.path(), &["max.connections=152"]));
    let broker = Starting::run(limited).within(Duration::from_secs(30)).unwrap_or_else(|late| late.give_up());
    let mut client = broker.connect();
    // Set `flush.messages` to `i64::MAX`, so that all 600 partitions keep unflushed records.
    assert_eq!(client.create_topic("many", 600, &[("flush.messages", "9223372036854775807")]), 0);
    client.await_leaders("many");
    for offset in 0..2 {
        for partition in 0..600 {
            assert_eq!(client.produce("many", partition, &["value"]), Ok(offset), "partition {partition}");
        }
    }
    // Of the broker's 256 file descriptors, 152 are available for client connections. Connect more clients than that.
    let _others: Vec<Client> = (0..200).map(|_| broker.connect()).collect();
    until("every place is taken", || (broker.metric("millrace_connections") == 152.0).then_some(()));
    assert_eq!(broker.http("GET", "/health/live", "").0, 200);
    assert_eq!(client.produce("many", 0, &["value"]), Ok(2));
    assert!(broker.stop().success());
}

/// Returns a full pipe, to simulate a stuck log collector.
fn full_pipe() -> (std::io::PipeReader, std::io::PipeWriter) {
    let (reader, mut writer) = std::io::pipe().expect("a pipe");
    rustix::io::ioctl_fionbio(&writer, true).expect("set");
    for length in [4096, 1] {
        while writer.write(&vec![b'.'; length]).is_ok() {}
    }
    rustix::io::ioctl_fionbio(&writer, false).expect("set");
    (reader, writer)
}

#[test]
fn a_failing_standard_error_only_loses_log_lines() {
    let (ended, to_nobody) = std::io::pipe().expect("a pipe");
    drop(ended);
    let (_stuck, to_the_stuck) = full_pipe();
    let full = std::fs::File::create("/dev/full").expect("there");
    for (number, log) in [Stdio::from(full), to_nobody.into(), to_the_stuck.into()].into_iter().enumerate() {
        let directory = tempdir().expect("a directory");
        let format = if number == 0 { "log.format=plain" } else { "log.format=json" };
        let mut child = command(directory.path(), &["log.level=debug", format])
            .stdout(Stdio::piped())
            .stderr(log)
            .spawn()
            .expect("the binary runs");
        let mut banner = BufReader::new(child.stdout.take().expect("piped")).lines().map_while(Result::ok);
        let address = banner.find_map(|line| Some(line.strip_prefix("listening on PLAINTEXT://")?.to_owned()));
        let mut client = Client::connect(address.expect("it starts").parse().expect("an address"));
        assert_eq!(client.create_topic("t", 1, &[]), 0);
        client.await_leaders("t");
        assert_eq!(client.produce("t", 0, &["a"]), Ok(0));
        signal(child.id(), Signal::TERM);
        assert!(wait(&mut child).success());
        assert!(directory.path().join("clean").exists(), "an orderly stop");
    }
}

#[test]
fn repeated_signals_of_supervisors_still_cause_a_clean_stop() {
    for ending in [Signal::TERM, Signal::HUP, Signal::QUIT] {
        let directory = tempdir().expect("a directory");
        let mut broker = Starting::run(command(directory.path(), &[])).ready();
        while broker.is_running() {
            broker.send(ending);
        }
        assert!(directory.path().join("clean").exists(), "{ending:?}");
        assert!(broker.end().success(), "{ending:?}");
    }
}

#[test]
fn an_ignored_sighup_stays_ignored() {
    let directory = tempdir().expect("a directory");
    let command = crate::common::with_signals("--ignore-signal=HUP", &command(directory.path(), &[]));
    let mut broker = Starting::run(command).ready();
    broker.send(Signal::HUP);
    let mut client = broker.connect();
    assert_eq!(client.create_topic("t", 1, &[]), 0, "the broker still serves");
    assert!(broker.is_running());
    assert!(broker.stop().success());
}
