//! Tests of loading the configuration from files, environment variables and flags.

use std::path::Path;

use millrace_metadata::config::{
    AUTO_CREATE_TOPICS_ENABLE, CONNECTIONS_MAX_IDLE_MS, FETCH_MAX_BYTES, LOG_RETENTION_HOURS, LOG_RETENTION_MS,
    LOG_SEGMENT_BYTES, NUM_PARTITIONS,
};

use super::validated::default_arbiters;
use super::*;
use crate::error::StartError;
use crate::net::address::ListenerAddress;

fn load(file: Option<&str>, environment: &[(&str, &str)], flags: &[(&str, &str)]) -> Result<Config, StartError> {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let config = file.map(|text| {
        let path = directory.path().join("m.toml");
        std::fs::write(&path, text).expect("written");
        path
    });
    let values = flags.iter().map(|(key, value)| ("--set", (*key).to_owned(), (*value).to_owned())).collect();
    let environment = environment.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    Config::load(&Flags { config, values }, environment)
}

fn error(file: Option<&str>, environment: &[(&str, &str)], flags: &[(&str, &str)]) -> String {
    crate::error::chain(&load(file, environment, flags).expect_err("must be refused"))
}

#[test]
fn a_broker_that_is_told_nothing_listens_on_this_machine_only() {
    let config = load(None, &[], &[]).expect("the defaults are valid");
    assert_eq!(config.listeners, ["PLAINTEXT://127.0.0.1:9092".parse().expect("valid")]);
    assert_eq!(config.admin, Some("127.0.0.1:9644".parse().expect("valid")));
    assert_eq!(config.data_dir, Path::new("millrace-data"));
    assert!(config.arbiters >= 1);
}

#[test]
fn each_layer_stands_over_the_one_before() {
    let file = "num.partitions = 2\n[log.retention]\nms = 5_000\n[auto.create.topics]\nenable = false\n";
    let number = |environment: &[(&str, &str)], flags: &[(&str, &str)]| {
        load(Some(file), environment, flags).expect("valid").broker.get(NUM_PARTITIONS)
    };
    assert_eq!(number(&[], &[]), 2);
    assert_eq!(number(&[("MILLRACE_NUM_PARTITIONS", "3")], &[]), 3);
    assert_eq!(number(&[("MILLRACE_NUM_PARTITIONS", "3")], &[("num.partitions", "4")]), 4);
    let config = load(Some(file), &[("PATH", "/bin"), ("MILLRACE_CONFIG", "x")], &[]).expect("valid");
    assert_eq!(config.broker.configured(LOG_RETENTION_MS), Some("5000"));
    assert!(!config.broker.get(AUTO_CREATE_TOPICS_ENABLE));
}

#[test]
fn what_no_key_takes_is_refused_by_name_and_place() {
    let text = error(Some("num.partitions = 1\n\n[log]\nretension.ms = 1\n"), &[], &[]);
    assert!(text.contains("m.toml:4:11: there is no configuration key `log.retension.ms`"), "{text}");
    assert!(text.contains("did you mean `log.retention.ms`?"), "{text}");
    let text = error(Some("num.partitions = 0"), &[], &[]);
    assert!(text.contains("m.toml:1:5") && text.contains("Value must be at least 1"), "{text}");
    let text = error(Some("num.partitions = \n"), &[], &[]);
    assert!(text.contains("m.toml:1:18"), "{text}");
    let text = error(Some("num.partitions = 1.5"), &[], &[]);
    assert!(text.contains("Invalid value 1.5") && text.contains("Not a number of type INT"), "{text}");
    let text = error(None, &[], &[("x", "1")]);
    assert!(text.contains("flag --set: there is no configuration key `x`"), "{text}");
}

