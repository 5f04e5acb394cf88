//! A consumer with `read_committed` that reads all partitions of a topic from the beginning, again and again.

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_client::core::consumer::{ConsumerCore, Polled};
use millrace_client::core::{Machine, Random};
use millrace_client::{ClientError, ConsumerRecord, Isolation, OffsetSpec, TopicPartition};
use millrace_support::SeededRng;
use millrace_types::{Instant, Now, Offset};

use crate::invariant::isolation;
use crate::ledger::{Ledger, Record, find_tag};
use crate::observed::{Part, Partition};
use crate::options::{Options, TABLE, TopicOptions};
use crate::workload::consumer::{consumer_config, failed};
use crate::workload::{Client, Context, Wire};

/// A consumer with `read_committed` and manually assigned partitions.
#[derive(Debug)]
pub struct Reader {
    core: ConsumerCore,
    /// For each partition, the offset up to which the consumer's reads have been checked.
    checked: BTreeMap<TopicPartition, Offset>,
    /// The time at which the consumer next returns to the beginning of the topic.
    restart: Instant,
    /// How often the partitions of the topic have lost their end. The consumer's positions are void after that.
    losses: u64,
    last_error: Option<ClientError>,
    rng: SeededRng,
}

impl Reader {
    /// Creates a consumer of `topic`.
    ///
    /// # Errors
    /// The randomly drawn client configuration is invalid.
    pub fn new(now: Now, topic: &TopicOptions, options: &Options, mut rng: SeededRng) -> Result<Self, ClientError> {
        let mut config = consumer_config(&format!("reader-{}", topic.name), options, &mut rng);
        config.isolation = Isolation::ReadCommitted;
        config.fetch_max_wait = config.fetch_max_wait.max(Duration::from_millis(50));
        let mut core = ConsumerCore::new(config, Random::new(rng.number()))?;
        let partitions: Vec<_> = (0..topic.partitions).map(|number| TopicPartition::new(topic.name, number)).collect();
        core.assign(now, &partitions)?;
        let checked = partitions.into_iter().map(|partition| (partition, 0)).collect();
        let restart = now.instant.after(Duration::from_millis(rng.between(500, 5_000)));
        Ok(Self { core, checked, restart, losses: 0, last_error: None, rng })
    }

    fn read(&mut self, cx: &mut Context<'_>, received: ConsumerRecord) {
        let ConsumerRecord { topic, partition, offset, key, value, headers, .. } = received;
        let id = headers.first().and_then(|tag| find_tag(tag.value.as_deref()?));
        let partition = TopicPartition::new(topic, partition);
        let record = Record { offset, key, value, id };
        let next = self.checked.insert(partition.clone(), offset + 1).unwrap_or(0);
        cx.history.reads += 1;
        judge(cx, &partition, |ledger, is_compacted| isolation::check(ledger, is_compacted, next, &record));
    }

    /// Checks the offsets that the consumer has passed since its last record.
    fn check_positions(&mut self, cx: &mut Context<'_>) {
        for (partition, checked) in &mut self.checked {
            if let Some(position) = self.core.position(partition).ok().flatten().filter(|position| position > checked) {
                let skipped = std::mem::replace(checked, position)..position;
                judge(cx, partition, |ledger, is_compacted| isolation::check_skipped(ledger, is_compacted, skipped));
            }
        }
    }
}

/// Runs `check` on the ledger of `partition`, unless a replica was corrupted. No checksum covers
/// the base offset of a batch, so a corrupt replica can mislead consumers until the broker finds the corruption.
fn judge(cx: &mut Context<'_>, partition: &TopicPartition, check: impl FnOnce(&Ledger, bool) -> Result<(), String>) {
    let part = Part::new(&partition.topic, partition.partition);
    if !cx.history.parts.get(&part).is_some_and(Partition::has_corruption)
        && let Err(text) = check(cx.history.ledgers.entry(part.clone()).or_default(), part.topic == TABLE)
    {
        cx.history.violated("isolation", format!("{part}: {text}"));
    }
}

impl Client for Reader {
    fn wire(&mut self) -> &mut dyn Wire {
        &mut self.core
    }

    fn work(&mut self, cx: &mut Context<'_>) -> bool {
        while self.core.poll_event().is_some() {}
        if cx.calm {
            self.restart = Instant::NEVER;
        }
        let ledger =
            |partition: &TopicPartition| cx.history.ledgers.get(&Part::new(&partition.topic, partition.partition));
        let losses: u64 = self.checked.keys().filter_map(ledger).map(|ledger| ledger.losses).sum();
        if std::mem::replace(&mut self.losses, losses) < losses || self.restart <= cx.now.instant {
            self.restart = cx.now.instant.after(Duration::from_millis(self.rng.between(500, 5_000)));
            self.checked.retain(|partition, _| self.core.seek_to(partition, OffsetSpec::Earliest).is_ok());
            self.checked.values_mut().for_each(|checked| *checked = 0);
            return true;
        }
        self.core.poll_begun(cx.now);
        match self.core.poll(100) {
            Ok(Polled::Records(records)) => {
                records.into_iter().for_each(|record| self.read(cx, record));
                return true;
            }
            Ok(_) => self.check_positions(cx),
            Err(error) => {
                failed(cx, &mut self.core, &mut BTreeMap::new(), &error);
                self.last_error = Some(error);
            }
        }
        // A poll without records may have used up markers and aborted batches, so that the next fetch is due.
        Machine::advance(&mut self.core, cx.now);
        false
    }

    fn wake(&self) -> Instant {
        self.restart
    }

    fn missing(&mut self, ends: &BTreeMap<Part, Offset>) -> Option<String> {
        self.checked.keys().find_map(|partition| {
            let end = ends.get(&Part::new(&partition.topic, partition.partition))?;
            let position = self.core.position(partition).ok().flatten();
            (position != Some(*end))
                .then(|| format!("reader of {partition}: {position:?} of {end}, {:?}", self.last_error))
        })
    }
}
