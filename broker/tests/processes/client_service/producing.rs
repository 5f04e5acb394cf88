//! Failures, cancellation and partitioners of producers.

use super::*;

#[tokio::test]
async fn flush_and_close_return_the_failures_that_nobody_has_seen() {
    let mut stage = Stage::with(1, 0).await;
    stage.name += "-compacted";
    stage.create(NewTopic::new(&stage.name, 1).config("cleanup.policy", "compact")).await;
    let producer = stage.producer().await;
    let keyless = stage.record(1, 0);
    let is_refused = |result: Result<()>| result.is_err_and(|error| error.code() == Some(ErrorCode::InvalidRecord));

    drop(producer.send(keyless.clone()).await.unwrap());
    cancel(producer.flush());
    assert!(is_refused(producer.flush().await));
    let kept = producer.send(keyless.clone()).await.unwrap();
    drop(producer.send(keyless.clone().key("key")).await.unwrap());
    assert_eq!(producer.flush().await, Ok(()), "the application still has the delivery");
    assert!(is_refused(kept.await.map(drop)));
    let kept = producer.send(keyless).await.unwrap();
    assert_eq!(producer.flush().await, Ok(()));
    drop(kept);
    assert!(is_refused(producer.close().await));
}

#[tokio::test]
async fn a_cancelled_send_adds_nothing_and_a_cancelled_close_flushes() {
    let stage = Stage::with(1, 0).await;
    let producer = Producer::connect(ProducerConfig { linger: ms(60_000), ..ProducerConfig::new(&stage.bootstrap) });
    let producer = producer.await.unwrap();
    cancel(producer.send(stage.record(1, 7)));
    cancel(producer.send_atomic(vec![stage.record(1, 8), stage.record(1, 9)]));
    cancel(producer.partitions(&stage.name));
    producer.partitions(&stage.name).await.unwrap();
    // The connection to the leader is opened from a thread outside the runtime.
    let delivery = std::thread::scope(|scope| scope.spawn(|| producer.try_send(&stage.record(1, 0))).join().unwrap());
    cancel(producer.clone().close());
    assert_eq!(producer.send(stage.record(1, 1)).await.map(drop), Err(ClientError::Closed));
    assert_eq!(within(delivery.unwrap()).await.unwrap().offset, 0);
}

#[tokio::test]
async fn a_transaction_ends_although_its_call_is_cancelled_or_its_producer_dropped() {
    let stage = Stage::with(1, 0).await;
    let mut producer = stage.transactional(0).await;
    for number in 0..3 {
        producer.begin().unwrap();
        drop(producer.send(stage.record(1, number)).await.unwrap());
        producer.flush().await.unwrap();
        match number {
            0 => cancel(producer.commit()),
            1 => cancel(producer.abort()),
            _ => break,
        }
        until(async || producer.state() == core::producer::TransactionState::Ready).await;
    }
    drop(producer);
    stage.write(1, 3..4).await;
    let reader = stage.member(|config| config.isolation = Isolation::ReadCommitted);
    let records = timeout(ms(50_000), poll(&reader, 2)).await.expect("before the transaction's timeout");
    assert!(records.iter().map(number).eq([0, 3]));
}

#[tokio::test]
async fn keys_go_where_the_partitioner_says() {
    let stage = Stage::with(7, 0).await;
    // The CRC-32 of this key is 0xcbf43926.
    let record = ProducerRecord::to(&*stage.name).key("123456789");
    let settings = Properties::default().with("bootstrap.servers", &*stage.bootstrap);
    let custom =
        |partition| ProducerConfig::new(&stage.bootstrap).partitioner(Partitioner::custom(move |_, _| Some(partition)));
    for (config, expected) in [
        (settings.with("partitioner", "consistent_random").producer().unwrap(), Some((0xcbf4_3926_u32 % 7) as i32)),
        (custom(6), Some(6)),
        (custom(7), None),
    ] {
        let producer = config.connect().await.unwrap();
        let sent = async { producer.send(record.clone()).await?.await };
        assert_eq!(sent.await.ok().map(|written| written.partition), expected);
    }
}
