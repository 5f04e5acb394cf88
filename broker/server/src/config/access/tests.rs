//! Tests of the configuration keys of security.

use millrace_metadata::config::{CONNECTIONS_MAX_REAUTH_MS, broker_key};

use crate::config::{Flags, Report};
use crate::error::chain;

/// Reads a file with the name `name`, variables and `--set` flags.
fn report(file: (&str, &str), environment: &[(&str, &str)], flags: &[(&str, &str)]) -> Report {
    let (name, text) = file;
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().join(name);
    std::fs::write(&path, text).expect("written");
    let values = flags.iter().map(|(key, value)| ("--set", (*key).to_owned(), (*value).to_owned())).collect();
    let environment = environment.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    Report::new(&Flags { config: Some(path), values }, environment)
}

fn properties(text: &str) -> Report {
    report(("server.properties", text), &[], &[])
}

/// Returns all errors and warnings.
fn said(report: &Report) -> String {
    report.faults.iter().map(|fault| chain(fault)).chain(report.notices.clone()).collect::<Vec<_>>().join("\n")
}

fn of_listener(report: &Report, listener: &str, key: &str) -> String {
    let config = report.config.as_ref().unwrap_or_else(|| panic!("{}", said(report)));
    config.broker.of_listener(listener).value(broker_key(key).unwrap()).unwrap_or_default()
}

#[test]
fn a_key_of_one_listener_is_read_from_every_source() {
    const KEY: &str = "connections.max.reauth.ms";
    let listeners = "SASL_PLAINTEXT://127.0.0.1:1,MY-SSL://127.0.0.1:2,IN://127.0.0.1:3,IN_PLAIN://127.0.0.1:4";
    let toml = format!("listeners = \"{listeners}\"\n{KEY} = 9\n[listener.name.SASL_PLAINTEXT]\n{KEY} = \"1s\"");
    let file = ("m.toml", toml.as_str());
    let variable = [("MILLRACE_LISTENER_NAME_SASL_PLAINTEXT_SCRAM_SHA_256_CONNECTIONS_MAX_REAUTH_MS", "2")];
    let flag = [("listener.name.sasl_plaintext.connections.max.reauth.ms", "3")];
    let value = |report: Report| {
        let broker = report.config.expect("it starts").broker;
        [("SASL_PLAINTEXT", "SCRAM-SHA-256"), ("SASL_PLAINTEXT", "PLAIN"), ("IN", "PLAIN")].map(
            |(listener, mechanism)| broker.of_listener(listener).of_mechanism(mechanism).get(CONNECTIONS_MAX_REAUTH_MS),
        )
    };
    assert_eq!(value(report(file, &[], &[])), [1000, 1000, 9]);
    assert_eq!(value(report(file, &variable, &[])), [2, 1000, 9]);
    assert_eq!(value(report(file, &variable, &flag)), [2, 3, 9]);
    assert_eq!(value(properties(&format!("listeners={listeners}\nlistener.name.in.plain.{KEY}=4"))), [0, 0, 4]);

    let environment = [
        ("MILLRACE_LISTENER_NAME_MY_SSL_SSL_CLIENT_AUTH", "required"),
        ("MILLRACE_LISTENER_NAME_IN_PLAIN_SASL_ENABLED_MECHANISMS", "PLAIN"),
        ("MILLRACE_LISTENER_NAME_SASL_SSL_SSL_KEYSTORE_LOCATION", "/k"),
        ("MILLRACE_LISTENER_NAME_SASL_SSL_PLAIN_SASL_JAAS_CONFIG", "x"),
    ];
    let report = report(file, &environment, &[]);
    assert_eq!(of_listener(&report, "MY-SSL", "ssl.client.auth"), "required");
    assert_eq!(of_listener(&report, "IN_PLAIN", "sasl.enabled.mechanisms"), "PLAIN");
    assert_ne!(of_listener(&report, "IN", "sasl.enabled.mechanisms"), "PLAIN");
    let said = said(&report);
    assert!(said.contains("listener.name.sasl_ssl.ssl.keystore.location: `listeners` has no listener"), "{said}");
    assert!(said.contains("sasl.jaas.config: it applies only at the start"), "{said}");
    assert!(report.in_force.iter().any(|row| row.key == "listener.name.my-ssl.ssl.client.auth"));
}

