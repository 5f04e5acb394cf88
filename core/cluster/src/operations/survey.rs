//! Collects the sizes and write rates of partitions for plans, and the bytes that moves have copied (membership P7,
//! P9).
//!
//! Brokers keep no statistics for this. The executor asks them for the sizes and offsets of their logs, one *page* of
//! partitions at a time. It derives the write rates by asking twice. A partition without an answer counts as empty:
//! that makes a plan less even, but not wrong.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use millrace_metadata::moves::{Load, PlannedMove, Space};
use millrace_metadata::{Assignment, Topic};
use millrace_types::{BrokerId, Instant, TopicPartition};

use super::codec::{MAX_ENTRIES, Message, Size};
use super::context::OperationContext;
use super::event::OperationsEffect;
use crate::directory::Directory;

/// How long the collected sizes and rates are reused for new plans.
const CACHE_TTL: Duration = Duration::from_secs(60);

/// How long to wait for the answers about one page of partitions before asking about the next page.
const PAGE_TIMEOUT: Duration = Duration::from_secs(2);

/// How long after its proposal a move is subtracted from the room that its receiver reports. By then the receiver has
/// begun the copy, and has subtracted it itself.
const RESERVATION_TTL: Duration = Duration::from_secs(2);

/// The token of the `Ask` messages about moving partitions. The `Ask` messages that page through all partitions use
/// higher tokens.
const MOVING_TOKEN: u64 = 0;

/// The last answer about a partition.
#[derive(Debug, Clone, Copy)]
struct Sample {
    at: Instant,
    end: u64,
    load: Load,
    /// The bytes that a new replica copies.
    tail: u64,
}

/// The position in a pass over all partitions. A survey makes two passes, to measure the write rates.
#[derive(Debug)]
struct Walk {
    topics: Vec<Arc<Topic>>,
    /// The index in `topics` of the next topic, and the number of its next partition.
    next: (usize, i32),
    /// When the second pass may begin; `None` during the second pass.
    repeat_at: Option<Instant>,
    /// The brokers that have not answered the last page.
    awaited: BTreeSet<BrokerId>,
    /// When to ask about the next page. Set to the current time once all brokers have answered the previous page.
    until: Instant,
}

/// The sizes and write rates of partitions, shared by all operations that this broker executes.
#[derive(Debug, Default)]
pub(super) struct Survey {
    samples: BTreeMap<TopicPartition, Sample>,
    walk: Option<Walk>,
    token: u64,
    fresh_until: Instant,
    /// The size of each replica of the moving partitions.
    replicas: BTreeMap<(TopicPartition, BrokerId), u64>,
    next_question: Instant,
    /// The recently proposed copies: when the receiver's reports will include each, the receiver, and the bytes.
    promised: Vec<(Instant, BrokerId, u64)>,
}

/// The sizes and offset ranges of this broker's replicas of `partitions`.
pub(super) fn measure(directory: &Directory, partitions: &[TopicPartition]) -> Vec<Size> {
    let image = directory.image();
    let offset = |offset: i64| u64::try_from(offset).unwrap_or(0);
    let size = |partition: &TopicPartition| {
        let log = &directory.partition(partition)?.log;
        let tier = image.topic_by_id(partition.topic).and_then(|topic| topic.settings.tier.as_ref());
        let skips = tier.is_some_and(|tier| !tier.keeps_all_local && log.tiered().offset_in(tier.folder) > 0);
        Some(Size {
            partition: *partition,
            bytes: log.size_bytes(),
            skipped: if skips { log.uploaded_bytes() } else { 0 },
            start: offset(log.local_start()),
            end: offset(log.log_end()),
        })
    };
    partitions.iter().filter_map(size).collect()
}

impl Survey {
    pub(super) fn load(&self, partition: TopicPartition) -> Load {
        self.samples.get(&partition).map_or_else(Load::default, |sample| sample.load)
    }

    fn tail(&self, partition: TopicPartition) -> u64 {
        self.samples.get(&partition).map_or(0, |sample| sample.tail)
    }

