//! Fails a broker that leads many partitions, and measures the time until all of these partitions accept records again.

use std::time::Duration;

use millrace_client::{Producer, ProducerConfig, ProducerRecord};
use millrace_driver::brokers::Brokers;
use millrace_driver::clock::{self, pause};
use millrace_driver::error::BenchError;
use millrace_driver::stored::Stored;
use millrace_driver::watched::{TIMEOUT, Watched};
use tokio::runtime::Runtime;

use super::Failover;
use super::load::producer_config;
use super::result::{Summary, Trial};

/// Sends records in waves: one record to each partition, then a wait for all acknowledgements.
struct Waves<'a> {
    runtime: Runtime,
    producer: Producer,
    record: ProducerRecord,
    partitions: i32,
    options: &'a Failover,
}

impl<'a> Waves<'a> {
    fn start(options: &'a Failover, partitions: i32, config: ProducerConfig) -> Result<Self, BenchError> {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.map_err(|_| BenchError::Worker)?;
        let producer = runtime.block_on(Producer::connect(config))?;
        let record = ProducerRecord::to(options.topic.as_str()).value(options.value());
        Ok(Self { runtime, producer, record, partitions, options })
    }

    /// Sends one record to each partition and waits for the results. Returns the number of failed records, and the time
    /// of the last acknowledgement.
    fn send(&self) -> Result<(u64, u64), BenchError> {
        self.runtime.block_on(async {
            let mut deliveries = Vec::new();
            for partition in 0..self.partitions {
                deliveries.push(self.producer.send(self.record.clone().partition(partition)).await?);
            }
            let mut failed = 0;
            for delivery in deliveries {
                failed += u64::from(delivery.await.is_err());
            }
            Ok((failed, clock::now_ns()))
        })
    }

    /// Runs one trial, in which `broker`, the leader of all partitions, fails. Adds the undelivered records to
    /// `failed`.
    fn trial(&self, broker: i32, brokers: &mut Brokers, failed: &mut u64) -> Result<Trial, BenchError> {
        let steady = clock::now_ns();
        let (given_up, done) = self.send()?;
        let steady_ms = millis(steady, done);
        *failed += given_up;
        let begun = clock::now_ns();
        brokers.signal(broker, self.options.action.signal())?;
        let (given_up, done) = self.send()?;
        *failed += given_up;
        self.options.action.undo(brokers, broker)?;
        let took_ms = millis(begun, done);
        Ok(Trial { leader: broker, steady_ms, longest_ms: took_ms, took_ms })
    }
}

/// Runs the trials and writes their results.
pub(super) fn run(options: &Failover, partitions: i32, brokers: &mut Brokers) -> Result<(), BenchError> {
    let ids: Vec<i32> = options.brokers()?.into_iter().map(|broker| broker.id).take(options.replicas()).collect();
    let Some(leader) = ids.first().copied() else {
        return Err(BenchError::Options("--replication-factor and --broker leave no broker".to_owned()));
    };
    let cluster = Watched { bootstrap: &options.bootstrap, topic: &options.topic, partition: 0 };
    let topic = &options.topic;
    let found = cluster.when("the topic has no partitions", |cluster| {
        if !cluster.has_topic(topic)? {
            cluster.create_assigned(topic, partitions, &ids, &options.topic_config)?;
        }
        Ok(Some(cluster.partitions(topic)?).filter(|found| *found > 0))
    })?;
    if i32::try_from(found) != Ok(partitions) {
        let cause = format!("--leaders is {partitions}, but the partition count of the topic `{topic}` is {found}");
        return Err(BenchError::Options(format!("{cause}: name a new topic with --topic")));
    }
    let stored = Stored::from_now(&options.bootstrap, topic)?;
    let waves = Waves::start(options, partitions, producer_config(options)?)?;
    let mut trials = Vec::new();
    let mut failed = 0;
    for number in 1..=options.trials {
        lead_all(options, &cluster, partitions, leader, ids.len())?;
        pause(options.settle);
        let trial = waves.trial(leader, brokers, &mut failed)?;
        if !options.quiet {
            eprintln!("trial {number}: {partitions} partitions, {:.1} ms", trial.took_ms);
        }
        trials.push(trial);
    }
    // Each trial has two waves.
    let sent = (2 * trials.len() * found) as u64;
    stored.require(sent - failed..=sent)?;
    Summary::new(options, trials, failed).publish(options.json.as_deref())
}

/// Requests preferred leader elections until `broker` leads all partitions, each with `replicas` in-sync replicas.
fn lead_all(
    options: &Failover,
    cluster: &Watched<'_>,
    partitions: i32,
    broker: i32,
    replicas: usize,
) -> Result<(), BenchError> {
    let all = usize::try_from(partitions).unwrap_or(usize::MAX);
    let deadline = clock::now_ns() + u64::try_from(TIMEOUT.as_nanos()).unwrap_or(u64::MAX);
    loop {
        let led = cluster.when("no broker responds", |cluster| {
            let led = cluster.led_by(&options.topic, broker, replicas)?;
            if led < all {
                cluster.elect_preferred(&options.topic, partitions)?;
            }
            Ok(Some(led))
        })?;
        if led >= all {
            return Ok(());
        }
        if clock::now_ns() > deadline {
            let what = format!("broker {broker} leads {led} of {partitions} partitions; --topic can name a new topic");
            return Err(BenchError::Timeout { what, seconds: TIMEOUT.as_secs() });
        }
        pause(Duration::from_millis(200));
    }
}

fn millis(from: u64, to: u64) -> f64 {
    to.saturating_sub(from) as f64 / 1e6
}
