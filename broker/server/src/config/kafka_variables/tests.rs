//! Tests with the variables of ordinary Compose files.

use crate::config::{Config, Flags};
use crate::error::chain;
use crate::net::address::host_name;

const IMAGE: (&str, &str) = ("MILLRACE_DEFAULTS", "listeners=0.0.0.0:9092 log.dir=/var/lib/millrace");

/// Loads the image's defaults and `variables`, which are `NAME=VALUE` between spaces.
fn load(variables: &str) -> Result<Config, String> {
    let all = variables.split_whitespace().map(|pair| pair.split_once('=').expect("NAME=VALUE")).chain([IMAGE]);
    let all = all.map(|(name, value)| (name.to_owned(), value.to_owned()));
    Config::load(&Flags::default(), all).map_err(|error| chain(&error))
}

/// Checks the values in `expected`, which are `KEY=VALUE` between spaces. Returns the warnings.
#[track_caller]
fn sets(variables: &str, expected: &str) -> String {
    let config = load(variables).expect("valid");
    for (key, value) in expected.split_whitespace().map(|pair| pair.split_once('=').expect("KEY=VALUE")) {
        assert_eq!(config.broker.iter().find(|(name, _)| *name == key).map_or("", |(_, set)| set), value, "{key}");
    }
    config.notices.join("\n")
}

#[test]
fn a_lone_broker_of_the_apache_image_starts_and_names_every_unused_variable() {
    let warnings = sets(
        "CLUSTER_ID=c KAFKA_NODE_ID=3 KAFKA_PROCESS_ROLES=broker,controller KAFKA_LOG_DIRS=/data \
         KAFKA_LISTENERS=PLAINTEXT://:9092,CONTROLLER://:9093 KAFKA_CONTROLLER_LISTENER_NAMES=CONTROLLER \
         KAFKA_CONTROLLER_QUORUM_VOTERS=3@localhost:9093 KAFKA_HEAP_OPTS=-Xmx1G KAFKA_NUM_PARTITON=3 \
         KAFKA_PORT=tcp://10.0.0.1:9092 KAFKA_SERVICE_HOST=10.0.0.1 KAFKA_CLIENT_PASSWORDS=hunter2 KAFKA_LOG_DIR=/logs",
        "cluster.id=c node.id=3 listeners=PLAINTEXT://:9092 log.dir=/data cluster.join= peer.listener=",
    );
    for name in ["HEAP_OPTS", "PORT", "SERVICE_HOST", "PASSWORDS", "LOG_DIR:", "NUM_PARTITIONS?"] {
        assert!(warnings.contains(name), "{name}: {warnings}");
    }
    assert!(!warnings.contains("ROLES") && !warnings.contains("VOTERS"), "{warnings}");
    assert!(!warnings.contains("hunter2"), "{warnings}");
}

#[test]
fn the_voters_become_seeds() {
    let common = "KAFKA_CONTROLLER_LISTENER_NAMES=C KAFKA_INTER_BROKER_LISTENER_NAME=IN KAFKA_NODE_ID=2 \
        KAFKA_ADVERTISED_LISTENERS=OUT://localhost:1,IN://own:2";
    let voter = format!("{common} KAFKA_PROCESS_ROLES=controller,broker KAFKA_LISTENERS=OUT://:1,IN://:2,C://:3");
    let other = format!("{common} KAFKA_PROCESS_ROLES=broker KAFKA_LISTENERS=OUT://:1,IN://:2");
    for (node, quorum, expected) in [
        (&voter, "VOTERS=1@a:3,2@b:3", "cluster.join=a:3,b:3 peer.listener=:3 advertised.peer.listener=b:3"),
        (&voter, "BOOTSTRAP_SERVERS=a:3,b:3", "cluster.join=a:3,b:3 peer.listener=:3 advertised.peer.listener=own"),
        (&voter, "VOTERS=2@b:3", "cluster.join= peer.listener= advertised.peer.listener=own"),
        (&voter, "VOTERS=1@a:3,2@b:3 MILLRACE_JOIN=x", "cluster.join=x peer.listener="),
        (&other, "VOTERS=1@a:3,3@c:3", "cluster.join=a:3,c:3 peer.listener= advertised.peer.listener=own"),
        (&other, "VOTERS=1@a:3", "cluster.join=a,a:3 peer.listener= advertised.peer.listener=own"),
    ] {
        sets(&format!("{node} KAFKA_CONTROLLER_QUORUM_{quorum}"), expected);
    }
    assert!(load("KAFKA_PROCESS_ROLES=controller").expect_err("no broker").contains("remove this node"));
}

#[test]
fn a_controller_becomes_a_witness_unless_it_would_lose_its_login() {
    let node = "KAFKA_PROCESS_ROLES=controller KAFKA_NODE_ID=1 KAFKA_LISTENERS=C://:3 KAFKA_CONTROLLER_LISTENER_NAMES=C \
        KAFKA_CONTROLLER_QUORUM_VOTERS=1@a:3";
    let witness = "broker.role=witness listeners=WITNESS://127.0.0.1:0 peer.listener=:3 advertised.peer.listener=a:3";
    assert_eq!(sets(node, &format!("{witness} cluster.join=")), "");
    sets(&format!("{node},2@b:3"), &format!("{witness} cluster.join=a:3,b:3"));
    let secured = load(&format!("{node} KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=C:SASL_PLAINTEXT"));
    assert!(secured.expect_err("open").contains("cluster.key.file"));
}

