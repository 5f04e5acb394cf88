//! How `run` ends, and how it treats handlers that do not.

use std::cell::{Cell, RefCell};
use std::future::pending;
use std::rc::Rc;

use tokio::sync::Notify;

use super::*;

#[tokio::test]
async fn each_kind_of_failure_ends_the_run_and_the_commit_before_its_record() {
    let first = Stage::start(1).await;
    for (fault, calls) in [("away", 2), ("panic", 2), ("timeout", 2), ("malformed", 1)] {
        let stage = first.topic(Kind::Eager, 1, 500).await;
        let config = RunConfig::default().attempts(2).backoff(ms(1), ms(1)).timeout(ms(20));
        let running = stage.member(|_| ()).run_with(config, pending::<()>(), move |record| async move {
            match fault {
                _ if record.offset != 3 => Ok(()),
                "away" => Err(fault.into()),
                "panic" => panic!("on purpose"),
                "timeout" => pending().await,
                _ => Err(Failure::permanent(fault)),
            }
        });
        let error = within(tokio::spawn(running)).await.unwrap().unwrap_err();
        assert!(
            matches!(error, ClientError::HandlerFailed { offset: 3, attempts, .. } if attempts == calls),
            "{error}"
        );
        assert!(error.to_string().contains(fault), "{error}");
        assert_eq!(stage.committed().await, 3);
    }
}

#[tokio::test]
async fn a_hung_partition_stops_no_other_and_a_cancelled_run_gives_its_records_back() {
    let stage = Stage::with(2, 400).await;
    let consumer = stage.member(|config| {
        config.max_poll_records = 20;
        config.auto_commit_interval = ms(20);
    });
    let running =
        consumer.clone().run(|record| async move { if number(&record) == 6 { pending().await } else { Ok(()) } });
    tokio::select! {
        end = running => panic!("{end:?}"),
        () = async {
            until(async || !consumer.assignment().is_empty() && stage.committed().await == 203).await;
            assert!(consumer.positions()[&stage.partition(0)] <= 23, "the window has a bound");
        } => {}
    }
    assert_eq!(number(&within(consumer.recv()).await.unwrap()), 6);
}

#[tokio::test]
async fn a_rebalance_cancels_a_hung_handler_before_the_next_one_begins() {
    let first = Stage::start(1).await;
    for kind in KINDS {
        let stage = first.topic(kind, 2, 2).await;
        let tokens = &[Rc::new(()), Rc::new(())];
        let calls = &Cell::new(0);
        let is_overlapping = &Cell::new(false);
        let member = || {
            let consumer = stage.member(|_| ());
            consumer.set_drain_timeout(ms(100));
            consumer.run(move |record| async move {
                let token = Rc::clone(&tokens[record.partition as usize]);
                is_overlapping.set(is_overlapping.get() || Rc::strong_count(&token) > 2);
                calls.set(calls.get() + 1);
                pending().await
            })
        };
        tokio::select! {
            end = member() => panic!("{end:?}"),
            end = until(async || calls.get() >= 2).then(|()| member()) => panic!("{end:?}"),
            () = until(async || calls.get() >= 3) => assert!(!is_overlapping.get(), "{kind:?}"),
        }
    }
}

#[tokio::test]
async fn a_seek_reaches_the_handlers_and_a_stop_waits_for_them() {
    let stage = Stage::with(1, 10).await;
    let consumer = &stage.member(manual);
    let partition = &stage.partition(0);
    let seen = &RefCell::new(Vec::new());
    let stop = &Notify::new();
    let running = consumer.clone().run_with(RunConfig::default(), stop.notified(), |record| async move {
        seen.borrow_mut().push(record.offset);
        let count = seen.borrow().len();
        match count {
            3 => consumer.seek(partition, 1)?,
            6 => stop.notify_one(),
            _ => {}
        }
        tokio::task::yield_now().await;
        Ok(())
    });
    within(running).await.unwrap();
    assert_eq!((seen.take(), stage.committed().await), (vec![0, 1, 2, 1, 2, 3], 4));
}

