//! Tests of signatures, of the places of keys, and of tokens with unknown keys.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use millrace_metadata::config::BrokerConfig;
use millrace_node::login::{Claims, TokenError};
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair};
use serde_json::{Value, json};

use super::jwk::{Key, keys_of};
use super::key_ring::{KeyRing, KnownKeys};
use super::source::Source;
use super::token::Token;

/// A JWKS that also has a token for each algorithm.
const SIGNED: &str = include_str!("signed_tokens.json");

fn signed() -> Value {
    serde_json::from_str(SIGNED).unwrap()
}

fn keys(jwks: &Value) -> Vec<Key> {
    keys_of(jwks.to_string().as_bytes()).unwrap()
}

fn verify(token: &str, keys: &[Key]) -> Result<Claims, TokenError> {
    Token::read(token)?.claims(keys, "sub")
}

fn encoded(value: &Value) -> String {
    URL_SAFE_NO_PAD.encode(value.to_string())
}

#[test]
fn each_algorithm_accepts_its_token_and_no_changed_one() {
    let keys = keys(&signed());
    let signed = signed();
    let expected = Claims {
        subject: Some("alice".to_owned()),
        groups: Vec::new(),
        issuer: Some("idp".to_owned()),
        audiences: vec!["web".to_owned(), "kafka".to_owned()],
        expires: Some(2_000_500),
        not_before: Some(1_000_000),
    };
    let tokens = signed["tokens"].as_object().unwrap();
    assert_eq!(tokens.len(), 10);
    for (algorithm, token) in tokens {
        let token = token.as_str().unwrap();
        assert_eq!(verify(token, &keys).as_ref(), Ok(&expected), "{algorithm}");
        let parts: Vec<&str> = token.split('.').collect();
        let other = encoded(&json!({"sub": "admin"}));
        for forged in [[parts[0], &other, parts[2]], [parts[0], parts[1], ""], [parts[0], parts[1], &parts[2][4..]]] {
            assert!(verify(&forged.join("."), &keys).is_err(), "{algorithm}");
        }
        assert!((0..token.len()).all(|end| Token::read(&token[..end]).is_err() || end > parts[0].len()));
    }
}

#[test]
fn only_asymmetric_algorithms_without_extensions_are_read() {
    let read = |header: Value| Token::read(&format!("{}.e30.AAAA", encoded(&header))).is_ok();
    assert!(read(json!({"alg": "RS256"})));
    for algorithm in [json!("none"), json!("HS256"), json!("rs256"), json!(null), json!(["RS256"])] {
        assert!(!read(json!({"alg": algorithm})), "{algorithm}");
    }
    assert!(!read(json!({"alg": "RS256", "crit": ["b64"]})) && !read(json!("RS256")));
    assert!(!read(json!({"alg": "RS256", "kid": "k".repeat(513)})));
}

#[test]
fn a_key_is_used_only_as_the_jwks_allows() {
    let token = signed()["tokens"]["PS256"].as_str().unwrap().to_owned();
    for (field, value, is_accepted) in [
        ("alg", json!("PS256"), true),
        ("alg", json!("RS256"), false),
        ("use", json!("sig"), true),
        ("use", json!("enc"), false),
        ("key_ops", json!(["verify"]), true),
        ("key_ops", json!(["encrypt"]), false),
        ("kty", json!("oct"), false),
    ] {
        let mut jwks = signed();
        jwks["keys"][0][field] = value.clone();
        assert_eq!(verify(&token, &keys(&jwks)).is_ok(), is_accepted, "{field}: {value}");
    }
    let short = json!({"keys": [{"kty": "RSA", "n": URL_SAFE_NO_PAD.encode([255; 128]), "e": "AQAB"}]}).to_string();
    for unusable in ["", "[]", "{}", r#"{"keys": []}"#, r#"{"keys": [1, "a", null, []]}"#, &short] {
        assert!(keys_of(unusable.as_bytes()).unwrap_or_default().is_empty(), "{unusable}");
    }
}

#[test]
fn keys_are_read_as_issuers_write_them() {
    let signed = signed();
    let number = |at: usize, field: &str| URL_SAFE_NO_PAD.decode(signed["keys"][at][field].as_str().unwrap()).unwrap();
    let modulus = STANDARD.encode(number(0, "n"));
    for (algorithm, at, field, value) in [
        ("RS256", 0, "n", json!(format!("{}\r\n{}", &modulus[..64], &modulus[64..]))),
        ("RS256", 0, "e", json!("AAEAAQ==")),
        ("RS256", 0, "alg", json!("")),
        ("RS256", 0, "use", json!("")),
        ("RS256", 0, "key_ops", json!([])),
        ("RS256", 0, "x5c", json!(["no certificate"])),
        ("ES256", 1, "y", json!(STANDARD.encode([vec![0], number(1, "y")].concat()))),
    ] {
        let mut key = signed["keys"][at].clone();
        key[field] = value;
        let others = [json!({"kty": "AKP", "kid": key["kid"]}), json!({"kty": "EC", "crv": "secp256k1", "x": "AA"})];
        let jwks = format!("\u{feff}{}", json!({"keys": [others[0], others[1], key]}));
        let utf16: Vec<u8> = jwks.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [jwks.as_bytes(), utf16.as_slice()] {
            assert!(verify(signed["tokens"][algorithm].as_str().unwrap(), &keys_of(bytes).unwrap()).is_ok(), "{field}");
        }
    }
}

