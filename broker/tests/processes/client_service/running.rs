//! How `run` ends, and how it treats handlers that do not.

use std::cell::{Cell, RefCell};
use std::future::pending;
use std::rc::Rc;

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
    let stop = &tokio::sync::Notify::new();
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
