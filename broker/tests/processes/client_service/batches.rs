//! Runs handlers for batches, with and without transactions.

use std::cell::{Cell, RefCell};
use std::future::pending;

use super::*;

fn quick() -> RunConfig {
    RunConfig::default().attempts(3).backoff(ms(1), ms(5))
}

/// Skips records after their last attempt. Returns the list of their numbers.
fn skipping(consumer: &Consumer) -> Arc<Mutex<Vec<u64>>> {
    let skipped = Arc::<Mutex<Vec<u64>>>::default();
    let list = Arc::clone(&skipped);
    consumer.on_failure(move |record, _| {
        list.lock().unwrap().push(number(&record));
        async { Ok(()) }
    });
    skipped
}

/// Returns the sorted numbers of the topic's committed records, up to a last one that this function writes.
async fn committed_numbers(stage: &Stage) -> Vec<u64> {
    stage.write(1, u64::MAX - 1..u64::MAX).await;
    let reader = stage.member(|config| config.isolation = Isolation::ReadCommitted);
    let mut numbers = Vec::new();
    while numbers.pop_if(|last| *last == u64::MAX - 1).is_none() {
        numbers.extend(poll(&reader, 1).await.iter().map(number));
    }
    numbers.sort_unstable();
    numbers
}

#[tokio::test]
async fn a_bad_record_takes_no_other_of_its_batch_with_it() {
    let first = Stage::start(1).await;
    for (is_permanent, has_hook) in [(true, true), (false, true), (false, false)] {
        let stage = first.topic(Kind::Eager, 1, 1000).await;
        let consumer = stage.member(manual);
        let skipped = if has_hook { skipping(&consumer) } else { Arc::default() };
        let mut handled = Vec::new();
        let is_at_end = Cell::new(false);
        let running = consumer.run_batches(quick(), until(async || is_at_end.get()), async |records| {
            if records.iter().any(|record| record.offset == 377) {
                return Err(if is_permanent { Failure::permanent("bad") } else { "bad".into() });
            }
            handled.extend(records.iter().map(number));
            is_at_end.set(handled.last() == Some(&999));
            Ok(())
        });
        let outcome = within(running).await;
        let end = if has_hook { 1000 } else { 377 };
        assert_eq!(handled, (0..end).filter(|number| *number != 377).collect::<Vec<_>>());
        assert_eq!(stage.committed().await, end as i64);
        if has_hook {
            assert_eq!((outcome, skipped.lock().unwrap().clone()), (Ok(()), vec![377]));
        } else {
            assert!(matches!(outcome, Err(ClientError::HandlerFailed { offset: 377, attempts: 3, .. })), "{outcome:?}");
        }
    }
}

#[tokio::test]
async fn a_batch_that_a_stop_cancels_is_not_committed() {
    let stage = Stage::with(1, 30).await;
    let calls = Cell::new(0);
    let consumer = stage.member(|config| config.max_poll_records = 10);
    let running = consumer.run_batches(quick().stop_timeout(ms(50)), until(async || calls.get() == 2), async |_| {
        if calls.replace(calls.get() + 1) == 1 { pending().await } else { Ok(()) }
    });
    assert!(matches!(within(running).await, Err(ClientError::Timeout { .. })));
    assert_eq!(stage.committed().await, 10);
}

/// The handler fails now and then, one output is too large, a second member joins, and the broker restarts.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_in_transactions_has_each_record_once() {
    let first = Stage::start(1).await;
    for kind in KINDS {
        let stage = first.topic(kind, 4, 600).await;
        let output = first.topic(kind, 1, 0).await;
        let calls = Cell::new(0);
        let members = RefCell::new(BTreeSet::new());
        let is_done = Cell::new(false);
        let member = async |id: usize| {
            until(async || id == 0 || calls.get() > 2).await;
            let consumer = stage.member(|config| config.max_poll_records = 16);
            skipping(&consumer);
            let stop = until(async || is_done.get());
            let copying = consumer.run_transactions(stage.transactional(id).await, quick(), stop, async |records| {
                members.borrow_mut().insert(id);
                if calls.replace(calls.get() + 1) % 7 == 3 && attempt() == 1 {
                    return Err("away".into());
                }
                let copy = |record| match number(record) {
                    77 => output.record(1, 0).value(vec![0; 2 << 20]),
                    number => output.record(1, number),
                };
                Ok(records.iter().map(copy).collect())
            });
            copying.await.unwrap();
        };
        let story = async {
            let mut count = 600;
            while members.borrow().len() < 2 {
                stage.write(4, count..count + 8).await;
                count += 8;
            }
            stage.write(4, count..count + 400).await;
            if let Some(own) = stage.own.clone() {
                let restart = move || {
                    let mut own = own.lock().unwrap();
                    own.kill(1);
                    own.restart(1);
                };
                tokio::task::spawn_blocking(restart).await.unwrap();
            }
            until(async || stage.committed().await == count as i64 + 400).await;
            is_done.set(true);
            count + 400
        };
        let ((), (), count) = within(async { tokio::join!(member(0), member(1), story) }).await;
        let expected: Vec<u64> = (0..count).filter(|number| *number != 77).collect();
        assert_eq!(committed_numbers(&output).await, expected, "{kind:?}");
    }
}
