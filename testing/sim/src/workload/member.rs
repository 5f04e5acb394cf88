//! A consumer group member that commits its offsets.

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_client::core::consumer::{ConsumerCore, ConsumerEvent, Polled, Rebalance};
use millrace_client::core::{Machine, Random};
use millrace_client::{ClientError, ConsumerConfig, GroupProtocol, OffsetAndMetadata};
use millrace_support::SeededRng;
use millrace_types::{Instant, Now, Offset};

use super::consumer::{consumer_config, failed, read};
use super::{Client, Context, Wire};
use crate::invariant::degraded::Work;
use crate::invariant::reads::Position;
use crate::observed::Part;
use crate::options::{Options, TopicOptions};

/// The beginning of the names of the topics that the administrator creates and deletes.
const TEMPORARY: &str = "churn-";

/// A member of a group.
#[derive(Debug)]
pub struct Member {
    core: ConsumerCore,
    group: String,
    /// Whether the member subscribes to a pattern, which also matches all temporary topics.
    has_pattern: bool,
    /// A temporary topic whose creation or deletion the group's assignment has not followed yet.
    unfollowed: Option<String>,
    positions: BTreeMap<Part, Position>,
    /// The offset commit in progress: its partitions, each with the number that `History::committing` returned.
    committing: Option<Vec<(Part, usize)>>,
    /// The time at which that commit began.
    asked: Instant,
    /// The offsets of the latest commit, kept to avoid committing them again.
    committed: BTreeMap<Part, Offset>,
    next: Instant,
    every: u64,
    /// Whether a commit was acknowledged after the faults ended.
    settled: bool,
    remade: bool,
    last_error: Option<ClientError>,
    rng: SeededRng,
}

impl Member {
    /// A member of `group` that reads `topic`.
    ///
    /// # Errors
    /// The randomly drawn client configuration is invalid.
    pub fn new(
        now: Now,
        group: &str,
        topic: &TopicOptions,
        options: &Options,
        mut rng: SeededRng,
    ) -> Result<Self, ClientError> {
        let mut config = consumer_config(group, options, &mut rng);
        config.group_id = Some(group.to_owned());
        config.session_timeout = Duration::from_secs(6);
        config.heartbeat_interval = Duration::from_millis(rng.pick(&[100, 1_000]));
        let pattern = format!("{}|{TEMPORARY}.*", topic.name);
        let (core, has_pattern) = group_consumer(now, config, topic.name, &pattern, options, &mut rng)?;
        Ok(Self {
            core,
            group: group.to_owned(),
            has_pattern,
            unfollowed: None,
            positions: BTreeMap::new(),
            committing: None,
            asked: Instant::ZERO,
            committed: BTreeMap::new(),
            next: Instant::ZERO,
            every: options.interval(rng.between(10, 500), 600),
            settled: false,
            remade: false,
            last_error: None,
            rng,
        })
    }

    fn take(&mut self, cx: &mut Context<'_>, event: ConsumerEvent) {
        let ConsumerEvent::Committed(_, result) = event else { return };
        let Some(commit) = self.committing.take() else { return };
        match result {
            Ok(()) => {
                self.settled |= cx.calm;
                let epoch = cx.epoch_by_now();
                for (part, number) in commit {
                    cx.history.service.served(Work::Commit, &part, self.asked.as_micros(), cx.now);
                    cx.history.committed(&self.group, &part, number, epoch);
                }
            }
            Err(error) => {
                self.committed.clear();
                self.last_error = Some(error);
            }
        }
    }

    /// Compares the member's assignment with the temporary topics that exist (groups A8).
    fn follow_topics(&mut self, cx: &mut Context<'_>) {
        let assignment = self.core.assignment();
        self.unfollowed = None;
        for (name, topic) in cx.history.churned.iter_mut().filter(|(name, _)| name.starts_with(TEMPORARY)) {
            let is_mine = assignment.iter().any(|partition| *partition.topic == **name);
            topic.assigned |= is_mine;
            if (topic.created && !topic.assigned) || (topic.deleted && is_mine) {
                self.unfollowed = Some(format!("{name}: {topic:?}"));
            }
        }
    }

