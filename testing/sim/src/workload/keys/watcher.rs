//! A consumer that watches the store, and begins again at earlier revisions.

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_client::core::consumer::{ConsumerCore, Polled};
use millrace_client::core::{Machine, Random};
use millrace_client::{ClientError, TopicPartition};
use millrace_support::SeededRng;
use millrace_types::{Instant, Now, Offset};

use crate::coverage::Case;
use crate::invariant::watched;
use crate::observed::Part;
use crate::options::{Options, STORE};
use crate::workload::consumer::{consumer_config, failed};
use crate::workload::{Client, Context, Wire};

/// A watch of all keys. The reads of the users stand for those by which a watch learns of removed tombstones.
#[derive(Debug)]
pub struct Watcher {
    core: ConsumerCore,
    partition: TopicPartition,
    /// The revision from which the next record is due.
    from: Offset,
    /// The leader under which the watch last fetched a gap again.
    source: Option<(Option<usize>, usize)>,
    restart: Instant,
    rng: SeededRng,
}

impl Watcher {
    /// Creates the client.
    ///
    /// # Errors
    /// The randomly drawn client configuration is invalid.
    pub fn new(now: Now, options: &Options, mut rng: SeededRng) -> Result<Self, ClientError> {
        let mut config = consumer_config("watcher", options, &mut rng);
        config.client.retry_backoff = super::BACKOFF;
        config.client.reconnect_backoff = super::BACKOFF;
        config.fetch_max_wait = Duration::from_millis(100);
        config.client_rack = None;
        // A fetch for each record would make up most of the events.
        config.fetch_min_bytes = 500;
        config.fetch_max_bytes = 2_000;
        config.max_partition_fetch_bytes = 2_000;
        let mut core = ConsumerCore::new(config, Random::new(rng.number()))?;
        let partition = TopicPartition::new(STORE, 0);
        core.assign(now, std::slice::from_ref(&partition))?;
        Ok(Self { core, partition, from: 0, source: None, restart: now.instant, rng })
    }
}

impl Client for Watcher {
    fn wire(&mut self) -> &mut dyn Wire {
        &mut self.core
    }

    fn work(&mut self, cx: &mut Context<'_>) -> bool {
        while self.core.poll_event().is_some() {}
        if self.restart <= cx.now.instant {
            let pause = Duration::from_millis(self.rng.between(100, 800));
            self.restart = if cx.calm { Instant::NEVER } else { cx.now.instant.after(pause) };
            self.from = self.rng.below(self.from.unsigned_abs()).cast_signed();
            return self.core.seek(&self.partition, self.from).is_ok();
        }
        self.core.poll_begun(cx.now);
        match self.core.poll(100) {
            Ok(Polled::Records(records)) => {
                for record in records {
                    let result = watched::check(&cx.history.keys.log, self.from, &record);
                    if let (Ok(Some(offset)), Some(_)) = (&result, cx.responder) {
                        // An earlier leader may have sent the gap as empty batches. The client's watch does the same.
                        let source = super::source(cx);
                        if self.source.replace(source) != Some(source) {
                            return self.core.seek(&self.partition, self.from).is_ok();
                        }
                        cx.history.keys.missed = Some(watched::Missed { offset: *offset, source });
                        cx.history.coverage.count(Case::Gone, true);
                    }
                    cx.history.check(result.map(drop));
                    self.from = record.offset + 1;
                    cx.history.reads += 1;
                }
                return true;
            }
            Ok(_) => {}
            Err(error) => failed(cx, &mut self.core, &mut BTreeMap::new(), &error),
        }
        // A poll without records may have used up empty batches, so that the next fetch is due.
        Machine::advance(&mut self.core, cx.now);
        false
    }

    fn wake(&self) -> Instant {
        self.restart
    }

    fn missing(&mut self, ends: &BTreeMap<Part, Offset>) -> Option<String> {
        let end = ends.get(&Part::new(STORE, 0))?;
        (self.from != *end).then(|| format!("the watch is at {} of {end}", self.from))
    }
}
