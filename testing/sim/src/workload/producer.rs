//! A producer that sends unique values to the partitions of one topic.

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_client::core::producer::{BatchId, ProducerCore, ProducerEvent};
use millrace_client::core::{Machine, Random};
use millrace_client::{Acks, ClientError, Codec, ProducerConfig, ProducerRecord};
use millrace_support::SeededRng;
use millrace_types::{Instant, Now, Offset};

use super::{Client, Context, Wire, client_config, encode};
use crate::invariant::degraded::Work;
use crate::observed::{Part, Value};
use crate::options::{Options, TopicOptions};

/// The producer waits when this many batches are unacknowledged.
const OUTSTANDING: usize = 200;

/// A producer.
#[derive(Debug)]
pub struct Producer {
    config: ProducerConfig,
    core: ProducerCore,
    topic: TopicOptions,
    idempotent: bool,
    /// Whether acknowledged records must survive: true with `acks=all` or a single broker.
    acks_must_survive: bool,
    batches: BTreeMap<BatchId, Vec<(i32, Part, Value, Instant)>>,
    left: u64,
    gap: u64,
    padding: u64,
    next: Instant,
    /// After the fault phase, the producer must get one more record acknowledged by each partition. This lists the
    /// partitions still outstanding; `None` during the fault phase.
    awaiting_ack: Option<Vec<i32>>,
    remade: bool,
    rng: SeededRng,
}

impl Producer {
    /// A producer to `topic`.
    ///
    /// # Errors
    /// The randomly drawn client configuration is invalid.
    pub fn new(
        name: &str,
        topic: &TopicOptions,
        idempotent: bool,
        options: &Options,
        mut rng: SeededRng,
    ) -> Result<Self, ClientError> {
        let mut config = ProducerConfig::new(super::BOOTSTRAP);
        config.client = client_config(&mut rng, name, options);
        if options.share.is_some() && options.degraded.is_none() {
            // The producer must find an added partition soon, and sometimes before the share group does.
            config.client.metadata_max_age = Duration::from_millis(200);
        }
        config.idempotence = idempotent;
        config.acks = if idempotent || rng.chance(30) { Acks::All } else { Acks::Leader };
        config.linger = Duration::from_micros(rng.pick(&[0, 500, 5_000]));
        config.batch_size = usize::try_from(options.batch_bytes).unwrap_or(1_000);
        config.delivery_timeout =
            config.client.request_timeout + Duration::from_millis(rng.pick(&[500, 5_000, 60_000]));
        config.max_in_flight = usize::try_from(rng.between(1, 5)).unwrap_or(1);
        config.codec = codec(options.codec);
        if options.noise().is_some() {
            config.acks = if idempotent { Acks::All } else { Acks::Leader };
            // Like most clients, the producer waits out a stall. It also outlasts a pause of all brokers.
            config.client.request_timeout = Duration::from_secs(30);
            config.client.silence_timeout = config.client.request_timeout;
            config.delivery_timeout = Duration::from_secs(120);
        }
        let acks_must_survive = config.acks == Acks::All || options.copies() == 1;
        let core = ProducerCore::new(config.clone(), Random::new(rng.number()))?;
        Ok(Self {
            config,
            core,
            topic: topic.clone(),
            idempotent,
            acks_must_survive,
            batches: BTreeMap::new(),
            left: options.records,
            gap: options.send_gap,
            padding: options.padding,
            next: Instant::ZERO,
            awaiting_ack: None,
            remade: false,
            rng,
        })
    }

    fn take(&mut self, cx: &mut Context<'_>, event: ProducerEvent) {
        let ProducerEvent::Batch(batch, result) = event else { return };
        let was_split = !self.core.parts(batch).is_empty();
        for (position, part, value, sent) in self.batches.remove(&batch).unwrap_or_default() {
            let name = &self.config.client.client_id;
            match &result {
                // With `acks=1`, the next leader may lack an acknowledged record.
                Ok(_) if !self.acks_must_survive && !cx.history.noise.keeps_every_record(cx.now) => {
                    self.settled(part.partition)
                }
                // A split batch is reported with its last part. A topic that acknowledges from the page cache may have
                // lost an earlier part since its acknowledgement.
                Ok(_) if was_split && cx.history.parts.get(&part).is_some_and(|known| known.may_have_lost) => {}
                Ok(written) if written.base_offset >= 0 => {
                    cx.history.service.served(Work::Write, format_args!("{name} to {part}"), sent.as_micros(), cx.now);
                    cx.history.acked(&part, value, written.base_offset + i64::from(position));
                    self.settled(part.partition);
                }
                Ok(_) => {}
                Err(error) => {
                    cx.history.service.failed(format_args!("a write of {name} to {part} fails: {error}"), cx.now);
                    if !error.possibly_written() {
                        cx.history.refused(&part, value);
                    }
                }
            }
        }
    }

