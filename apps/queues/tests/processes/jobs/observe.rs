//! Tests what an operator sees of a queue, and the commands that purge and retry its jobs.

use std::time::{Duration, UNIX_EPOCH};

use millrace_client::Acknowledgement::{self, Accept, Release};
use millrace_client::{AcknowledgementMode, Producer, ProducerConfig, ProducerRecord, ShareConfig, ShareConsumer};
use serde_json::Value;
use tempfile::tempdir;

use crate::common::numbers::runtime;
use crate::common::shell::Shell;
use crate::common::{Broker, DEADLINE};

/// Sends jobs, each with the hours from now at which it is due.
fn send(shell: &Shell, jobs: &[(&'static str, i64)]) {
    let now = UNIX_EPOCH.elapsed().expect("after 1970").as_millis() as i64;
    runtime().block_on(async {
        let producer = Producer::connect(ProducerConfig::new(&shell.0)).await.expect("connected");
        for (value, hours) in jobs {
            let job = ProducerRecord::to("jobs").value(*value).timestamp(now + hours * 3_600_000);
            producer.send(job).await.expect("accepted").await.expect("written");
        }
    });
}

fn work(shell: &Shell, expected: &str, decision: Acknowledgement) {
    runtime().block_on(async {
        let mut config = ShareConfig::new(&shell.0, "jobs");
        config.acknowledgement_mode = AcknowledgementMode::Explicit;
        config.fetch_max_wait = Duration::from_millis(50);
        let mut consumer = ShareConsumer::connect(config).await.expect("connected");
        consumer.subscribe(&["jobs"]).expect("subscribed");
        let jobs = consumer.poll(DEADLINE).await.expect("fetched");
        assert_eq!(Vec::from_iter(jobs.iter().map(|job| job.value_text())), [expected]);
        consumer.acknowledge(&jobs[0], decision).expect("in hand");
        assert!(consumer.commit().await.expect("open").into_values().all(|result| result.is_ok()));
        consumer.close().await.expect("closed");
    });
}

#[test]
fn a_delayed_job_hides_no_overdue_one_and_jobs_are_retried_and_purged() {
    let directory = tempdir().expect("a directory");
    let broker = Broker::start(directory.path(), &["offsets.topic.num.partitions=1"]);
    let shell = Shell(broker.address.to_string());
    // Returns two counts, and an age in hours.
    let read = |path: &str, [first, second, age]: [&str; 3]| {
        let found: Value = serde_json::from_str(&broker.http("GET", path, "").1).expect("JSON");
        let number = |name: &str| found[name].as_f64().expect(name) as i64;
        [number(first), number(second), number(age) / 3_600]
    };
    let queue = || read("/api/v1/queues/jobs", ["waiting", "delayed", "oldest_due_seconds"]);
    let lag = || read("/api/v1/groups/jobs", ["lag", "total_lag", "lag_seconds"]);
    shell.run("queue create jobs --partitions 1 --delayed --set share.retry.backoff.ms=300000", 0);
    send(&shell, &[("tomorrow", 24), ("overdue", -1)]);
    assert_eq!((queue(), lag()), ([1, 1, 1], [1, 1, 1]), "no fetch has looked at them");
    assert!(shell.run("queue describe jobs", 0).contains("no worker"));

    work(&shell, "overdue", Release);
    assert_eq!(shell.run("queue retry jobs", 0), "ended the back-off of 1 job(s)\n");
    assert_eq!(queue(), [1, 1, 1]);
    work(&shell, "overdue", Accept);
    assert_eq!((queue(), lag()), ([0, 1, 0], [0, 0, 0]), "a finished job above the start offset is no lag");

    send(&shell, &[("late", -1), ("later", -2)]);
    assert_eq!(shell.run("queue purge jobs --dry-run", 0), "would purge 3 job(s)\n");
    assert!(shell.run("queue purge jobs", 1).contains("Remove 3 unfinished job(s) of queue jobs? Confirm with --yes"));
    assert_eq!((queue(), lag()), ([2, 1, 2], [2, 2, 2]));
    assert_eq!(shell.run("queue purge jobs --yes", 0), "purged 3 job(s)\n");
    assert_eq!(queue(), [0; 3]);
    send(&shell, &[("new", 0)]);
    work(&shell, "new", Accept);
}