#[test]
fn values_that_contradict_each_other_are_refused_once_all_are_known() {
    let shortest = "group.min.session.timeout.ms";
    let longest = "group.max.session.timeout.ms";
    let text = error(Some("group.max.session.timeout.ms = 5000"), &[], &[]);
    assert!(text.contains("is greater than group.max.session.timeout.ms (5000)"), "{text}");
    assert!(load(Some(&format!("{shortest} = 0")), &[], &[]).is_ok(), "the tests of Kafka Streams set this");
    let lower = format!("{longest} = 5000\n{shortest} = 1000\n");
    assert!(load(Some(&lower), &[], &[]).is_ok(), "each of them alone would contradict the other's default");
}

#[test]
fn the_admin_interface_stays_on_this_machine() {
    for outside in ["0.0.0.0:9644", "192.0.2.1:9644", "[::]:9644"] {
        let text = error(None, &[], &[("admin.listener", outside)]);
        assert!(text.contains("loopback addresses only"), "{outside}: {text}");
    }
    assert_eq!(load(None, &[], &[("admin.listener", "")]).expect("none").admin, None);
    assert!(load(None, &[], &[("admin.listener", "[::1]:0")]).expect("loopback").admin.is_some());
}

#[test]
fn clients_are_told_the_advertised_address_or_the_bound_one() {
    let endpoints = |listeners: &str, advertised: &str| {
        let config = load(None, &[], &[("listeners", listeners), ("advertised.listeners", advertised)]).expect("valid");
        let bound: Vec<_> = config
            .listeners
            .iter()
            .map(|address| ListenerAddress {
                port: if address.port == 0 { 4711 } else { address.port },
                ..address.clone()
            })
            .collect();
        let endpoints = config.advertised.endpoints(&bound, "this-host");
        endpoints.iter().map(|e| format!("{}={}:{}", e.listener, e.host, e.port)).collect::<Vec<_>>().join(" ")
    };
    assert_eq!(endpoints("127.0.0.1:0", ""), "PLAINTEXT=127.0.0.1:4711");
    assert_eq!(endpoints(":9092", ""), "PLAINTEXT=this-host:9092");
    assert_eq!(endpoints("INSIDE://0.0.0.0:9092", "example.org:19092"), "INSIDE=example.org:19092");
    assert_eq!(endpoints("A://127.0.0.1:1,B://[::1]:2", "B://b.example:0"), "A=127.0.0.1:1 B=b.example:2");
    assert_eq!(endpoints("127.0.0.1:9092,[::1]:9092", ""), "PLAINTEXT=127.0.0.1:9092");
}

#[test]
fn listeners_that_contradict_each_other_are_refused() {
    let text = error(None, &[], &[("advertised.listeners", "OTHER://x:1")]);
    assert!(text.contains("names OTHER"), "{text}");
    let text = error(None, &[], &[("listener.security.protocol.map", "A:SSL"), ("listeners", "A://:9092")]);
    assert!(text.contains("listener A: TLS needs a certificate"), "{text}");
    let text = error(None, &[], &[("listener.security.protocol.map", "A:PLAIN")]);
    assert!(text.contains("use one of PLAINTEXT, SSL"), "{text}");
    let text = error(None, &[], &[("listener.security.protocol.map", "SSL:SSL"), ("listeners", "SSL://:9092")]);
    assert!(text.contains("set `ssl.keystore.location`"), "{text}");
    let text = error(None, &[], &[("listeners", "nonsense")]);
    assert!(text.contains("has no port"), "{text}");
}

#[test]
fn a_listener_named_after_a_protocol_is_not_silently_without_it() {
    for name in ["SSL", "sasl_ssl", "SASL_PLAINTEXT"] {
        let listeners = format!("PLAINTEXT://127.0.0.1:9092,{name}://127.0.0.1:9093,{name}://[::1]:9093");
        match load(None, &[], &[("listeners", &listeners)]) {
            Ok(config) => assert_eq!((config.protocol(name).name(), config.protocol("PLAINTEXT").code()), (name, 0)),
            Err(error) => assert!(name != "SASL_PLAINTEXT" && error.to_string().contains("TLS needs"), "{error}"),
        }
        let map = format!("PLAINTEXT:PLAINTEXT, {name}:plaintext");
        let knowingly = [("listeners", listeners.as_str()), ("listener.security.protocol.map", &map)];
        assert!(load(None, &[], &knowingly).is_ok(), "{name}");
    }
    assert!(load(None, &[], &[("listeners", "INSIDE://127.0.0.1:9092")]).is_ok());
}