#[test]
fn no_secret_is_shown() {
    let keys = ["ssl.keystore.key", "ssl.keystore.password", "sasl.jaas.config", "listener.name.a.ssl.keystore.key"];
    let mut reports = Vec::new();
    for (key, value) in keys.iter().flat_map(|key| ["hunter2", "${hunter2}", "hunter2 # x"].map(|value| (*key, value)))
    {
        let variable = format!("MILLRACE_{}", key.to_uppercase().replace('.', "_"));
        reports.push(report(("m.toml", &format!("{key} = \"{value}\"")), &[(&variable, value)], &[(key, value)]));
        reports.push(properties(&format!("{key}={value}\n{key} {value}")));
    }
    let pem = "-----BEGIN PRIVATE KEY-----\nhunter2/A+b\nhunter2=\nhunter2==\n-----END PRIVATE KEY-----";
    reports.push(properties(&format!("ssl.keystore.key={pem}")));
    assert!(reports.iter().all(|report| report.config.is_some()), "unused keys do not prevent a start");
    for value in ["hunter2", "\"hunter2", "\"\\hunter2\"", pem, &format!("\"{pem}\"")] {
        reports.push(report(("m.toml", &format!("ssl.keystore.key = {value}")), &[], &[]));
    }
    for report in reports {
        let shown = format!("{}\n{report:?}", said(&report));
        assert!(!shown.contains("hunter2"), "{}", said(&report));
    }
}

#[test]
fn an_unknown_authorizer_starts_only_a_broker_that_is_open_anyway() {
    let open = "authorizer.class.name=com.example.A\nallow.everyone.if.no.acl.found=true\n";
    let started = properties(open).config.expect("starts");
    assert!(started.notices.iter().any(|notice| notice.contains("com.example.A, so ACLs are off")));
    for more in ["allow.everyone.if.no.acl.found=false", "listeners=PLAINTEXT://:1,SASL_PLAINTEXT://:2"] {
        let report = properties(&format!("{open}{more}"));
        assert!(report.config.is_none() && said(&report).contains("write `standard`"), "{}", said(&report));
    }
    assert!(properties("authorizer.class.name=kafka.security.authorizer.AclAuthorizer").config.is_some());
}

#[test]
fn super_users_that_have_no_effect_are_reported() {
    assert!(said(&properties("super.users=User:a")).contains("super.users: ACLs are off"));
    let toml = "authorizer.class.name = \"standard\"\nsuper.users = [\"CN=a,O=b\", \"ops\", \"Group:x\"]";
    let report = report(("m.toml", toml), &[], &[]);
    assert!(matches!(&report.notices[..], [notice] if notice.contains("`Group:x` matches no client")));
    let users = super::super_users(&report.config.expect("starts").broker);
    assert!(users.iter().eq(["Group:x", "User:CN=a,O=b", "User:ops"]));
}

#[test]
fn the_file_of_initial_users_is_checked() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let path = folder.path().join("users.json");
    let load = || report(("m.toml", ""), &[], &[("initial.users.file", &path.display().to_string())]);
    assert!(said(&load()).contains("users.json: cannot read it"), "{}", said(&load()));
    let key = format!("{}=", "A".repeat(43));
    let file = |iterations: &str| {
        let user = r#""name":"a","mechanism":"SCRAM-SHA-256","salt":"AA==""#;
        format!(r#"{{"users":[{{{user},"iterations":{iterations},"stored_key":"{key}","server_key":"{key}"}}]}}"#)
    };
    for (text, reason) in [(file("1"), "credential 1: Too few"), (file("\"hunter2\""), "line 1"), ("".into(), "line 1")]
    {
        std::fs::write(&path, text).expect("written");
        let said = said(&load());
        let config = load().config;
        assert!(config.is_none() && said.contains(reason) && !said.contains("hunter2"), "{said}");
    }
    std::fs::write(&path, format!("\u{feff}{}\r\n", file("4096"))).expect("written");
    let users = load().config.expect("starts").initial_users().expect("valid").expect("set");
    assert_eq!(users.users[0].name, "a");
}

#[test]
fn a_demand_for_client_certificates_without_effect_is_reported() {
    let is_reported = |value: &str| said(&properties(&format!("ssl.client.auth={value}"))).contains("only to SSL");
    assert_eq!(["required", "requested", "none"].map(is_reported), [true, true, false]);
}
