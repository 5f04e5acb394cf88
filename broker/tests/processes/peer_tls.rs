//! TLS between broker processes: unauthenticated clients, the operator's own CA, key rotation, and securing a running
//! cluster.

use std::io::Write;
use std::net::{TcpStream, UdpSocket};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::messages::{DescribeGroupsRequest, DescribeGroupsResponse, GroupId};
use kafka_protocol::protocol::Decodable;
use millrace_cluster::keys::{ClusterTag, KeyRing};
use millrace_cluster::sessions::{Hello, PROTOCOL, StartId, hello_frame};
use millrace_cluster::trust::Relay;
use millrace_types::{BrokerId, DirectoryId};
use tempfile::tempdir;

use crate::common::cluster::{CLUSTER, Cluster, SharedTopic};
use crate::common::numbers::{PARTITIONS, Progress, TOPIC, check, consume, finish, produce};
use crate::common::peer_port::{Way, ask, derived, naming};
use crate::common::pki::{Ca, parameters};
use crate::common::{fetch_request, frame, text, until};
use crate::peers::await_all_sessions;

const PLAIN: &str = "millrace_peer_plain_connections";
const GOSSIP_RECEIVED: &str = "millrace_gossip_received_datagrams_total";
const GOSSIP_REFUSED: &str = "millrace_gossip_refused_datagrams_total";

const NUMBERS: SharedTopic<'static> =
    SharedTopic { name: TOPIC, partitions: PARTITIONS as usize, configs: &[("min.insync.replicas", "2")] };

/// Writes the key file, and returns its setting.
fn key_file(folder: &Path, keys: &[&str]) -> String {
    let new = folder.join("keys.new");
    let file = folder.join("keys");
    std::fs::write(&new, keys.join("\n")).and_then(|()| std::fs::rename(&new, &file)).expect("written");
    format!("cluster.key.file={}", file.display())
}

/// A hello to broker 3. It has a wrong generation, so a broker that reads it answers with a refusal.
fn hello(from: i32) -> Bytes {
    hello_frame(&Hello {
        cluster_id: CLUSTER.to_owned(),
        protocol: PROTOCOL,
        broker: BrokerId(from),
        to: BrokerId(3),
        directory: DirectoryId(uuid::Uuid::from_u128(7)),
        starts: vec![StartId { incarnation: 1, nonce: 1 }],
        generation: 99,
        channel: 0,
        channels: 2,
        attempt: 1,
    })
}

/// The frames with which broker 1 relays `request` to broker 3.
fn relayed(user: &str, request: Bytes) -> Vec<u8> {
    let cluster_id = CLUSTER.to_owned();
    let principal = format!("User:{user}");
    let host = "192.0.2.1".to_owned();
    [Relay { cluster_id, from: BrokerId(1), to: BrokerId(3), principal, host }.frame(), request].concat()
}

fn describe_group(user: &str) -> Vec<u8> {
    relayed(user, frame(&DescribeGroupsRequest::default().with_groups(vec![GroupId(text("g"))]), 0, 1))
}

