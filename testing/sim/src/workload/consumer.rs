//! A consumer without a group that reads all partitions of a topic from the beginning.

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_client::core::consumer::{ConsumerCore, Polled};
use millrace_client::core::{Machine, Random};
use millrace_client::{ClientError, ConsumerConfig, ConsumerRecord, OffsetReset, OffsetSpec, TopicPartition};
use millrace_support::SeededRng;
use millrace_types::{Instant, Now, Offset};

use super::{Client, Context, Wire, client_config, decode};
use crate::invariant::degraded::Work;
use crate::invariant::reads::Position;
use crate::observed::Part;
use crate::options::{Options, TopicOptions, rack_name};

/// A consumer with manually assigned partitions.
#[derive(Debug)]
pub struct Consumer {
    config: ConsumerConfig,
    core: ConsumerCore,
    partitions: Vec<TopicPartition>,
    positions: BTreeMap<Part, Position>,
    /// When the consumer next restarts from the beginning of the topic; `Instant::NEVER` if it does not restart.
    restart: Instant,
    restart_every: Option<Duration>,
    remade: bool,
    rng: SeededRng,
    errors: u64,
    last_error: Option<ClientError>,
}

impl Consumer {
    /// Creates a consumer of `topic`. Unless it is `steady`, it periodically restarts from the beginning.
    ///
    /// # Errors
    /// The randomly drawn client configuration is invalid.
    pub fn new(
        now: Now,
        name: &str,
        topic: &TopicOptions,
        steady: bool,
        options: &Options,
        mut rng: SeededRng,
    ) -> Result<Self, ClientError> {
        let config = consumer_config(name, options, &mut rng);
        let partitions = (0..topic.partitions).map(|partition| TopicPartition::new(topic.name, partition)).collect();
        let restart_every = (!steady).then(|| Duration::from_millis(rng.between(100, 2_000)));
        let core = ConsumerCore::new(config.clone(), Random::new(rng.number()))?;
        let mut consumer = Self {
            config,
            core,
            partitions,
            positions: BTreeMap::new(),
            restart: restart_every.map_or(Instant::NEVER, |every| now.instant.after(every)),
            restart_every,
            remade: false,
            rng,
            errors: 0,
            last_error: None,
        };
        consumer.core.assign(now, &consumer.partitions)?;
        Ok(consumer)
    }

    fn start_over(&mut self, now: Now) {
        let Ok(mut core) = ConsumerCore::new(self.config.clone(), Random::new(self.rng.number())) else { return };
        if core.assign(now, &self.partitions).is_ok() {
            self.core.close(now);
            self.core = core;
            self.positions.clear();
            self.remade = true;
        }
        self.restart = self.restart_every.map_or(Instant::NEVER, |every| now.instant.after(every));
    }
}

impl Client for Consumer {
    fn wire(&mut self) -> &mut dyn Wire {
        &mut self.core
    }

    fn work(&mut self, cx: &mut Context<'_>) -> bool {
        let mut busy = false;
        while self.core.poll_event().is_some() {
            busy = true;
        }
        if self.restart <= cx.now.instant && !cx.calm {
            self.start_over(cx.now);
            return true;
        }
        self.core.poll_begun(cx.now);
        loop {
            match self.core.poll(100) {
                Ok(Polled::Records(records)) => {
                    busy = true;
                    read(cx, &mut self.positions, &records);
                }
                Ok(Polled::Rebalance(rebalance)) => self.core.rebalanced(cx.now, &rebalance),
                Ok(Polled::Nothing) => break,
                Err(error) => {
                    self.errors += 1;
                    failed(cx, &mut self.core, &mut self.positions, &error);
                    self.last_error = Some(error);
                    break;
                }
            }
        }
        busy
    }

    fn wake(&self) -> Instant {
        self.restart
    }

    fn missing(&mut self, ends: &BTreeMap<Part, Offset>) -> Option<String> {
        self.partitions.iter().find_map(|partition| {
            let end = ends.get(&Part::new(&partition.topic, partition.partition))?;
            let position = self.core.position(partition).ok().flatten();
            (position != Some(*end))
                .then(|| format!("consumer of {partition}: {position:?} of {end}, {:?}", self.last_error))
        })
    }

    fn take_remade(&mut self) -> bool {
        std::mem::take(&mut self.remade)
    }
}

