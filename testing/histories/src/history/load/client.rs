//! A client process of the history: an idempotent producer with `acks=all`, and a consumer with manually assigned
//! partitions. The process runs one operation at a time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use millrace_client::{
    Acks, Consumer, OffsetReset, OffsetSpec, Producer, ProducerConfig, ProducerRecord, TopicPartition,
};
use millrace_driver::error::BenchError;
use millrace_support::SeededRng;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval};

use super::super::event::{Op, Phase, Sent};
use super::shared::{Load, TOPIC, key, places};

/// Operations per second of one client, if no operation blocks.
const OPERATIONS: u64 = 50;
/// Time that a poll waits for records.
const POLL: Duration = Duration::from_millis(20);
/// Delivery timeouts for the producers of even- and odd-numbered processes. The long timeout outlasts most faults; the
/// short one can expire during a fault.
const DELIVERY_TIMEOUTS: [Duration; 2] = [Duration::from_secs(10), Duration::from_millis(1_500)];

struct Client {
    process: u32,
    load: Arc<Load>,
    rng: SeededRng,
    next: u64,
    producer: Producer,
    consumer: Consumer,
}

/// Runs a process until the load is stopped.
///
/// # Errors
/// The client library refuses the settings.
pub(crate) async fn client(process: u32, load: Arc<Load>) -> Result<(), BenchError> {
    let rng = SeededRng::xorshift(load.seed, 1 << 20 | u64::from(process));
    let (producer, consumer) = clients(process, &load)?;
    // The process number goes into the high bits, so record values are unique across processes.
    let next = u64::from(process) << 40;
    let mut client = Client { process, load, rng, next, producer, consumer };
    client.assign_all()?;
    let mut tick = interval(Duration::from_millis(1_000 / OPERATIONS));
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while !client.load.is_over() {
        tick.tick().await;
        match client.rng.below(1_000) {
            0..600 => client.send().await?,
            600..990 => client.poll().await?,
            990..998 => client.assign_some()?,
            _ => client.replace().await?,
        }
    }
    // Keep polling briefly, to read the records that were sent last.
    let begun = Instant::now();
    while begun.elapsed() < POLL * 5 {
        client.poll().await?;
    }
    Ok(())
}

fn clients(process: u32, load: &Load) -> Result<(Producer, Consumer), BenchError> {
    let mut config = ProducerConfig::new(&load.bootstrap);
    config.client = load.settings();
    config.linger = Duration::ZERO;
    let timeout = DELIVERY_TIMEOUTS[usize::from(process % 2 == 1)];
    config.client.request_timeout = timeout.min(config.client.request_timeout);
    config.delivery_timeout = timeout;
    config.max_block = timeout;
    if load.is_weak {
        config.acks = Acks::Leader;
        config.idempotence = false;
    }
    let consumer = Consumer::connect_lazy(load.consumer(OffsetReset::Latest))?;
    Ok((Producer::connect_lazy(config)?, consumer))
}

impl Client {
    fn record(&self, phase: Phase, op: Op) {
        self.load.recorder.record(self.process, phase, op);
    }

    /// Sends several records, and waits for the outcome of each.
    async fn send(&mut self) -> Result<(), BenchError> {
        // Only six in ten operations are sends. `mean` is the average number of records that each send needs to reach
        // the configured rate. The actual count is random, from 50% to 150% of `mean`.
        let mean = (self.load.rate * 10).div_ceil(OPERATIONS * 6).max(1);
        let count = self.rng.between(mean.div_ceil(2), mean + mean / 2);
        let partitions = u64::from(self.load.partitions.unsigned_abs());
        let mut sends = Vec::new();
        for _ in 0..count {
            let partition = self.rng.below(partitions) as i32;
            sends.push((partition, Sent { key: key(TOPIC, partition), value: self.next, offset: None }));
            self.next += 1;
        }
        self.record(Phase::Invoke, Op::Send { sends: sends.iter().map(|(_, sent)| sent.clone()).collect() });
        let mut outcomes = JoinSet::new();
        let mut is_over = false;
        for (partition, sent) in sends {
            let record = ProducerRecord::to(TOPIC).partition(partition).value(self.load.value(sent.value));
            match self.producer.send(record).await {
                Ok(delivery) => {
                    outcomes.spawn(async move { (sent, delivery.await) });
                }
                // The producer rejected the record before sending it, so the record is certainly not in the log.
                Err(error) => {
                    is_over |= error.is_fatal();
                    let op = Op::Send { sends: vec![sent] };
                    self.load.recorder.record_error(self.process, Phase::Fail, op, &error);
                }
            }
        }
        while let Some(outcome) = outcomes.join_next().await {
            let (sent, outcome) = outcome.map_err(|_| BenchError::Worker)?;
            let sends = |offset| Op::Send { sends: vec![Sent { offset, ..sent.clone() }] };
            match outcome {
                Ok(written) => self.record(Phase::Ok, sends(Some(written.offset))),
                Err(error) => {
                    is_over |= error.is_fatal();
                    let phase = if error.possibly_written() { Phase::Info } else { Phase::Fail };
                    self.load.recorder.record_error(self.process, phase, sends(None), &error);
                }
            }
        }
        if is_over { self.replace().await } else { Ok(()) }
    }

    async fn poll(&mut self) -> Result<(), BenchError> {
        let polled = self.consumer.poll(POLL).await;
        match polled {
            Ok(records) if records.is_empty() => {}
            Ok(records) => self.record(Phase::Ok, Op::Poll { polls: places(&records) }),
            Err(error) => {
                let op = Op::Poll { polls: BTreeMap::new() };
                self.load.recorder.record_error(self.process, Phase::Fail, op, &error);
                if error.is_fatal() {
                    self.replace().await?;
                }
            }
        }
        Ok(())
    }

    fn assign_all(&mut self) -> Result<(), BenchError> {
        let partitions = self.load.partitions();
        self.assign(partitions, false)
    }

    /// Assigns a random subset of the partitions to the consumer. One time in five, the consumer rereads them from the
    /// beginning.
    fn assign_some(&mut self) -> Result<(), BenchError> {
        let mut partitions = self.load.partitions();
        self.rng.shuffle(&mut partitions);
        partitions.truncate(1 + self.rng.below(partitions.len() as u64) as usize);
        let from_start = self.rng.one_in(5);
        self.assign(partitions, from_start)
    }

    fn assign(&mut self, partitions: Vec<TopicPartition>, from_start: bool) -> Result<(), BenchError> {
        let keys = partitions.iter().map(|it| key(&it.topic, it.partition)).collect();
        self.consumer.assign(&partitions)?;
        if from_start {
            for partition in &partitions {
                self.consumer.seek_to(partition, OffsetSpec::Earliest)?;
            }
        }
        self.record(Phase::Ok, Op::Assign { keys, from_start });
        Ok(())
    }

    /// Simulates a client crash: drops the producer and consumer without closing them, and creates new ones.
    async fn replace(&mut self) -> Result<(), BenchError> {
        (self.producer, self.consumer) = clients(self.process, &self.load)?;
        self.record(Phase::Ok, Op::Crash);
        self.assign_all()
    }
}
