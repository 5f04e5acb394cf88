//! TLS on client listeners, and the limits of clients that are not authenticated, on real sockets.

use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::sync::Arc;

use kafka_protocol::messages::{FetchRequest, SaslAuthenticateRequest, SaslHandshakeRequest};
use kafka_protocol::protocol::Request;
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, ClientConnection, StreamOwned};
use tempfile::tempdir;

use crate::common::pki::Ca;
use crate::common::{Broker, Client, api_versions, fetch_request, frame, produce_request, text, until, wire};

const MIB: u64 = 1 << 20;

/// A broker with a PLAINTEXT listener and a secured one.
struct Secured {
    broker: Broker,
    address: SocketAddr,
}

impl Secured {
    /// Starts a broker that reads `broker.pem` and `ca.pem` in `folder`. The test must have written the first.
    fn start(folder: &Path, protocol: &str, settings: &[&str]) -> Self {
        let file = |key: &str, name: &str| format!("{key}={}", folder.join(name).display());
        let files = [
            file("ssl.keystore.location", "broker.pem"),
            file("ssl.truststore.location", "ca.pem"),
            file("audit.log.file", "audit.log"),
        ];
        let settings = [&files.each_ref().map(String::as_str)[..], settings].concat();
        let listeners = format!("PLAINTEXT://127.0.0.1:0,{protocol}://127.0.0.1:0");
        let broker = Broker::start_at(&listeners, &folder.join("data"), &settings);
        let address = broker.banner.iter().find_map(|line| line.strip_prefix(&format!("listening on {protocol}://")));
        Self { address: address.expect("a line").parse().expect("an address"), broker }
    }

    fn connect(&self, config: Arc<ClientConfig>) -> Tls {
        let connection = ClientConnection::new(config, "localhost".try_into().expect("a name")).expect("a client");
        Tls(StreamOwned::new(connection, self.raw()))
    }

    fn raw(&self) -> TcpStream {
        Client::connect(self.address).stream
    }

    /// Returns the sum of the samples whose line contains all of `parts`.
    fn metric(&self, parts: &[&str]) -> f64 {
        let (status, body) = self.broker.http("GET", "/metrics", "");
        assert_eq!(status, 200, "{body}");
        let lines = body.lines().filter(|line| !line.starts_with('#') && parts.iter().all(|part| line.contains(part)));
        lines.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum()
    }
}

struct Tls(StreamOwned<ClientConnection, TcpStream>);

impl Tls {
    fn send<R: Request>(&mut self, request: &R, version: i16) -> std::io::Result<()> {
        self.0.write_all(&frame(request, version, 1))?;
        self.0.flush()
    }

    fn receive<R: Request>(&mut self, version: i16) -> std::io::Result<R::Response> {
        wire::decode::<R>(wire::read_frame(&mut self.0)?.slice(4..), version)
    }

    fn call<R: Request>(&mut self, request: &R, version: i16) -> std::io::Result<R::Response> {
        self.send(request, version)?;
        self.receive::<R>(version)
    }

    /// Returns the error of a first request, if it has one.
    fn refusal(mut self) -> Option<String> {
        self.call(&api_versions(), 3).err().map(|error| error.to_string())
    }
}

/// Reads until the broker closes the connection, and returns the bytes.
fn rest(mut stream: impl Read) -> Vec<u8> {
    let mut bytes = Vec::new();
    let end = stream.read_to_end(&mut bytes);
    assert!(!end.is_err_and(|error| error.kind() == ErrorKind::WouldBlock), "the connection stays open");
    bytes
}

