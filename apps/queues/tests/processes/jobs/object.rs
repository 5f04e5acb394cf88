//! A queue knows its topics, and refuses the changes that harm its jobs.

use tempfile::{TempDir, tempdir};

use crate::common::shell::Shell;
use crate::common::site::Site;
use crate::common::{Broker, until};

fn start() -> (TempDir, Broker, Shell) {
    let directory = tempdir().expect("a directory");
    let broker = Broker::start(directory.path(), &["offsets.topic.num.partitions=1"]);
    let shell = Shell(broker.address.to_string());
    (directory, broker, shell)
}

#[test]
fn changes_that_harm_jobs_need_force_or_a_drained_queue() {
    let (_directory, _broker, shell) = start();
    shell.run("queue create jobs --ordered --delayed --partitions 1", 0);
    shell.feed("a\nb\n", "produce jobs", 0);
    shell.feed("dead\n", "produce dlq.jobs", 0);
    let changes = [
        "topic delete-records jobs --before 1",
        "topic alter jobs --config delivery.mode=immediate",
        "queue alter jobs --set errors.deadletterqueue.topic.name=",
        "topic alter jobs --partitions 2",
    ];
    let skip = "group reset-offsets jobs --topic jobs --to-latest";
    let others = ["topic delete jobs", "topic delete dlq.jobs", "group delete jobs", "queue delete jobs", skip];
    for line in changes.into_iter().chain(others) {
        assert!(shell.run(line, 5).contains("force"), "{line}");
    }
    assert!(!shell.run("queue alter jobs --set share.isolation.level=read_uncommitted --force", 0).contains("guard"));
    shell.run("queue alter jobs --set share.guard.enable=false", 0);
    shell.run(skip, 0);
    shell.run("queue alter jobs --set share.guard.enable=true", 0);
    shell.run("queue redrive jobs --discard", 0);
    for line in changes {
        shell.run(line, 0);
    }
}

#[test]
fn a_set_up_says_which_records_will_run() {
    let (_directory, _broker, shell) = start();
    shell.run("queue alter jobs", 4);
    shell.run("queue create jobs --ordered --set cleanup.policy=compact", 5);
    shell.run("topic create jobs --partitions 1", 0);
    shell.feed("a\nb\n", "produce jobs", 0);
    shell.run("group reset-offsets jobs --share --topic jobs --to-latest", 0);
    assert!(
        shell.run("queue create jobs --set retention.ms=1h", 0).contains("up to 2 job(s) in topic jobs were skipped")
    );
    assert!(shell.run("topic describe jobs", 0).contains("retention.ms"));
    assert!(shell.run("topic describe dlq.jobs", 0).contains("retention.bytes"));
    shell.run("queue delete jobs", 0);
    assert!(shell.run("queue create jobs", 0).contains("The 2 record(s) in topic jobs will run"));
    shell.run("queue delete jobs --force", 0);
    shell.run("topic delete jobs", 0);
}

#[test]
fn the_topic_that_a_queue_reads_is_bound_without_a_command() {
    let (_directory, broker, shell) = start();
    shell.run("queue create billing --topic orders", 0);
    shell.run("topic alter orders --delete queue.names", 0);
    until("the name", || broker.http("GET", "/api/v1/topics/orders", "").1.contains("billing").then_some(()));
}

#[test]
fn workers_await_a_deleted_topic_and_its_successor_is_guarded_without_them() {
    let (_directory, broker, shell) = start();
    for (queue, topic) in [("jobs", "jobs"), ("billing", "orders")] {
        let path = format!("/api/v1/queues/{queue}");
        shell.run(&format!("queue create {queue} --topic {topic} --partitions 1"), 0);
        shell.run(&format!("topic delete {topic}"), 0);
        assert_eq!(broker.http("POST", &format!("{path}/take"), r#"{"wait": "0s"}"#).0, 503);
        shell.run(&format!("topic create {topic} --partitions 1"), 0);
        shell.feed("a\n", &format!("produce {topic}"), 0);
        until("the job counts", || (broker.json("GET", &path, "").1["waiting"] == 1).then_some(()));
        assert!(shell.run(&format!("topic delete {topic}"), 5).contains("unfinished"));
    }
}

#[test]
fn the_topic_of_a_queue_with_delays_is_deleted_only_after_the_queue() {
    let (_directory, _broker, shell) = start();
    shell.run("queue create jobs --delayed", 0);
    assert!(shell.run("topic delete jobs", 5).contains("would run at once"));
    shell.run("queue delete jobs", 0);
    shell.run("topic delete jobs", 0);
}

#[test]
fn a_deleted_topic_is_reported_although_another_remains() {
    let (_directory, _broker, shell) = start();
    shell.run("queue create jobs --topic old --partitions 1", 0);
    shell.run("queue create jobs --topic new --partitions 1", 0);
    shell.run("topic delete old", 0);
    assert!(shell.run("queue describe jobs", 0).contains("old were deleted"));
    assert!(!shell.run("queue alter jobs --topic new --set share.topics=new", 0).contains("were deleted"));
}

#[test]
fn a_restore_drops_later_jobs_only_by_force() {
    let site = Site::new();
    let broker = site.start("old", &["offsets.topic.num.partitions=1", "remote.backup.all.enable=true"]);
    let shell = Shell(broker.address.to_string());
    shell.run("queue create jobs --partitions 1", 0);
    shell.feed("saved\n", "produce jobs", 0);
    site.ok(&broker, "backup create --name early");
    let restore = "topic restore jobs --point early --replace --dry-run";
    shell.run(restore, 0);
    shell.feed("later\n", "produce jobs", 0);
    assert!(shell.run(restore, 5).contains("unfinished"));
    shell.run(&format!("{restore} --accept-loss"), 0);
}
