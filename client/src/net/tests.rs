//! Tests of TLS and logins on real sockets, against a small server that knows only the requests for connecting.

use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::BytesMut;
use kafka_protocol::messages::{self as m, ApiKey, RequestHeader, ResponseHeader, ResponseKind};
use kafka_protocol::protocol::{Decodable, Encodable};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use rustls::server::WebPkiClientVerifier;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use super::*;
use crate::core::testing::versions;
use crate::wire::text;
use crate::{ConsumerConfig, OtherProtocol, ProducerConfig, ProducerRecord};
use crate::{SecurityProblem as Problem, Tls, TopicPartition, pem};

/// Every call in these tests must end by itself, and not by a timeout.
const NEVER: Duration = Duration::from_secs(3600);

struct Ca(CertifiedIssuer<'static, KeyPair>);

impl Ca {
    fn new(name: &str) -> Self {
        let mut parameters = CertificateParams::default();
        parameters.distinguished_name.push(DnType::CommonName, name);
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Self(CertifiedIssuer::self_signed(parameters, KeyPair::generate().unwrap()).unwrap())
    }

    /// Returns a certificate for `host` that expires in `year`, and its key, in one PEM text.
    fn issue(&self, host: &str, year: i32) -> String {
        let mut parameters = CertificateParams::new([host.to_owned()]).unwrap();
        let key = KeyPair::generate().unwrap();
        parameters.not_after = rcgen::date_time_ymd(year, 1, 1);
        parameters.signed_by(&key, &self.0).unwrap().pem() + &key.serialize_pem()
    }

    fn trusted(&self) -> Tls {
        Tls::new().ca_pem(self.0.pem())
    }
}

fn acceptor(identity: &str, clients: Option<&Ca>) -> Option<TlsAcceptor> {
    #[expect(deprecated, reason = "the client uses the same cryptography")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let verifier = clients.map_or_else(WebPkiClientVerifier::no_client_auth, |ca| {
        let mut roots = rustls::RootCertStore::empty();
        roots.add(ca.0.der().clone()).unwrap();
        WebPkiClientVerifier::builder_with_provider(roots.into(), Arc::clone(&provider)).build().unwrap()
    });
    let builder = rustls::ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    let chain = pem::certificates(identity.as_bytes()).unwrap();
    let key = pem::private_key(identity.as_bytes()).unwrap();
    Some(Arc::new(builder.with_client_cert_verifier(verifier).with_single_cert(chain, key).unwrap()).into())
}

/// Starts a server, and returns its address. With `has_sasl`, it demands the OAUTHBEARER token `good`.
async fn listen(tls: Option<TlsAcceptor>, has_sasl: bool) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let tls = tls.clone();
            tokio::spawn(async move {
                match tls {
                    Some(tls) => serve(tls.accept(stream).await.ok()?, has_sasl).await,
                    None => serve(stream, has_sasl).await,
                }
            });
        }
    });
    address
}

async fn serve(mut stream: impl AsyncRead + AsyncWrite + Unpin, has_sasl: bool) -> Option<()> {
    let mut is_admitted = !has_sasl;
    loop {
        let mut frame = vec![0; stream.read_u32().await.ok().filter(|length| *length < 4096)? as usize];
        stream.read_exact(&mut frame).await.ok()?;
        let api = ApiKey::try_from(i16::from(frame[1])).unwrap();
        let version = i16::from(frame[3]);
        let has = |part: &str| String::from_utf8_lossy(&frame).contains(part);
        let response = match api {
            ApiKey::ApiVersions => ResponseKind::ApiVersions(versions()),
            ApiKey::SaslHandshake => {
                let code = if has_sasl { 33 * i16::from(!has("OAUTHBEARER")) } else { 34 };
                let response = m::SaslHandshakeResponse::default().with_mechanisms(vec![text("OAUTHBEARER")]);
                ResponseKind::SaslHandshake(response.with_error_code(code))
            }
            ApiKey::SaslAuthenticate => {
                is_admitted = has("Bearer good\x01");
                let code = 58 * i16::from(!is_admitted);
                ResponseKind::SaslAuthenticate(m::SaslAuthenticateResponse::default().with_error_code(code))
            }
            ApiKey::Metadata if is_admitted => ResponseKind::Metadata(Default::default()),
            _ => return None,
        };
        let request = RequestHeader::decode(&mut Bytes::from(frame), api.request_header_version(version)).unwrap();
        let mut out = BytesMut::new();
        let header = ResponseHeader::default().with_correlation_id(request.correlation_id);
        header.encode(&mut out, api.response_header_version(version)).unwrap();
        response.encode(&mut out, version).unwrap();
        stream.write_all(&[&(out.len() as u32).to_be_bytes()[..], &out].concat()).await.ok()?;
    }
}

