//! Tests a queue as its operator sees it: set up by one command, with dead letters that are sent again.

use std::time::Duration;

use millrace_client::Acknowledgement::{self, Accept, Reject, Release};
use millrace_client::{AcknowledgementMode, Producer, ProducerConfig, ProducerRecord, ShareConfig, ShareConsumer};
use serde_json::Value;
use tempfile::tempdir;

use crate::common::numbers::runtime;
use crate::common::shell::{Shell, start};
use crate::common::{Broker, DEADLINE, until};

/// Works on the queue `jobs` until it has had the `expected` deliveries, given as value, delivery count and decision.
fn work(address: &str, expected: &[(&str, i16, Acknowledgement)]) {
    runtime().block_on(async {
        let mut config = ShareConfig::new(address, "jobs");
        config.acknowledgement_mode = AcknowledgementMode::Explicit;
        config.fetch_max_wait = Duration::from_millis(50);
        let mut consumer = ShareConsumer::connect(config).await.expect("connected");
        consumer.subscribe(&["jobs"]).expect("subscribed");
        for (value, count, decision) in expected {
            let jobs = consumer.poll(DEADLINE).await.expect("fetched");
            assert_eq!(
                Vec::from_iter(jobs.iter().map(|job| (job.value_text(), job.delivery_count))),
                [((*value).into(), *count)]
            );
            let own = jobs[0].headers.iter().filter(|header| !header.key.starts_with("__redrive."));
            assert_eq!((jobs[0].key.as_deref(), own.count()), (Some(&b"k"[..]), 1));
            consumer.acknowledge(&jobs[0], *decision).expect("in hand");
            assert!(consumer.commit().await.expect("open").into_values().all(|result| result.is_ok()));
        }
        consumer.close().await.expect("closed");
    });
}

#[test]
fn dead_jobs_wait_for_their_dead_letters_and_are_sent_again() {
    let directory = tempdir().expect("a directory");
    let broker = Broker::start(directory.path(), &["offsets.topic.num.partitions=1"]);
    let shell = Shell(broker.address.to_string());
    let counts = || {
        let queue: Value = serde_json::from_str(&shell.run("queue describe jobs --json", 0)).expect("JSON");
        ["waiting", "awaiting_letter", "dead"].map(|name| queue[name].as_i64())
    };
    shell.run("queue create jobs --ordered --set share.retry.backoff.ms=20ms --set share.delivery.count.limit=2", 0);
    runtime().block_on(async {
        let producer = Producer::connect(ProducerConfig::new(&shell.0)).await.expect("connected");
        for value in ["a", "b", "c"] {
            let job = ProducerRecord::to("jobs").key("k").value(value).header("trace", "1");
            producer.send(job).await.expect("accepted").await.expect("written");
        }
    });
    assert_eq!(counts(), [Some(3), Some(0), Some(0)]);

    shell.run("topic delete dlq.jobs", 0);
    work(&shell.0, &[("a", 1, Reject)]);
    until("the cause is explained", || {
        (shell.run("explain jobs", 0).contains("Topic 'dlq.jobs' does not exist")).then_some(())
    });
    assert_eq!(counts(), [Some(2), Some(1), None]);
    shell.run("cluster config --set errors.deadletterqueue.auto.create.topics.enable=true", 0);
    until("the first letter", || (counts() == [Some(2), Some(0), Some(1)]).then_some(()));

    shell.run("queue create jobs --set errors.deadletterqueue.copy.record.enable=false", 0);
    work(&shell.0, &[("b", 1, Release), ("b", 2, Release), ("c", 1, Accept)]);
    assert_eq!(counts(), [Some(0), Some(0), Some(2)]);
    assert_eq!(shell.run("queue redrive jobs", 0), "sent 2 dead job(s) again\n");
    assert_eq!(shell.run("queue redrive jobs", 0), "sent 0 dead job(s) again\n");
    work(&shell.0, &[("a", 1, Accept), ("b", 1, Reject)]);
    until("the third letter", || (counts() == [Some(0), Some(0), Some(1)]).then_some(()));
    assert_eq!(shell.run("queue redrive jobs --discard", 0), "discarded 1 dead job(s)\n");
    assert_eq!(counts(), [Some(0); 3]);
    shell.run("queue delete jobs", 0);
    assert_eq!(shell.run("queue list --json", 0), "");
}

