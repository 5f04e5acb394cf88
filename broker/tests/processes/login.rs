//! SASL logins on real sockets: passwords, tokens whose keys a server publishes, and a flood of wrong passwords.

use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::sync::{Arc, Mutex};

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use kafka_protocol::messages::{MetadataRequest, SaslAuthenticateRequest, SaslHandshakeRequest};
use millrace_protocol::scram;
use millrace_types::ScramMechanism;
use ring::signature::{Ed25519KeyPair, KeyPair};
use serde_json::json;
use socket2::{Domain, Socket, Type};

use crate::common::cluster::Cluster;
use crate::common::pki::Ca;
use crate::common::users::initial_users;
use crate::common::{Broker, Client, DEADLINE, command, text, until};

const SASL: &str = "listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT";

const TOKENS: [&str; 4] = [
    SASL,
    "sasl.enabled.mechanisms=OAUTHBEARER",
    "sasl.oauthbearer.expected.issuer=idp",
    "sasl.oauthbearer.expected.audience=kafka",
];

fn shake_hands(mut client: Client, mechanism: &str, version: i16) -> Client {
    assert_eq!(client.call(&SaslHandshakeRequest::default().with_mechanism(text(mechanism)), version).error_code, 0);
    client
}

fn authenticate(token: &str) -> SaslAuthenticateRequest {
    SaslAuthenticateRequest::default().with_auth_bytes(token.to_owned().into())
}

/// Sends a token without a request header, and returns the broker's.
fn bare(client: &mut Client, token: &str) -> Option<String> {
    let length = u32::try_from(token.len()).expect("short").to_be_bytes();
    client.stream.write_all(&[&length, token.as_bytes()].concat()).expect("sent");
    Some(String::from_utf8(client.receive_frame()?.to_vec()).expect("text"))
}

/// Returns the sum of the samples whose lines begin with `name`.
fn metric(broker: &Broker, name: &str) -> u64 {
    let (_, all) = broker.http("GET", "/metrics", "");
    let samples = all.lines().filter(|line| line.starts_with(name));
    samples.filter_map(|line| line.rsplit(' ').next()?.parse::<u64>().ok()).sum()
}

fn with_alice(folder: &Path, more: &[&str]) -> Broker {
    let users = initial_users(folder, &[("alice", "hunter2")]);
    let broker = Broker::start(&folder.join("data"), &[&[SASL, &users], more].concat());
    until("the users exist", || bare(&mut shake_hands(broker.connect(), "SCRAM-SHA-256", 0), "n,,n=alice,r=x"));
    broker
}

#[test]
fn passwords_open_the_broker_and_nothing_else_does() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut broker = with_alice(folder.path(), &[]);
    assert_eq!(broker.connect().try_call(&MetadataRequest::default(), 1), None);

    let mut wrong = shake_hands(broker.connect(), "PLAIN", 1);
    assert_eq!(wrong.call(&authenticate("\0alice\0hunter3"), 2).error_code, 58);
    assert!(wrong.is_closed());

    let mut plain = shake_hands(broker.connect(), "PLAIN", 0);
    assert_eq!(bare(&mut plain, "\0alice\0hunter2").as_deref(), Some(""));
    assert_eq!(plain.create_topic("t", 1, &[]), 0);

    let [(mut client, challenge), (_, other)] = [(); 2].map(|()| {
        let mut client = shake_hands(broker.connect(), "SCRAM-SHA-256", 0);
        let challenge = bare(&mut client, "n,,n=alice,r=x").expect("a challenge");
        (client, challenge)
    });
    assert_ne!(challenge, other, "each connection has its own nonce");
    let last = format!("c=biws,{}", challenge.split(',').next().expect("the nonce"));
    let salted = scram::salted_password(ScramMechanism::Sha256, b"hunter2", b"salt of alice", 4_096);
    let signed = format!("n=alice,r=x,{challenge},{last}");
    let proof = STANDARD.encode(scram::client_proof(ScramMechanism::Sha256, salted.expose(), signed.as_bytes()));
    assert!(bare(&mut client, &format!("{last},p={proof}")).expect("accepted").starts_with("v="));
    client.await_leaders("t");

    for (labels, count) in [(r#"PLAIN",result="accepted"#, 1), (r#"PLAIN",result="refused"#, 1), ("none", 1)] {
        assert_eq!(metric(&broker, &format!("millrace_logins_total{{mechanism=\"{labels}")), count, "{labels}");
    }
    assert_eq!(metric(&broker, "millrace_connections_anonymous"), 0);
    broker.is_sound(1 << 30);
}