#[test]
fn megabytes_pass_in_both_directions_although_the_client_reads_late() {
    let folder = tempdir().expect("a folder");
    let ca = Ca::new("ours");
    ca.server().write(&folder.path().join("broker.pem"));
    let mut secured = Secured::start(folder.path(), "SSL", &[]);
    let mut plain = secured.broker.connect();
    let value: String = ('a'..='w').cycle().take(900_000).collect();
    for (topic, version) in [("old", &TLS12), ("new", &TLS13)] {
        assert_eq!(plain.create_topic(topic, 1, &[]), 0);
        plain.await_leaders(topic);
        let mut client = secured.connect(ca.client_config_with(None, &[version]));
        let produce = produce_request(topic, 0, &[&value], -1);
        (0..4).for_each(|_| client.send(&produce, 9).expect("sent"));
        for offset in 0..4 {
            let response = client.receive::<kafka_protocol::messages::ProduceRequest>(9).expect("a response");
            assert_eq!(response.responses[0].partition_responses[0].base_offset, offset);
        }
        // The responses exceed both the kernel's buffers and the broker's bound, so the broker must stop and go on.
        let sent = || secured.metric(&["millrace_network_sent_bytes_total"]);
        let before = sent();
        (0..20).for_each(|number| client.send(&fetch_request(topic, 0, number % 4, 0), 12).expect("sent"));
        until("a backlog", || (sent() > before + 4e6).then_some(()));
        for _ in 0..20 {
            let response = client.receive::<FetchRequest>(12).expect("a response");
            let records = response.responses[0].partitions[0].records.clone().expect("records");
            assert!(records[..records.len() - 1].ends_with(value.as_bytes()));
        }
        // The records of a producer that closes at once are still appended, and the broker closes in order.
        client.send(&produce_request(topic, 0, &["last"], 0), 9).expect("sent");
        client.0.conn.send_close_notify();
        client.0.flush().expect("sent");
        assert_eq!(client.0.read(&mut [0]).expect("close_notify"), 0);
        assert_eq!(plain.fetch(topic, 0, 4, 30_000).0, [(4, "last".to_owned())]);
    }
    secured.broker.is_sound(300 * MIB);
}

#[test]
fn each_refusal_reaches_the_client_the_log_the_metrics_and_the_audit_log() {
    let folder = tempdir().expect("a folder");
    let ca = Ca::new("ours");
    let other = Ca::new("other");
    ca.server().write(&folder.path().join("broker.pem"));
    ca.write(&folder.path().join("ca.pem"));
    let settings = [
        "ssl.client.auth=required",
        r"ssl.principal.mapping.rules=RULE:^CN=(\w+),.*$/$1/",
        "authorizer.class.name=standard",
        "super.users=User:jo;User:ANONYMOUS",
    ];
    let secured = Secured::start(folder.path(), "SSL", &settings);
    for (name, code) in [("jo", 3), ("sam", 29)] {
        let mut client = secured.connect(ca.client_config(Some(&ca.client(name))));
        let response = client.call(&produce_request("unknown", 0, &["x"], 1), 9).expect("a response");
        assert_eq!(response.responses[0].partition_responses[0].error_code, code, "the ACLs of {name} apply");
    }
    drop(secured.raw());
    for (config, alert, cause) in [
        (ca.client_config(None), "CertificateRequired", "has shown no certificate"),
        (ca.client_config(Some(&other.client("jo"))), "UnknownCA", "no CA of the truststore"),
        (ca.client_config(Some(&ca.expired("jo"))), "CertificateExpired", "certificate expired"),
        (ca.client_config(Some(&ca.client("j o"))), "CertificateUnknown", "no rule of"),
        (other.client_config(None), "UnknownIssuer", "does not trust the CA"),
    ] {
        let error = secured.connect(config).refusal().expect(alert);
        assert!(error.contains(alert), "{error}");
        assert!(secured.broker.logged(cause).contains("a TLS handshake has failed"));
        let audited = || std::fs::read_to_string(folder.path().join("audit.log")).ok()?.contains(cause).then_some(());
        until("an audit event", audited);
    }
    let mut plain = secured.raw();
    plain.write_all(&frame(&api_versions(), 3, 1)).expect("sent");
    assert_eq!(rest(plain), [0_u8; 0], "a client without TLS would read an alert as a length");
    secured.broker.logged("does not speak TLS");
    assert_eq!(secured.metric(&["tls_handshakes_failed_total", "bad_certificate"]), 3.0);
    assert_eq!(secured.metric(&["tls_handshakes_failed_total"]), 6.0, "a connection without a byte is no failure");

    let wrong = Secured { address: secured.broker.address, broker: secured.broker };
    assert!(wrong.connect(ca.client_config(None)).refusal().is_some());
    wrong.broker.logged("speaks TLS on a listener without it");
}

