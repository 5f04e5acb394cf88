//! Tests of a listener's TLS settings, with handshakes in memory.

use std::path::Path;
use std::sync::Arc;

use millrace_kit::pki::{Ca, parameters};
use millrace_metadata::config::BrokerConfig;
use millrace_types::SecurityProtocol::{self, SaslSsl, Ssl};
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, ClientConnection, HandshakeKind};

use super::handshake::{Handshake, TlsSession};
use super::{Failure, ServerTls};
use crate::file_watcher::Reloadable;

pub(crate) fn load(protocol: SecurityProtocol, settings: &[(&str, &str)]) -> Result<Arc<ServerTls>, String> {
    ServerTls::load(&BrokerConfig::new(settings.iter().copied()).unwrap(), "A", protocol).map_err(|why| why.to_string())
}

/// Loads a listener that has a certificate of `ca` and trusts `ca`.
pub(crate) fn listener(
    ca: &Ca,
    protocol: SecurityProtocol,
    settings: &[(&str, &str)],
) -> Result<Arc<ServerTls>, String> {
    let own = ca.server().pem();
    let trusted = ca.pem();
    let stores = [("ssl.keystore.certificate.chain", own.as_str()), ("ssl.truststore.certificates", &trusted)];
    load(protocol, &[&stores, settings].concat())
}

/// Runs a handshake, in which the server gets the client's bytes seven at a time.
fn shake(
    tls: &ServerTls,
    client: Arc<ClientConfig>,
    host: &'static str,
) -> Result<(TlsSession, ClientConnection), Failure> {
    let mut client = ClientConnection::new(client, host.try_into().unwrap()).unwrap();
    let mut server = Handshake::new(tls.current()).unwrap();
    while !server.is_complete() {
        let mut flight = Vec::new();
        while client.wants_write() {
            client.write_tls(&mut flight).unwrap();
        }
        assert!(!flight.is_empty(), "each side waits for the other");
        let result = flight.chunks(7).try_for_each(|part| {
            server.incoming.extend_from_slice(part);
            server.advance()
        });
        let reply = std::mem::take(&mut server.outgoing);
        let mut seen = Ok(());
        let mut reply = reply.as_slice();
        while !reply.is_empty() {
            client.read_tls(&mut reply).unwrap();
            seen = client.process_new_packets().map(drop);
        }
        assert!(result.is_ok() || seen.is_err() || client.is_handshaking(), "a refused client gets an alert");
        result?;
    }
    Ok((server.finish(tls)?, client))
}

pub(crate) fn connect(tls: &ServerTls, client: Arc<ClientConfig>) -> Result<(TlsSession, ClientConnection), Failure> {
    shake(tls, client, "localhost")
}