#[test]
fn anonymous_connections_are_counted_while_they_last() {
    let folder = tempfile::tempdir().expect("a folder");
    let broker = Broker::start(folder.path(), &[]);
    let anonymous = || metric(&broker, r#"millrace_connections_anonymous{listener="PLAINTEXT"}"#);
    let mut client = broker.connect();
    assert_eq!(client.call(&authenticate("\0alice\0hunter2"), 2).error_code, 34);
    assert_eq!(anonymous(), 1);
    drop(client);
    until("the connection is gone", || (anonymous() == 0).then_some(()));
}

#[test]
fn others_are_served_during_a_flood_of_wrong_passwords() {
    const FLOOD: u64 = 200;
    let folder = tempfile::tempdir().expect("a folder");
    let mut broker = with_alice(folder.path(), &["connection.authentication.timeout.ms=600000"]);
    let checks =
        |result: &str| metric(&broker, &format!(r#"millrace_logins_total{{mechanism="PLAIN",result="{result}"#));
    let undecided = checks("undecided");

    let mut impatient = shake_hands(broker.connect(), "PLAIN", 1);
    broker.pause();
    let is_stopped = |task: std::fs::DirEntry| {
        std::fs::read_to_string(task.path().join("status")).map_or(true, |status| status.contains("State:\tT"))
    };
    let tasks = || std::fs::read_dir(format!("/proc/{}/task", broker.id())).expect("it runs").flatten();
    until("the broker is paused", || tasks().all(is_stopped).then_some(()));
    impatient.send(&authenticate("\0alice\0guess"), 2);
    // A drop sends no FIN while a process that another test is starting has a copy of the descriptor.
    impatient.stream.shutdown(std::net::Shutdown::Both).expect("shut down");
    let ends =
        [broker.address, impatient.stream.local_addr().expect("bound")].map(|end| format!(":{:04X} ", end.port()));
    let is_close_wait = |line: &str| line.contains(&ends[0]) && line.contains(&format!("{}08 ", ends[1]));
    until("the FIN", || std::fs::read_to_string("/proc/net/tcp").ok()?.lines().any(is_close_wait).then_some(()));
    broker.resume();
    until("the password of a client that has left is not checked", || (checks("undecided") > undecided).then_some(()));

    let mut flood: Vec<Client> = (0..FLOOD).map(|_| shake_hands(broker.connect(), "PLAIN", 1)).collect();
    for client in &mut flood {
        client.send(&authenticate("\0alice\0guess"), 2);
    }
    let elsewhere = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
    elsewhere.bind(&SocketAddr::from(([127, 0, 0, 2], 0)).into()).expect("bound");
    elsewhere.connect(&broker.address.into()).expect("connected");
    elsewhere.set_read_timeout(Some(DEADLINE)).expect("set");
    let mut client = broker.connect();
    client.stream = elsewhere.into();
    let mut client = shake_hands(client, "PLAIN", 1);
    assert_eq!(client.call(&authenticate("\0alice\0hunter2"), 2).error_code, 0);
    assert_eq!(client.create_topic("t", 1, &[]), 0);
    client.await_leaders("t");
    assert_eq!(client.produce("t", 0, &["served"]), Ok(0));

    drop(flood);
    until("the queue is empty", || (checks("refused") + checks("undecided") == undecided + 1 + FLOOD).then_some(()));
    assert_eq!(metric(&broker, "millrace_logins_waiting"), 0);
    broker.is_sound(1 << 30);
}

fn key(id: u8) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[id; 32]).expect("a key")
}

fn jwks(id: u8) -> String {
    let x = URL_SAFE_NO_PAD.encode(key(id).public_key());
    json!({"keys": [{"kid": id.to_string(), "kty": "OKP", "crv": "Ed25519", "x": x}]}).to_string()
}

/// Logs in with a token that names the key `id` and is signed by the key `signer`. Returns the error code, or `None`
/// if the broker closes without an answer.
fn show_token(broker: &Broker, id: u8, signer: u8) -> Option<i16> {
    let header = json!({"alg": "EdDSA", "kid": id.to_string()});
    let claims = json!({"email": "carol", "iss": "idp", "aud": "kafka", "exp": 99_999_999_999u64});
    let signed = [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
    let signature = URL_SAFE_NO_PAD.encode(key(signer).sign(signed.as_bytes()));
    let mut client = shake_hands(broker.connect(), "OAUTHBEARER", 1);
    let answer = client.try_call(&authenticate(&format!("n,,\u{1}auth=Bearer {signed}.{signature}\u{1}\u{1}")), 2)?;
    if !answer.auth_bytes.is_empty() {
        return Some(client.call(&authenticate("\u{1}"), 2).error_code);
    }
    assert!(answer.session_lifetime_ms > 0 && client.try_call(&MetadataRequest::default(), 1).is_some());
    Some(answer.error_code)
}

/// Starts an HTTPS server that answers every request with the current text of `page`, and returns its URL.
fn publish(ca: &Ca, page: Arc<Mutex<String>>) -> String {
    let own = ca.server();
    let provider = Arc::clone(ca.client_config(None).crypto_provider());
    let config = rustls::ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let config = config.expect("versions").with_no_client_auth().with_single_cert(vec![own.der()], own.private_key());
    let config = Arc::new(config.expect("a pair"));
    let listener = TcpListener::bind("127.0.0.1:0").expect("bound");
    let url = format!("https://{}/jwks", listener.local_addr().expect("an address"));
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let connection = rustls::ServerConnection::new(Arc::clone(&config)).expect("a connection");
            let mut tls = rustls::StreamOwned::new(connection, stream);
            BufReader::new(&mut tls).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).for_each(drop);
            let page = page.lock().expect("no panic").clone();
            let response = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{page}", page.len());
            let _hung_up = tls.write_all(response.as_bytes()).and_then(|()| tls.flush());
        }
    });
    url
}

