//! The guards of side paths: all keystores and truststores, secrets in the log, and the modes of files.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::{Arc, Mutex};

use serde_json::{Value, json};
use tempfile::tempdir;

use super::rig::Teams;
use crate::common::cluster::Cluster;
use crate::common::peer_port::naming;
use crate::common::pki::{Ca, parameters};
use crate::common::{Broker, DEADLINE, Starting, until};
use crate::peers::await_all_sessions;

/// Each keystore and truststore: its key, its name in health and metrics, and its kind.
const STORES: [(&str, &str, &str); 10] = [
    ("listener.name.sasl_ssl.ssl.keystore.location", "SASL_SSL", "keystore"),
    ("listener.name.sasl_ssl.ssl.truststore.location", "SASL_SSL", "truststore"),
    ("listener.name.admin.ssl.keystore.location", "admin", "keystore"),
    ("listener.name.admin.ssl.truststore.location", "admin", "truststore"),
    ("peer.ssl.keystore.location", "peer", "keystore"),
    ("peer.ssl.truststore.location", "peer", "truststore"),
    ("sasl.oauthbearer.jwks.truststore.location", "jwks:SASL_SSL", "truststore"),
    ("remote.store.truststore.location", "remote-store", "truststore"),
    ("ssl.keystore.location", "adoption", "keystore"),
    ("ssl.truststore.location", "adoption", "truststore"),
];

/// Writes a file, and returns the setting of `key` that names it.
fn file(folder: &Path, key: &str, text: &str) -> String {
    let new = folder.join("new");
    let path = folder.join(key);
    std::fs::write(&new, text).and_then(|()| std::fs::rename(&new, &path)).expect("written");
    format!("{key}={}", path.display())
}

/// Starts an HTTPS server that has a JWKS, and refuses as a store. Returns the settings for both, and the requests.
fn outside(folder: &Path, ca: &Ca) -> (Vec<String>, Arc<Mutex<String>>) {
    let own = ca.server();
    let provider = Arc::clone(ca.client_config(None).crypto_provider());
    let config = rustls::ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let config = config.expect("versions").with_no_client_auth().with_single_cert(vec![own.der()], own.private_key());
    let config = Arc::new(config.expect("a pair"));
    let listener = TcpListener::bind("127.0.0.1:0").expect("bound");
    let address = listener.local_addr().expect("an address");
    let requests = Arc::<Mutex<String>>::default();
    let seen = Arc::clone(&requests);
    let jwks = json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "x": "A".repeat(43)}]}).to_string();
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let connection = rustls::ServerConnection::new(Arc::clone(&config)).expect("a connection");
            let mut tls = rustls::StreamOwned::new(connection, stream);
            let lines = BufReader::new(&mut tls).lines().map_while(Result::ok);
            let head: String = lines.take_while(|line| !line.is_empty()).collect();
            if head.is_empty() {
                continue;
            }
            seen.lock().expect("no panic").push_str(&head);
            let status = if head.starts_with("GET /keys") { "200 OK" } else { "403 Forbidden" };
            let response = format!("HTTP/1.1 {status}\r\nContent-Length: {}\r\n\r\n{jwks}", jwks.len());
            let _hung_up = tls.write_all(response.as_bytes()).and_then(|()| tls.flush());
        }
    });
    let credentials = "aws_access_key_id=id\naws_secret_access_key=key\naws_session_token=CANARY-STORE\n";
    let settings = format!(
        "sasl.enabled.mechanisms=PLAIN,OAUTHBEARER sasl.oauthbearer.jwks.endpoint.url=https://{address}/keys?CANARY \
         sasl.oauthbearer.expected.issuer=idp sasl.oauthbearer.expected.audience=kafka \
         sasl.oauthbearer.jwks.endpoint.refresh.ms=300 \
         remote.store.url=s3://bucket/logs remote.store.endpoint=https://{address} remote.store.proxy=none"
    );
    let settings = settings.split(' ').map(str::to_owned).chain([file(folder, "remote.credentials.file", credentials)]);
    (settings.collect(), requests)
}

fn get_with_tls(broker: &Broker, ca: &Ca, path: &str) -> String {
    let connection = rustls::ClientConnection::new(ca.client_config(None), broker.admin.ip().into()).expect("valid");
    let mut tls = rustls::StreamOwned::new(connection, TcpStream::connect(broker.admin).expect("it listens"));
    tls.sock.set_read_timeout(Some(DEADLINE)).expect("set");
    let request = format!("GET {path} HTTP/1.1\r\nHost: {}\r\nConnection: close\r\n\r\n", broker.admin);
    tls.write_all(request.as_bytes()).expect("sent");
    let mut response = Vec::new();
    let _closed = tls.read_to_end(&mut response);
    String::from_utf8_lossy(&response).into_owned()
}

fn cause(causes: &Value, kind: &str) -> Option<Value> {
    causes.as_array()?.iter().find(|cause| cause["kind"] == kind).cloned()
}