async fn connect(address: &str, security: Security) -> Result<()> {
    security.secure(ClientConfig::new(address)).connect_within(NEVER).await.map(drop)
}

async fn expect(address: &str, security: Security, expected: Problem, words: &str) {
    let error = connect(address, security).await.unwrap_err();
    assert!(matches!(error, ClientError::Security { problem, .. } if problem == expected), "{error:?}");
    assert!(error.to_string().contains(words) && error.to_string().starts_with(address), "{error}");
}

#[tokio::test]
async fn a_bad_certificate_of_the_broker_is_named() {
    let ca = Ca::new("ours");
    let security = Security::new().with_tls(ca.trusted());
    for (identity, problem, words) in [
        (Ca::new("theirs").issue("127.0.0.1", 3000), Problem::UnknownAuthority, "unknown certificate authority"),
        (Ca::new("ours").issue("127.0.0.1", 3000), Problem::UnknownAuthority, "unknown certificate authority"),
        (ca.issue("127.0.0.1", 2000), Problem::CertificateExpired, "days ago"),
        (ca.issue("kafka-1", 3000), Problem::WrongHostName, "is for kafka-1, not for 127.0.0.1"),
    ] {
        expect(&listen(acceptor(&identity, None), false).await, security.clone(), problem, words).await;
    }
    assert!(rustls::crypto::CryptoProvider::get_default().is_none(), "the default belongs to the application");
}

#[tokio::test]
async fn new_connections_follow_a_rotation_and_survive_its_halves() {
    let old = Ca::new("old");
    let new = Ca::new("new");
    let folder = tempfile::tempdir().unwrap();
    let before = listen(acceptor(&old.issue("127.0.0.1", 3000), Some(&old)), false).await;
    let after = listen(acceptor(&new.issue("127.0.0.1", 3000), Some(&new)), false).await;
    let path = |name: &str| folder.path().join(name);
    let date = |name: &str, time| std::fs::File::open(path(name)).unwrap().set_modified(time).unwrap();
    let write = |name: &str, text: &str| {
        std::fs::write(path(name), text).unwrap();
        date(name, std::time::UNIX_EPOCH);
    };
    let first = old.issue("me", 3000);
    let second = new.issue("me", 3000);
    let authority = new.0.pem();
    for (name, text) in [("ca", &old.0.pem()), ("own", &first), ("key", &first)] {
        write(name, text);
    }
    let config = Tls::new().ca_file(path("ca")).identity_files(path("own"), path("key")).rustls_config().unwrap();
    let works = async |address: &str| {
        let stream = tokio::net::TcpStream::connect(address).await.unwrap();
        let Ok(mut stream) = tls::handshake(&config, "127.0.0.1", stream).await else { return false };
        // In TLS 1.3, only a response shows that the server accepts the client. This is ApiVersions.
        stream.write_all(&[0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 1, 0, 0]).await.is_ok() && stream.read_u32().await.is_ok()
    };
    assert!(!works(&after).await);
    std::fs::remove_file(path("key")).unwrap();
    for (name, text) in [("ca", ""), ("ca", &authority[..99]), ("key", &first[..]), ("own", &second[..])] {
        write(name, text);
        assert!(works(&before).await, "{name}: {text}");
    }
    write("ca", &authority);
    write("key", &second);
    assert!(!works(&before).await && works(&after).await);
    write("ca", &old.0.pem());
    date("ca", std::time::SystemTime::now() + NEVER);
    assert!(works(&after).await, "the bundle may still grow");
}

