//! Tests of replicas that open again without a restart, with real processes (rule R28).

use rustix::process::{Pid, Resource, Rlimit, getrlimit, prlimit};
use serde_json::Value;
use tempfile::tempdir;

use crate::common::{Broker, until};

fn causes(broker: &Broker) -> Vec<Value> {
    broker.json("GET", "/api/v1/cluster/health", "").1["causes"].as_array().cloned().expect("a list")
}

#[test]
fn a_log_that_found_no_descriptor_opens_once_the_limit_is_raised() {
    let directory = tempdir().expect("a directory");
    let broker = Broker::start(directory.path(), &[]);
    let mut client = broker.connect();
    assert_eq!(client.create_topic("before", 1, &[]), 0);
    let process = Pid::from_raw(i32::try_from(broker.id()).expect("small"));
    let limit = getrlimit(Resource::Nofile);
    let before = prlimit(process, Resource::Nofile, Rlimit { current: Some(3), ..limit }).expect("a limit");
    let creating = std::thread::spawn(move || client.create_topic("t", 8, &[]));
    assert!(broker.logged("opens again by itself").contains("ulimit -n"));
    prlimit(process, Resource::Nofile, before).expect("a limit");
    assert_eq!(creating.join().expect("an answer"), 0);

    let mut client = broker.connect();
    client.await_leaders("t");
    (0..8).for_each(|partition| assert_eq!(client.produce("t", partition, &["a"]), Ok(0)));
    assert!(broker.metric("millrace_replicas_reopened_total") >= 1.0);
    assert_eq!(broker.metric("millrace_replicas_failed_total"), 0.0);
    until("a healthy cluster", || causes(&broker).is_empty().then_some(()));
}

#[test]
fn health_names_the_cause_until_the_log_has_opened() {
    let directory = tempdir().expect("a directory");
    let broker = Broker::start(directory.path(), &[]);
    let mut client = broker.connect();
    assert_eq!(client.create_topic("t", 1, &[]), 0);
    client.await_leaders("t");
    assert_eq!(client.produce("t", 0, &["a"]), Ok(0));
    assert!(broker.stop().success());
    // Opening a link to itself fails, also for root.
    let log = std::fs::read_dir(directory.path().join("topics")).expect("a folder").next().expect("a log");
    let note = log.expect("an entry").path().join("exchange");
    std::os::unix::fs::symlink("exchange", &note).expect("a link");

    let broker = Broker::start(directory.path(), &[]);
    let cause = until("the cause", || causes(&broker).into_iter().find(|cause| cause["kind"] == "replica-reopening"));
    assert!(cause["summary"].as_str().is_some_and(|summary| summary.contains("exchange: open failed")), "{cause}");
    std::fs::remove_file(&note).expect("removed");
    until("a healthy cluster", || causes(&broker).is_empty().then_some(()));
    assert_eq!(broker.connect().produce("t", 0, &["b"]), Ok(1));
    assert_eq!(broker.metric("millrace_replicas_reopened_total"), 1.0);
}