#[test]
fn every_store_follows_its_file_and_reports_its_expiry() {
    let home = tempdir().expect("a folder");
    let ca = Ca::new("ours");
    let folder = home.path();
    let write_all = |year| {
        let mut wanted = parameters("broker", &["127.0.0.1"]);
        wanted.subject_alt_names.extend(naming("urn:millrace:broker").subject_alt_names);
        wanted.not_after = rcgen::date_time_ymd(year, 1, 1);
        let own = ca.issue(&wanted);
        let keystore = own.pem();
        let truststore = ca.pem() + &own.certificate.pem();
        STORES.map(|(key, _, kind)| file(folder, key, if kind == "keystore" { &keystore } else { &truststore }))
    };
    let [stores @ .., link_keystore, link_truststore] = write_all(4_000);
    let mut settings = [outside(folder, &ca).0, stores.to_vec()].concat();
    let link = format!("security.protocol=SSL\n{link_keystore}\n{link_truststore}\n");
    settings
        .extend([file(folder, "adopt.client.properties", &link), file(folder, "cluster.key.file", &"01".repeat(32))]);
    let fixed = [
        "admin.security.protocol=SSL",
        "listener.name.admin.ssl.client.auth=requested",
        "listener.name.sasl_ssl.ssl.client.auth=requested",
        "peer.listener=127.0.0.1:0",
        // A hundred years.
        "ssl.certificate.expiry.warning.ms=3155760000000",
    ];
    let settings: Vec<&str> = settings.iter().map(String::as_str).chain(fixed).collect();
    let broker = Broker::start_at("SASL_SSL://127.0.0.1:0", &folder.join("data"), &settings);
    let shows = |path: &str, text: &str| get_with_tls(&broker, &ca, path).contains(text).then_some(());
    assert_eq!(shows("/api/v1/cluster/may-stop", "certificate-"), None);

    write_all(2_100);
    for (_, name, kind) in STORES {
        let series = format!("expiry_timestamp_seconds{{listener=\"{name}\",store=\"{kind}\"}} 4102444800");
        let summary = format!("{kind} of `{name}` expires at 2100");
        until(&summary, || {
            shows("/api/v1/cluster/may-stop", &summary).and_then(|_| shows("/api/v1/cluster/health", &summary))
        });
        until(&series, || shows("/metrics", &series));
    }
    for (key, ..) in STORES {
        file(folder, key, "half a file");
    }
    for (_, name, _) in STORES {
        until(name, || shows("/api/v1/cluster/may-stop", &format!("`{name}` cannot be used")));
    }
    assert_eq!(shows("/api/v1/cluster/may-stop", r#""may_stop":false"#), Some(()));
}

#[test]
fn outgoing_calls_trust_a_new_ca_and_no_level_logs_their_secrets() {
    let folder = tempdir().expect("a folder");
    let old = Ca::new("old");
    let new = Ca::new("new");
    let (mut settings, requests) = outside(folder.path(), &new);
    let keys = ["sasl.oauthbearer.jwks.truststore.location", "remote.store.truststore.location"];
    let trust = |ca: &Ca| keys.map(|key| file(folder.path(), key, &ca.pem()));
    settings.extend(trust(&old));
    let logging = ["log.level=trace,ureq::run=trace,ureq_proto::util=trace", "log.format=json"];
    let teams = Teams::start(&settings.iter().map(String::as_str).chain(logging).collect::<Vec<_>>());
    let failing = || cause(&teams.must("admin", "GET", "cluster/health", "")["causes"], "jwks-failing");
    assert!(!until("the failure in the health", failing).to_string().contains("CANARY"));
    assert!(teams.metric("millrace_jwks_failing") > 0.0);

    trust(&new);
    teams.topic("admin", "events", 1, &[("remote.storage.enable", "true")]);
    until("a call to the store", || requests.lock().expect("no panic").contains("CANARY-STORE").then_some(()));
    until("the keys", || failing().is_none().then_some(()));
    // A hex dump would split the secret, so the library must have no line at all.
    assert_eq!(teams.broker.log().iter().find(|line| line.contains("CANARY") || line.contains("\"ureq")), None);

    assert_eq!(teams.wire("admin").produce("events", 0, &["private"]), Ok(0));
    let topics = until("the folder", || teams.folder.path().join("data/topics").metadata().ok());
    assert_eq!(topics.permissions().mode() & 0o007, 0, "the records are not for other users");
}

#[test]
fn no_broker_may_stop_while_the_certificates_between_them_are_expired() {
    let folder = tempdir().expect("a folder");
    let ca = Ca::new("ours");
    let keystore = |year| {
        let mut wanted = naming("urn:millrace:broker");
        wanted.not_after = rcgen::date_time_ymd(year, 1, 1);
        file(folder.path(), "peer.ssl.keystore.location", &ca.issue(&wanted).pem())
    };
    let key = file(folder.path(), "cluster.key.file", &"01".repeat(32));
    let truststore = file(folder.path(), "peer.ssl.truststore.location", &ca.pem());
    let mut cluster = Cluster::start(3, &[], &[&key, &truststore, &keystore(4_000)]);
    await_all_sessions(&cluster, 3);
    let ask = |cluster: &Cluster, path: &str| cluster.broker(1).json("GET", &format!("/api/v1/cluster/{path}"), "").1;
    keystore(2_000);
    until("three obstacles", || {
        let obstacles = ask(&cluster, "may-stop?broker=3")["obstacles"].to_string();
        (obstacles.matches("certificate-expired").count() == 3).then_some(())
    });
    assert_eq!(cause(&ask(&cluster, "health")["causes"], "certificate-expired").expect("named")["status"], "degraded");

    cluster.kill(3);
    let _locked_out = Starting::run(cluster.command(3));
    let advice =
        until("its absence", || cause(&ask(&cluster, "health")["causes"], "broker-down"))["advice"].to_string();
    assert!(advice.contains("certificate") && !advice.contains("empty"), "{advice}");
    keystore(4_000);
    until("its return", || {
        (cluster.reaches(1, 3) && ask(&cluster, "may-stop?broker=3")["may_stop"] == true).then_some(())
    });
}
