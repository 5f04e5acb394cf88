//! The share consumer's limit, renewals and jobs.

use millrace_client::admin::{ConfigChange, Resource};

use super::*;

const LOCK: Duration = ms(2_000);

/// A topic with `count` jobs in one batch.
async fn queue(count: u64) -> Stage {
    let stage = Stage::with(1, 0).await;
    let set = |key: &str, value: &str| ConfigChange::Set(key.into(), value.into());
    let changes = vec![set("share.auto.offset.reset", "earliest"), set("share.record.lock.duration.ms", "2000")];
    stage.admin.alter_configs(&[(Resource::Group(stage.name.clone()), changes)], false).await.unwrap()[0]
        .1
        .clone()
        .unwrap();
    let jobs = (0..count).map(|number| stage.record(1, number)).collect();
    stage.producer().await.send_atomic(jobs).await.unwrap().await.unwrap();
    stage
}

fn worker(stage: &Stage, limit: usize) -> ShareConsumer {
    let mut config = ShareConfig::new(&stage.bootstrap, &stage.name);
    config.acknowledgement_mode = AcknowledgementMode::Explicit;
    config.max_poll_records = limit;
    config.fetch_max_wait = ms(100);
    let worker = ShareConsumer::connect_lazy(config).unwrap();
    worker.subscribe(&[&stage.name]).unwrap();
    worker
}

#[tokio::test]
async fn a_worker_that_takes_one_job_at_a_time_runs_each_once() {
    let stage = queue(30).await;
    let mut worker = worker(&stage, 1);
    cancel(worker.poll(ms(1_000)));
    for expected in 0..30 {
        let job = within(worker.poll(Duration::MAX)).await.unwrap().remove(0);
        assert_eq!((number(&job), job.delivery_count), (expected, 1));
        sleep(LOCK / 20).await;
        worker.acknowledge(&job, Acknowledgement::Accept).unwrap();
        assert!(worker.commit().await.unwrap().values().all(Result::is_ok));
    }
    worker.close().await.unwrap();
}

#[tokio::test]
async fn run_renews_a_slow_job_repeats_a_failed_one_and_rejects_a_bad_one() {
    let stage = queue(3).await;
    let calls = &Mutex::new(Vec::new());
    let stop = until(async || calls.lock().unwrap().len() >= 4);
    let running = worker(&stage, 10).run_with(RunConfig::default(), stop, |job| async move {
        let call = (number(&job), job.delivery_count);
        if call.0 == 0 {
            sleep(LOCK + LOCK / 4).await;
        }
        calls.lock().unwrap().push(call);
        match call {
            (1, 1) => Err("the database is away".into()),
            (2, _) => Err(Failure::permanent("malformed")),
            _ => Ok(()),
        }
    });
    running.await.unwrap();
    calls.lock().unwrap().sort_unstable();
    assert_eq!(*calls.lock().unwrap(), [(0, 1), (1, 1), (1, 2), (2, 1)]);
}

#[tokio::test]
async fn a_stop_waits_for_a_long_job_unless_its_timeout_is_shorter() {
    let patient = RunConfig::default().timeout(Duration::from_secs(60));
    for (config, is_awaited) in [(patient, true), (patient.stop_timeout(ms(50)), false)] {
        let stage = queue(1).await;
        let steps = &Mutex::new(Vec::new());
        let stop = until(async || !steps.lock().unwrap().is_empty());
        let running = worker(&stage, 1).run_with(config, stop, |_| async move {
            steps.lock().unwrap().push("begun");
            // This is longer than a rebalance waits.
            sleep(Duration::from_secs(11)).await;
            steps.lock().unwrap().push("done");
            Ok(())
        });
        assert_eq!(running.await.is_ok(), is_awaited, "a cancelled job is an error");
        assert_eq!(steps.lock().unwrap().contains(&"done"), is_awaited);
    }
}

#[tokio::test]
async fn locks_are_renewed_while_the_work_goes_on() {
    let stage = queue(2).await;
    let first = worker(&stage, 1);
    let mut second = worker(&stage, 1);
    let third = worker(&stage, 1);
    let job = within(first.recv()).await.unwrap();
    let record = within(second.poll(Duration::MAX)).await.unwrap().remove(0);
    second.keep_locked(&record).unwrap();
    assert!(timeout(2 * LOCK, third.recv()).await.is_err(), "a lock has expired");
    job.accept();
    second.acknowledge(&record, Acknowledgement::Accept).unwrap();
    assert_eq!((first.close().await, second.close().await), (Ok(()), Ok(())));
}

#[tokio::test]
async fn jobs_are_limited_and_released_when_they_or_their_worker_are_dropped() {
    let stage = queue(4).await;
    let first = worker(&stage, 2);
    cancel(first.recv());
    let mut jobs: Vec<_> = within(first.jobs().take(2).map(Result::unwrap).collect()).await;
    assert!(timeout(ms(300), first.recv()).await.is_err(), "it has two jobs");
    jobs.remove(0).reject();
    within(first.recv()).await.unwrap().accept();
    cancel(first.commit());
    drop((first, jobs));

    let second = worker(&stage, 10);
    let mut rest = second.jobs().map(Result::unwrap);
    let jobs: Vec<_> = within(rest.by_ref().take(2).collect()).await;
    assert_eq!(
        jobs.iter().map(|job| (number(job), job.delivery_count)).collect::<BTreeSet<_>>(),
        [(1, 2), (3, 1)].into()
    );
    let finish = async { jobs.into_iter().for_each(Job::accept) };
    let (closed, (), end) = within(async { tokio::join!(second.close(), finish, rest.next()) }).await;
    assert!(closed.is_ok() && end.is_none(), "{closed:?}");
}

#[tokio::test]
async fn close_reports_the_failure_of_a_cancelled_commit() {
    let stage = queue(1).await;
    let mut first = worker(&stage, 1);
    let second = worker(&stage, 1);
    let record = within(first.poll(Duration::MAX)).await.unwrap().remove(0);
    let _after_the_lock = within(second.recv()).await.unwrap();
    first.acknowledge(&record, Acknowledgement::Accept).unwrap();
    cancel(first.commit());
    assert_eq!(first.close().await.unwrap_err().code(), Some(ErrorCode::InvalidRecordState));
}
