//! The ways to stop reading.

use super::*;

/// Waits until the group has no member. The session of a member that has just vanished would last longer.
async fn until_empty(stage: &Stage) {
    let next = stage.member(manual);
    stage.write(1, 1_000..1_001).await;
    timeout(ms(if stage.kind == Kind::Incremental { 120_000 } else { 40_000 }), poll(&next, 1))
        .await
        .expect("it has left");
}

#[tokio::test]
async fn every_way_out_tells_the_listener_commits_and_leaves() {
    let brokers = Stage::start(1).await;
    for kind in KINDS {
        for way in ["close", "cancelled close", "unsubscribe", "cancelled unsubscribe", "drop"] {
            let stage = brokers.topic(kind, 1, 20).await;
            let (consumer, listener) = stage.listening(Listener::default(), |config| {
                config.auto_commit = false;
                config.max_poll_records = 1;
            });
            poll(&consumer, 20).await;
            match way {
                "close" => consumer.clone().close().await.unwrap(),
                "cancelled close" => cancel(consumer.clone().close()),
                "unsubscribe" => consumer.unsubscribe().await.unwrap(),
                "cancelled unsubscribe" => cancel(consumer.unsubscribe()),
                _ => {}
            }
            let _kept = (way != "drop").then_some(consumer);
            until_empty(&stage).await;
            // A handler may have failed with the last record before the consumer was dropped.
            let committed = if way == "drop" { 19 } else { 20 };
            assert_eq!(
                (listener.calls(), stage.committed().await),
                (vec!["assigned", "revoked"], committed),
                "{kind:?} {way}"
            );
        }
    }
}

#[tokio::test]
async fn closing_waits_for_the_handlers_and_ends_the_streams() {
    let stage = Stage::with(1, 100).await;
    let consumer = stage.member(|_| ());
    let handled = Mutex::new(0);
    let work = consumer.records().for_each_concurrent(8, async |record| {
        sleep(ms(100)).await;
        *handled.lock().unwrap() += 1;
        record.unwrap().done();
    });
    let close = until(async || *handled.lock().unwrap() > 0).then(|()| consumer.clone().close());
    assert_eq!(within(async { tokio::join!(work, close) }).await, ((), Ok(())));
    assert_eq!(stage.committed().await, *handled.lock().unwrap());
    assert_eq!(consumer.subscribe(&["other"]), Err(ClientError::Closed));
    assert_eq!(within(consumer.close()).await, Ok(()));
}

#[tokio::test]
async fn a_subscription_outlives_a_cancelled_unsubscribe() {
    let stage = Stage::with(1, 1).await;
    let consumer = stage.member(manual);
    poll(&consumer, 1).await;
    cancel(consumer.unsubscribe());
    consumer.subscribe(&[&stage.name]).unwrap();
    stage.write(1, 1..2).await;
    assert!(poll(&consumer, 2).await.iter().map(number).eq(0..2));
}

#[tokio::test]
async fn a_member_that_is_dropped_during_a_rebalance_leaves() {
    let stage = Stage::with(1, 1).await;
    let slow = stage.member(manual);
    poll(&slow, 1).await;
    // The rebalance waits for a poll of the first member, so the second one's JoinGroup is held.
    let joining = stage.member(manual);
    assert_eq!(joining.poll(ms(1_000)).await, Ok(Vec::new()));
    drop(joining);
    drop(slow);
    until_empty(&stage).await;
}

#[tokio::test]
async fn closing_is_bounded_without_the_topic_and_without_a_broker() {
    let stage = Stage::with(1, 1).await;
    let consumer = stage.member(|_| ());
    poll(&consumer, 1).await;
    stage.admin.delete_topics(&[&stage.name]).await.unwrap();
    let closed = within(consumer.close_within(Duration::MAX)).await;
    assert!(!matches!(closed, Err(ClientError::Timeout { .. })), "{closed:?}");

    // The brokers of another cluster are not this test's to stop.
    if let Some(own) = &stage.own {
        let stage = stage.topic(Kind::Eager, 1, 1).await;
        let (consumer, listener) =
            stage.listening(Listener::default(), |config| config.client.api_timeout = Duration::MAX);
        poll(&consumer, 1).await;
        own.lock().unwrap().broker(1).pause();
        let closed = within(consumer.close_within(ms(200))).await;
        own.lock().unwrap().broker(1).resume();
        assert!(matches!(closed, Err(ClientError::Timeout { .. })), "{closed:?}");
        assert_eq!(listener.calls(), ["assigned", "revoked"]);
    }
}

#[tokio::test]
async fn a_callback_may_unsubscribe_and_its_panic_reaches_the_poll() {
    struct Odd(bool);
    impl RebalanceListener for Odd {
        fn assigned<'a>(&'a self, consumer: &'a Consumer, _: &'a [TopicPartition]) -> BoxFuture<'a, ()> {
            assert!(self.0, "the callback fails");
            consumer.unsubscribe().map(Result::unwrap).boxed()
        }
    }
    let stage = Stage::with(1, 1).await;
    let consumer = stage.consumer(manual);
    consumer.subscribe_with(&[&stage.name], Arc::new(Odd(false))).unwrap();
    assert!(within(std::panic::AssertUnwindSafe(consumer.recv()).catch_unwind()).await.is_err());
    consumer.subscribe_with(&[&stage.name], Arc::new(Odd(true))).unwrap();
    assert_eq!((consumer.poll(ms(100)).await, consumer.assignment()), (Ok(Vec::new()), Vec::new()));
}

#[tokio::test]
async fn an_expelled_member_ends_its_streams_and_close_reports_its_lost_work() {
    let stage = Stage::with(1, 1).await;
    let consumer = stage.member(|config| config.max_poll_interval = ms(2_000));
    let mut records = within(consumer.partitions().next()).await.unwrap().unwrap();
    let record = within(records.recv()).await.unwrap();
    until(async || !record.receipt().is_current()).await;
    record.done();
    assert!(within(records.recv()).await.is_none());
    assert_eq!(consumer.close().await.unwrap_err().code(), Some(ErrorCode::UnknownMemberId));
}

#[tokio::test]
async fn close_reports_a_dropped_record_and_a_failed_commit_that_nobody_has_seen() {
    let stage = Stage::with(1, 1).await;
    let consumer = stage.member(|_| ());
    drop(within(consumer.recv()).await);
    assert!(matches!(consumer.close().await, Err(ClientError::Unfinished { offset: 0, .. })));

    let consumer = stage.member(manual);
    poll(&consumer, 1).await;
    let too_long = OffsetAndMetadata { metadata: "x".repeat(30_000), ..1.into() };
    cancel(consumer.commit_offsets(&[(stage.partition(0), too_long)].into()));
    assert_eq!(consumer.close().await.unwrap_err().code(), Some(ErrorCode::OffsetMetadataTooLarge));
}
