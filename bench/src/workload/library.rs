//! Runs the workloads through `millrace-client` instead of the raw client, to measure what an application would see.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::{self, Join, Ready};
use futures_util::stream::FuturesUnordered;
use millrace_client::{ClientError, Consumer, ConsumerConfig, OffsetSpec, Producer, ProducerConfig};
use millrace_client::{ProducerRecord, TopicPartition};
use millrace_driver::clock::now_ns;
use millrace_driver::error::BenchError;
use millrace_driver::generator::SEND_LAG;
use millrace_driver::security::secure;
use millrace_driver::stage::runtime;
use millrace_driver::tally::{Outcome, Since, Tally, UNANSWERED};
use millrace_driver::values::{Values, key};
use millrace_types::Offset;
use tokio::sync::mpsc;

use super::arrivals::{Account, Arrivals, DRAIN_NS};
use super::{BenchTopic, Workload};
use crate::load::{Acks, Load};

/// The maximum number of records awaiting their delivery result. The producer's buffer separately limits unsent
/// records.
const DELIVERIES_MAX: usize = 100_000;
/// The maximum number of records on their way to the task that awaits the results.
const HANDOVER_MAX: usize = 4_096;
const POLL: Duration = Duration::from_millis(100);

/// Runs a workload.
pub(crate) fn run(workload: &Workload, bench_topic: &BenchTopic, tally: &Arc<Tally>) -> Result<Outcome, BenchError> {
    match workload {
        Workload::Produce(it) => runtime(2)?.block_on(async {
            let producer = secure(producer_config(&it.load, &bench_topic.bootstrap)).connect().await?;
            produce(producer, &it.load, it.rate, bench_topic, Arc::clone(tally), None).await
        }),
        Workload::Consume(_) => runtime(2)?.block_on(consume(bench_topic, tally)),
        Workload::EndToEnd(it) => runtime(2)?.block_on(end_to_end(&it.load, it.rate, bench_topic, tally)),
        _ => Err(BenchError::Options(format!("{} has no fixed measurement window", workload.name()))),
    }
}

fn producer_config(load: &Load, bootstrap: &str) -> ProducerConfig {
    let batch_size = usize::try_from(load.batch_size).unwrap_or(usize::MAX);
    let mut config = ProducerConfig::new(bootstrap);
    config.acks = match load.acks {
        Acks::None => millrace_client::Acks::None,
        Acks::Leader => millrace_client::Acks::Leader,
        Acks::All => millrace_client::Acks::All,
    };
    config.idempotence = load.is_idempotent();
    config.codec = load.codec.into();
    config.linger = load.linger;
    config.batch_size = batch_size;
    config.max_in_flight = load.in_flight(false);
    config.max_request_size = config.max_request_size.max(batch_size.saturating_add(1 << 16));
    config.buffer_memory = config.buffer_memory.max(batch_size.saturating_mul(4));
    config
}

/// Sends records until the end of the run, at `rate` records per second or as fast as possible. With a consumer's
/// `account`, the values are stamped.
async fn produce(
    producer: Producer,
    load: &Load,
    rate: Option<f64>,
    bench_topic: &BenchTopic,
    tally: Arc<Tally>,
    account: Option<Arc<Account>>,
) -> Result<Outcome, BenchError> {
    let size = load.record_size as usize;
    let is_stamped = account.is_some();
    let mut values = Values::new(1);
    let mut outcome = Outcome::default();
    let empty = ProducerRecord::to(bench_topic.topic.as_str());
    let (sent, deliveries) = mpsc::channel(HANDOVER_MAX);
    let awaiting = tokio::spawn(acknowledge(deliveries, size as u64, Arc::clone(&tally), account.unwrap_or_default()));
    let partitions: Vec<i32> = bench_topic.leaders.iter().flat_map(|led| &led.partitions).copied().collect();
    let start = tally.window.start;
    let until = tally.window.until;
    let mut number = 0u64;
    loop {
        let due = rate.map_or_else(now_ns, |rate| start + (number as f64 / rate * 1e9) as u64);
        if due >= until {
            break;
        }
        let now = now_ns();
        if due > now {
            tokio::time::sleep(Duration::from_nanos(due - now)).await;
        }
        let at = usize::try_from(number).unwrap_or(0) % partitions.len().max(1);
        let record = match load.keys {
            Some(keys) => empty.clone().key(key(values.below(keys))),
            None => empty.clone().partition(partitions.get(at).copied().unwrap_or(0)),
        };
        let value = if is_stamped { values.stamped(due, number, size) } else { values.value(size) };
        let delivery = producer.send(record.value(value)).await;
        let Ok(delivery) = delivery.inspect_err(|error| outcome.fault(&error.to_string(), 1)) else { break };
        if rate.is_some() && tally.window.contains(due) {
            outcome.latency(SEND_LAG, now_ns().saturating_sub(due));
        }
        let since = if rate.is_some() { Since::Due(due) } else { Since::Sent(due) };
        if sent.send((since, delivery)).await.is_err() {
            break;
        }
        number += 1;
    }
    drop(sent);
    producer.flush().await?;
    outcome.merge(awaiting.await.map_err(|_| BenchError::Worker)?);
    if load.acks == Acks::None {
        // The deliveries have only timed the writes to the socket.
        outcome.latencies.remove("ack");
    }
    producer.close().await?;
    Ok(outcome)
}