fn with_tokens(folder: &Path, url: &str, trusted: &Ca, refresh_ms: u32) -> Broker {
    let own = [
        format!("listener.name.plaintext.sasl.oauthbearer.jwks.endpoint.url={url}"),
        format!("sasl.oauthbearer.jwks.truststore.location={}", trusted.write(&folder.join("ca.pem")).display()),
        format!("sasl.oauthbearer.jwks.endpoint.refresh.ms={refresh_ms}"),
        "sasl.oauthbearer.sub.claim.name=email".to_owned(),
        "connection.failed.authentication.delay.ms=0".to_owned(),
    ];
    Broker::start(&folder.join("data"), &[TOKENS.to_vec(), own.iter().map(String::as_str).collect()].concat())
}

#[test]
fn the_keys_of_tokens_follow_their_server() {
    let folder = tempfile::tempdir().expect("a folder");
    let ca = Ca::new("idp");
    let page = Arc::<Mutex<String>>::default();
    let broker = with_tokens(folder.path(), &publish(&ca, Arc::clone(&page)), &ca, 50);
    let set = |text: String| *page.lock().expect("no panic") = text;
    broker.logged("cannot read the JWKS");
    assert_eq!(show_token(&broker, 1, 1), None, "without keys, the client is to try again");

    set(jwks(1));
    assert_eq!(until("the keys are read", || show_token(&broker, 1, 1)), 0);
    assert_eq!(show_token(&broker, 1, 2), Some(58));
    assert_eq!(until("the key is known to be missing", || show_token(&broker, 3, 3)), 58);

    let failures = || metric(&broker, r#"millrace_jwks_reads_total{listener="PLAINTEXT",result="failed"}"#);
    let before = failures();
    set("maintenance".to_owned());
    until("a read fails", || (failures() > before).then_some(()));
    assert_eq!(show_token(&broker, 1, 1), Some(0), "the old keys stay");

    set(jwks(2));
    until("the withdrawn key is refused", || show_token(&broker, 1, 1).filter(|code| *code == 58));
    assert_eq!(show_token(&broker, 2, 2), Some(0));
}

#[test]
fn a_new_key_is_fetched_when_a_token_names_it() {
    let folder = tempfile::tempdir().expect("a folder");
    let ca = Ca::new("idp");
    let page = Arc::new(Mutex::new(jwks(1)));
    let broker = with_tokens(folder.path(), &publish(&ca, Arc::clone(&page)), &ca, 3_600_000);
    until("the keys are read", || (metric(&broker, "millrace_jwks_keys") == 1).then_some(()));
    *page.lock().expect("no panic") = jwks(2);
    assert_eq!(until("the new key is read", || show_token(&broker, 2, 2)), 0);
    assert!((10..110).all(|id| show_token(&broker, id, id).is_none()));
    let reads = metric(&broker, "millrace_jwks_reads_total");
    assert!(reads < 50, "100 unknown keys have caused {reads} reads");
}

#[test]
fn keys_from_a_server_of_an_unknown_ca_are_not_used() {
    let folder = tempfile::tempdir().expect("a folder");
    let url = publish(&Ca::new("impostor"), Arc::new(Mutex::new(jwks(1))));
    let broker = with_tokens(folder.path(), &url, &Ca::new("idp"), 3_600_000);
    assert!(broker.logged("cannot read the JWKS").contains("signed by an unknown certificate authority"));
    assert_eq!(show_token(&broker, 1, 1), None);
}

#[test]
fn settings_with_which_nobody_could_log_in_refuse_the_start() {
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("jwks.json");
    std::fs::write(&file, "{}").expect("written");
    let place = format!("sasl.oauthbearer.jwks.endpoint.url={}", file.display());
    for (settings, fault) in [
        (vec![SASL, "sasl.enabled.mechanisms=GSSAPI"], "is not a known SASL mechanism"),
        (TOKENS.to_vec(), "OAUTHBEARER needs `sasl.oauthbearer.jwks.endpoint.url`"),
        ([&TOKENS[..], &[&place]].concat(), "the content is not a JWKS"),
    ] {
        let output = command(&folder.path().join("data"), &settings).output().expect("it runs");
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && said.contains(fault), "{said}");
    }
}

