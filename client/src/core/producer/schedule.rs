//! Keeps the set of partitions that can send for each broker, and the times at which partitions need attention.
//!
//! Mutable access to a queue marks it as dirty, and only dirty queues are filed anew. So the cost of a batch does not
//! depend on the number of partitions.

use std::collections::{BTreeMap, BTreeSet};

use millrace_types::Instant;

use super::ProducerCore;
use super::accumulator::QueueIndex;
use super::queue::PartitionQueue;
use crate::error::ClientError;

/// The place of a queue in the schedule.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct ScheduleEntry {
    pub(super) is_dirty: bool,
    timer: Option<Instant>,
    /// The leader, if a batch can be sent to it, and whether that batch is due.
    ready: Option<(i32, bool)>,
}

/// The partitions of one leader whose first batch can be sent.
#[derive(Debug, Default)]
pub(super) struct Ready {
    pub(super) due: BTreeSet<QueueIndex>,
    /// Those that would rather wait for more records.
    pub(super) lingering: BTreeSet<QueueIndex>,
}

#[derive(Debug, Default)]
pub(super) struct Schedule {
    pub(super) brokers: BTreeMap<i32, Ready>,
    timers: BTreeSet<(Instant, QueueIndex)>,
    /// The partitions with records that are not in the transaction yet.
    pub(super) unadded: BTreeSet<QueueIndex>,
}

impl Schedule {
    /// The time at which the next batch becomes due, can be sent again or expires.
    pub(super) fn deadline(&self) -> Instant {
        self.timers.first().map_or(Instant::NEVER, |(at, _)| *at)
    }

    fn set_of(&mut self, key: (i32, bool)) -> &mut BTreeSet<QueueIndex> {
        let (broker, is_due) = key;
        let ready = self.brokers.entry(broker).or_default();
        if is_due { &mut ready.due } else { &mut ready.lingering }
    }

    fn file(&mut self, queue_index: QueueIndex, old: ScheduleEntry, new: ScheduleEntry) {
        if old.timer != new.timer {
            old.timer.map(|at| self.timers.remove(&(at, queue_index)));
            self.timers.extend(new.timer.map(|at| (at, queue_index)));
        }
        if old.ready != new.ready {
            old.ready.map(|set| self.set_of(set).remove(&queue_index));
            new.ready.map(|set| self.set_of(set).insert(queue_index));
        }
    }
}

impl ProducerCore {
    /// Files the queues that have changed, or whose time has come.
    pub(super) fn review(&mut self, now: Instant) {
        for (_, queue_index) in self.schedule.timers.iter().take_while(|(at, _)| *at <= now) {
            self.accumulator.queue(*queue_index);
        }
        while let Some(queue_index) = self.accumulator.dirty.pop_front() {
            self.expire(now, queue_index);
            let new = self.filed(now, queue_index).unwrap_or_default();
            let old = self.accumulator.refile(queue_index, new);
            self.schedule.file(queue_index, old, new);
        }
    }

    fn filed(&mut self, now: Instant, queue_index: QueueIndex) -> Option<ScheduleEntry> {
        let may_write = self.transactions.as_ref().is_none_or(|transactions| transactions.may_write(queue_index));
        if may_write && self.identities.stamp().is_some() {
            let spent = self.accumulator.queue(queue_index)?.reset();
            self.identities.raise(spent);
        }
        let queue = self.accumulator.peek(queue_index)?;
        if may_write || queue.is_idle() {
            self.schedule.unadded.remove(&queue_index);
        } else {
            self.schedule.unadded.insert(queue_index);
        }
        if queue.is_idle() {
            self.accumulator.active.remove(&queue_index);
            return None;
        }
        let is_due = self.is_due(now, queue);
        let expiry = queue.oldest().map(|oldest| oldest.after(self.config.delivery_timeout));
        let linger =
            if is_due { None } else { queue.waiting.front().map(|head| head.created.after(self.config.linger)) };
        // A batch whose time has passed waits for a connection, a response or metadata.
        let timer = [expiry, linger, Some(queue.retry_at)].into_iter().flatten().filter(|at| *at > now).min();
        let mut ready = None;
        if may_write && queue.may_send(now, self.identities.enabled()) {
            let topic = self.accumulator.name(queue_index)?;
            let metadata = &mut self.cluster.metadata;
            ready = metadata.leader(topic, queue_index.1).map(|(leader, _)| (leader, is_due));
            if ready.is_none() {
                metadata.want(now, topic);
                metadata.allow_creation(topic);
                metadata.look_again();
            }
        }
        Some(ScheduleEntry { is_dirty: false, timer, ready })
    }

    /// Gives up the records of a partition whose delivery timeout has passed.
    fn expire(&mut self, now: Instant, queue_index: QueueIndex) {
        let timeout = self.config.delivery_timeout;
        let is_late = |queue: &&mut PartitionQueue| queue.oldest().is_some_and(|oldest| oldest.after(timeout) <= now);
        let Some(queue) = self.accumulator.queue(queue_index).filter(is_late) else { return };
        // The subtraction cannot underflow, because the oldest batch is at least `timeout` old.
        let late = queue.expire(Instant::from_micros(now.as_micros().saturating_sub(timeout.as_micros() as u64)));
        let leader_error = self.cluster.leader_error(&self.accumulator.topic(queue_index), queue_index.1);
        for mut batch in late {
            let cause = self.cluster.problem().or_else(|| leader_error.clone());
            let cause = cause.or_else(|| batch.last_error.take()).or_else(|| self.cluster_error());
            self.give_up(batch, ClientError::timeout("delivery", cause));
        }
    }

    /// Whether the first batch of a queue should be sent without waiting for more records.
    fn is_due(&self, now: Instant, queue: &PartitionQueue) -> bool {
        let Some(head) = queue.waiting.front() else { return false };
        head.attempts > 0
            || queue.waiting.len() > 1
            || !head.is_open()
            || head.bytes() >= self.config.batch_size.min(self.config.max_request_size - 512)
            || head.created.after(self.config.linger) <= now
            || head.id < self.flush_below
    }

    /// Whether the buffer is more than half full. No batch lingers then, so that memory is freed sooner.
    pub(super) const fn is_short_of_memory(&self) -> bool {
        self.accumulator.used.saturating_mul(2) > self.config.buffer_memory
    }
}
