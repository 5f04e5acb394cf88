//! Tests that a topic which is deleted while its logs are being opened leaves no replica behind.

use std::path::Path;

use crate::common::{Broker, until};
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::{CreateTopicsRequest, DeleteTopicsRequest, TopicName};
use millrace_storage::RealDisk;
use millrace_storage::wal::Wal;
use tempfile::tempdir;

fn create(name: &str) -> CreateTopicsRequest {
    let topic = CreatableTopic::default()
        .with_name(TopicName(crate::common::text(name)))
        .with_num_partitions(40)
        .with_replication_factor(1);
    CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(10_000)
}

fn delete(name: &str) -> DeleteTopicsRequest {
    let topic = DeleteTopicState::default().with_name(Some(TopicName(crate::common::text(name))));
    DeleteTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(10_000)
}

#[test]
fn a_topic_deleted_while_its_logs_open_leaves_no_state() {
    let root = tempdir().expect("a directory");
    let broker = Broker::start(root.path(), &[]);
    let mut one = broker.connect();
    let mut other = broker.connect();
    for round in 0..30 {
        let name = format!("t{round}");
        one.send(&create(&name), 7);
        // CreateTopics is answered only once the logs are open, so these deletions arrive at varying points while the
        // logs are opening.
        while other.call(&delete(&name), 6).responses[0].error_code != 0 {}
        one.receive::<CreateTopicsRequest>(7);
    }
    let disk = RealDisk::open(root.path()).expect("opens");
    until("the write-ahead log has no partitions", || {
        let left = Wal::inspect(&disk, Path::new("qstate")).ok()?.partitions;
        left.is_empty().then_some(())
    });
    assert!(broker.stop().success());
    assert!(root.path().join("clean").exists(), "nothing is missing");
}
