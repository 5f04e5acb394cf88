//! A producer and a consumer for a topic that is repeatedly deleted and recreated. Both clients address the topic by
//! name, so they carry on after each recreation.

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_client::core::consumer::{ConsumerCore, Polled};
use millrace_client::core::producer::{BatchId, ProducerCore, ProducerEvent};
use millrace_client::core::{Machine, Random};
use millrace_client::{Acks, ClientError, ConsumerRecord, OffsetSpec, ProducerConfig, ProducerRecord, TopicPartition};
use millrace_support::SeededRng;
use millrace_types::{Instant, Now, Offset};

use super::consumer::consumer_config;
use super::{Client, Context, Wire, client_config, decode, encode};
use crate::invariant::recreated::Reading;
use crate::observed::{Part, Value};
use crate::options::Options;

/// The names of the recreated topics that clients write and read.
pub const CHURNED: [&str; 2] = ["churn-1", "churn-2"];
/// The producer waits when this many batches are unacknowledged.
const OUTSTANDING: usize = 50;

/// A producer to partition 0 of a topic that is deleted and recreated.
#[derive(Debug)]
pub struct ChurnedProducer {
    config: ProducerConfig,
    core: ProducerCore,
    topic: &'static str,
    batches: BTreeMap<BatchId, Vec<(i32, Value)>>,
    gap: u64,
    next: Instant,
    /// Whether a record was acknowledged after the faults ended.
    settled: bool,
    remade: bool,
    last_error: Option<ClientError>,
    rng: SeededRng,
}

impl ChurnedProducer {
    /// A producer to `topic`.
    ///
    /// # Errors
    /// The randomly drawn client configuration is invalid.
    pub fn new(topic: &'static str, options: &Options, mut rng: SeededRng) -> Result<Self, ClientError> {
        let mut config = ProducerConfig::new(super::BOOTSTRAP);
        config.client = client_config(&mut rng, &format!("producer-{topic}"), options);
        config.idempotence = true;
        config.acks = Acks::All;
        config.delivery_timeout = config.client.request_timeout + Duration::from_millis(rng.pick(&[500, 5_000]));
        let core = ProducerCore::new(config.clone(), Random::new(rng.number()))?;
        Ok(Self {
            config,
            core,
            topic,
            batches: BTreeMap::new(),
            gap: rng.pick(&[10_000, 50_000]),
            next: Instant::ZERO,
            settled: false,
            remade: false,
            last_error: None,
            rng,
        })
    }

    fn take(&mut self, cx: &mut Context<'_>, event: ProducerEvent) {
        let ProducerEvent::Batch(batch, result) = event else { return };
        let values = self.batches.remove(&batch).unwrap_or_default();
        for (position, value) in values {
            match &result {
                Ok(written) if written.base_offset >= 0 => {
                    let tick = cx.history.tick();
                    cx.history.acks += 1;
                    let offset = written.base_offset + i64::from(position);
                    let result = cx.history.recreated.acked(value, offset, tick);
                    cx.history.check(result);
                    self.settled |= cx.calm;
                }
                Err(error) if !error.possibly_written() => cx.history.recreated.refused(value),
                _ => {}
            }
        }
        self.last_error = result.err();
    }

    /// Sends one record. Returns `false` if the core does not accept it, for example because the topic does not exist
    /// now.
    fn send(&mut self, cx: &mut Context<'_>) -> bool {
        let value = cx.history.new_value();
        let record = ProducerRecord::to(self.topic).partition(0).value(encode(value, 0));
        match self.core.append(cx.now, &record) {
            Ok(Some(appended)) => {
                let invoked = cx.history.tick();
                cx.history.recreated.sent(value, invoked);
                self.batches.entry(appended.batch).or_default().push((appended.position, value));
                return true;
            }
            Ok(None) => {}
            Err(error) => {
                if error.is_fatal() {
                    self.remake(cx.now);
                }
                self.last_error = Some(error);
            }
        }
        false
    }

    /// Replaces the producer core. The outcome of unacknowledged records stays unknown.
    fn remake(&mut self, now: Now) {
        self.core.close(now);
        self.batches.clear();
        if let Ok(core) = ProducerCore::new(self.config.clone(), Random::new(self.rng.number())) {
            self.core = core;
            self.remade = true;
        }
    }
}