    fn commit(&mut self, cx: &mut Context<'_>) -> bool {
        if self.committing.is_some() || self.next > cx.now.instant {
            return false;
        }
        self.next = cx.now.instant.after(Duration::from_millis(1 + self.rng.below(self.every)));
        let offsets: BTreeMap<_, OffsetAndMetadata> = self.core.positions();
        let moved = offsets.iter().any(|(partition, at)| self.committed.get(&part(partition)) != Some(&at.offset));
        if offsets.is_empty() || !(moved || cx.calm && !self.settled) {
            return false;
        }
        if let Err(error) = self.core.commit(cx.now, &offsets) {
            self.last_error = Some(error);
            return false;
        }
        let begin = |(partition, at): (&millrace_client::TopicPartition, &OffsetAndMetadata)| {
            let part = part(partition);
            self.committed.insert(part.clone(), at.offset);
            let number = cx.history.committing(&self.group, &part, at.offset);
            (part, number)
        };
        self.committing = Some(offsets.iter().map(begin).collect());
        self.asked = cx.now.instant;
        true
    }
}

impl Client for Member {
    fn wire(&mut self) -> &mut dyn Wire {
        &mut self.core
    }

    fn work(&mut self, cx: &mut Context<'_>) -> bool {
        let mut busy = false;
        while let Some(event) = self.core.poll_event() {
            self.take(cx, event);
            busy = true;
        }
        self.core.poll_begun(cx.now);
        loop {
            match self.core.poll(100) {
                Ok(Polled::Records(records)) => {
                    busy = true;
                    read(cx, &mut self.positions, &records);
                }
                Ok(Polled::Rebalance(rebalance)) => {
                    busy = true;
                    if let Rebalance::Assigned(partitions) = &rebalance {
                        for partition in partitions {
                            let part = Part::new(&partition.topic, partition.partition);
                            let losses = cx.history.parts.get(&part).map_or(0, |part| part.losses);
                            self.positions.insert(part, Position { next: None, losses, anywhere: true, trimmed: 0 });
                        }
                    }
                    self.core.rebalanced(cx.now, &rebalance);
                }
                Ok(Polled::Nothing) => break,
                Err(error) => {
                    failed(cx, &mut self.core, &mut self.positions, &error);
                    self.last_error = Some(error);
                    break;
                }
            }
        }
        if self.has_pattern {
            self.follow_topics(cx);
        }
        self.commit(cx) || busy
    }

    fn wake(&self) -> Instant {
        self.next
    }

    fn missing(&mut self, ends: &BTreeMap<Part, Offset>) -> Option<String> {
        if let Some(topic) = &self.unfollowed {
            return Some(format!("the pattern of {} has not followed the topic {topic}", self.group));
        }
        // A member need not commit if all its assigned partitions are corrupt, or if it has none. If the end of a log
        // is corrupt, the broker does not report its end offset. The member may then have no position to commit.
        let is_intact = |partition: &millrace_client::TopicPartition| ends.contains_key(&part(partition));
        let idle = !self.core.assignment().iter().any(is_intact);
        let done = self.committing.is_none() && (self.settled || idle);
        (!done).then(|| {
            format!("member of {}: committing {:?}, last error {:?}", self.group, self.committing, self.last_error)
        })
    }

    fn take_remade(&mut self) -> bool {
        std::mem::take(&mut self.remade)
    }
}

/// Creates the consumer of a group member, and subscribes it to `topic` or to `pattern`. Returns the consumer, and
/// whether it uses the pattern. In runs with KIP-848 groups, the protocol and the kind of subscription are drawn.
pub(super) fn group_consumer(
    now: Now,
    config: ConsumerConfig,
    topic: &str,
    pattern: &str,
    options: &Options,
    rng: &mut SeededRng,
) -> Result<(ConsumerCore, bool), ClientError> {
    let random = Random::new(rng.number());
    let (mut core, has_pattern) = match options.exactly_once.as_ref().filter(|own| !rng.chance(own.classic_percent)) {
        Some(own) => {
            (ConsumerCore::with_protocol(config, GroupProtocol::consumer(), random)?, rng.chance(own.pattern_percent))
        }
        None => (ConsumerCore::new(config, random)?, false),
    };
    if has_pattern {
        core.subscribe_pattern(now, pattern)?;
    } else {
        core.subscribe(now, &[topic])?;
    }
    Ok((core, has_pattern))
}

fn part(partition: &millrace_client::TopicPartition) -> Part {
    Part::new(&partition.topic, partition.partition)
}
