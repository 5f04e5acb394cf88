//! Tests that a broker gives a queue the rules for slow jobs.

use millrace_client::{Producer, ProducerConfig, ProducerRecord, ShareConfig, ShareConsumer};
use tempfile::tempdir;

use crate::common::numbers::runtime;
use crate::common::shell::Shell;
use crate::common::{Broker, DEADLINE};

#[test]
fn each_new_worker_gets_one_job_of_any_partition() {
    let directory = tempdir().expect("a directory");
    let broker = Broker::start(directory.path(), &["offsets.topic.num.partitions=1"]);
    let shell = Shell(broker.address.to_string());
    let limits = "--set share.delivery.count.limit=1 --set share.record.lock.duration.ms=7200000";
    shell.run(&format!("queue create jobs --partitions 3 {limits} --set share.worker.max.lock.ms=86400000"), 0);
    runtime().block_on(async {
        let producer = Producer::connect(ProducerConfig::new(&shell.0)).await.expect("connected");
        for value in ["a", "b", "c"] {
            let job = ProducerRecord::to("jobs").key("k").value(value);
            producer.send(job).await.expect("accepted").await.expect("written");
        }
        let mut busy = Vec::new();
        for value in ["a", "b", "c"] {
            let mut worker = ShareConsumer::connect(ShareConfig::new(&shell.0, "jobs")).await.expect("connected");
            worker.subscribe(&["jobs"]).expect("subscribed");
            let jobs = worker.poll(DEADLINE).await.expect("fetched");
            assert_eq!(jobs.len(), 1);
            assert_eq!(jobs[0].value_text(), value);
            busy.push(worker);
        }
    });
}
