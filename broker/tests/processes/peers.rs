//! Tests of the sessions between broker processes: reachability, rejected hellos, lost connections, and gossip.

use std::io::{Read, Write};
use std::net::{TcpStream, UdpSocket};
use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use crate::common::cluster::{CLUSTER, Cluster, SharedTopic, cluster_file};
use crate::common::numbers::{PARTITIONS, Progress, TOPIC, check, consume, finish, produce};
use crate::common::proxy::Proxy;
use crate::common::{DEADLINE, Starting, command, lasting_address, until};
use millrace_cluster::keys::{ClusterTag, Freshness, KeyRing, MAX_DATAGRAM, ReplayGuard, nonce_of};
use millrace_metadata::gossip::sender_of;
use millrace_types::BrokerId;
use tempfile::tempdir;

pub(crate) fn await_all_sessions(cluster: &Cluster, count: usize) {
    for (id, other) in (1..=count).flat_map(|id| (1..=count).map(move |other| (id, other))) {
        until("a session", || (id == other || cluster.reaches(id, other)).then_some(()));
    }
}

/// Starts a broker that does not belong to the cluster.
fn outsider(directory: &Path, id: usize, cluster_id: &str, brokers: Vec<(usize, String)>) -> crate::common::Broker {
    let mut command = command(&directory.join("data"), &[]);
    let file = directory.join("outsider.toml");
    command.args(["--broker-id", &id.to_string(), "--cluster-file"]).arg(&file);
    std::fs::write(&file, cluster_file(cluster_id, brokers)).expect("written");
    Starting::run(command).ready()
}

fn refused(broker: &crate::common::Broker, other: usize) -> bool {
    let (_, brokers) = broker.json("GET", "/api/v1/brokers", "");
    let found = brokers.as_array().expect("a list").iter().find(|broker| broker["id"] == other).expect("it is known");
    assert_eq!(found["session"]["up"], false, "{found}");
    found["session"]["refused"].as_u64().expect("a number") > 0
}

#[test]
fn a_broker_is_reachable_while_it_runs() {
    let mut cluster = Cluster::start(3, &[], &[]);
    await_all_sessions(&cluster, 3);
    until("one connection for control, two for records and one to catch up by", || {
        (cluster.session(1, 2)["connections"] == 4).then_some(())
    });
    let before = cluster.session(1, 2);
    cluster.kill(2);
    until("a killed broker counts as unreachable", || (!cluster.reaches(1, 2) && !cluster.reaches(3, 2)).then_some(()));
    assert!(cluster.reaches(1, 3), "the other brokers can still reach each other");
    cluster.restart(2);
    await_all_sessions(&cluster, 3);
    let after = cluster.session(1, 2);
    assert_eq!(after["directory"], before["directory"]);
    assert_eq!(after["incarnation"].as_u64(), before["incarnation"].as_u64().map(|number| number + 1));
    cluster.broker(3).pause();
    until("a paused broker counts as unreachable", || (!cluster.reaches(1, 3) && !cluster.reaches(2, 3)).then_some(()));
    cluster.broker(3).resume();
    await_all_sessions(&cluster, 3);
}

#[test]
fn brokers_of_another_cluster_are_rejected() {
    let cluster = Cluster::start(2, &[], &[]);
    await_all_sessions(&cluster, 2);
    let known = |own: usize| {
        let peers = [1, 2].map(|id| (id, cluster.peer(id).to_owned()));
        let others = peers.into_iter().filter(|(id, _)| *id != own);
        others.chain([(own, lasting_address())]).collect::<Vec<_>>()
    };
    let directory = tempdir().expect("a directory");
    let unknown = outsider(directory.path(), 0, CLUSTER, known(0));
    until("it is refused", || refused(&unknown, 1).then_some(()));
    let directory = tempdir().expect("a directory");
    let other = outsider(directory.path(), 1, "another", known(1));
    until("it is refused", || refused(&other, 2).then_some(()));
    assert!(cluster.reaches(1, 2) && cluster.reaches(2, 1), "the session of the cluster is not affected");
    assert!(cluster.metric(2, "millrace_peer_hellos_refused_total") >= 1.0);
}