#[test]
fn clients_are_not_told_an_address_that_stands_for_every_interface() {
    for wildcard in ["0.0.0.0:9092", "[::]:9092", "PLAINTEXT://[::ffff:0.0.0.0]:9092"] {
        let text = error(None, &[], &[("listeners", ":9092"), ("advertised.listeners", wildcard)]);
        assert!(text.contains("`advertised.listeners`") && text.contains("every interface"), "{text}");
    }
    let config = load(None, &[], &[("listeners", "0.0.0.0:9092"), ("advertised.listeners", "127.0.0.1:9092")]);
    assert!(config.is_ok(), "a listener may bind every interface");
}

#[test]
fn arbiters_leave_room_on_larger_machines() {
    assert_eq!([1, 2, 4, 8, 16, 64].map(default_arbiters), [1, 2, 3, 7, 14, 60]);
}

/// Loads only a file with this name and text, without environment or flags.
fn report(name: &str, text: impl AsRef<[u8]>) -> Report {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().join(name);
    std::fs::write(&path, text).expect("written");
    Report::new(&Flags { config: Some(path), values: Vec::new() }, std::iter::empty())
}

fn faults(report: &Report) -> Vec<String> {
    report.faults.iter().map(|fault| crate::error::chain(fault)).collect()
}

/// The `server.properties` that ships with Kafka 4, for a combined broker and controller.
const STOCK: &str = "\
process.roles=broker,controller
node.id=1
controller.quorum.bootstrap.servers=localhost:9093
listeners=PLAINTEXT://:9092,CONTROLLER://:9093
inter.broker.listener.name=PLAINTEXT
advertised.listeners=PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093
controller.listener.names=CONTROLLER
listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_SSL:SASL_SSL
num.network.threads=3
num.io.threads=8
socket.send.buffer.bytes=102400
socket.receive.buffer.bytes=102400
socket.request.max.bytes=104857600
log.dirs=/tmp/kraft-combined-logs
num.partitions=1
num.recovery.threads.per.data.dir=2
offsets.topic.replication.factor=1
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
share.coordinator.state.topic.replication.factor=1
share.coordinator.state.topic.min.isr=1
log.retention.hours=168
log.segment.bytes=1073741824
log.retention.check.interval.ms=300000
";

#[test]
fn a_kafka_brokers_own_file_starts_a_broker() {
    let report = report("server.properties", STOCK);
    let config = report.config.as_ref().unwrap_or_else(|| panic!("{:?}", faults(&report)));
    assert_eq!(config.listeners, ["PLAINTEXT://:9092".parse().expect("valid")], "the controller has none");
    assert_eq!(config.data_dir, Path::new("/tmp/kraft-combined-logs"));
    assert_eq!(config.broker.get(LOG_RETENTION_HOURS), 168);
    let told = |key: &str| config.notices.iter().filter(|notice| notice.contains(&format!(": {key}: "))).count();
    for key in ["num.io.threads", "share.coordinator.state.topic.min.isr"] {
        assert_eq!(told(key), 1, "{key}: {:?}", config.notices);
    }
    assert_eq!(told("log.dirs") + told("listeners") + told("node.id"), 0);
    assert_eq!(told("process.roles") + told("controller.quorum.bootstrap.servers"), 0);
    let location = |key: &str| report.in_force.iter().find(|row| row.key == key).and_then(|row| row.location.clone());
    assert!(location("log.dir").expect("set").ends_with("server.properties:14"));
    assert_eq!(location("fetch.max.bytes"), None);
}