#[test]
fn a_file_gives_seeds_too_and_variables_can_override_it() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("server.properties");
    std::fs::write(&path, "process.roles=broker\ncontroller.quorum.voters=1@a:3,2@b:3\nlog.dirs=/file")
        .expect("written");
    let flags = Flags { config: Some(path), values: Vec::new() };
    for (mode, expected) in [("all", "/file"), ("override", "/variable")] {
        let all = [("MILLRACE_KAFKA_VARIABLES", mode), ("KAFKA_LOG_DIRS", "/variable")];
        let config = Config::load(&flags, all.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())));
        let config = config.expect("valid");
        assert_eq!((config.data_dir.to_str(), config.peering.seeds.len()), (Some(expected), 2));
    }
}

#[test]
fn the_topics_of_a_compose_file_are_initial_topics() {
    sets("KAFKA_NODE_ID=1 KAFKA_CREATE_TOPICS=a:4:1,b:2:1:compact", "initial.topics=a:4:1,b:2:1:compact");
}

#[test]
fn commands_prefer_a_listener_that_is_advertised_at_its_own_port() {
    let config = load("KAFKA_LISTENERS=OUT://:9092,IN://:2 KAFKA_ADVERTISED_LISTENERS=OUT://localhost:1,IN://own:2");
    assert_eq!(config.expect("valid").address_for_commands().as_deref(), Some("localhost:2"));
}

#[test]
fn the_habits_of_the_confluent_and_bitnami_images_work() {
    let warnings = sets(
        "KAFKA_BROKER_ID=4 KAFKA_ZOOKEEPER_CONNECT=z:2181 KAFKA_ADVERTISED_LISTENERS=A://kafka:29092,B://localhost:9092",
        "broker.id=4 listeners=A://0.0.0.0:29092,B://0.0.0.0:9092 log.dir=/var/lib/millrace",
    );
    assert!(warnings.contains("starts alone"), "{warnings}");
    sets(
        "KAFKA_CFG_NODE_ID=0 KAFKA_KRAFT_CLUSTER_ID=c KAFKA_CFG_ADVERTISED_LISTENERS=PLAINTEXT://:1 \
         KAFKA_NUM_PARTITIONS=2 KAFKA_CFG_NUM_PARTITIONS=3 KAFKA_LISTENER_NAME_A__B_SASL_ENABLED_MECHANISMS=PLAIN",
        &format!(
            "node.id=0 cluster.id=c listeners=0.0.0.0:9092 advertised.listeners=PLAINTEXT://{}:1 num.partitions=3 \
             listener.name.a_b.sasl.enabled.mechanisms=PLAIN",
            host_name()
        ),
    );
}

#[test]
fn a_variable_whose_address_is_completed_does_not_override_itself() {
    let warnings = sets("KAFKA_CFG_ADVERTISED_LISTENERS=PLAINTEXT://:9092", "");
    assert!(!warnings.contains("overrides it"), "{warnings}");
}

#[test]
fn own_variables_override_those_of_kafka_under_any_name() {
    let warnings = sets(
        "KAFKA_NODE_ID=1 MILLRACE_BROKER_ID=2 KAFKA_LOG_RETENTION_MS=1 MILLRACE_LOG_RETENTION_HOURS=5 \
         KAFKA_LOG_DIRS=a,b MILLRACE_DATA_DIR=c",
        "node.id= broker.id=2 log.retention.ms= log.dir=c",
    );
    assert_eq!(warnings.matches("overrides it").count(), 3, "{warnings}");
}

#[test]
fn the_variables_of_other_programs_neither_refuse_a_start_nor_touch_data() {
    let shell = "KAFKA_LOG_DIRS=/kafka KAFKA_LOG_RETENTION_HOURS=1 KAFKA_COMPRESSION_TYPE=gzip KAFKA_BROKER_ID=9 \
        KAFKA_NUM_PARTITIONS=4 KAFKA_MESSAGE_MAX_BYTES=many";
    let untouched = "log.dir=/var/lib/millrace log.retention.hours= compression.type= broker.id=";
    assert_eq!(sets(shell, &format!("{untouched} num.partitions=4")).matches(" KAFKA_").count(), 5);
    let other_broker = "KAFKA_LISTENERS=A://:1,C://:2 KAFKA_ADVERTISED_LISTENERS=A://kafka:1 KAFKA_NODE_ID=1 \
        KAFKA_PROCESS_ROLES=broker,controller KAFKA_CONTROLLER_QUORUM_VOTERS=1@a:2,2@b:2 MILLRACE_LISTEN=:3";
    sets(&format!("{shell} {other_broker}"), &format!("{untouched} advertised.listeners= node.id= cluster.join="));
    sets("MILLRACE_KAFKA_VARIABLES=all KAFKA_PROCESS_ROLES=broker,controller MILLRACE_LISTEN=:3", "listeners=:3");
    assert_eq!(sets(&format!("{shell} KAFKA_NODE_ID=1 MILLRACE_KAFKA_VARIABLES=None"), untouched), "");
    assert!(sets("KAFKA_NODE_ID=1 KAFKA_LOG_RETENTION_HOURS=1", "node.id=1 log.retention.hours=").contains("HOURS"));
    sets("KAFKA_NODE_ID=1 KAFKA_LOG_RETENTION_HOURS=1 KAFKA_LOG_DIRS=/kafka", "log.retention.hours=1");
    for certain in ["KAFKA_LISTENERS=:1", "MILLRACE_KAFKA_VARIABLES=all"] {
        assert!(load(&format!("{shell} {certain}")).expect_err(certain).contains("KAFKA_MESSAGE_MAX_BYTES"));
    }
}
