//! Streams, receipts and transactions.

use super::*;

#[tokio::test]
async fn a_slow_stream_stays_in_its_group() {
    let stage = Stage::with(1, 250).await;
    let (consumer, listener) = stage.listening(Listener::default(), |config| config.max_poll_interval = ms(3_000));
    let slowly = consumer.stream().take(250).then(|record| sleep(ms(15)).map(|()| record.unwrap().offset));
    assert!(within(slowly.collect::<Vec<_>>()).await.into_iter().eq(0..250));
    assert_eq!(listener.calls(), ["assigned"]);
}

/// The runtime has one thread, and the handler awaits nothing.
#[tokio::test]
async fn a_busy_stream_lets_the_heartbeats_run() {
    let stage = Stage::with(4, 2_000).await;
    let (consumer, listener) = stage.listening(Listener::default(), |config| config.session_timeout = ms(3_000));
    within(consumer.stream().take(2_000).for_each(async |record| {
        record.unwrap();
        let began = Instant::now();
        while began.elapsed() < ms(2) {}
    }))
    .await;
    assert_eq!((consumer.commit().await, listener.calls()), (Ok(()), vec!["assigned"]));
}

#[tokio::test]
async fn a_callback_ends_although_its_poll_is_cancelled() {
    let stage = Stage::with(1, 10).await;
    let (consumer, listener) = stage.listening(Listener { load: ms(300), ..Listener::default() }, |_| ());
    until(async || timeout(ms(30), consumer.poll(ms(5_000))).await.is_ok_and(|it| !it.unwrap().is_empty())).await;
    assert_eq!(listener.calls(), ["assigned"]);
}

#[tokio::test]
async fn a_commit_passes_only_finished_records() {
    let stage = Stage::with(1, 100).await;
    let consumer = stage.member(|config| config.auto_commit_interval = ms(20));
    let commits = Arc::new(Mutex::new(0));
    let noted = Arc::clone(&commits);
    consumer.on_commit(move |offsets, result| {
        result.iter().for_each(|()| *noted.lock().unwrap() = offsets.values().map(|it| it.offset).sum());
    });
    let mut records: Vec<_> = within(consumer.records().take(100).map(Result::unwrap).collect()).await;
    let slow = records.remove(3);
    let failed = records.remove(50);
    records.into_iter().rev().for_each(Received::done);
    until(async || *commits.lock().unwrap() == 3).await;
    consumer.commit().await.unwrap();
    assert_eq!(stage.committed().await, 3);

    assert!(slow.receipt().is_current() && slow.receipt().topic_id().is_some());
    slow.done();
    drop(failed);
    assert!(matches!(consumer.recv().await, Err(ClientError::Unfinished { offset: 51, .. })));
    until(async || stage.committed().await == 51).await;
    consumer.seek(&stage.partition(0), 51).unwrap();
    within(consumer.records().take(49).for_each(async |record| record.unwrap().done())).await;
    consumer.close().await.unwrap();
    assert_eq!(stage.committed().await, 100);
}

#[tokio::test]
async fn a_rebalance_waits_for_unfinished_records_for_a_limited_time() {
    let brokers = Stage::start(1).await;
    for (kind, finishes) in KINDS.into_iter().flat_map(|kind| [(kind, true), (kind, false)]) {
        let stage = brokers.topic(kind, 2, 2).await;
        let first = stage.member(|_| ());
        first.set_drain_timeout(if finishes { Duration::MAX } else { ms(100) });
        let held = [within(first.recv()).await.unwrap(), within(first.recv()).await.unwrap()];
        let waiting = tokio::spawn(first.records().for_each(async |record| record.unwrap().done()));
        let second = stage.member(|_| ());
        if finishes {
            assert_eq!(second.poll(ms(700)).await, Ok(Vec::new()));
            held.into_iter().for_each(Received::done);
            stage.write(2, 2..4).await;
            // The first member may have read these two before it heard of the second.
            until(async || {
                second.poll(ms(50)).await.unwrap().iter().all(|it| it.offset > 0) && !second.assignment().is_empty()
            })
            .await;
            assert!(stage.committed().await >= 1, "{kind:?}");
        } else {
            assert_eq!(poll(&second, 1).await[0].offset, 0, "{kind:?}");
            until(async || held.iter().any(|record| !record.receipt().is_current())).await;
        }
        waiting.abort();
    }
}