#[test]
fn no_byte_follows_a_fatal_alert_of_the_client_and_the_log_names_it() {
    let folder = tempdir().expect("a folder");
    let ca = Ca::new("ours");
    ca.server().write(&folder.path().join("broker.pem"));
    let secured = Secured::start(folder.path(), "SSL", &[]);
    for version in [&TLS12, &TLS13] {
        let mut client = secured.connect(ca.client_config_with(None, &[version]));
        client.call(&api_versions(), 3).expect("a response");
        let (mut tls, mut socket) = client.0.into_parts();
        // The client answers a corrupt record with an alert. A request goes ahead of it, in the same segment.
        tls.writer().write_all(&frame(&api_versions(), 3, 2)).expect("buffered");
        tls.read_tls(&mut [&[23, 3, 3, 0, 40][..], &[0; 40]].concat().as_slice()).expect("buffered");
        tls.process_new_packets().expect_err("a corrupt record");
        let mut wire = Vec::new();
        while tls.write_tls(&mut wire).expect("buffered") > 0 {}
        socket.write_all(&wire).expect("sent");
        assert_eq!(rest(socket), [0_u8; 0], "{version:?}");
    }
    assert!(secured.broker.logged("with a fatal TLS alert").contains("bad record mac"));
}

#[test]
fn an_expired_certificate_is_reported_and_replaced_without_a_restart() {
    let folder = tempdir().expect("a folder");
    let ca = Ca::new("ours");
    let keystore = ca.expired("broker").write(&folder.path().join("broker.pem"));
    let secured = Secured::start(folder.path(), "SSL", &[]);
    assert!(secured.broker.logged("a certificate has expired").contains("ERROR"));
    let expiry = || secured.metric(&["tls_certificate_expiry_timestamp_seconds", "keystore"]);
    assert_eq!(expiry(), 946_684_800.0);
    assert!(secured.connect(ca.client_config(None)).refusal().expect("expired").contains("expired"));

    ca.server().write(&keystore);
    until("the new certificate", || (expiry() > 1e9).then_some(()));
    let mut client = secured.connect(ca.client_config(None));
    client.call(&api_versions(), 3).expect("a response");

    std::fs::write(&keystore, ca.server().certificate.pem() + &ca.server().key.serialize_pem()).expect("written");
    secured.broker.logged("fits no certificate");
    assert_eq!(secured.metric(&["tls_reload_failed"]), 1.0);
    assert_eq!([client.refusal(), secured.connect(ca.client_config(None)).refusal()], [None, None]);
}

/// Logs in as `jo`, and sends a request above the limit of unauthenticated clients without waiting for the result of
/// the login.
fn is_served(secured: &Secured, ca: &Ca) {
    let mut client = secured.connect(ca.client_config(None));
    let handshake = SaslHandshakeRequest::default().with_mechanism(text("PLAIN"));
    assert_eq!(client.call(&handshake, 1).expect("a response").error_code, 0);
    client.send(&SaslAuthenticateRequest::default().with_auth_bytes("\0jo\0secret".into()), 2).expect("sent");
    client.send(&produce_request("t", 0, &[&"x".repeat(700_000)], 1), 9).expect("sent");
    assert_eq!(client.receive::<SaslAuthenticateRequest>(2).expect("a response").error_code, 0);
    let response = client.receive::<kafka_protocol::messages::ProduceRequest>(9).expect("a response");
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
}

fn with_login(folder: &Path, protocol: &str, ca: &Ca, settings: &[&str]) -> Secured {
    ca.server().write(&folder.join("broker.pem"));
    let users = crate::common::users::initial_users(folder, &[("jo", "secret")]);
    let secured = Secured::start(folder, protocol, &[&[users.as_str()], settings].concat());
    let mut plain = secured.broker.connect();
    assert_eq!(plain.create_topic("t", 1, &[]), 0);
    plain.await_leaders("t");
    secured
}