/// Awaits the delivery of each record. In send order, a slow partition would add to the latencies of the others.
async fn acknowledge<T, D: Future<Output = Result<T, ClientError>>>(
    mut deliveries: mpsc::Receiver<(Since, D)>,
    bytes: u64,
    tally: Arc<Tally>,
    account: Arc<Account>,
) -> Outcome {
    let mut outcome = Outcome::default();
    let mut pending = FuturesUnordered::<Join<Ready<Since>, D>>::new();
    loop {
        let has_room = pending.len() < DELIVERIES_MAX;
        let (since, result) = tokio::select! {
            biased;
            Some(answer) = pending.next() => answer,
            Some((since, delivery)) = deliveries.recv(), if has_room => {
                pending.push(future::join(future::ready(since), delivery));
                continue;
            }
            else => break,
        };
        match result {
            Ok(_) => {
                tally.acknowledged(since, now_ns(), 1, bytes, &mut outcome);
                account.acknowledged.fetch_add(1, Ordering::SeqCst);
            }
            Err(error) => {
                tally.waited(since, now_ns(), &mut outcome);
                outcome.undelivered(&error);
            }
        }
    }
    outcome
}

/// Offsets of the topic's partitions.
type Offsets = BTreeMap<TopicPartition, Offset>;

/// Creates a consumer of all partitions, positioned at `start`. Returns the consumer, its starting offsets, and the
/// partitions' end offsets.
async fn consumer(bench_topic: &BenchTopic, start: OffsetSpec) -> Result<(Consumer, Offsets, Offsets), BenchError> {
    let mut config = ConsumerConfig::new(&bench_topic.bootstrap);
    if start == OffsetSpec::Earliest {
        // The `consume` workload adds no records to the topic, so a fetch at the end of a partition always waits for
        // the full `fetch_max_wait`. That fetch blocks the other fetches on its connection, so keep the wait short.
        config.fetch_max_wait = Duration::from_millis(1);
    }
    let consumer = secure(config).connect().await?;
    let numbers = bench_topic.leaders.iter().flat_map(|led| &led.partitions);
    let partitions: Vec<TopicPartition> =
        numbers.map(|partition| TopicPartition::new(bench_topic.topic.as_str(), *partition)).collect();
    // Look up the offsets before the first fetch. Otherwise the lookups would queue behind that fetch on the
    // connection.
    let starts = offsets(&consumer, &partitions, start).await?;
    let ends = offsets(&consumer, &partitions, OffsetSpec::Latest).await?;
    consumer.assign(&partitions)?;
    for (partition, offset) in &starts {
        consumer.seek(partition, *offset)?;
    }
    Ok((consumer, starts, ends))
}

async fn offsets(consumer: &Consumer, partitions: &[TopicPartition], spec: OffsetSpec) -> Result<Offsets, BenchError> {
    let specs = partitions.iter().map(|partition| (partition.clone(), spec)).collect();
    let found = consumer.offsets(&specs).await?;
    Ok(found.into_iter().map(|(partition, found)| (partition, found.offset)).collect())
}

