//! Tests with the security settings of ordinary Compose files.

use millrace_kit::pki::Ca;
use millrace_metadata::config::{PEER_LISTENER, PEER_TLS, SASL_PLAIN_USERS, SSL_CLIENT_AUTH, SSL_KEYSTORE_PASSWORD};

use crate::config::{Config, Flags, Report};
use crate::error::chain;

const NODE: &str = "NODE_ID=1|PROCESS_ROLES=broker,controller|CONTROLLER_LISTENER_NAMES=C|\
    CONTROLLER_QUORUM_VOTERS=1@a:3|LISTENERS=IN://:1,SASL_PLAINTEXT://:2,C://:3|INTER_BROKER_LISTENER_NAME=IN|\
    ADVERTISED_LISTENERS=IN://a:1,SASL_PLAINTEXT://a:2|MOUNTED_CONF_DIR=HERE";
const BITNAMI: &str = "CFG_LISTENERS=IN://:1,SASL_PLAINTEXT://:2,C://:3";
const PLAIN: &str = "LISTENER_NAME_SASL__PLAINTEXT_PLAIN_SASL_JAAS_CONFIG=x.PlainLoginModule required";
const SCRAM: &str = "LISTENER_NAME_SASL_PLAINTEXT_SCRAM___SHA___512_SASL_JAAS_CONFIG=ScramLoginModule required";
const MAP: &str = "LISTENER_SECURITY_PROTOCOL_MAP";

/// Loads `variables`, which have no prefix and stand between bars. `HERE` is the folder of the `files`.
fn load(variables: &str, files: &[(&str, &str)]) -> Result<Config, String> {
    let folder = tempfile::tempdir().unwrap();
    std::fs::create_dir(folder.path().join("certs")).unwrap();
    for (name, text) in files {
        std::fs::write(folder.path().join(name), text).unwrap();
    }
    let all = format!("{NODE}|{variables}").replace("HERE", folder.path().to_str().unwrap());
    let all = all.split('|').filter_map(|pair| pair.split_once('='));
    let report = Report::new(&Flags::default(), all.map(|(name, value)| (format!("KAFKA_{name}"), value.to_owned())));
    assert!(!format!("{report:?}").contains("hunter"), "{variables} shows a password");
    let faults: Vec<String> = report.faults.iter().map(|fault| chain(fault)).collect();
    report.config.ok_or_else(|| faults.join("\n"))
}

#[test]
fn each_form_gives_the_same_user() {
    let file = "Client { x.Other required user_zoo=hunter3; };\r\n// a comment\nKafkaServer {\n\
                PlainLoginModule required /* user_old=hunter1 */ user_jo = 'hunter2';\n};";
    for (variables, name, text) in [
        (format!("{PLAIN} username=\"own\" password=\"hunter;3\" \\\n user_jo=\"hunter2\";"), "unused", ""),
        (format!("{PLAIN} user_jo=\\\"hunter2\\\""), "unused", ""),
        (format!("{SCRAM} username=\"jo\" password=\"hunter2\";"), "unused", ""),
        ("SASL_JAAS_CONFIG=PlainLoginModule required user_jo=hunter2;".to_owned(), "unused", ""),
        ("OPTS=-Xmx1G -Djava.security.auth.login.config=HERE/a -Dx=y".to_owned(), "a", file),
        (String::new(), "kafka_jaas.conf", file),
        ("CLIENT_USERS=jo|CLIENT_PASSWORDS=hunter2".to_owned(), "unused", ""),
        ("CLIENT_USERS=jo|CLIENT_PASSWORDS_FILE=HERE/a".to_owned(), "a", "hunter2\n"),
    ] {
        let users = load(&variables, &[(name, text)]).expect(&variables).jaas.users;
        let users: Vec<_> = users.iter().map(|(name, password)| format!("{name} {}", password.expose())).collect();
        assert_eq!(users, ["jo hunter2"], "{variables}");
    }
}