/// Returns a new key that has only a certificate, and a token of that key. Either may have a `kid`.
pub(super) fn issue(of_key: Option<&str>, of_token: Option<&str>) -> (Value, String) {
    issue_with(of_key, of_token, &json!({}))
}

fn issue_with(of_key: Option<&str>, of_token: Option<&str>, claims: &Value) -> (Value, String) {
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let random = SystemRandom::new();
    let certificate = rcgen::CertificateParams::default().self_signed(&key).unwrap();
    let der = key.serialize_der();
    let pair = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &der, &random).unwrap();
    let signed = format!("{}.{}", encoded(&json!({"alg": "ES256", "kid": of_token})), encoded(claims));
    let signature = URL_SAFE_NO_PAD.encode(pair.sign(&random, signed.as_bytes()).unwrap());
    (json!({"kty": "EC", "kid": of_key, "x5c": [STANDARD.encode(certificate.der())]}), format!("{signed}.{signature}"))
}

#[test]
fn the_client_is_the_audience_only_of_a_token_without_one() {
    for (claims, expected) in
        [(json!({"client_id": "app"}), "app"), (json!({"client_id": "app", "aud": "other"}), "other")]
    {
        let (key, token) = issue_with(None, None, &claims);
        assert_eq!(verify(&token, &keys(&json!({"keys": [key]}))).unwrap().audiences, [expected]);
    }
}

#[test]
fn tokens_and_keys_need_no_id() {
    let one = Some("one");
    let other = Some("other");
    for (of_key, of_token, is_accepted) in
        [(one, None, true), (None, None, true), (None, other, true), (one, one, true), (other, one, false)]
    {
        let file = tempfile::NamedTempFile::new().unwrap();
        let (key, token) = issue(of_key, of_token);
        let jwks = json!({"keys": [signed()["keys"][0], issue(one, None).0, issue(None, None).0, key]});
        std::fs::write(file.path(), jwks.to_string()).unwrap();
        let ring = KeyRing::start("L", Source::File(file.path().into()), Duration::from_secs(3_600)).unwrap();
        let claims = |token: &str| ring.claims(&Token::read(token).unwrap(), "sub");
        assert_eq!(claims(&token).is_ok(), is_accepted, "{of_key:?} {of_token:?}");
        let unauthenticated_client = claims(&issue(of_key, of_token).1).unwrap_err();
        assert_eq!(
            unauthenticated_client == TokenError::KeyUnavailable,
            of_token != one,
            "only a named key is known to be wrong"
        );
    }
}

#[test]
fn an_unknown_key_is_refused_only_after_a_read_that_began_later() {
    let mut known = KnownKeys::default();
    known.begin_read();
    assert_eq!(known.with_id("new").err(), Some(TokenError::KeyUnavailable));
    known.finish_read(keys(&signed()));
    assert_eq!(known.with_id("new").err(), Some(TokenError::KeyUnavailable), "the answer may be older than the key");
    known.begin_read();
    assert_eq!(known.with_id("new").err(), Some(TokenError::KeyUnavailable), "this read fails");
    assert_eq!(known.with_id("rsa").map(|keys| keys.len()), Ok(1));
    known.begin_read();
    known.finish_read(keys(&signed()));
    assert!(matches!(known.with_id("new"), Err(TokenError::Invalid(_))));
    (0..256).for_each(|id| drop(known.with_id(&id.to_string())));
    assert_eq!(known.with_id("new").err(), Some(TokenError::KeyUnavailable), "old ids are forgotten");
}

fn read(place: &str) -> Result<usize, String> {
    let config = BrokerConfig::new([("sasl.oauthbearer.jwks.endpoint.url", place)]).unwrap();
    Source::of(&config).and_then(|source| source.read()).map(|keys| keys.len()).map_err(|error| error.to_string())
}

#[test]
fn a_file_is_named_by_a_path_or_a_url() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("jwks.json").display().to_string();
    assert!(read(&path).unwrap_err().starts_with(&format!("cannot read {path}")));
    std::fs::write(&path, SIGNED).unwrap();
    for prefix in ["", "file:", "file://"] {
        assert_eq!(read(&format!("{prefix}{path}")), Ok(5));
    }
    assert!(read(&format!("zip://{path}")).unwrap_err().starts_with("write a path"));
}

#[test]
fn a_server_cannot_redirect_the_broker_or_fill_its_memory() {
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/jwks", server.local_addr().unwrap());
    let answers = [
        format!("200 OK\r\n\r\n{SIGNED}"),
        format!("302 Found\r\nLocation: {url}/moved\r\nContent-Length: 0\r\n\r\n"),
        format!("200 OK\r\n\r\n{SIGNED}{}", " ".repeat(2 << 20)),
    ];
    std::thread::spawn(move || {
        for (answer, stream) in answers.iter().zip(server.incoming()) {
            let mut stream = stream.unwrap();
            BufReader::new(&stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).for_each(drop);
            let _hung_up = write!(stream, "HTTP/1.1 {answer}");
        }
    });
    assert_eq!(read(&url), Ok(5));
    assert!(read(&url).unwrap_err().contains("302 Found"));
    assert!(read(&url).unwrap_err().contains("larger than 1 MiB"));
}