#[test]
fn a_properties_file_is_known_by_its_name_or_its_look() {
    let data = |name: &str, text: &[u8]| {
        let report = report(name, text);
        report.config.as_ref().unwrap_or_else(|| panic!("{:?}", faults(&report))).broker.get(NUM_PARTITIONS)
    };
    for name in ["server.properties", "server.conf", "config"] {
        assert_eq!(
            data(name, b"\xef\xbb\xbflisteners : PLAINTEXT://127.0.0.1:9092\r\n! x\r\nnum.partitions 3\r\n"),
            3,
            "{name}"
        );
    }
    assert_eq!(data("config", b"num.partitions = 3\nlog.level = \"info\""), 3, "TOML");
    assert_eq!(data("s.properties", b"# gr\xf6\xdfer\nnum.partitions=\"3\""), 3, "ISO-8859-1");
}

#[test]
fn security_that_cannot_be_had_refuses_the_start() {
    for text in [
        "listeners=SSL://:9092",
        "listeners=A://:9092\nlistener.security.protocol.map=A:SASL_SSL",
        "authorizer.class.name=com.example.Authorizer",
        "security.inter.broker.protocol=SSL",
        "process.roles=controller\ncontroller.listener.names=C\nlisteners=C://:9093",
        "process.roles=broker,controller\nlisteners=PLAINTEXT://:9092,CONTROLLER://:9093",
        "log.dirs=/a,/b",
        "log.dir=${env:DIR}",
        "node.id=1\ncontroller.quorum.voters=1@a:9093,2@b:9093",
        "controller.quorum.bootstrap.servers=a:9093,b:9093,c:9093",
        "[log]\ndir = 1",
    ] {
        let report = report("server.properties", text);
        assert!(report.config.is_none() && !report.faults.is_empty(), "{text}");
        assert!(faults(&report).iter().all(|fault| fault.contains("server.properties:")), "{:?}", faults(&report));
    }
    let open = "authorizer.class.name=X\nallow.everyone.if.no.acl.found=true\nunclean.leader.election.enable=true\n\
                ssl.keystore.location=/x\nmy.plugin=1\nlog.retension.ms=1\nbroker.rack=\nnode.id=1\n\
                controller.quorum.voters=1@a:9093";
    let report = report("server.properties", open);
    let notices = &report.config.as_ref().unwrap_or_else(|| panic!("{:?}", faults(&report))).notices;
    for part in ["unclean.recovery.strategy", "my.plugin: there is no such key", "did you mean `log.retention.ms`?"] {
        assert!(notices.iter().any(|notice| notice.contains(part)), "{part}: {notices:?}");
    }
}

#[test]
fn every_fault_is_told_at_once() {
    let text = "num.partitions = 0\nlog.retension.ms = 1\nlisteners = \"x\"\nlog.level = \"loud\"\n";
    let all = faults(&report("m.toml", text));
    let places: Vec<&str> = all.iter().filter_map(|fault| fault.split_once("m.toml:")?.1.split(':').next()).collect();
    assert_eq!(places, ["1", "2", "3", "4"], "{all:?}");
    let both = error(Some(text), &[], &[]);
    assert!(both.starts_with("the configuration has 4 faults:\n  "), "{both}");
    let syntax = faults(&report("m.toml", "a = \nb = 'x\nnum.partitions = 0\n"));
    assert!(syntax.len() > 2, "{syntax:?}");
}

#[test]
fn values_are_taken_as_people_write_them() {
    let file = "\"log.retention.ms\" = \"7d\"\nlog.segment.bytes = \"512 MiB\"\nlog.dir = \"~/log\"\n";
    let config = load(Some(file), &[("MILLRACE_CONNECTIONS_MAX_IDLE_MS", "'5 min'")], &[("fetch.max.bytes", "1_000k")]);
    let config = config.expect("valid");
    assert_eq!(config.broker.configured(LOG_RETENTION_MS), Some("604800000"));
    assert_eq!(config.broker.configured(LOG_SEGMENT_BYTES), Some("536870912"));
    assert_eq!(config.broker.configured(CONNECTIONS_MAX_IDLE_MS), Some("300000"));
    assert_eq!(config.broker.configured(FETCH_MAX_BYTES), Some("1000000"));
    assert_eq!(config.data_dir, std::env::home_dir().expect("a home directory").join("log"));
}