    fn settled(&mut self, partition: i32) {
        if let Some(awaiting_ack) = &mut self.awaiting_ack {
            awaiting_ack.retain(|known| *known != partition);
        }
    }

    /// The partition of the next record, if one is to be sent.
    fn next_partition(&mut self, cx: &Context<'_>) -> Option<i32> {
        if let Some(awaiting_ack) = &self.awaiting_ack {
            return awaiting_ack.first().copied().filter(|_| self.batches.is_empty() && self.next <= cx.now.instant);
        }
        if self.left == 0 || self.batches.len() >= OUTSTANDING || self.next > cx.now.instant {
            return None;
        }
        i32::try_from(self.rng.below(u64::try_from(self.topic.partitions).unwrap_or(1))).ok()
    }

    /// Sends one record. Returns `false` if the core does not accept it yet.
    fn send(&mut self, cx: &mut Context<'_>, partition: i32) -> bool {
        let part = Part::new(self.topic.name, partition);
        let value = cx.history.new_value();
        let padding = self.rng.below(self.padding + 1);
        let record = ProducerRecord::to(self.topic.name).partition(partition).value(encode(value, padding));
        match self.core.append(cx.now, &record) {
            Ok(Some(appended)) => {
                cx.history.sent(&part, value, self.idempotent);
                self.batches.entry(appended.batch).or_default().push((appended.position, part, value, cx.now.instant));
                true
            }
            Ok(None) => false,
            Err(error) if error.is_fatal() => {
                self.remake(cx.now);
                false
            }
            Err(_) => false,
        }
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

impl Client for Producer {
    fn wire(&mut self) -> &mut dyn Wire {
        &mut self.core
    }

    fn work(&mut self, cx: &mut Context<'_>) -> bool {
        let mut busy = false;
        while let Some(event) = self.core.poll_event() {
            self.take(cx, event);
            busy = true;
        }
        if cx.calm && self.awaiting_ack.is_none() {
            let is_intact = |partition: &i32| {
                let part = Part::new(self.topic.name, *partition);
                cx.history.parts.get(&part).is_none_or(|part| !part.corrupt)
            };
            self.awaiting_ack = Some((0..self.topic.partitions).filter(is_intact).collect());
        }
        if let Some(partition) = self.next_partition(cx) {
            if self.send(cx, partition) {
                busy = true;
                self.left = self.left.saturating_sub(1);
            }
            self.next = cx.now.instant.after(Duration::from_micros(1 + self.rng.below(self.gap)));
        }
        busy
    }

    fn wake(&self) -> Instant {
        let wants = match &self.awaiting_ack {
            Some(awaiting_ack) => !awaiting_ack.is_empty() && self.batches.is_empty(),
            None => self.left > 0 && self.batches.len() < OUTSTANDING,
        };
        if wants { self.next } else { Instant::NEVER }
    }

    fn missing(&mut self, _ends: &BTreeMap<Part, Offset>) -> Option<String> {
        let awaiting_ack = self.awaiting_ack.as_ref()?;
        let done = awaiting_ack.is_empty() && self.batches.is_empty();
        (!done).then(|| {
            format!("producer of {}: {} batches, partitions {awaiting_ack:?}", self.topic.name, self.batches.len())
        })
    }

    fn take_remade(&mut self) -> bool {
        std::mem::take(&mut self.remade)
    }
}

pub(super) fn codec(number: u64) -> Codec {
    match number {
        1 => Codec::Gzip,
        2 => Codec::Snappy,
        3 => Codec::Lz4,
        4 => Codec::Zstd,
        _ => Codec::None,
    }
}