#[tokio::test]
async fn a_pause_outlasts_the_visit_of_another_member() {
    let brokers = Stage::start(1).await;
    for kind in KINDS {
        let stage = brokers.topic(kind, 2, 2).await;
        let first = stage.member(manual);
        let second = stage.member(manual);
        poll(&first, 2).await;
        first.pause(&first.assignment()).unwrap();
        stage.write(2, 2..4).await;
        let idle = async || assert_eq!(first.poll(ms(200)).await, Ok(Vec::new()), "{kind:?}");
        until(async || !tokio::join!(idle(), second.poll(ms(20))).1.unwrap().is_empty()).await;
        second.close().await.unwrap();
        until(async || idle().map(|()| first.positions().len() == 2).await).await;
        idle().await;
        first.resume(&first.assignment()).unwrap();
        poll(&first, 2).await;
    }
}

#[tokio::test]
async fn a_stuck_partition_holds_up_no_other_and_a_revoked_stream_ends() {
    let stage = Stage::start(1).await.topic(Kind::Cooperative, 2, 4_000).await;
    let consumer = stage.member(|config| config.max_partition_fetch_bytes = 20_000);
    let mut partitions = consumer.partitions().map(Result::unwrap);
    let stuck = within(partitions.next()).await.unwrap();
    let mut busy = within(partitions.next()).await.unwrap();
    for offset in 0..2_000 {
        let record = within(busy.recv()).await.unwrap();
        assert_eq!((record.partition, record.offset), (busy.partition().partition, offset));
        record.done();
    }
    let partition = stuck.partition().clone();
    drop(stuck);
    let again = within(partitions.next()).await.unwrap();
    assert_eq!(again.partition(), &partition);
    let drain = |records: PartitionRecords| records.for_each(async |record| record.done());
    let second = stage.member(|_| ());
    tokio::select! {
        _ = futures_util::future::select(drain(busy).boxed(), drain(again).boxed()) => {}
        () = until(async || second.poll(ms(50)).await.is_err()) => panic!("the second member has failed"),
    }
}

/// A fetch for the empty partition alone would take 20 s, and the backlog needs many.
#[tokio::test]
async fn an_empty_partition_does_not_hold_up_a_backlog() {
    let stage = Stage::with(2, 0).await;
    stage.write(1, 0..10_000).await;
    let consumer = stage.consumer(|config| {
        config.group_id = None;
        config.fetch_max_wait = ms(20_000);
        config.max_partition_fetch_bytes = 20_000;
    });
    consumer.assign(&[stage.partition(0), stage.partition(1)]).unwrap();
    let slowly = consumer.stream().take(10_000).chunks(100).for_each(|_| sleep(ms(2)));
    within(slowly).await;
}

#[tokio::test]
async fn a_lasting_error_is_not_repeated_in_a_busy_loop() {
    let stage = Stage::with(1, 1).await;
    let consumer = stage.member(|config| config.offset_reset = OffsetReset::None);
    let mut records = consumer.records();
    assert!(matches!(within(records.next()).await, Some(Err(ClientError::NoPosition { .. }))));
    let began = Instant::now();
    let repeats = records.by_ref().take_until(sleep(ms(1_500))).count().await;
    assert!(repeats as u64 <= began.elapsed().as_secs() + 1, "{repeats}");
    consumer.seek(&stage.partition(0), 0).unwrap();
    within(records.next()).await.unwrap().unwrap().done();
}

#[tokio::test]
async fn no_offset_of_a_deleted_topic_is_committed_for_its_successor() {
    let brokers = Stage::start(1).await;
    for in_transaction in [false, true] {
        let stage = brokers.topic(Kind::Eager, 1, 500).await;
        // The consumer fetches no more, so it does not hear of the deletion.
        let consumer = stage.member(|config| {
            config.auto_commit = false;
            config.prefetch_max_bytes = 1;
            config.max_poll_records = 5;
        });
        poll(&consumer, 5).await;
        stage.admin.delete_topics(&[&stage.name]).await.unwrap();
        stage.create(NewTopic::new(&stage.name, 1)).await;
        stage.write(1, 0..10).await;
        if in_transaction {
            let mut producer = stage.transactional(0).await;
            producer.begin().unwrap();
            let sent = async { producer.send_offsets(consumer.group_offsets()?).await };
            assert!(sent.await.unwrap_err().is_abortable());
            producer.abort().await.unwrap();
        } else {
            assert_eq!(within(consumer.commit()).await.unwrap_err().code(), Some(ErrorCode::UnknownTopicId));
        }
        consumer.close().await.unwrap();
        assert_eq!(poll(&stage.member(manual), 1).await[0].offset, 0);
    }
}