/// Returns the client's user name, or the reason for its refusal.
fn outcome(tls: &ServerTls, client: Arc<ClientConfig>) -> String {
    connect(tls, client).map_or_else(|failure| failure.reason.into(), |(server, _)| server.principal.name().into())
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

#[test]
fn client_certificates_are_checked_as_the_listener_asks() {
    let ca = Ca::new("ours");
    let other = Ca::new("other");
    let clients = [None, Some(ca.client("jo")), Some(other.client("jo")), Some(ca.expired("jo"))];
    let nobody = "ANONYMOUS";
    let jo = "CN=jo,O=tests";
    let bad = "bad_certificate";
    for (protocol, key, value, expected) in [
        (Ssl, "ssl.client.auth", "none", [nobody; 4]),
        (Ssl, "ssl.client.auth", "Requested", [nobody, jo, bad, bad]),
        (Ssl, "ssl.client.auth", "REQUIRED", ["no_certificate", jo, bad, bad]),
        (Ssl, "listener.name.b.ssl.client.auth", "required", [nobody; 4]),
        (SaslSsl, "ssl.client.auth", "required", [nobody; 4]),
        (SaslSsl, "listener.name.a.ssl.client.auth", "required", ["no_certificate", nobody, bad, bad]),
    ] {
        let tls = listener(&ca, protocol, &[(key, value)]).unwrap();
        for version in [&TLS12, &TLS13] {
            let outcomes = clients.each_ref().map(|own| outcome(&tls, ca.client_config_with(own.as_ref(), &[version])));
            assert_eq!(outcomes, expected, "{protocol} {key}={value} {version:?}");
        }
    }
}

#[test]
fn a_certificate_without_a_user_name_is_refused() {
    let ca = Ca::new("ours");
    let rules = [("ssl.client.auth", "requested"), ("ssl.principal.mapping.rules", r"RULE:^CN=(\w+),O=tests$/$1/U")];
    let tls = listener(&ca, Ssl, &rules).unwrap();
    assert_eq!(outcome(&tls, ca.client_config(Some(&ca.client("jo")))), "JO");
    for (name, detail) in [("j o", "no rule of"), ("anonymous", "ANONYMOUS")] {
        let failure = connect(&tls, ca.client_config(Some(&ca.client(name)))).unwrap_err();
        assert!(failure.reason == "bad_certificate" && failure.detail.contains(detail), "{failure:?}");
    }
}

#[test]
fn an_oversized_hello_and_a_missing_certificate_get_the_alerts_of_the_standard() {
    let ca = Ca::new("ours");
    let tls = listener(&ca, Ssl, &[("ssl.client.auth", "required")]).unwrap();
    let mut server = Handshake::new(tls.current()).unwrap();
    server.incoming.extend([22, 3, 1, 0x40, 1]);
    assert!(server.advance().is_err());
    assert_eq!(server.outgoing, [21, 3, 3, 0, 2, 2, 22]);

    let mut server = Handshake::new(tls.current()).unwrap();
    let config = ca.client_config_with(None, &[&TLS12]);
    let mut client = ClientConnection::new(config, "localhost".try_into().unwrap()).unwrap();
    client.write_tls(&mut server.incoming).unwrap();
    server.advance().unwrap();
    client.read_tls(&mut std::mem::take(&mut server.outgoing).as_slice()).unwrap();
    client.process_new_packets().unwrap();
    client.write_tls(&mut server.incoming).unwrap();
    assert!(server.advance().is_err());
    assert_eq!(server.outgoing, [21, 3, 3, 0, 2, 2, 40]);
}

#[test]
fn versions_and_suites_are_those_of_the_configuration() {
    let ca = Ca::new("ours");
    for (setting, expected) in [
        (("ssl.enabled.protocols", "TLSv1.3,TLSv1.1"), ["incompatible", "ANONYMOUS"]),
        (("ssl.enabled.protocols", "TLSv1.2"), ["ANONYMOUS", "incompatible"]),
        (("ssl.cipher.suites", "TLS_AES_128_GCM_SHA256,TLS_RSA_WITH_RC4_128_MD5"), ["incompatible", "ANONYMOUS"]),
    ] {
        let tls = listener(&ca, Ssl, &[setting]).unwrap();
        assert_eq!([&TLS12, &TLS13].map(|version| outcome(&tls, ca.client_config_with(None, &[version]))), expected);
    }
}

#[test]
fn no_session_is_resumed() {
    let ca = Ca::new("ours");
    let tls = listener(&ca, Ssl, &[]).unwrap();
    for client in [&TLS12, &TLS13].map(|version| ca.client_config_with(None, &[version])) {
        let kinds = [(); 2].map(|()| connect(&tls, Arc::clone(&client)).unwrap().1.handshake_kind());
        assert_eq!(kinds, [Some(HandshakeKind::Full); 2]);
    }
}

#[test]
fn settings_that_cannot_work_are_refused_with_the_remedy() {
    let ca = Ca::new("ours");
    let folder = tempfile::tempdir().unwrap();
    let unauthenticated_client = ca.server().key.serialize_pem();
    let jks = folder.path().join("key.jks");
    std::fs::write(&jks, [0xfe, 0xed, 0xfe, 0xed, 0, 0, 0, 2]).unwrap();
    let asks = ("ssl.client.auth", "required");
    for (settings, expected) in [
        (&[("ssl.keystore.type", "jceks")][..], "-srcstoretype JCEKS"),
        (&[("ssl.truststore.type", "BCFKS"), asks], "set it to PKCS12"),
        (&[("ssl.sni.keystore.locations", text(&jks))], "keytool -importkeystore"),
        (&[("ssl.keystore.key", &unauthenticated_client)], "fits no certificate"),
        (&[("ssl.key.location", "/no/such/file")], "`ssl.key.location`: cannot read /no/such/file"),
        (&[("ssl.keystore.location", "x")], "are both set"),
        (&[("ssl.truststore.certificates", ""), asks], "needs the CAs of the clients"),
        (&[("ssl.client.auth", "true")], "write required, requested or none"),
        (&[("ssl.principal.mapping.rules", "RULE:(?!a)/b/"), asks], "cannot be used"),
        (&[("ssl.enabled.protocols", "TLSv1.1")], "must contain TLSv1.2 or TLSv1.3"),
        (&[("ssl.cipher.suites", "TLS_RSA_WITH_RC4_128_MD5")], "use TLS_AES_256_GCM_SHA384"),
    ] {
        let error = listener(&ca, Ssl, settings).expect_err(expected);
        assert!(error.starts_with("listener A: ") && error.contains(expected) && !error.contains("MIG"), "{error}");
    }
}

#[test]
fn the_host_name_selects_the_certificate_and_the_order_of_a_file_is_free() {
    let ca = Ca::new("ours");
    let folder = tempfile::tempdir().unwrap();
    let further = ca.issue(&parameters("further", &["*.example.test"]));
    let path = folder.path().join("further.pem");
    std::fs::write(&path, format!("{}{}{}", ca.pem(), further.certificate.pem(), further.key.serialize_pem())).unwrap();
    let tls = listener(&ca, Ssl, &[("ssl.sni.keystore.locations", text(&path))]).unwrap();
    let shown = |host| {
        let (_, client) = shake(&tls, ca.client_config(None), host).map_err(|why| why.reason)?;
        Ok(super::certificate::subject(&client.peer_certificates().unwrap()[0]).unwrap())
    };
    assert_eq!(shown("a.example.test"), Ok("CN=further,O=tests".into()));
    assert_eq!([shown("localhost"), shown("127.0.0.1")], [(); 2].map(|()| Ok("CN=broker,O=tests".into())));
    assert_eq!(shown("unknown.test"), Err("refused_by_client"), "the default does not have this name");
}

#[test]
fn certificate_and_key_change_only_as_a_pair_and_a_removed_ca_counts_at_once() {
    let old = Ca::new("old");
    let new = Ca::new("new");
    let folder = tempfile::tempdir().unwrap();
    let [chain, key, trusted] = ["chain", "key", "trusted"].map(|name| folder.path().join(name));
    let first = old.server();
    let second = new.server();
    std::fs::write(&chain, first.certificate.pem()).unwrap();
    std::fs::write(&key, first.key.serialize_pem()).unwrap();
    old.write(&trusted);
    let files = [("ssl.keystore.location", &chain), ("ssl.key.location", &key), ("ssl.truststore.location", &trusted)];
    let files = files.map(|(key, path)| (key, text(path)));
    let tls = load(Ssl, &[&files[..], &[("ssl.client.auth", "required")]].concat()).unwrap();
    let works = |trusts: &Ca, issuer: &Ca| connect(&tls, trusts.client_config(Some(&issuer.client("jo")))).is_ok();
    assert_eq!([works(&old, &old), works(&old, &new)], [true, false]);
    std::fs::write(&chain, second.certificate.pem()).unwrap();
    new.write(&trusted);
    assert!(tls.reread().unwrap_err().contains("fits no certificate"));
    assert_eq!([works(&old, &new), works(&old, &old)], [true, false]);
    std::fs::write(&key, second.key.serialize_pem()).unwrap();
    assert_eq!(tls.reread(), Ok(()));
    assert_eq!([works(&new, &new), works(&old, &new)], [true, false]);
    std::fs::write(&trusted, "").unwrap();
    assert!(tls.reread().unwrap_err().contains("has no certificate"));
    assert!(works(&new, &new));
}