#[tokio::test]
async fn a_record_goes_to_the_dead_letters_after_its_last_attempt() {
    let stage = Stage::with(1, 10).await;
    let dead = stage.topic(Kind::Eager, 1, 0).await;
    let consumer = stage.member(|_| ());
    consumer.dead_letters(&stage.producer().await, &dead.name);
    let calls = &RefCell::new(Vec::new());
    let stop = until(async || calls.borrow().contains(&(9, 1)));
    let running = consumer.run_with(RunConfig::default().attempts(3).backoff(ms(1), ms(1)), stop, async |record| {
        tokio::task::yield_now().await;
        calls.borrow_mut().push((record.offset, attempt()));
        if record.offset == 3 { Err("away".into()) } else { Ok(()) }
    });
    within(running).await.unwrap();
    assert_eq!(calls.borrow()[3..7], [(3, 1), (3, 2), (3, 3), (4, 1)]);
    assert_eq!(stage.committed().await, 10);
    let letter = poll(&dead.member(|_| ()), 1).await.remove(0);
    let about = ["offset", "delivery.count", "message"].map(|name| letter.header_text(&format!("__dlq.errors.{name}")));
    assert_eq!((number(&letter), about), (3, [Some("3"), Some("3"), Some("away")]));
}

#[tokio::test]
async fn a_dead_letter_that_is_refused_ends_the_run_before_its_record() {
    let stage = Stage::with(1, 10).await;
    let dead = format!("{}.dead", stage.name);
    stage.create(NewTopic::new(&dead, 1).config("max.message.bytes", "100")).await;
    let consumer = stage.member(|_| ());
    consumer.dead_letters(&stage.producer().await, dead);
    let running = consumer.run(async |record| if record.offset == 3 { Err(Failure::permanent("bad")) } else { Ok(()) });
    let error = within(running).await.unwrap_err().to_string();
    assert!(error.contains("bad; then the hook has failed") && error.contains("MessageTooLarge"), "{error}");
    assert_eq!(stage.committed().await, 3);
}

/// The records take many times the consumer's memory, and the bad key alone has more than `max_poll_records`.
#[tokio::test]
async fn a_key_that_fails_or_hangs_stops_no_other() {
    let stage = Stage::with(1, 0).await;
    let producer = stage.producer().await;
    for number in 0..30_000 {
        let key = if number % 1000 == 3 { 3 } else { number };
        drop(producer.send(stage.record(1, number).key(key.to_string())).await.unwrap());
    }
    producer.close().await.unwrap();
    for hangs in [false, true] {
        let consumer = stage.member(|config| {
            config.max_poll_records = 20;
            config.prefetch_max_bytes = 512 << 10;
        });
        let handled = &RefCell::new(BTreeSet::new());
        let config = RunConfig::default().order(Order::Key).attempts(u32::MAX).stop_timeout(ms(10));
        let stop = until(async || handled.borrow().range(4..).count() == 30_000 - 33);
        let running = consumer.run_with(config, stop, async |record| match &*record.key_text() {
            "3" if hangs => pending().await,
            "3" => Err("away".into()),
            _ => {
                handled.borrow_mut().insert(record.offset);
                Ok(())
            }
        });
        assert_eq!((within(running).await.is_err(), stage.committed().await), (hangs, 3));
    }
}

/// The second member reads another topic, so the first keeps its partition.
#[tokio::test]
async fn a_rebalance_cancels_no_handler_whose_partition_stays() {
    let first = Stage::start(1).await;
    for kind in KINDS {
        let stage = first.topic(kind, 1, 3).await;
        let other = first.topic(kind, 1, 1).await;
        let calls = &RefCell::new(Vec::new());
        let release = &Notify::new();
        let consumer = stage.member(|_| ());
        consumer.set_drain_timeout(ms(100));
        let story = async {
            until(async || !calls.borrow().is_empty()).await;
            let second = stage.consumer(|_| ());
            second.subscribe(&[&other.name]).unwrap();
            within(second.recv()).await.unwrap().done();
            release.notify_one();
            until(async || calls.borrow().len() == 3).await;
        };
        let running = consumer.run_with(RunConfig::default(), story, async |record| {
            calls.borrow_mut().push(record.offset);
            if record.offset == 0 {
                release.notified().await;
            }
            Ok(())
        });
        within(running).await.unwrap();
        assert_eq!(calls.take(), [0, 1, 2], "{kind:?}");
        assert_eq!(stage.admin.group_offsets(&stage.name).await.unwrap()[&stage.partition(0)].offset, 3);
    }
}

#[tokio::test]
async fn a_pause_in_a_handler_that_never_waits_stops_the_next_record() {
    let stage = Stage::with(1, 100).await;
    let consumer = &stage.member(|config| config.auto_commit_interval = ms(20));
    let calls = &Cell::new(0);
    let stop = until(async || calls.get() > 10 && stage.committed().await > 10);
    let running = consumer.clone().run_with(RunConfig::default(), stop, async |record| {
        calls.set(calls.get() + 1);
        if record.offset == 10 {
            consumer.pause(&[stage.partition(0)])?;
        }
        Ok(())
    });
    within(running).await.unwrap();
    assert_eq!(calls.get(), 11);
}