#[tokio::test]
async fn a_missing_or_refused_client_certificate_is_named() {
    let ca = Ca::new("ours");
    let address = listen(acceptor(&ca.issue("127.0.0.1", 3000), Some(&ca)), false).await;
    let showing = |pem: String| Security::new().with_tls(ca.trusted().identity_pem(pem.clone(), pem));
    assert_eq!(connect(&address, showing(ca.issue("me", 3000))).await, Ok(()));
    expect(&address, Security::new().with_tls(ca.trusted()), Problem::ClientCertificateRequired, "requires").await;
    expect(&address, showing(ca.issue("me", 2000)), Problem::ClientCertificateRefused, "expired").await;
    expect(&address, showing(Ca::new("x").issue("me", 3000)), Problem::ClientCertificateRefused, "not trust").await;
    let mixed = ca.trusted().identity_pem(ca.issue("me", 3000), ca.issue("me", 3000));
    assert!(!format!("{mixed:?}").contains("BEGIN"));
    assert!(mixed.rustls_config().unwrap_err().to_string().contains("does not belong"));
}

#[tokio::test]
async fn a_listener_of_another_protocol_is_named() {
    let ca = Ca::new("ours");
    let tls = Security::new().with_tls(ca.trusted());
    let login = Security::new().with_sasl(Sasl::plain("a", "b"));
    let open = listen(None, false).await;
    let with_sasl = listen(None, true).await;
    let with_both = listen(acceptor(&ca.issue("127.0.0.1", 3000), None), true).await;
    expect(&open, tls.clone(), Problem::NoTls, "speaks plaintext").await;
    expect(&open, login.clone(), Problem::NoSasl, "does not use SASL").await;
    expect(&with_sasl, login, Problem::MechanismNotEnabled, "not enabled PLAIN; it accepts OAUTHBEARER").await;
    expect(&with_sasl, Security::new(), Problem::LoginRequired, "requires a login (OAUTHBEARER)").await;
    expect(&with_both, tls, Problem::LoginRequired, "requires a login").await;
    let error = connect(&with_both, Security::new()).await.unwrap_err();
    assert!(matches!(error, ClientError::NotKafka { protocol: OtherProtocol::Tls, .. }), "{error}");
}

#[tokio::test]
async fn tokens_come_from_a_file_or_from_a_provider_that_may_fail() {
    let address = listen(None, true).await;
    let folder = tempfile::tempdir().unwrap();
    let file = Security::new().with_sasl(Sasl::token_file(folder.path().join("token")));
    assert!(matches!(connect(&address, file.clone()).await, Err(ClientError::Config { .. })));
    std::fs::write(folder.path().join("token"), "good\r\n").unwrap();
    assert_eq!(connect(&address, file).await, Ok(()));
    let calls = AtomicUsize::new(0);
    let provider = move || {
        let is_first = calls.fetch_add(1, Ordering::Relaxed) == 0;
        async move { if is_first { Err("the issuer is down") } else { Ok("good".to_owned()) } }
    };
    assert_eq!(connect(&address, Security::new().with_sasl(Sasl::token_provider(provider))).await, Ok(()));
}

#[tokio::test]
async fn a_refused_login_ends_the_calls_of_lazy_clients() {
    // Nothing listens at the second address, which must not make the client wait.
    let unused = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let addresses = format!("{},{unused}", listen(None, true).await);
    let security = Security::new().with_sasl(Sasl::token("bad"));
    let producer = security.secure(ProducerConfig::new(&addresses)).connect_lazy().unwrap();
    let consumer = security.secure(ConsumerConfig::new(&addresses)).connect_lazy().unwrap();
    let partition = TopicPartition::new("t", 0);
    consumer.assign(std::slice::from_ref(&partition)).unwrap();
    let errors = [
        producer.send(ProducerRecord::to("t")).await.unwrap_err(),
        consumer.poll(NEVER).await.unwrap_err(),
        consumer.position(&partition).await.unwrap_err(),
    ];
    for error in errors {
        assert!(matches!(error, ClientError::Security { problem: Problem::LoginRefused, .. }), "{error}");
    }
}