#[test]
fn each_start_applies_the_users_of_a_jaas_line() {
    let data = tempfile::tempdir().expect("a folder");
    for (users, expected) in [("user_a=old user_b=old", [0, 58, 0]), ("user_a=new", [58, 0, 58])] {
        let jaas = format!("listener.name.plaintext.plain.sasl.jaas.config=PlainLoginModule required {users};");
        let broker = Broker::start(data.path(), &[SASL, &jaas, "connection.failed.authentication.delay.ms=0"]);
        let code = |token: &str| shake_hands(broker.connect(), "PLAIN", 1).call(&authenticate(token), 2).error_code;
        assert_eq!(["\0a\0old", "\0a\0new", "\0b\0old"].map(code), expected);
        broker.kill();
    }
    for settings in [&[SASL, "sasl.jaas.config=PlainLoginModule required;"][..], &[SASL]] {
        let error = crate::serve::refused(command(data.path(), settings));
        assert!(error.contains("`millrace user delete a`"), "{error}");
    }
}

#[test]
fn a_cluster_deletes_a_user_that_no_jaas_line_lists_any_more() {
    let mut cluster = Cluster::start(3, &[], &[]);
    for (id, users, has_b) in
        [(1, "user_a=x user_b=x", true), (2, "user_a=x user_b=x", true), (1, "user_a=x", true), (2, "user_a=x", false)]
    {
        cluster.kill(id);
        let jaas = format!("sasl.jaas.config=PlainLoginModule required {users};");
        cluster.restart_with(id, &[SASL, &jaas, "sasl.plain.users=a,b"]);
        let answer = shake_hands(cluster.broker(id).connect(), "PLAIN", 1).call(&authenticate("\0b\0x"), 2);
        assert_eq!(answer.error_code == 0, has_b, "broker {id} with {users}");
    }
    cluster.kill(1);
    let mut without_line = cluster.command(1);
    without_line.args(["--set", SASL]);
    let error = crate::serve::refused(without_line);
    assert!(error.contains("`millrace user delete a`"), "{error}");
}

#[test]
fn a_stale_jaas_line_leaves_existing_users_alone() {
    let folder = tempfile::tempdir().expect("a folder");
    let logs_in = |broker: &Broker| bare(&mut shake_hands(broker.connect(), "PLAIN", 0), "\0alice\0hunter2");
    let first = with_alice(folder.path(), &[]);
    until("the user exists", || logs_in(&first));
    first.kill();
    for users in ["user_alice=stale", "user_other=stale", "malformed"] {
        let jaas = format!("sasl.jaas.config=PlainLoginModule required {users};");
        let broker = Broker::start(&folder.path().join("data"), &[SASL, &jaas]);
        assert!(logs_in(&broker).is_some(), "{users}");
        broker.kill();
    }
}