    /// Reduces the bytes of a move to those that it copies. A plan counts whole logs, to whose size new replicas grow.
    pub(super) fn count_only_tails(&self, planned: &mut PlannedMove) {
        let partition = TopicPartition::new(planned.step.topic, planned.step.partition);
        let whole = self.load(partition).bytes;
        let tail = self.tail(partition);
        if tail < whole {
            planned.bytes = planned.bytes.div_ceil(whole).saturating_mul(tail);
        }
    }

    /// The bytes that the new replicas of a moving partition still lack.
    pub(super) fn lacking(&self, partition: TopicPartition, known: &Assignment) -> u64 {
        let size = |broker: &BrokerId| self.replicas.get(&(partition, *broker)).copied();
        let whole = known.replicas.iter().filter_map(size).max().unwrap_or_else(|| self.tail(partition));
        known.adding().iter().map(|id| whole.saturating_sub(size(id).unwrap_or(0))).fold(0, u64::saturating_add)
    }

    /// The disk space of the brokers, less the copies that were just proposed.
    pub(super) fn space(&self, context: OperationContext<'_>) -> Space {
        let mut space = Space::default();
        for (id, report) in context.reachable().filter_map(|id| Some((id, context.directory.space_of(id)?))) {
            space.rooms.insert(id, report.room);
            space.capacities.extend((report.capacity > 0).then_some((id, report.capacity)));
            space.waiting.extend(report.named.into_iter().map(|(partition, bytes)| ((partition, id), bytes)));
        }
        for (_, id, bytes) in &self.promised {
            space.rooms.entry(*id).and_modify(|room| *room = room.saturating_sub(*bytes));
        }
        space
    }

    /// Notes that a copy of `bytes` to the broker `to` was proposed.
    pub(super) fn promise(&mut self, now: Instant, to: BrokerId, bytes: u64) {
        self.promised.push((now.after(RESERVATION_TTL), to, bytes));
    }

    /// Whether the partitions' sizes and write rates are recent enough for a plan. If not, starts to collect them.
    pub(super) fn prepare(&mut self, context: OperationContext<'_>) -> bool {
        if self.walk.is_none() && self.fresh_until <= context.now {
            self.samples.clear();
            self.walk = Some(Walk {
                topics: context.image.unsorted_topics().cloned().collect(),
                next: (0, 0),
                repeat_at: Some(context.now.after(context.settings.rate_window)),
                awaited: BTreeSet::new(),
                until: context.now,
            });
        }
        self.walk.is_none()
    }

    /// When [`Survey::advance`] has work.
    pub(super) fn deadline(&self) -> Instant {
        self.walk.as_ref().map_or(Instant::NEVER, |walk| walk.until)
    }

    /// Asks about the next page of partitions, and about the moving ones, if that is due.
    pub(super) fn advance(&mut self, context: OperationContext<'_>, out: &mut Vec<OperationsEffect>) {
        if self.next_question <= context.now {
            self.next_question = context.now.after(context.settings.interval);
            let moving = || context.moving().take(MAX_ENTRIES);
            let hosts: BTreeSet<_> =
                moving().flat_map(|(partition, _, known)| known.involved().map(move |id| (partition, id))).collect();
            self.replicas.retain(|replica, _| hosts.contains(replica));
            self.promised.retain(|(until, ..)| *until > context.now);
            // Each answer has the disk space of its broker, so also ask the brokers without a moving partition.
            let busy: BTreeSet<BrokerId> = hosts.iter().map(|(_, id)| *id).chain([context.me]).collect();
            let message = Message::Ask { token: MOVING_TOKEN, partitions: Vec::new() }.encode();
            let idle = context.reachable().filter(|id| !busy.contains(id));
            out.extend(idle.map(|to| OperationsEffect::Send { to, message: message.clone() }));
            self.ask(context, MOVING_TOKEN, hosts, out);
        }
        let Some(walk) = self.walk.as_mut().filter(|walk| walk.until <= context.now) else { return };
        let page = walk.page(context);
        if page.is_empty() {
            // The pass is complete. Skip the second pass if all logs are empty, since there is no write rate to
            // measure.
            let has_bytes = self.samples.values().any(|sample| sample.load.bytes > 0);
            match walk.repeat_at.take() {
                Some(at) if has_bytes => {
                    walk.next = (0, 0);
                    walk.until = at;
                }
                Some(_) | None => {
                    self.walk = None;
                    self.fresh_until = context.now.after(CACHE_TTL);
                }
            }
            return;
        }
        walk.awaited = page.iter().map(|(_, id)| *id).collect();
        walk.until = context.now.after(PAGE_TIMEOUT);
        self.token += 1;
        // A plan needs the size of each disk, also from a broker that leads nothing.
        for to in context.reachable().filter(|id| *id != context.me && context.directory.space_of(*id).is_none()) {
            if walk.awaited.insert(to) {
                let message = Message::Ask { token: self.token, partitions: Vec::new() }.encode();
                out.push(OperationsEffect::Send { to, message });
            }
        }
        self.ask(context, self.token, page, out);
    }

