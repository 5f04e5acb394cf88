//! Only a lasting fault makes a broker degraded, and an operator can end its drain. A sleep is no fault.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, SystemTime};

use millrace_protocol::{BatchBuilder, Codec};
use serde_json::{Value, json};
use tempfile::{TempDir, tempdir};

use crate::common::cluster::{Cluster, SharedTopic};
use crate::common::shell::Shell;
use crate::common::{Broker, Starting, command, poll, produce_request, until};

const NIGHT_SECONDS: u64 = 8 * 3_600;
const INVALID_TIMESTAMP: i16 = 32;

/// The disk and the clocks of a machine, by `testing/checks/faults.c`.
struct Machine(TempDir);

impl Machine {
    fn new() -> Self {
        let machine = Self(tempdir().expect("a directory"));
        let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("../testing/checks/faults.c");
        let mut compiler = Command::new("cc");
        compiler.args(["-shared", "-fPIC", "-o"]).arg(machine.path("faults.so")).arg(source).arg("-ldl");
        assert!(compiler.status().expect("cc runs").success());
        machine
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn run(&self, mut command: Command) -> Starting {
        command.env("LD_PRELOAD", self.path("faults.so")).env("FAULTS", self.path("fault"));
        Starting::run(command)
    }

    fn set(&self, fault: &str, value: u64) {
        std::os::unix::fs::symlink(value.to_string(), self.path("next")).expect("a link");
        std::fs::rename(self.path("next"), self.path(&format!("fault.{fault}"))).expect("renamed");
    }
}

fn three_brokers() -> Cluster {
    Cluster::start(3, &[SharedTopic { name: "t", partitions: 3, configs: &[] }], &[])
}

fn cause(broker: &Broker, kind: &str) -> Option<Value> {
    let (_, health) = broker.json("GET", "/api/v1/cluster/health", "");
    health["causes"].as_array()?.iter().find(|cause| cause["kind"] == kind).cloned()
}

fn await_text(broker: &Broker, field: &str, text: &str) {
    until(text, || cause(broker, "broker-degraded")?[field].as_str()?.contains(text).then_some(()));
}

#[test]
fn a_few_stalls_drain_nobody() {
    let cluster = three_brokers();
    cluster.await_in_sync(1, "t", 3);
    let stays_undrained = |millis| {
        let is_drained = || (cluster.metric(1, "millrace_broker_drained") > 0.0).then_some(());
        assert_eq!(poll(Duration::from_millis(millis), Duration::from_millis(50), is_drained), None);
    };
    // This covers the warm-up of the samples, and later the time for a verdict.
    let calm = || {
        stays_undrained(4_000);
        assert_eq!(cause(cluster.broker(1), "broker-degraded"), None);
    };
    calm();
    for (id, millis) in [(3, 700), (2, 700), (3, 2_000)] {
        cluster.broker(id).pause();
        stays_undrained(millis);
        cluster.broker(id).resume();
        calm();
    }
}

#[test]
fn an_operator_ends_an_automatic_drain_through_any_broker() {
    let mut cluster = three_brokers();
    let machine = Machine::new();
    cluster.stop(3);
    let _third = machine.run(cluster.command(3)).ready();
    let first = cluster.broker(1);
    let second = cluster.broker(2);
    let third_status = |by: &Broker| by.json("GET", "/api/v1/cluster/status", "").1["brokers"][2].clone();

    machine.set("flush", 500);
    await_text(first, "advice", "The drain ends 60 s after the symptom, or with `millrace cluster undrain 3`.");
    assert_eq!(third_status(first)["drain_seconds_left"], 60);
    assert!(Shell(first.address.to_string()).run("cluster undrain 3", 0).contains("broker 3 may lead partitions"));
    await_text(second, "advice", "An operator has ended its drain, which can begin again in 60 min.");
    let status = third_status(second);
    assert_eq!((&status["degraded"], &status["drained"]), (&json!("disk"), &json!(false)));

    machine.set("flush", 0);
    machine.set("clock", NIGHT_SECONDS);
    await_text(second, "summary", "ahead of the other brokers. It is drained");
    machine.set("clock", 0);
    await_text(second, "summary", "Broker 3 has recovered, and is still drained for ");
    await_text(second, "advice", "`millrace cluster undrain 3` ends the drain now.");
    Shell(second.address.to_string()).run("cluster undrain 3", 0);
    assert_eq!(second.http("DELETE", "/api/v1/brokers/3/drain", "").0, 204);
    assert_eq!(third_status(second)["drained"], false);
    assert_eq!(second.http("DELETE", "/api/v1/brokers/4/drain", "").0, 404);
}

/// Returns the error code for a record from so many nights ahead.
fn produce_ahead(broker: &Broker, nights: u64) -> i16 {
    let time = SystemTime::now() + Duration::from_secs(nights * NIGHT_SECONDS);
    let millis = time.duration_since(SystemTime::UNIX_EPOCH).expect("after 1970").as_millis();
    let batch = BatchBuilder::new(millis.try_into().expect("fits"), Codec::None).push(None, Some(b"x"));
    let mut request = produce_request("t", 0, &["x"], 1);
    request.topic_data[0].partition_data[0].records = Some(batch.build().expect("fits"));
    broker.connect().call(&request, 9).responses[0].partition_responses[0].error_code
}

#[test]
fn a_waking_cluster_takes_records_at_once() {
    let mut cluster = three_brokers();
    let machine = Machine::new();
    (1..=3).for_each(|id| cluster.kill(id));
    let brokers = [1, 2, 3].map(|id| machine.run(cluster.command(id))).map(Starting::ready);
    for night in 1..=3 {
        let leader = until("a leader that checks timestamps", || {
            let leads = |one: &&Broker| produce_ahead(one, night - 1) == 0;
            brokers.iter().find(leads).filter(|one| produce_ahead(one, night) == INVALID_TIMESTAMP)
        });
        machine.set("sleep", night * NIGHT_SECONDS);
        assert_ne!(produce_ahead(leader, night), INVALID_TIMESTAMP);
    }
}

#[test]
fn a_single_broker_is_healthy_after_a_sleep_or_a_pause() {
    let machine = Machine::new();
    let broker = machine.run(command(&machine.path("data"), &[])).ready();
    let shell = Shell(broker.address.to_string());
    shell.run("topic create t", 0);

    machine.set("sleep", NIGHT_SECONDS);
    until("a record of the morning", || (produce_ahead(&broker, 1) == 0).then_some(()));
    // The boot clock does not prove this further hour.
    machine.set("clock", 3_600);
    let held = until("the hold", || cause(&broker, "deletions-held"));
    let by = held["summary"].as_str().and_then(|text| text.split(" by ").nth(1)?.split(' ').next()?.parse().ok());
    assert!(matches!(by, Some(3_599..=3_601_u64)) && held["status"] == "healthy", "{held}");
    shell.run("cluster wait", 0);
}