impl Client for ChurnedProducer {
    fn wire(&mut self) -> &mut dyn Wire {
        &mut self.core
    }

    fn work(&mut self, cx: &mut Context<'_>) -> bool {
        let mut busy = false;
        while let Some(event) = self.core.poll_event() {
            self.take(cx, event);
            busy = true;
        }
        if !self.settled && self.next <= cx.now.instant && self.batches.len() < OUTSTANDING {
            busy |= self.send(cx);
            self.next = cx.now.instant.after(Duration::from_micros(1 + self.rng.below(self.gap)));
        }
        busy
    }

    fn wake(&self) -> Instant {
        if self.settled || self.batches.len() >= OUTSTANDING { Instant::NEVER } else { self.next }
    }

    fn missing(&mut self, ends: &BTreeMap<Part, Offset>) -> Option<String> {
        let is_there = ends.contains_key(&Part::new(self.topic, 0));
        (is_there && !self.settled).then(|| format!("producer of {}: {:?}", self.topic, self.last_error))
    }

    fn take_remade(&mut self) -> bool {
        std::mem::take(&mut self.remade)
    }
}

/// A consumer that reads partition 0 of a deleted and recreated topic from the beginning.
#[derive(Debug)]
pub struct ChurnedConsumer {
    core: ConsumerCore,
    partition: TopicPartition,
    reading: Reading,
    last_error: Option<ClientError>,
}

impl ChurnedConsumer {
    /// A consumer of `topic`.
    ///
    /// # Errors
    /// The randomly drawn client configuration is invalid.
    pub fn new(now: Now, topic: &'static str, options: &Options, mut rng: SeededRng) -> Result<Self, ClientError> {
        let config = consumer_config(&format!("consumer-{topic}"), options, &mut rng);
        let mut core = ConsumerCore::new(config, Random::new(rng.number()))?;
        let partition = TopicPartition::new(topic, 0);
        core.assign(now, std::slice::from_ref(&partition))?;
        Ok(Self { core, partition, reading: Reading::new(), last_error: None })
    }

    fn read(&mut self, cx: &mut Context<'_>, records: &[ConsumerRecord]) {
        for record in records {
            cx.history.reads += 1;
            let Some(value) = record.value.as_ref().and_then(|value| decode(value)) else {
                let text = format!("a consumer of {} received corrupt bytes at {}", self.partition, record.offset);
                return cx.history.violated("recreated", text);
            };
            let result = cx.history.recreated.read(&mut self.reading, record.offset, value);
            cx.history.check(result);
        }
    }
}

impl Client for ChurnedConsumer {
    fn wire(&mut self) -> &mut dyn Wire {
        &mut self.core
    }

    fn work(&mut self, cx: &mut Context<'_>) -> bool {
        let mut busy = false;
        while self.core.poll_event().is_some() {
            busy = true;
        }
        self.core.poll_begun(cx.now);
        loop {
            match self.core.poll(100) {
                Ok(Polled::Records(records)) => {
                    busy = true;
                    self.read(cx, &records);
                }
                Ok(Polled::Rebalance(rebalance)) => self.core.rebalanced(cx.now, &rebalance),
                Ok(Polled::Nothing) => return busy,
                Err(error) => {
                    if let ClientError::Truncated { .. } = &error {
                        // To the consumer, a recreated topic looks like a truncated log, because its old position does
                        // not match the new topic's leader epochs. Read the new topic from the start.
                        self.reading.clear();
                        // The seek cannot fail, because the partition is always assigned.
                        let _assigned = self.core.seek_to(&self.partition, OffsetSpec::Earliest);
                    }
                    self.last_error = Some(error);
                    return busy;
                }
            }
        }
    }

    fn wake(&self) -> Instant {
        Instant::NEVER
    }

    fn missing(&mut self, ends: &BTreeMap<Part, Offset>) -> Option<String> {
        let end = ends.get(&Part::new(&self.partition.topic, 0))?;
        let position = self.core.position(&self.partition).ok().flatten();
        (position != Some(*end))
            .then(|| format!("consumer of {}: {position:?} of {end}, {:?}", self.partition, self.last_error))
    }
}