#[test]
fn unauthenticated_clients_get_nothing_from_a_cluster_with_a_key() {
    let folder = tempdir().expect("a directory");
    let key = "01".repeat(32);
    let acls = ["authorizer.class.name=standard", "super.users=User:ANONYMOUS;User:admin"];
    let cluster = Cluster::start(3, &[NUMBERS], &[&key_file(folder.path(), &[&key]), acls[0], acls[1]]);
    await_all_sessions(&cluster, 3);
    until("gossip with the key", || (cluster.metric(3, GOSSIP_RECEIVED) > 0.0).then_some(()));
    let third = cluster.peer(3);
    let first = derived(&key, &naming("urn:millrace:broker:1"));
    for (way, logged) in [
        (Way::Plain, "it does not use TLS"),
        (Way::TlsWithoutCertificate, "it has shown no certificate"),
        (Way::Tls(&derived(&"02".repeat(32), &naming("urn:millrace:broker:1"))), "not from a trusted CA"),
        (Way::Tls(&derived(&key, &parameters("alice", &[]))), "its certificate is not a broker's"),
        (Way::Tls(&derived(&key, &naming("urn:millrace:broker:2"))), "its certificate names another broker"),
        (Way::Tls(&derived(&key, &naming("urn:millrace:broker:1:other"))), "its certificate names another broker"),
        (Way::Tls(&derived(&key, &naming("urn:millrace:newcomer"))), "its certificate names another broker"),
    ] {
        assert_eq!((ask(third, way, &hello(1)), ask(third, way, &describe_group("admin"))), (None, None), "{logged}");
        cluster.broker(3).logged(logged);
    }
    let keyless = KeyRing::of_cluster(CLUSTER).seal(ClusterTag::of(CLUSTER), [0; 24], b"ping").expect("short");
    UdpSocket::bind("127.0.0.1:0").and_then(|socket| socket.send_to(&keyless, third)).expect("sent");
    until("gossip without the key is refused", || (cluster.metric(3, GOSSIP_REFUSED) == 1.0).then_some(()));

    let stall = |_| TcpStream::connect(third).and_then(|mut stream| stream.write_all(b"\x16\x03").map(|()| stream));
    let _stalled: Vec<TcpStream> = (0..140).map(stall).collect::<Result<_, _>>().expect("connected");
    assert!(
        ask(third, Way::Tls(&first), &hello(1)).is_some(),
        "a broker gets in although unauthenticated clients stall"
    );
    cluster.broker(3).logged("have not identified themselves");

    let error_for = |user| {
        let response = ask(third, Way::Tls(&first), &describe_group(user)).expect("a response");
        DescribeGroupsResponse::decode(&mut Bytes::from(response).slice(4..), 0).expect("valid").groups[0].error_code
    };
    // 30 is GROUP_AUTHORIZATION_FAILED.
    assert_eq!((error_for("alice") == 30, error_for("admin") == 30), (true, false));
    assert_eq!(ask(third, Way::Tls(&first), &relayed("admin", frame(&fetch_request(TOPIC, 0, 0, 0), 12, 1))), None);
    assert_eq!(cluster.metric(3, PLAIN), 0.0);
}

#[test]
fn brokers_use_the_ca_of_the_operator_and_follow_its_files() {
    let folder = tempdir().expect("a directory");
    let key = "01".repeat(32);
    let ca = Ca::new("old");
    let keystore = ca.issue(&naming("urn:millrace:broker")).write(&folder.path().join("peer.pem"));
    let truststore = ca.write(&folder.path().join("ca.pem"));
    let settings = [
        key_file(folder.path(), &[&key]),
        format!("peer.ssl.keystore.location={}", keystore.display()),
        format!("peer.ssl.truststore.location={}", truststore.display()),
    ];
    let mut cluster = Cluster::start(3, &[], &settings.each_ref().map(String::as_str));
    await_all_sessions(&cluster, 3);
    let third = cluster.peer(3).to_owned();
    let is_answered = |identity| ask(&third, Way::Tls(&identity), &hello(1)).is_some();
    assert!(is_answered(ca.issue(&naming("urn:millrace:broker:1"))));
    assert!(!is_answered(ca.client("alice")) && !is_answered(ca.server()), "the same CA, but no broker");
    assert!(!is_answered(derived(&key, &naming("urn:millrace:broker:1"))), "the cluster key is not enough");
    assert!(cluster.metric(1, "millrace_tls_certificate_expiry_timestamp_seconds") > 0.0);

    // Broker 3 starts with a certificate of its own, which is then replaced by that of broker 2.
    let own = folder.path().join("3.pem");
    let new = Ca::new("new");
    ca.issue(&naming("urn:millrace:broker:3")).write(&own);
    cluster.kill(3);
    cluster.restart_with(3, &[&format!("peer.ssl.keystore.location={}", own.display())]);
    await_all_sessions(&cluster, 3);
    new.issue(&naming("urn:millrace:broker:2")).write(&own);
    new.issue(&naming("urn:millrace:broker")).write(&keystore);
    new.write(&truststore);
    cluster.broker(1).logged("its certificate names another broker");
    until("only the brokers with fitting certificates have a session", || {
        (cluster.reaches(1, 2) && !cluster.reaches(1, 3)).then_some(())
    });
    assert!(!is_answered(ca.issue(&naming("urn:millrace:broker:1"))), "the old CA is removed");
}

