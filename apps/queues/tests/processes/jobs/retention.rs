//! A backlog in a queue whose brokers limit logs by size.

use millrace_client::{Producer, ProducerConfig, ProducerRecord};
use tempfile::tempdir;

use crate::common::numbers::runtime;
use crate::common::shell::Shell;
use crate::common::{Broker, until};

#[test]
fn a_backlog_is_kept_and_stops_producers_until_it_is_finished() {
    let directory = tempdir().expect("a directory");
    let settings = ["offsets.topic.num.partitions=1", "log.retention.check.interval.ms=100", "log.retention.bytes=1"];
    let broker = Broker::start(directory.path(), &settings);
    let shell = Shell(broker.address.to_string());
    shell.run("queue create jobs --partitions 1", 0);
    shell.run("topic alter jobs --config segment.bytes=1048576 --config queue.max.bytes=1048576", 0);
    let send = |bytes| {
        runtime().block_on(async {
            let producer = Producer::connect(ProducerConfig::new(&shell.0)).await.expect("connected");
            producer.send(ProducerRecord::to("jobs").value("x".repeat(bytes))).await.expect("accepted").await.is_ok()
        })
    };
    let kept = || shell.run("consume jobs --exit-at-end", 0).lines().count();
    assert!(send(600_000) && send(600_000));
    until("the refusal is explained", || {
        let output = shell.command("explain jobs").output().expect("it runs");
        String::from_utf8_lossy(&output.stdout).contains("Queue jobs is full").then_some(())
    });
    assert!(!send(1));
    until("the health", || broker.http("GET", "/api/v1/cluster/health", "").1.contains("queue-full").then_some(()));
    shell.run("cluster wait", 0);
    assert_eq!(kept(), 2);

    shell.run("queue alter jobs --set share.guard.enable=false", 0);
    shell.run("group reset-offsets jobs --topic jobs --partition 0 --shift-by 1", 0);
    until("the refusal ends", || send(1).then_some(()));
    until("the finished job is deleted", || (kept() == 2).then_some(()));
}

#[test]
fn a_name_without_a_queue_pins_nothing() {
    let directory = tempdir().expect("a directory");
    let broker = Broker::start(directory.path(), &["log.retention.check.interval.ms=100"]);
    let shell = Shell(broker.address.to_string());
    shell.run("topic create jobs --partitions 1 --config queue.names=gone --config retention.ms=1", 0);
    shell.feed("a\n", "produce jobs", 0);
    until("the deletion", || shell.run("consume jobs --exit-at-end", 0).is_empty().then_some(()));
}
