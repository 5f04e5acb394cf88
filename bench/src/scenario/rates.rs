//! Measures how many offset commits or transactions a cluster completes per second.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use millrace_client::{Consumer, ConsumerConfig, ProducerConfig, ProducerRecord, TopicPartition};
use millrace_client::{Isolation, OffsetSpec, TransactionConfig, TransactionalProducer};
use millrace_driver::clock::{Window, now_ns};
use millrace_driver::error::BenchError;
use millrace_driver::generator::Generator;
use millrace_driver::process::Meter;
use millrace_driver::security::secure;
use millrace_driver::stage::{Measured, Stage, open_transactions, undone_by};
use millrace_driver::stored::{MISSING, SURPLUS};
use millrace_driver::tally::{Outcome, Tally};
use millrace_types::ErrorCode;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use super::{Commits, Transactions, admin};
use crate::raw::payload::Values;

/// Time without a record after which the remaining committed records count as missing.
const TIMEOUT: Duration = Duration::from_secs(30);

type Workers = JoinSet<Result<Outcome, BenchError>>;

/// Runs `commits`. The tally counts each commit as one record.
pub(super) async fn commits(options: &Commits, stage: &Stage) -> Result<Measured, BenchError> {
    let groups: Vec<String> = (0..options.groups).map(|number| stage.client_name(number)).collect();
    let partitions: Vec<_> = (0..stage.partitions).map(|at| TopicPartition::new(stage.topic.as_str(), at)).collect();
    // A commit after the deletion would create its group again. So the undo takes all permits, and returns none.
    let permits = Arc::new(Semaphore::new(groups.len()));
    let undo = undone_by("delete the groups", delete(stage.clone(), groups.clone(), Arc::clone(&permits)))?;
    let mut consumers = Vec::new();
    for group in &groups {
        let mut config = ConsumerConfig::new(&stage.bootstrap);
        config.group_id = Some(group.clone());
        config.auto_commit = false;
        let consumer = secure(config).connect().await?;
        // The lookup waits until the group's coordinator is ready, which must not count as load.
        consumer.committed(&partitions).await?;
        consumers.push(consumer);
    }
    let tally = Arc::new(Tally::new(Window::new(now_ns(), options.warm_up, options.duration)));
    let work = |consumer| commit(consumer, partitions.clone(), Arc::clone(&tally), Arc::clone(&permits));
    let workers = consumers.into_iter().map(work).collect();
    let mut measured = measure(stage, tally, workers).await?;
    // The undo would only warn of a failure.
    undo.keep();
    delete(stage.clone(), groups, permits).await?;
    measured.outcome.higher_is_better("commits/s", measured.tally.records() as f64 / measured.tally.window.seconds());
    Ok(measured)
}

async fn delete(stage: Stage, groups: Vec<String>, permits: Arc<Semaphore>) -> Result<(), BenchError> {
    permits.acquire_many(groups.len() as u32).await.map_err(|_| BenchError::Worker)?.forget();
    let outcomes = admin(&stage).await?.delete_groups(&groups.iter().map(String::as_str).collect::<Vec<_>>()).await?;
    // A group that has never committed does not exist.
    let mut errors = outcomes.into_iter().filter_map(|(_, outcome)| outcome.err());
    errors.find(|error| error.code() != Some(ErrorCode::GroupIdNotFound)).map_or(Ok(()), |error| Err(error.into()))
}

async fn commit(
    consumer: Consumer,
    partitions: Vec<TopicPartition>,
    tally: Arc<Tally>,
    permits: Arc<Semaphore>,
) -> Result<Outcome, BenchError> {
    let mut outcome = Outcome::default();
    let mut offsets = BTreeMap::new();
    for offset in 1i64.. {
        let begun = now_ns();
        if begun >= tally.window.until {
            break;
        }
        offsets = partitions.iter().map(|partition| (partition.clone(), offset.into())).collect();
        let _permit = permits.acquire().await;
        consumer.commit_offsets(&offsets).await?;
        completed(&tally, &mut outcome, "commit", begun, 1, 0);
    }
    outcome.fault("the last commit was not stored", u64::from(consumer.committed(&partitions).await? != offsets));
    Ok(outcome)
}