/// Draws the settings of a consumer.
pub(super) fn consumer_config(name: &str, options: &Options, rng: &mut SeededRng) -> ConsumerConfig {
    let mut config = ConsumerConfig::new(super::BOOTSTRAP);
    config.client = client_config(rng, name, options);
    config.offset_reset = OffsetReset::Earliest;
    config.auto_commit = false;
    config.allow_auto_create_topics = false;
    config.fetch_max_wait = Duration::from_millis(rng.pick(&[10, 50, 250, 250]));
    if options.membership.is_some() {
        // In runs whose brokers join and leave, seconds can pass without a new record. With a short wait, empty fetches
        // would make up most of the events.
        config.fetch_max_wait = config.fetch_max_wait.max(Duration::from_millis(250));
    }
    config.fetch_max_bytes = i32::try_from(options.fetch_bytes).unwrap_or(1_000);
    config.max_partition_fetch_bytes = rng.pick(&[1, 300, 1 << 20]);
    // Raise `fetch_min_bytes` only if the maximum fetch size is larger. Otherwise no fetch could reach the minimum, and
    // each would wait until its timeout.
    let roomy = config.max_partition_fetch_bytes.min(config.fetch_max_bytes) > 1_000;
    config.fetch_min_bytes = if roomy && rng.chance(50) { 1_000 } else { 1 };
    if options.degraded.is_some() {
        // The waits are judged, so the consumer must add none of its own.
        config.fetch_min_bytes = 1;
        config.max_partition_fetch_bytes = 1 << 20;
        config.fetch_max_wait = Duration::from_millis(250);
    }
    if options.cluster.racks > 0 && rng.chance(70) {
        config.client_rack = Some(rack_name(rng.below(options.cluster.racks)));
    }
    config
}

/// Checks the records that a poll has returned, and adds them to the history.
pub(super) fn read(cx: &mut Context<'_>, positions: &mut BTreeMap<Part, Position>, records: &[ConsumerRecord]) {
    for record in records {
        let part = Part::new(&record.topic, record.partition);
        cx.history.reads += 1;
        let age = u64::try_from(cx.now.wall.saturating_sub(record.timestamp)).unwrap_or(0).saturating_mul(1_000);
        cx.history.service.served(Work::Read, &part, cx.now.instant.as_micros().saturating_sub(age), cx.now);
        let has_corruption = cx.history.parts.get(&part).is_some_and(crate::observed::Partition::has_corruption);
        let Some(value) = record.value.as_ref().and_then(|value| decode(value)) else {
            if has_corruption {
                continue;
            }
            let text = format!("a consumer of {part} received corrupt bytes at {}", record.offset);
            return cx.history.violated("reads", text);
        };
        let Some(partition) = cx.history.parts.get(&part) else { continue };
        let position = positions.entry(part.clone()).or_default();
        let result = position.read(partition, &part, record.offset);
        cx.history.check(result);
        cx.history.saw(&part, record.offset, value, "a consumer");
    }
}

/// Handles an error from a poll. Reports a violation for a truncation or corruption error that no injected fault
/// explains. After a truncation, seeks to the start of the log.
pub(super) fn failed(
    cx: &mut Context<'_>,
    core: &mut ConsumerCore,
    positions: &mut BTreeMap<Part, Position>,
    error: &ClientError,
) {
    match error {
        ClientError::Truncated { topic, partition, .. } => {
            let part = Part::new(topic, *partition);
            let lossless = cx.history.parts.get(&part).is_none_or(|part| part.losses == 0 && !part.has_corruption());
            if lossless {
                cx.history
                    .violated("reads", format!("a consumer of {part} got an unexpected truncation error: {error}"));
            }
            positions.remove(&part);
            // The seek cannot fail, because the poll has just reported this partition.
            let _gone = core.seek_to(&TopicPartition::new(&**topic, *partition), OffsetSpec::Earliest);
        }
        ClientError::Corrupt { topic, partition, .. } => {
            let part = Part::new(topic, *partition);
            if cx.history.parts.get(&part).is_none_or(|part| !part.has_corruption()) {
                cx.history.violated("reads", format!("a consumer of {part} was sent a corrupt batch: {error}"));
            }
        }
        _ => {}
    }
}