#[test]
fn an_invalid_hello_closes_only_its_connection() {
    let cluster = Cluster::start(2, &[], &[]);
    await_all_sessions(&cluster, 2);
    let sessions = cluster.metric(2, "millrace_peer_sessions_total");
    let hello = |length: u32, rest: &[u8]| [&length.to_be_bytes()[..], rest].concat();
    let cases = [
        hello(0, b""),
        hello(5, b"12345"),
        hello(4_097, b""),
        hello(u32::MAX, b""),
        hello(20, &[7; 20]),
        hello(4_096, &[0; 4_096]),
        b"GET / HTTP/1.1\r\n\r\n".to_vec(),
        // These inputs are incomplete, so the broker closes their connections when the hello timeout expires.
        hello(100, b"x"),
        Vec::new(),
    ];
    let count = cases.len();
    let streams: Vec<TcpStream> = cases
        .iter()
        .map(|bytes| {
            let mut stream = TcpStream::connect(cluster.peer(2)).expect("it listens");
            stream.set_read_timeout(Some(DEADLINE)).expect("set");
            stream.write_all(bytes).expect("sent");
            stream
        })
        .collect();
    for (mut stream, case) in streams.into_iter().zip(cases) {
        let end = stream.read(&mut [0; 1]);
        assert!(!matches!(end, Ok(1)), "{case:?} is answered");
    }
    until("each is counted", || {
        (cluster.metric(2, "millrace_peer_connections_refused_total") >= count as f64).then_some(())
    });
    assert_eq!(cluster.metric(2, "millrace_peer_sessions_total"), sessions);
    assert!(cluster.reaches(1, 2) && cluster.reaches(2, 1));
}

#[test]
fn a_data_directory_that_lacks_a_start_is_rejected_and_starts_again_as_restored() {
    let mut cluster = Cluster::start(2, &[], &[]);
    await_all_sessions(&cluster, 2);
    cluster.stop(2);
    let data = cluster.directory(2);
    let copy = cluster.directory(8);
    let copied = Command::new("cp").arg("-r").arg(&data).arg(&copy).status().expect("cp is there");
    assert!(copied.success());
    cluster.restart(2);
    await_all_sessions(&cluster, 2);
    cluster.stop(2);
    std::fs::remove_dir_all(&data).expect("removed");
    std::fs::rename(&copy, &data).expect("renamed");
    // As after a snapshot of a block device, the files do not show that they are copies.
    std::fs::remove_file(data.join("origin.json")).expect("removed");
    let copy = Starting::run(cluster.command(2));
    copy.logged("another broker knows a later state of it");
    until("it is accepted", || cluster.reaches(1, 2).then_some(()));
}

#[test]
fn a_broker_with_a_wiped_disk_has_a_new_directory_id_and_no_records() {
    let configs = [("min.insync.replicas", "2")];
    let mut cluster = Cluster::start(3, &[SharedTopic { name: TOPIC, partitions: 1, configs: &configs }], &[]);
    let leader = cluster.leader(TOPIC, 0, None);
    let mut client = cluster.broker(leader).connect();
    until("a leader that takes writes", || client.produce(TOPIC, 0, &["before"]).ok());
    let wiped = (1..=3).find(|id| *id != leader).expect("a follower");
    until("a session", || cluster.reaches(leader, wiped).then_some(()));
    let before = cluster.session(leader, wiped)["directory"].clone();
    cluster.kill(wiped);
    std::fs::remove_dir_all(cluster.directory(wiped)).expect("removed");
    cluster.restart(wiped);
    await_all_sessions(&cluster, 3);
    let session = cluster.session(leader, wiped);
    assert_ne!(session["directory"], before, "it is another one");
    assert_eq!(session["incarnation"], 1);
    assert_eq!(client.produce(TOPIC, 0, &["after"]), Ok(1), "the other two have the record");
    // The wiped broker must refuse the write: with UNKNOWN_TOPIC_OR_PARTITION (3), or with NOT_LEADER_OR_FOLLOWER (6)
    // if it already knows the partition's assignment.
    let view = cluster.broker(wiped).connect().produce(TOPIC, 0, &["nobody"]);
    assert!(matches!(view, Err(3 | 6)), "{view:?}");
    assert_eq!(client.fetch_all(TOPIC, 0).len(), 2);
}

#[test]
fn no_record_is_lost_when_connections_are_cut() {
    let partitions = usize::try_from(PARTITIONS).expect("small");
    let configs = [("min.insync.replicas", "2")];
    let topic = SharedTopic { name: TOPIC, partitions, configs: &configs };
    // Only the direction from broker 1 to broker 2 needs the proxy, since the broker with the lower id connects.
    let proxy = Proxy::new();
    let cluster = Cluster::start_by(2, &[topic], &[], |id, other, address| {
        if (id, other) != (1, 2) {
            return address.to_owned();
        }
        proxy.set_target(address);
        proxy.address.clone()
    });
    await_all_sessions(&cluster, 2);
    let progress = Arc::new(Progress::default());
    let producer = produce(&cluster.bootstrap(), &progress);
    let mut acknowledged = 0;
    for _ in 0..10 {
        acknowledged = progress.await_acknowledged(acknowledged + 100);
        proxy.cut();
    }
    progress.await_acknowledged(acknowledged + 100);
    let (acknowledged, sent) = finish(&progress, producer);
    check(&consume(&cluster.bootstrap()), &acknowledged, sent);
    assert!(cluster.metric(1, "millrace_peer_sessions_total") > 1.0, "there was something to lose");
}