/// Runs `transactions`.
pub(super) async fn transactions(options: &Transactions, stage: &Stage) -> Result<Measured, BenchError> {
    let ids: Vec<String> = (0..options.producers).map(|number| stage.client_name(number)).collect();
    let open = open_transactions(stage, ids.clone())?;
    let mut producers = Vec::new();
    for id in ids {
        let mut transactions = TransactionConfig::new(id);
        transactions.force_v1 = options.force_v1;
        producers.push(secure(ProducerConfig::new(&stage.bootstrap)).connect_transactional(transactions).await?);
    }
    let mut config = ConsumerConfig::new(&stage.bootstrap);
    config.isolation = Isolation::ReadCommitted;
    let reader = secure(config).connect().await?;
    let partitions: Vec<_> = (0..stage.partitions).map(|at| TopicPartition::new(stage.topic.as_str(), at)).collect();
    let latest = partitions.iter().map(|partition| (partition.clone(), OffsetSpec::Latest)).collect();
    let starts = reader.offsets(&latest).await?;
    let size = options.record_size as usize;
    let record = |partition| ProducerRecord::to(stage.topic.as_str()).partition(partition);
    let records: Vec<_> = (0..stage.partitions).cycle().take(options.records as usize).map(record).collect();
    let tally = Arc::new(Tally::new(Window::new(now_ns(), options.warm_up, options.duration)));
    let workers = producers.into_iter().map(|producer| transact(producer, records.clone(), size, Arc::clone(&tally)));
    let workers = workers.collect();
    let mut measured = measure(stage, tally, workers).await?;
    open.keep();
    let count = measured.tally.records() as f64 / f64::from(options.records);
    measured.outcome.higher_is_better("transactions/s", count / measured.tally.window.seconds());
    // The end offsets would count markers and aborted records too, so the records are read back.
    reader.assign(&partitions)?;
    for (partition, start) in &starts {
        reader.seek(partition, start.offset)?;
    }
    let committed = measured.tally.total().0;
    let mut read = 0u64;
    while read < committed {
        match reader.poll(TIMEOUT).await?.len() {
            0 => break,
            count => read += count as u64,
        }
    }
    measured.outcome.fault(MISSING, committed.saturating_sub(read));
    measured.outcome.fault(SURPLUS, read.saturating_sub(committed));
    reader.close().await?;
    Ok(measured)
}

async fn transact(
    mut producer: TransactionalProducer,
    records: Vec<ProducerRecord>,
    size: usize,
    tally: Arc<Tally>,
) -> Result<Outcome, BenchError> {
    let mut outcome = Outcome::default();
    let mut values = Values::new(now_ns());
    let bytes = (records.len() * size) as u64;
    while now_ns() < tally.window.until {
        let begun = now_ns();
        producer.begin()?;
        for record in &records {
            drop(producer.send(record.clone().value(values.value(size))).await?);
        }
        producer.commit().await?;
        completed(&tally, &mut outcome, "transaction", begun, records.len() as u64, bytes);
    }
    producer.close().await?;
    Ok(outcome)
}

/// Counts an operation that has just completed.
fn completed(tally: &Tally, outcome: &mut Outcome, what: &'static str, begun: u64, records: u64, bytes: u64) {
    let now = now_ns();
    tally.add(now, records, bytes);
    if tally.window.overlaps(begun, now) {
        outcome.latency(what, now - begun);
    }
}

/// Measures the brokers during the window of `tally`, and collects the results of the workers.
async fn measure(stage: &Stage, tally: Arc<Tally>, mut workers: Workers) -> Result<Measured, BenchError> {
    let sleep_until = |moment: u64| tokio::time::sleep(Duration::from_nanos(moment.saturating_sub(now_ns())));
    let generator = Generator::watch(tally.window.from..tally.window.until);
    sleep_until(tally.window.from).await;
    let meter = Meter::start(&stage.pids);
    sleep_until(tally.window.until).await;
    let broker = meter.stop();
    let mut outcome = Outcome::default();
    while let Some(worker) = workers.join_next().await {
        outcome.merge(worker.map_err(|_| BenchError::Worker)??);
    }
    generator.judge(&mut outcome);
    Ok(Measured { tally: Arc::into_inner(tally).ok_or(BenchError::Worker)?, outcome, broker })
}
