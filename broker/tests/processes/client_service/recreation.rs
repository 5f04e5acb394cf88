//! Topics that are deleted under running clients, and may come back smaller.

use std::cell::Cell;

use super::*;

#[tokio::test]
async fn a_member_goes_on_when_its_topic_comes_back_with_fewer_partitions() {
    let first = Stage::start(1).await;
    for kind in KINDS {
        let stage = first.topic(kind, 6, 6).await;
        let handled = &Cell::new(0);
        let story = async {
            until(async || handled.get() == 6).await;
            stage.admin.delete_topic(&stage.name).await.unwrap();
            stage.create(NewTopic::new(&stage.name, 2)).await;
            stage.write(2, 100..110).await;
            until(async || handled.get() >= 16 && stage.committed().await == 10).await;
        };
        let consumer = stage.member(|config| config.auto_commit_interval = ms(50));
        let running = consumer.run(async |_| {
            handled.set(handled.get() + 1);
            Ok(())
        });
        tokio::select! {
            end = running => panic!("{kind:?}: {end:?}"),
            () = story => {}
        }
    }
}

#[tokio::test]
async fn a_record_for_a_partition_that_has_not_come_back_fails_at_once() {
    let stage = Stage::with(6, 0).await;
    let producer = stage.producer().await;
    producer.deliver(stage.record(6, 5)).await.unwrap();
    stage.admin.delete_topic(&stage.name).await.unwrap();
    stage.create(NewTopic::new(&stage.name, 2)).await;
    let error = within(producer.deliver(stage.record(6, 5))).await.unwrap_err();
    assert!(error.to_string().contains("has 2 partitions"), "{error}");
    producer.deliver(stage.record(2, 1)).await.unwrap();
}

#[tokio::test]
async fn only_a_new_record_creates_a_deleted_topic_again() {
    let stage = Stage::with(1, 1).await;
    let consumer = stage.member(|config| config.allow_auto_create_topics = true);
    within(consumer.recv()).await.unwrap().done();
    let producer = stage.producer().await;
    producer.deliver(stage.record(1, 1)).await.unwrap();
    stage.admin.delete_topic(&stage.name).await.unwrap();
    // Each client refreshes its metadata, and creates another topic beside the deleted one.
    let others = ["a", "b"].map(|suffix| format!("{}.{suffix}", stage.name));
    within(producer.deliver(ProducerRecord::to(&others[0]))).await.unwrap();
    until(async || !consumer.known_partitions(&others[1]).is_empty()).await;
    let described = stage.admin.describe_topics(&[&stage.name]).await.unwrap().remove(0).1;
    assert_eq!(described.unwrap_err().code(), Some(ErrorCode::UnknownTopicOrPartition));
    within(producer.deliver(stage.record(1, 2))).await.unwrap();
}