/// Returns 1,000, or fewer if the limit on open files of this process is too low for that.
fn crowd() -> usize {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let limit = getrlimit(Resource::Nofile);
    let _unchanged = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit });
    getrlimit(Resource::Nofile).current.map_or(1_000, |limit| limit.min(4_000) as usize / 4)
}

#[test]
fn stalled_handshakes_and_a_huge_frame_neither_take_memory_nor_lock_clients_out() {
    let folder = tempdir().expect("a folder");
    let ca = Ca::new("ours");
    let settings = ["connection.authentication.timeout.ms=600000", "max.unauthenticated.connections.per.ip=200"];
    let mut secured = with_login(folder.path(), "SASL_SSL", &ca, &settings);
    let mut hello = Vec::new();
    secured.connect(ca.client_config(None)).0.conn.write_tls(&mut hello).expect("a ClientHello");
    let stall = |number: usize| {
        let mut stream = secured.raw();
        stream.write_all(&hello[..[0, 3, 100, hello.len()][number % 4]]).expect("sent");
        stream
    };
    let stalled: Vec<TcpStream> = (0..crowd()).map(stall).collect();
    is_served(&secured, &ca);
    let closed = || secured.metric(&["unauthenticated_closed_total", "per.ip"]);
    until("the oldest are closed", || (closed() >= (stalled.len() - 200) as f64).then_some(()));
    rest(&stalled[0]);
    assert!((1.0..=200.0).contains(&secured.metric(&["millrace_unauthenticated_connections"])));

    let mut huge = secured.connect(ca.client_config(None));
    huge.0.write_all(&100_000_000_u32.to_be_bytes()).expect("sent");
    assert!((0..100).any(|_| huge.0.write_all(&vec![0; 1_000_000]).is_err()), "the frame is not read");
    secured.broker.logged("exceeds sasl.server.max.receive.size");
    is_served(&secured, &ca);
    secured.broker.is_sound(200 * MIB);
}

#[test]
fn unauthenticated_clients_are_bounded_in_memory_and_requests_apart_from_known_clients() {
    let folder = tempdir().expect("a folder");
    let ca = Ca::new("ours");
    let secured = with_login(folder.path(), "SASL_PLAINTEXT", &ca, &["connection.authentication.timeout.ms=600000"]);
    let most = [&524_288_u32.to_be_bytes()[..], &vec![0; 524_000]].concat();
    let begin = |_| {
        let mut stream = secured.raw();
        // The broker may close this very connection, if it is the largest.
        let _closed = stream.write_all(&most);
        stream
    };
    let _begun: Vec<TcpStream> = (0..160).map(begin).collect();
    until("the largest are closed", || (secured.metric(&["closed_total", "memory"]) >= 32.0).then_some(()));
    assert!(secured.metric(&["millrace_unauthenticated_bytes"]) <= (64 * MIB) as f64);
    assert_eq!(secured.metric(&["millrace_requests_arriving_bytes"]), 0.0);

    let mut talkative = Client::connect(secured.address);
    talkative.stream.write_all(&frame(&api_versions(), 3, 1).repeat(100)).expect("sent");
    assert!(std::iter::from_fn(|| talkative.receive_frame()).count() < 10, "responses do not pile up");
}

#[test]
fn a_client_that_does_not_finish_in_time_is_closed() {
    let folder = tempdir().expect("a folder");
    let ca = Ca::new("ours");
    ca.server().write(&folder.path().join("broker.pem"));
    let secured = Secured::start(folder.path(), "SASL_SSL", &["connection.authentication.timeout.ms=300"]);
    let silent = secured.raw();
    let mut without_login = secured.connect(ca.client_config(None));
    rest(&mut without_login.0);
    rest(silent);
    assert_eq!(secured.metric(&["unauthenticated_closed_total", "timeout"]), 2.0);
}
