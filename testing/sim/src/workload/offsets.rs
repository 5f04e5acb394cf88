//! Fetches a group's committed offsets: repeatedly during the faults, and once at the end.

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_client::core::consumer::{ConsumerCore, ConsumerEvent};
use millrace_client::core::{Machine, Random};
use millrace_client::{ClientError, ConsumerConfig, TopicPartition};
use millrace_support::SeededRng;
use millrace_types::{Instant, Offset};

use super::{Client, Context, Wire, client_config};
use crate::invariant::commits;
use crate::observed::{Part, Tick};
use crate::options::{Options, TopicOptions};

/// A client that fetches and checks a group's committed offsets.
#[derive(Debug)]
pub struct CommittedOffsets {
    core: ConsumerCore,
    group: String,
    partitions: Vec<TopicPartition>,
    answered: bool,
    last_error: Option<ClientError>,
    asking: bool,
    /// When the request was sent. The response may or may not include commits acknowledged after that.
    asked: Tick,
    asked_at: Instant,
    /// The longest pause between requests, in milliseconds; `None` for a single request.
    pause: Option<u64>,
    next: Instant,
    rng: SeededRng,
}

impl CommittedOffsets {
    /// Creates a client that fetches the committed offsets of `group` for `topic` once.
    ///
    /// # Errors
    /// The randomly drawn client configuration is invalid.
    pub fn new(group: &str, topic: &TopicOptions, options: &Options, mut rng: SeededRng) -> Result<Self, ClientError> {
        let mut config = ConsumerConfig::new(super::BOOTSTRAP);
        config.client = client_config(&mut rng, "offsets", options);
        config.fetch_max_wait = Duration::from_millis(50);
        config.group_id = Some(group.to_owned());
        let core = ConsumerCore::new(config, Random::new(rng.number()))?;
        let partitions: Vec<_> =
            (0..topic.partitions).map(|partition| TopicPartition::new(topic.name, partition)).collect();
        let group = group.to_owned();
        Ok(Self {
            core,
            group,
            partitions,
            answered: false,
            last_error: None,
            asking: false,
            asked: 0,
            asked_at: Instant::ZERO,
            pause: None,
            next: Instant::ZERO,
            rng,
        })
    }

    /// Creates a client that fetches the committed offsets repeatedly. A single check at the end is not enough: if a
    /// commit is lost, the next commit hides the loss.
    ///
    /// # Errors
    /// Fails like [`Self::new`] if the client configuration is invalid.
    pub fn watching(
        group: &str,
        topic: &TopicOptions,
        options: &Options,
        mut rng: SeededRng,
    ) -> Result<Self, ClientError> {
        let pause = Some(options.interval(rng.pick(&[5, 50, 500]), 1_000));
        Ok(Self { pause, ..Self::new(group, topic, options, rng)? })
    }

    fn check(&mut self, cx: &mut Context<'_>, found: &BTreeMap<TopicPartition, millrace_client::OffsetAndMetadata>) {
        let epoch = cx.epoch_since(self.asked_at);
        for partition in &self.partitions {
            let part = Part::new(&partition.topic, partition.partition);
            let offset = found.get(partition).map_or(-1, |found| found.offset);
            let commits = cx.history.commits.get(&(self.group.clone(), part.clone())).cloned().unwrap_or_default();
            cx.history.check(commits::check(&self.group, &part, &commits, epoch, self.asked, offset));
        }
        self.answered = true;
    }
}

impl Client for CommittedOffsets {
    fn wire(&mut self) -> &mut dyn Wire {
        &mut self.core
    }

    fn work(&mut self, cx: &mut Context<'_>) -> bool {
        let mut busy = false;
        while let Some(event) = self.core.poll_event() {
            busy = true;
            match event {
                ConsumerEvent::Offsets(_, Ok(found)) => self.check(cx, &found),
                ConsumerEvent::Offsets(_, Err(error)) => {
                    self.last_error = Some(error);
                    self.asking = false;
                }
                _ => {}
            }
        }
        if let Some(pause) = self.pause.filter(|_| self.answered) {
            self.answered = false;
            self.asking = false;
            self.next = cx.now.instant.after(Duration::from_millis(1 + self.rng.below(pause)));
        }
        if !self.asking && !self.answered && self.next <= cx.now.instant {
            self.asked = cx.history.tick();
            self.asked_at = cx.now.instant;
            self.asking = self.core.committed(cx.now, &self.partitions).is_ok();
            busy |= self.asking;
        }
        busy
    }

    fn wake(&self) -> Instant {
        if self.pause.is_some() && !self.asking { self.next } else { Instant::NEVER }
    }

    fn missing(&mut self, _ends: &BTreeMap<Part, Offset>) -> Option<String> {
        (!self.answered && self.pause.is_none())
            .then(|| format!("committed offsets of {}: {:?}", self.group, self.last_error))
    }
}