#[tokio::test]
async fn a_transaction_over_revoked_or_unfinished_records_must_be_aborted() {
    let brokers = Stage::start(1).await;
    for kind in KINDS {
        let stage = brokers.topic(kind, 2, 2).await;
        let first = stage.member(manual);
        let second = stage.member(manual);
        poll(&first, 2).await;
        until(async || {
            let _polled = tokio::join!(first.poll(ms(20)), second.poll(ms(20)));
            [&first, &second].map(|member| member.assignment().len()) == [1, 1]
        })
        .await;
        assert!(first.group_offsets().unwrap_err().is_abortable(), "{kind:?}");
        first.rewind();
        let record = within(first.recv()).await.unwrap();
        assert!(first.group_offsets().unwrap_err().is_abortable(), "{kind:?}");
        record.done();
        assert!(first.group_offsets().unwrap().offsets.values().map(|it| it.offset).eq([1]));
    }
}

#[tokio::test]
async fn cancelled_calls_of_a_consumer_lose_nothing() {
    let stage = Stage::with(1, 10).await;
    let consumer = stage.member(manual);
    let partitions = [stage.partition(0)];
    cancel(consumer.recv());
    cancel(consumer.poll(ms(1_000)));
    cancel(consumer.committed(&partitions));
    cancel(consumer.offsets(&[(stage.partition(0), OffsetSpec::Latest)].into()));
    cancel(consumer.reach_leaders(&partitions, ms(1_000)));
    assert!(poll(&consumer, 10).await.iter().map(number).eq(0..10));
    cancel(consumer.commit_offsets(&[(stage.partition(0), 4.into())].into()));
    until(async || stage.committed().await == 4).await;
    cancel(consumer.commit());
    until(async || stage.committed().await == 10).await;
    consumer.seek_to(&partitions[0], OffsetSpec::Earliest).unwrap();
    cancel(consumer.position(&partitions[0]));
    assert_eq!(consumer.position(&partitions[0]).await, Ok(0));
}

#[tokio::test]
async fn a_seek_passes_no_dropped_record_of_which_the_application_has_not_heard() {
    let stage = Stage::with(1, 10).await;
    let consumer = stage.member(|_| ());
    let partition = stage.partition(0);
    let mut records: Vec<_> = within(consumer.records().take(10).map(Result::unwrap).collect()).await;
    let later = records.remove(5);
    let earlier = records.remove(3);
    records.into_iter().for_each(Received::done);
    drop(later);
    assert!(matches!(consumer.recv().await, Err(ClientError::Unfinished { offset: 5, .. })));
    drop(earlier);
    consumer.seek(&partition, 5).unwrap();
    assert!(matches!(consumer.recv().await, Err(ClientError::Unfinished { offset: 3, .. })));
    consumer.seek_to(&partition, OffsetSpec::Earliest).unwrap();
    consumer.unsubscribe().await.unwrap();
    assert!(stage.committed().await <= 3);
}

#[tokio::test]
async fn the_records_of_a_stream_count_as_processed_by_whole_polls() {
    let stage = Stage::with(1, 0).await;
    let batch = (0..400).map(|number| stage.record(1, number)).collect();
    stage.producer().await.send_atomic(batch).await.unwrap().await.unwrap();
    let consumer = stage.member(|config| config.max_poll_records = 150);
    assert_eq!(within(consumer.stream().take(200).count()).await, 200);
    consumer.unsubscribe().await.unwrap();
    assert_eq!(stage.committed().await, 150);
}

/// The runtime has one thread, and some branch of the `select!` is always ready.
#[tokio::test]
async fn several_busy_consumers_yield_together() {
    let stage = Stage::with(1, 3_000).await;
    let consumers = [0, 1].map(|_| stage.consumer(|config| config.group_id = None));
    for consumer in &consumers {
        consumer.assign(&[stage.partition(0)]).unwrap();
        within(consumer.recv()).await.unwrap().done();
    }
    for _ in 0..5 {
        let other_task = tokio::spawn(async {});
        for _ in 0..100 {
            tokio::select! { record = consumers[0].recv() => record, record = consumers[1].recv() => record }
                .unwrap()
                .done();
            let began = Instant::now();
            while began.elapsed() < Duration::from_micros(500) {}
        }
        assert!(other_task.is_finished());
    }
}
