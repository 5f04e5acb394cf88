//! Keeps the set of partitions that can send for each broker, and the times at which partitions need attention.
//!
//! Mutable access to a queue marks it as dirty, and only dirty queues are filed anew. So the cost of a batch does not
//! depend on the number of partitions.

use std::collections::{BTreeMap, BTreeSet};

use millrace_types::Instant;

use super::ProducerCore;
use super::accumulator::Place;
use super::queue::PartitionQueue;
use crate::error::ClientError;

/// The place of a queue in the schedule.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct Filed {
    pub(super) is_dirty: bool,
    timer: Option<Instant>,
    /// The leader, if a batch can be sent to it, and whether that batch is due.
    ready: Option<(i32, bool)>,
}

/// The partitions of one leader whose first batch can be sent.
#[derive(Debug, Default)]
pub(super) struct Ready {
    pub(super) due: BTreeSet<Place>,
    /// Those that would rather wait for more records.
    pub(super) lingering: BTreeSet<Place>,
}

#[derive(Debug, Default)]
pub(super) struct Schedule {
    pub(super) brokers: BTreeMap<i32, Ready>,
    timers: BTreeSet<(Instant, Place)>,
    /// The partitions with records that are not in the transaction yet.
    pub(super) unadded: BTreeSet<Place>,
}

impl Schedule {
    /// The time at which the next batch becomes due, can be sent again or expires.
    pub(super) fn deadline(&self) -> Instant {
        self.timers.first().map_or(Instant::NEVER, |(at, _)| *at)
    }

    fn set_of(&mut self, key: (i32, bool)) -> &mut BTreeSet<Place> {
        let (broker, is_due) = key;
        let ready = self.brokers.entry(broker).or_default();
        if is_due { &mut ready.due } else { &mut ready.lingering }
    }

    fn file(&mut self, place: Place, old: Filed, new: Filed) {
        if old.timer != new.timer {
            old.timer.map(|at| self.timers.remove(&(at, place)));
            self.timers.extend(new.timer.map(|at| (at, place)));
        }
        if old.ready != new.ready {
            old.ready.map(|set| self.set_of(set).remove(&place));
            new.ready.map(|set| self.set_of(set).insert(place));
        }
    }
}

impl ProducerCore {
    /// Files the queues that have changed, or whose time has come.
    pub(super) fn review(&mut self, now: Instant) {
        for (_, place) in self.schedule.timers.iter().take_while(|(at, _)| *at <= now) {
            self.accumulator.queue(*place);
        }
        while let Some(place) = self.accumulator.dirty.pop_front() {
            self.expire(now, place);
            let new = self.filed(now, place).unwrap_or_default();
            let old = self.accumulator.refile(place, new);
            self.schedule.file(place, old, new);
        }
    }

    fn filed(&mut self, now: Instant, place: Place) -> Option<Filed> {
        let may_write = self.transactions.as_ref().is_none_or(|transactions| transactions.may_write(place));
        if may_write && self.identities.stamp().is_some() {
            let spent = self.accumulator.queue(place)?.reset();
            self.identities.raise(spent);
        }
        let queue = self.accumulator.peek(place)?;
        if may_write || queue.is_idle() {
            self.schedule.unadded.remove(&place);
        } else {
            self.schedule.unadded.insert(place);
        }
        if queue.is_idle() {
            self.accumulator.active.remove(&place);
            return None;
        }
        let is_due = self.is_due(now, queue);
        let expiry = queue.oldest().map(|oldest| oldest.after(self.config.delivery_timeout));
        let linger = queue.waiting.front().filter(|_| !is_due).map(|head| head.created.after(self.config.linger));
        // A batch whose time has passed waits for a connection, a response or metadata.
        let timer = [expiry, linger, Some(queue.retry_at)].into_iter().flatten().filter(|at| *at > now).min();
        let mut ready = None;
        if may_write && queue.may_send(now, self.identities.enabled()) {
            let (topic, metadata) = (self.accumulator.name(place)?, &mut self.cluster.metadata);
            ready = metadata.leader(topic, place.1).map(|(leader, _)| (leader, is_due));
            if ready.is_none() {
                metadata.want(now, topic);
                metadata.look_again();
            }
        }
        Some(Filed { is_dirty: false, timer, ready })
    }

    /// Gives up the records of a partition whose delivery timeout has passed.
    fn expire(&mut self, now: Instant, place: Place) {
        let timeout = self.config.delivery_timeout;
        let is_late = |queue: &&mut PartitionQueue| queue.oldest().is_some_and(|oldest| oldest.after(timeout) <= now);
        let Some(queue) = self.accumulator.queue(place).filter(is_late) else { return };
        // The subtraction cannot underflow, because the oldest batch is at least `timeout` old.
        let late = queue.expire(Instant::from_micros(now.as_micros().saturating_sub(timeout.as_micros() as u64)));
        let leader_error = self.cluster.leader_error(&self.accumulator.topic(place), place.1);
        for mut batch in late {
            let cause = self.cluster.trouble().or_else(|| leader_error.clone());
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