#[test]
fn an_environment_that_others_write_does_not_stop_a_broker() {
    let unset = [("MILLRACE_NUM_PARTITIONS", ""), ("MILLRACE_LISTENERS", ""), ("MILLRACE_LOG_CLEANUP_POLICY", "")];
    let config = load(None, &unset, &[]).expect("an empty variable is none");
    assert_eq!(config.broker, load(None, &[], &[]).expect("valid").broker);
    assert!(config.notices.is_empty(), "{:?}", config.notices);
    assert_eq!(load(None, &[("MILLRACE_ADMIN_LISTENER", "")], &[]).expect("valid").admin, None);
    let service = [("MILLRACE_PORT", "tcp://10.96.0.12:9092"), ("MILLRACE_0_SERVICE_HOST", "10.96.0.12")];
    assert!(load(None, &service, &[]).expect("of Kubernetes").notices.is_empty());
    let flags = [("MILLRACE_DATA_DIR", "/x"), ("MILLRACE_LISTEN", "127.0.0.1:7"), ("MILLRACE_ADMIN", "127.0.0.1:8")];
    let config = load(None, &flags, &[]).expect("named after the flags");
    assert_eq!(
        (config.data_dir.as_path(), config.listeners[0].to_string()),
        (Path::new("/x"), "PLAINTEXT://127.0.0.1:7".to_owned())
    );
    let both = [("MILLRACE_DATA_DIR", "/x"), ("MILLRACE_LOG_DIR", "/y")];
    assert_eq!(load(None, &both, &[]).expect("valid").data_dir, Path::new("/y"), "the key's own variable");
    let unknown = [("MILLRACE_NUM_PARTITION", "3"), ("MILLRACE_PORT", "9092"), ("MILLRACE_NUM_IO_THREADS", "8")];
    let notices = load(None, &unknown, &[]).expect("a warning").notices;
    assert_eq!(notices.len(), 3, "{notices:?}");
    assert!(notices.iter().any(|notice| notice.ends_with("did you mean MILLRACE_NUM_PARTITIONS?")), "{notices:?}");
    assert!(error(None, &[("MILLRACE_NUM_PARTITIONS", "many")], &[]).contains("MILLRACE_NUM_PARTITIONS"));
}

#[test]
fn lines_of_a_properties_file_that_do_not_count_keep_no_broker_from_starting() {
    let text =
        "log.cleanup.policy=nonsense\nlog.cleanup.policy=delete\nbroker.id=-1\nssl.keystore.password=${file:/x:pw}\n";
    let report = report("server.properties", text);
    assert!(faults(&report).is_empty(), "{:?}", faults(&report));
}

#[test]
fn what_looks_like_something_else_is_named() {
    assert!(faults(&report("m.yaml", "log:\n  dir: /x\n"))[0].contains("YAML is not read here"));
    let odd = faults(&report("m.toml", "num.partitions =\u{a0}4\n"));
    assert!(odd[0].contains("U+00A0"), "{odd:?}");
    let report = report("server.properties", "log.dirs=/d  # note\n");
    assert!(report.notices.iter().any(|notice| notice.contains("put a comment on a line of its own")));
}

#[test]
fn the_flag_dev_removes_the_rebalance_delay_unless_it_is_set() {
    let flags = Flags { config: None, values: vec![("--dev", "admin.open".to_owned(), "true".to_owned())] };
    for (set, expected) in [("", 0), ("5", 5)] {
        let variable = ("MILLRACE_GROUP_INITIAL_REBALANCE_DELAY_MS".to_owned(), set.to_owned());
        let config = Config::load(&flags, std::iter::once(variable)).expect("valid");
        assert_eq!(config.broker.get(millrace_metadata::config::GROUP_INITIAL_REBALANCE_DELAY_MS), expected);
        assert_eq!(config.broker.get(millrace_metadata::config::GROUP_STREAMS_INITIAL_REBALANCE_DELAY_MS), 0);
    }
}