#[test]
fn a_redrive_passes_a_refused_job_and_takes_no_record_of_a_new_topic() {
    let directory = tempdir().expect("a directory");
    let broker = Broker::start(directory.path(), &["offsets.topic.num.partitions=1"]);
    let shell = Shell(broker.address.to_string());
    shell.run("queue create jobs", 0);
    shell.run("queue create jobs --partitions 2", 5);
    shell.run("topic alter jobs --config max.message.bytes=200", 0);
    let noise: String = (0..300_u32).map(|at| format!("{:x}", at.wrapping_mul(2_654_435_761))).collect();
    runtime().block_on(async {
        let producer = Producer::connect(ProducerConfig::new(&shell.0)).await.expect("connected");
        for value in [Some("a"), Some(&*noise), Some("c"), None] {
            // The last dead letter has no copy, and is older than the record that the topic will have at its offset.
            let about = [("topic", "jobs"), ("partition", "0"), ("offset", "0"), ("group", "jobs")];
            let dead_letter =
                value.into_iter().fold(ProducerRecord::to("dlq.jobs"), |it, value| it.value(value.to_owned()));
            let dead_letter = about
                .into_iter()
                .fold(dead_letter, |it, (name, value)| it.header(format!("__dlq.errors.{name}"), value));
            producer.send(dead_letter).await.expect("accepted").await.expect("written");
        }
    });
    assert!(shell.run("queue redrive jobs", 5).starts_with("sent 2 dead job(s) again\nmillrace: 1 job(s) could not"));
    assert!(shell.run("queue redrive jobs", 5).starts_with("millrace: 1 job(s) were refused"));
    assert_eq!(shell.run("consume jobs --exit-at-end", 0), "a\nc\n");
}

#[test]
fn a_redrive_trusts_no_clock_of_a_producer_and_reports_what_it_has_skipped() {
    let directory = tempdir().expect("a directory");
    let broker = Broker::start(directory.path(), &["offsets.topic.num.partitions=1"]);
    let shell = Shell(broker.address.to_string());
    shell.run("queue create jobs --ordered --set errors.deadletterqueue.copy.record.enable=false", 0);
    let noise: String = (0..300_u32).map(|at| format!("{:x}", at.wrapping_mul(2_654_435_761))).collect();
    let ahead = std::time::UNIX_EPOCH.elapsed().expect("after 1970").as_millis() as i64 + 1_800_000;
    runtime().block_on(async {
        let producer = Producer::connect(ProducerConfig::new(&shell.0)).await.expect("connected");
        for value in ["a", &noise] {
            let job = ProducerRecord::to("jobs").key("k").value(value.to_owned()).header("trace", "1");
            producer.send(job.timestamp(ahead)).await.expect("accepted").await.expect("written");
        }
    });
    work(&shell.0, &[("a", 1, Reject), (&noise, 1, Reject)]);
    until("both letters", || shell.run("queue describe jobs", 0).contains("Dead jobs: 2").then_some(()));
    shell.run("topic delete-records jobs --before 1", 0);
    shell.run("topic alter jobs --config max.message.bytes=200", 0);
    assert!(shell.run("queue redrive jobs", 5).contains("1 job(s) could not be sent"));
    shell.run("topic alter jobs --config max.message.bytes=100000", 0);
    assert_eq!(shell.run("queue redrive jobs", 0), "sent 1 dead job(s) again\n");
}

#[test]
fn a_standby_finds_the_jobs_of_dead_letters_without_copies() {
    let (_theirs, broker, source) = start();
    let (_ours, _standby, here) = start();
    let create = "queue create jobs --partitions 1 --set errors.deadletterqueue.copy.record.enable=false";
    source.run(create, 0);
    runtime().block_on(async {
        let producer = Producer::connect(ProducerConfig::new(&source.0)).await.expect("connected");
        let job = ProducerRecord::to("jobs").key("k").value("a").header("trace", "1");
        producer.send(job).await.expect("accepted").await.expect("written");
    });
    work(&source.0, &[("a", 1, Reject)]);
    until("the letter", || source.run("queue describe jobs", 0).contains("Dead jobs: 1").then_some(()));
    here.run(&format!("adopt --from {}", source.0), 0);
    here.run("adopt status --wait", 0);
    drop(broker);
    here.run("adopt promote --all --accept-loss", 0);
    here.run(create, 0);
    assert_eq!(here.run("queue redrive jobs", 0), "sent 1 dead job(s) again\n");
}