/// Reads the topic repeatedly.
async fn consume(bench_topic: &BenchTopic, tally: &Tally) -> Result<Outcome, BenchError> {
    let (consumer, starts, ends) = consumer(bench_topic, OffsetSpec::Earliest).await?;
    let mut outcome = Outcome::default();
    let mut next = starts.clone();
    // A wait for records continues across empty polls and the end of the run. Otherwise no stall would exceed `POLL`.
    let mut begun = now_ns();
    while begun < tally.window.until && starts != ends {
        let records = consumer.poll(POLL).await?;
        let now = now_ns();
        if records.is_empty() && now < tally.window.until + DRAIN_NS {
            continue;
        }
        outcome.fault(UNANSWERED, u64::from(records.is_empty()));
        let bytes = records.iter().map(|record| record.value.as_ref().map_or(0, |value| value.len() as u64)).sum();
        tally.add(now, records.len() as u64, bytes);
        if tally.window.overlaps(begun, now) {
            outcome.latency("poll", now - begun);
        }
        let mut finished = BTreeSet::new();
        for record in records {
            let partition = TopicPartition::new(record.topic, record.partition);
            if ends.get(&partition).is_some_and(|end| record.offset + 1 >= *end) {
                finished.insert(partition.clone());
            }
            let expected = next.insert(partition, record.offset + 1);
            outcome.fault("skipped or repeated offsets", u64::from(expected != Some(record.offset)));
        }
        for partition in finished {
            let start = starts.get(&partition).copied().unwrap_or(0);
            consumer.seek(&partition, start)?;
            next.insert(partition, start);
        }
        begun = now_ns();
    }
    consumer.close().await?;
    Ok(outcome)
}

/// Produces at a rate and consumes at the same time.
async fn end_to_end(
    load: &Load,
    rate: f64,
    bench_topic: &BenchTopic,
    tally: &Arc<Tally>,
) -> Result<Outcome, BenchError> {
    let (consumer, ..) = consumer(bench_topic, OffsetSpec::Latest).await?;
    let account = Arc::new(Account::default());
    let producer = secure(producer_config(load, &bench_topic.bootstrap)).connect().await?;
    // Give the producer its own throughput counters, which are never read. The run's throughput then counts only the
    // records that were consumed.
    let sent = Arc::new(Tally::new(tally.window));
    let producing = produce(producer, load, Some(rate), bench_topic, sent, Some(Arc::clone(&account)));
    let (produced, consumed) = tokio::join!(
        async {
            let produced = producing.await;
            account.is_over.store(true, Ordering::SeqCst);
            produced
        },
        read(consumer, tally, &account)
    );
    Ok(account.close(produced?, consumed?))
}

async fn read(consumer: Consumer, tally: &Tally, account: &Account) -> Result<Outcome, BenchError> {
    let mut arrivals = Arrivals::new(tally, account);
    while arrivals.are_due() {
        let records = consumer.poll(POLL).await?;
        let now = now_ns();
        for record in records {
            arrivals.add(record.partition, record.value.as_deref().unwrap_or_default(), now);
        }
    }
    consumer.close().await?;
    Ok(arrivals.outcome)
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use millrace_driver::clock::Window;

    use super::*;

    #[test]
    fn an_acknowledgement_counts_while_an_earlier_record_waits() {
        let tally = Arc::new(Tally::new(Window { start: 0, from: 0, until: 1 }));
        let (sent, deliveries) = mpsc::channel(2);
        for delivery in [future::pending::<Result<(), ClientError>>().boxed(), future::ready(Ok(())).boxed()] {
            assert!(sent.try_send((Since::Sent(0), delivery)).is_ok());
        }
        let mut awaiting = Box::pin(acknowledge(deliveries, 7, Arc::clone(&tally), Arc::default()));
        // A set of futures may yield before it has polled all of them.
        for _ in 0..3 {
            assert!(awaiting.as_mut().now_or_never().is_none());
        }
        assert_eq!(tally.total(), (1, 7));
    }
}
