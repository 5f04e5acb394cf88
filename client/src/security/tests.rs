//! Tests of reading security settings from properties.

use millrace_types::{SaslMechanism, ScramMechanism};

use super::*;
use crate::core::login::Credentials;

#[test]
fn the_names_of_java_and_librdkafka_mean_the_same() {
    let java = "\u{feff}security.protocol=SASL_SSL\r\nsasl.mechanism = SCRAM-SHA-512 \r\nssl.truststore.type=PEM\r\n\
        sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \\\r\n  \
        username='alice' \\\r\n  password = \"hunter;2 \\\\\"=\";\r\nssl.truststore.location=ca.pem\r\n\
        ssl.keystore.location=/me.pem\r\nlinger.ms=5";
    let librdkafka = "security.protocol=sasl_ssl\nsasl.mechanisms=SCRAM-SHA-512\nsasl.username=alice\n\
        sasl.password=hunter;2 \"=\nssl.ca.location=ca.pem\nssl.certificate.location=/me.pem\nssl.key.location=/me.pem";
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("client.properties");
    let tls = Tls::new().ca_file(folder.path().join("ca.pem")).identity_files("/me.pem", "/me.pem");
    let login =
        Credentials::Scram { mechanism: ScramMechanism::Sha512, user: "alice".into(), password: "hunter;2 \"=".into() };
    for text in [java, librdkafka] {
        std::fs::write(&path, text).unwrap();
        let security = Security::from_file(&path).unwrap();
        assert_eq!(security.sasl().unwrap().credentials(), Some(&login));
        assert_eq!(format!("{:?}", security.tls().unwrap()), format!("{tls:?}"));
        assert!(!format!("{security:?}").contains("hunter"));
    }
}

/// Returns the password in a file that has `line` after the other settings.
fn password_in(line: &str, encode: fn(&str) -> Vec<u8>) -> String {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, encode(&format!("security.protocol SASL_SSL\r\n# Zürich\r\n{line}\r\n"))).unwrap();
    let security = Security::from_file(&file).unwrap();
    security.sasl().unwrap().credentials().unwrap().user_and_password().unwrap().1.expose().clone()
}

#[test]
fn a_file_is_read_in_the_encodings_of_java_and_of_windows() {
    let latin = |text: &str| text.chars().map(|letter| u8::try_from(letter).unwrap()).collect();
    let wide = |text: &str| format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    for encode in [latin, wide, |text: &str| text.into()] {
        assert_eq!(password_in(r#"sasl.jaas.config : M required username=a password="\u00e4ö";"#, encode), "äö");
    }
}

#[test]
fn a_password_has_the_value_that_the_client_of_the_file_reads() {
    for (line, expected) in [
        ("sasl.password= a b \t", "a b"),
        (r"sasl.password=C:\users\tom\", r"C:\users\tom\"),
        ("sasl.password=a\\b \rsasl.mechanism=PLAIN\r", r"a\b"),
        (r"sasl.password=a\\b", r"a\b"),
        (r#"sasl.jaas.config=M required /* ours */ username="a"password='b//c' ; // old"#, "b//c"),
        (r#"sasl.jaas.config=M required username=a password="\\t\\101\\400\\q\\\\";"#, "\tA 0q\\"),
    ] {
        let user = if line.starts_with("sasl.password") { "\nsasl.username=a" } else { "" };
        assert_eq!(password_in(&format!("{line}{user}"), |text| text.into()), expected, "{line}");
    }
}

#[test]
fn an_error_names_the_key_and_never_the_password() {
    for (text, expected) in [
        ("sasl.username=a\nsasl.password=hunter2", "security.protocol is missing"),
        ("security.protocol=TLS", "use one of PLAINTEXT, SSL"),
        ("security.protocol=SASL_SSL\nsasl.mechanism=GSSAPI", "use one of PLAIN, SCRAM"),
        ("security.protocol=SASL_SSL", "sasl.username is missing"),
        ("security.protocol=SASL_SSL\nsasl.username=a", "sasl.password is missing"),
        ("security.protocol=SASL_SSL\nsasl.jaas.config=M required username=a password=\"hunter2", "must have the form"),
        ("security.protocol=SASL_SSL\nsasl.mechanism=OAUTHBEARER", "must be file:PATH"),
        ("security.protocol=SSL\nssl.key.location=k", "ssl.certificate.location is missing"),
        ("a=1\nsasl.jaas.config=hunter2\\u", "line 2"),
    ] {
        let error = Security::from_properties(text).unwrap_err().to_string();
        assert!(error.contains(expected) && !error.contains("hunter"), "{error}");
    }
}

#[test]
fn the_protocol_decides_which_keys_apply() {
    let keys = "sasl.mechanism=OAUTHBEARER\nsasl.oauthbearer.token.endpoint.url=file:///run/token\nsecurity.protocol=";
    for protocol in SecurityProtocol::EVERY {
        let security = Security::from_properties(&format!("{keys}{protocol}")).unwrap();
        assert_eq!(security.protocol(), *protocol);
        if let Some(sasl) = security.sasl() {
            assert_eq!(sasl.mechanism(), SaslMechanism::OAuthBearer);
            assert_eq!(format!("{sasl:?}"), r#"TokenFile("/run/token")"#);
        }
    }
    assert_eq!(Security::from_properties("acks=all").unwrap().protocol(), SecurityProtocol::Plaintext);
}

#[test]
fn each_spelling_of_only_tls_1_3_excludes_tls_1_2() {
    for (versions, expected) in [("TLSv1.3", true), ("TLS1.3", true), ("TLSv1_3", true), ("TLSv1.2, TLSv1.3", false)] {
        let text = format!("security.protocol=SSL\nssl.enabled.protocols={versions}");
        let security = Security::from_properties(&text).unwrap();
        assert!(format!("{:?}", security.tls()).contains(&format!("needs_tls13: {expected}")), "{versions}");
    }
}