#[test]
fn connections_under_a_removed_key_end_and_no_record_is_lost() {
    let folder = tempdir().expect("a directory");
    let old = "01".repeat(32);
    let new = "02".repeat(32);
    let cluster = Cluster::start(3, &[NUMBERS], &[&key_file(folder.path(), &[&old]), "log.level=info"]);
    let progress = Arc::new(Progress::default());
    let producer = produce(&cluster.bootstrap(), &progress);
    await_all_sessions(&cluster, 3);
    let is_answered =
        |key| ask(cluster.peer(3), Way::Tls(&derived(key, &naming("urn:millrace:broker:1"))), &hello(1)).is_some();
    for (keys, answered) in
        [(&[&*old, &new][..], [true, true]), (&[&new, &old], [true, true]), (&[&new], [false, true])]
    {
        key_file(folder.path(), keys);
        let ring = KeyRing::parse(&keys.join("\n")).expect("valid keys");
        (1..=3).for_each(|id| drop(cluster.broker(id).logged(&ring.to_string())));
        assert_eq!([is_answered(&old), is_answered(&new)], answered);
    }
    until("the sessions under the old key have ended", || {
        (cluster.metric(1, "millrace_peer_sessions_total") >= 4.0).then_some(())
    });
    await_all_sessions(&cluster, 3);
    progress.await_acknowledged(progress.await_acknowledged(1) + 100);
    let (acknowledged, sent) = finish(&progress, producer);
    check(&consume(&cluster.bootstrap()), &acknowledged, sent);
}

/// Takes three brokers without a key to `require`. Calls `meanwhile` with the id of each broker while that one is down.
fn secure_one_at_a_time(cluster: &mut Cluster, folder: &Path, mut meanwhile: impl FnMut(&Cluster, usize)) {
    let key = key_file(folder, &[&"01".repeat(32)]);
    for (mode, has_plain) in [("accept", true), ("prefer", false), ("require", false)] {
        // The broker with the lower id dials. In this order, each mode both dials and accepts the previous one.
        for id in [2, 1, 3] {
            cluster.kill(id);
            meanwhile(cluster, id);
            cluster.restart_with(id, &[&key, &format!("peer.tls={mode}")]);
            await_all_sessions(cluster, 3);
            if id == 2 {
                until("gossip from the previous mode", || (cluster.metric(id, GOSSIP_RECEIVED) > 0.0).then_some(()));
            }
            assert!((1..=3).all(|id| cluster.metric(id, GOSSIP_REFUSED) == 0.0), "{mode} on broker {id}");
        }
        until("the plain connections", || {
            (1..=3).all(|id| (cluster.metric(id, PLAIN) > 0.0) == has_plain).then_some(())
        });
        assert_eq!(ask(cluster.peer(3), Way::Plain, &hello(1)).is_some(), mode != "require");
    }
}

#[test]
fn a_running_cluster_is_secured_without_losing_its_quorum_or_a_record() {
    let folder = tempdir().expect("a directory");
    let mut cluster = Cluster::start(3, &[NUMBERS], &[]);
    let mut written = Vec::new();
    secure_one_at_a_time(&mut cluster, folder.path(), |cluster, down| {
        let number = written.len() as u64;
        let value = format!("{number} ");
        let produce =
            || cluster.broker(cluster.leader(TOPIC, 0, Some(down))).connect().produce(TOPIC, 0, &[&value]).ok();
        written.push((until("the other two brokers acknowledge a record", produce), number));
    });
    let found = consume(&cluster.bootstrap());
    assert!(written.iter().all(|record| found[&0].contains(record)), "{written:?} in {found:?}");
}

#[test]
#[ignore = "restarts brokers nine times under a producer at full speed"]
fn a_running_cluster_is_secured_under_load() {
    let folder = tempdir().expect("a directory");
    let mut cluster = Cluster::start(3, &[NUMBERS], &[]);
    let progress = Arc::new(Progress::default());
    let producer = produce(&cluster.bootstrap(), &progress);
    secure_one_at_a_time(&mut cluster, folder.path(), |_, _| {
        progress.await_acknowledged(progress.await_acknowledged(1) + 100);
    });
    let (acknowledged, sent) = finish(&progress, producer);
    check(&consume(&cluster.bootstrap()), &acknowledged, sent);
}