#[test]
fn each_listener_has_its_own_users() {
    let file = "KafkaServer { PlainLoginModule required user_a=hunter1; };\
                in.KafkaServer { PlainLoginModule required user_b=hunter2; };";
    let config = load(&format!("{MAP}=IN:SASL_PLAINTEXT"), &[("kafka_jaas.conf", file)]).unwrap();
    let users = ["SASL_PLAINTEXT", "IN"].map(|name| config.broker.of_listener(name).joined(SASL_PLAIN_USERS));
    assert_eq!(users, ["a", "b"]);
}

#[test]
fn a_login_that_cannot_apply_refuses_the_start() {
    for (variables, expected) in [
        (format!("{PLAIN} user_jo=\"hunter2;"), "line 1 of the JAAS text"),
        (format!("{PLAIN} user_jo=\"${{hunter2}}\";"), "not expanded"),
        (format!("{PLAIN} user_jo=\"\";"), "empty password"),
        (format!("{PLAIN} user_jo=hunter2;|{SCRAM} username=jo password=hunter3;"), "two passwords"),
        (PLAIN.replace("Plain", "Ldap"), "login module"),
        ("LISTENER_NAME_SASL_PLAINTEXT_PLAIN_SASL_SERVER_CALLBACK_HANDLER_CLASS=x.Ldap".to_owned(), "this class"),
        ("OPTS=-Djava.security.auth.login.config=HERE/a".to_owned(), "KAFKA_OPTS: cannot read"),
        ("CLIENT_USERS=a,b|CLIENT_PASSWORDS=hunter2".to_owned(), "one password for each"),
        (BITNAMI.to_owned(), "KAFKA_CLIENT_PASSWORDS"),
        (format!("{MAP}=IN:SSL|SSL_KEY_CREDENTIALS=HERE/hunter2"), "KAFKA_SSL_KEY_CREDENTIALS: cannot read"),
    ] {
        let error = load(&variables, &[]).expect_err(expected);
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn the_stores_of_the_images_are_found() {
    let ca = Ca::new("ours");
    let own = ca.server();
    let named = format!("{MAP}=IN:SSL|SSL_KEYSTORE_FILENAME=HERE/a|SSL_KEYSTORE_CREDENTIALS=HERE/b");
    let config = load(&named, &[("a", own.pem().as_str()), ("b", "hunter2\n")]).unwrap();
    assert_eq!(config.broker.configured(SSL_KEYSTORE_PASSWORD), Some("hunter2"));
    let files = [
        ("certs/kafka.keystore.pem", own.certificate.pem()),
        ("certs/kafka.keystore.key", own.key.serialize_pem()),
        ("certs/kafka.truststore.pem", ca.pem()),
    ];
    let files = files.each_ref().map(|(name, text)| (*name, text.as_str()));
    for (more, expected) in [("", "required"), ("TLS_CLIENT_AUTH=none", "none"), ("TLS_IN_CLIENT_AUTH=none", "none")] {
        let config = load(&format!("{BITNAMI}|{MAP}=IN:SSL|CLIENT_PASSWORDS=hunter2|{more}"), &files).unwrap();
        assert_eq!(config.broker.of_listener("IN").get(SSL_CLIENT_AUTH), expected);
    }
}

#[test]
fn the_peer_port_goes_without_a_key_only_where_kafka_had_no_protection() {
    let several = "CONTROLLER_QUORUM_VOTERS=1@a:3,2@b:3";
    for (variables, is_closed, is_open) in [
        (String::new(), true, false),
        ("SECURITY_INTER_BROKER_PROTOCOL=SASL_PLAINTEXT".to_owned(), true, false),
        (format!("{MAP}=SASL_PLAINTEXT:PLAINTEXT"), false, false),
        (several.to_owned(), false, true),
        (format!("{several}|{MAP}=C:SSL"), false, false),
        (format!("{several}|{MAP}=IN:SASL_PLAINTEXT"), false, false),
    ] {
        let broker = load(&variables, &[]).expect(&variables).broker;
        let off = [PEER_LISTENER, PEER_TLS].map(|key| broker.configured(key) == Some("off"));
        assert_eq!(off, [is_closed, is_open], "{variables}");
    }
}