    fn ask(
        &mut self,
        context: OperationContext<'_>,
        token: u64,
        replicas: impl IntoIterator<Item = (TopicPartition, BrokerId)>,
        out: &mut Vec<OperationsEffect>,
    ) {
        let mut by_broker: BTreeMap<BrokerId, Vec<TopicPartition>> = BTreeMap::new();
        replicas.into_iter().for_each(|(partition, broker)| by_broker.entry(broker).or_default().push(partition));
        for (to, partitions) in by_broker {
            if to == context.me {
                self.note_sizes(context, to, token, &measure(context.directory, &partitions));
            } else {
                out.push(OperationsEffect::Send { to, message: Message::Ask { token, partitions }.encode() });
            }
        }
    }

    /// Stores the answer of broker `from`.
    pub(super) fn note_sizes(&mut self, context: OperationContext<'_>, from: BrokerId, token: u64, sizes: &[Size]) {
        let sizes = sizes.iter().filter(|size| context.find(size.partition).is_some());
        if token == MOVING_TOKEN {
            return self.replicas.extend(sizes.map(|size| ((size.partition, from), size.tail())));
        }
        if token != self.token {
            return;
        }
        let Some(walk) = &mut self.walk else { return };
        if walk.awaited.remove(&from) && walk.awaited.is_empty() {
            walk.until = context.now;
        }
        for size in sizes {
            let rate = self.samples.get(&size.partition).map_or(0, |before| rate(before, size, context.now));
            self.samples.insert(
                size.partition,
                Sample { at: context.now, end: size.end, load: Load { bytes: size.bytes, rate }, tail: size.tail() },
            );
        }
    }
}

impl Walk {
    /// The next partitions, each with the broker to ask: its leader, or else any reachable replica.
    fn page(&mut self, context: OperationContext<'_>) -> Vec<(TopicPartition, BrokerId)> {
        let mut page = Vec::new();
        while page.len() < MAX_ENTRIES
            && let Some(topic) = self.topics.get(self.next.0)
        {
            let Some(known) = topic.assignment(self.next.1) else {
                self.next = (self.next.0 + 1, 0);
                continue;
            };
            let partition = TopicPartition::new(topic.id, self.next.1);
            let leader = context.directory.leader(&partition).map(|leader| leader.broker);
            let asked = leader.or_else(|| known.replicas.iter().copied().find(|id| context.is_reachable(*id)));
            page.extend(asked.map(|broker| (partition, broker)));
            self.next.1 += 1;
        }
        page
    }
}

/// The bytes per second written since the sample `before`: the new records times the average record size. The
/// difference in log size would be wrong, since retention may have shrunk the log meanwhile.
fn rate(before: &Sample, size: &Size, now: Instant) -> u64 {
    let record_bytes = size.bytes as f64 / size.end.saturating_sub(size.start).max(1) as f64;
    let seconds = now.since(before.at).as_secs_f64().max(0.1);
    (size.end.saturating_sub(before.end) as f64 * record_bytes / seconds) as u64
}
