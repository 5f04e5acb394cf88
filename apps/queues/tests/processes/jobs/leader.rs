//! Redrives of queues that share their topics.

use millrace_client::{Producer, ProducerConfig, ProducerRecord};
use serde_json::Value;
use tempfile::tempdir;

use crate::common::Broker;
use crate::common::numbers::runtime;
use crate::common::shell::Shell;

#[test]
fn a_redrive_takes_only_its_own_letters_and_replaces_no_value_unasked() {
    let directory = tempdir().expect("a directory");
    let broker = Broker::start(directory.path(), &["offsets.topic.num.partitions=1"]);
    let shell = Shell(broker.address.to_string());
    shell.run("topic create orders --partitions 1 --config cleanup.policy=compact", 0);
    shell.run("topic create other --partitions 1", 0);
    for name in ["emails", "billing"] {
        let shared = "--topic orders --set errors.deadletterqueue.topic.name=dlq.orders --force";
        shell.run(&format!("queue create {name} {shared}"), 0);
    }
    runtime().block_on(async {
        let producer = Producer::connect(ProducerConfig::new(&shell.0)).await.expect("connected");
        for (group, topic) in [("billing", "orders"), ("emails", "other"), ("emails", "orders"), ("billing", "other")] {
            let about = [("topic", topic), ("partition", "0"), ("offset", "7"), ("group", group)];
            let letter = ProducerRecord::to("dlq.orders").key("k").value(group);
            let letter =
                about.into_iter().fold(letter, |it, (name, value)| it.header(format!("__dlq.errors.{name}"), value));
            producer.send(letter).await.expect("accepted").await.expect("written");
        }
    });
    let queue: Value = serde_json::from_str(&shell.run("queue describe emails --json", 0)).expect("JSON");
    assert_eq!(queue["dead"], 2);
    assert_eq!(shell.run("queue redrive billing --discard", 0), "discarded 2 dead job(s)\n");
    assert!(shell.run("queue redrive emails", 5).contains("would replace newer values"));
    let said = shell.run("queue redrive emails --force", 5);
    assert!(said.starts_with("sent 1 dead job(s) again\n") && said.contains("which emails does not read"), "{said}");
    assert_eq!(shell.run("queue redrive emails --discard", 0), "discarded 1 dead job(s)\n");
    let job = shell.run("consume orders --exit-at-end --json", 0);
    assert!(job.contains("__redrive.group") && job.contains("__redrive.offset") && !job.contains("__dlq"), "{job}");
    assert!(shell.run("consume orders --group emails", 5).contains("millrace queue work"));
}