/// Waits until broker `id` reports the gossip states `states` for the brokers 1, 2 and 3, and a load for each.
fn await_gossip(cluster: &Cluster, id: usize, states: [&str; 3]) {
    until("the states of gossip", || {
        let (_, status) = cluster.broker(id).json("GET", "/api/v1/cluster/status", "");
        let brokers = status["brokers"].as_array()?.iter().filter(|broker| broker["load"].is_object());
        brokers.map(|broker| broker["gossip"].as_str()).eq(states.map(Some)).then_some(())
    });
}

#[test]
fn gossip_goes_on_while_the_key_rotates_and_finds_a_killed_broker() {
    const REFUSED: &str = "millrace_gossip_refused_datagrams_total";
    let folder = tempdir().expect("a directory");
    let file = folder.path().join("keys");
    let old = "01".repeat(32);
    let new = "02".repeat(32);
    std::fs::write(&file, &old).expect("written");
    let setting = format!("cluster.key.file={}", file.display());
    // Use host names, so that the test also covers the name lookup for gossip datagrams.
    let by_name = |_, _, address: &str| address.replace("127.0.0.1:", "localhost:");
    let mut cluster = Cluster::start_by(3, &[], &[&setting, "log.level=info"], by_name);
    (1..=3).for_each(|id| await_gossip(&cluster, id, ["alive"; 3]));
    for text in [format!("{old}\n{new}"), format!("{new}\n{old}"), new] {
        std::fs::write(&file, &text).expect("written");
        let ring = KeyRing::parse(&text).expect("valid keys");
        (1..=3).for_each(|id| drop(cluster.broker(id).logged(&ring.to_string())));
    }
    cluster.kill(3);
    (1..=2).for_each(|id| await_gossip(&cluster, id, ["alive", "alive", "down"]));
    assert_eq!((cluster.metric(1, REFUSED), cluster.metric(2, REFUSED)), (0.0, 0.0));
    let retired = KeyRing::parse(&old).expect("a valid key").seal(ClusterTag::of(CLUSTER), [0; 24], b"ping");
    let socket = UdpSocket::bind("127.0.0.1:0").expect("a port");
    socket.send_to(&retired.expect("short"), cluster.peer(1)).expect("sent");
    cluster.broker(1).logged("refused gossip with an unknown key");
    until("the datagram is counted", || (cluster.metric(1, REFUSED) == 1.0).then_some(()));
}

#[test]
fn a_recorded_datagram_is_not_accepted_again() {
    let mut cluster = Cluster::start(3, &[], &[]);
    (1..=3).for_each(|id| await_gossip(&cluster, id, ["alive"; 3]));
    // The test takes the place of broker 3, and answers a datagram as a new process of that broker would.
    cluster.kill(3);
    let socket = UdpSocket::bind(cluster.peer(3)).expect("the port is free");
    let mut buffer = [0; MAX_DATAGRAM];
    socket.set_read_timeout(Some(DEADLINE)).expect("a timeout");
    let length = socket.recv(&mut buffer).expect("a datagram");
    let ring = KeyRing::of_cluster(CLUSTER);
    let tag = ClusterTag::of(CLUSTER);
    let datagram = &buffer[..length];
    let nonce = nonce_of(datagram).expect("a nonce");
    let writer = sender_of(&ring.open(tag, datagram).expect("opened"));
    let Freshness::Unproven(sender, challenge) = ReplayGuard::new(BrokerId(3), 1).check(nonce, writer, |_| writer)
    else {
        panic!("a datagram for an earlier process is accepted");
    };
    let id = usize::try_from(sender.0).expect("an id");
    let challenge = ring.seal(tag, challenge, &[]).expect("short");
    for _ in 0..3 {
        socket.send_to(&challenge, cluster.peer(id)).expect("sent");
    }
    let refused = || cluster.metric(id, "millrace_gossip_refused_datagrams_total");
    until("the two replays are counted", || (refused() == 2.0).then_some(()));
    drop(socket);
    cluster.restart(3);
    (1..=3).for_each(|id| await_gossip(&cluster, id, ["alive"; 3]));
}
