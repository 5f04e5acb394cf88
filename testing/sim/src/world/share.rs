//! The parts of a run that only a share group needs: its clients, its own faults, and the input of its checker.

use std::collections::BTreeMap;

use bytes::{Buf, Bytes};
use kafka_protocol::messages::ApiKey;
use millrace_metadata::{CONSUMER_OFFSETS, Image};
use millrace_types::{Offset, Timestamp, TopicPartition};

use super::{Phase, World};
use crate::broker::Happening;
use crate::history::History;
use crate::invariant::FinalLog;
use crate::invariant::queued::{DeadLetters, Facts};
use crate::ledger::{self, Batch, DeliveryState, Hold, InFlight, Ledger, ShareChange};
use crate::observed::Part;
use crate::options::{DEAD_LETTERS, Options, ShareOptions, WORKERS};
use crate::workload::{ShareAdmin, Worker};

impl World {
    pub(super) fn seat_share_admin(&mut self) {
        if let Some(own) = &self.options.share {
            self.seat(Box::new(ShareAdmin::new(&self.options, own)));
        }
    }

    pub(super) fn seat_share_workers(&mut self) {
        let Some(own) = self.options.share else { return };
        for _ in 0..own.workers {
            let rng = self.rng.split();
            self.seat_made(Worker::new(self.now, &self.options, own, rng));
        }
    }

    /// Whether a broker with `image` knows where the share group begins.
    pub(super) fn knows_share_group(&self, image: &Image) -> bool {
        self.options.share.is_none_or(|own| !own.from_earliest || image.group_configs().get(WORKERS).is_some())
    }

    /// In some cases, resets the connection of a share session's request, or moves the coordinator meanwhile.
    pub(super) fn disturb_share_request(&mut self, link: u64, frame: &Bytes) {
        let Some(own) = self.options.share.filter(|_| self.phase == Phase::Safety) else { return };
        let key = frame.clone().try_get_i16().ok().and_then(|key| ApiKey::try_from(key).ok());
        let is_of_session = matches!(key, Some(ApiKey::ShareFetch | ApiKey::ShareAcknowledge));
        if !is_of_session || !self.fault_rng.chance(own.disturb_percent) {
            return;
        }
        if self.fault_rng.chance(50) {
            return self.reset(link);
        }
        let moment = self.fault_rng.below(self.options.delay.1 + 4 * self.options.flush_delay.1);
        let at = usize::try_from(self.fault_rng.below(self.brokers.len() as u64)).unwrap_or(0);
        self.after(moment, Happening::Unseat(at));
    }

    /// Passes the records of `__consumer_offsets` and the dead letters to the checker as soon as a high watermark has
    /// passed them.
    pub(super) fn watch_deliveries(&mut self, at: usize, partition: TopicPartition) {
        let (Some(own), Some(process)) = (self.options.share, self.brokers[at].process.as_deref()) else { return };
        let is_of = |name| process.image().topic(name).is_some_and(|topic| topic.id == partition.topic);
        let is_of_dead_letters = is_of(DEAD_LETTERS);
        let Some(view) = process.view(partition).filter(|_| is_of_dead_letters || is_of(CONSUMER_OFFSETS)) else {
            return;
        };
        let read_to = self.history.deliveries.read_to.entry(partition).or_default();
        // If this replica's disk has failed, the checker gets the records from another one, or after a restart.
        let batches = ledger::read(&view.log, *read_to..view.log.high_watermark()).unwrap_or_default();
        *read_to = batches.last().map_or(*read_to, |batch| batch.offsets.end);
        self.read_wall_clocks();
        for batch in &batches {
            if is_of_dead_letters { self.enter_dead_letters(batch) } else { self.enter_share_batch(batch, &own) }
        }
    }

    pub(super) fn read_wall_clocks(&mut self) {
        if self.options.degraded.is_some() {
            // A wrong clock excuses nothing here, but brokers know the cluster's time only roughly (V9).
            self.history.deliveries.wall = self.now.wall + 100;
            return;
        }
        let walls = self.brokers.iter().map(|machine| machine.clock.now(self.micros()).wall);
        self.history.deliveries.wall = walls.fold(self.history.deliveries.wall, i64::max);
    }

    fn enter_dead_letters(&mut self, batch: &Batch) {
        for (dead_letter, headers) in batch.records.iter().zip(&batch.headers) {
            let Some((part, offset)) = DeadLetters::origin(headers) else {
                return self.history.violated("lettered", format!("a letter has the headers {headers:?}"));
            };
            self.trace.line(self.micros(), format_args!("letter of {part} {offset}"));
            let History { deliveries, ledgers, parts, .. } = &mut self.history;
            let facts = facts(&self.options, &part, ledgers, deliveries.wall);
            let facts = facts.filter(|_| parts.get(&part).is_some_and(|known| !known.may_have_lost));
            let result = deliveries.dead_letters.write(part.clone(), offset, dead_letter, headers, facts);
            self.history.check(result);
        }
    }

    /// Enters each state together with the pages of delayed jobs that follow it.
    fn enter_share_batch(&mut self, batch: &Batch, own: &ShareOptions) {
        let (now, mut pending) = (self.micros(), None);
        for record in &batch.records {
            match ShareChange::decode(record) {
                None => return self.history.violated("stored", format!("a group's record is malformed: {record:?}")),
                Some(ShareChange::Other) => {}
                Some(ShareChange::Removed(member)) => {
                    pending.take().into_iter().for_each(|(partition, state)| self.enter_state(partition, state, own));
                    self.trace.line(now, format_args!("share member {member} is removed"));
                    self.history.deliveries.removed.insert(member, now);
                }
                Some(ShareChange::Delivery(partition, state)) => {
                    if let Some((partition, state)) = pending.replace((partition, state)) {
                        self.enter_state(partition, state, own);
                    }
                }
                Some(ShareChange::Delayed(partition, page, offsets)) => {
                    let delayed = self.history.deliveries.delayed.entry(partition).or_default();
                    delayed.retain(|offset| !page.contains(offset));
                    delayed.extend(offsets);
                }
            }
        }
        pending.into_iter().for_each(|(partition, state)| self.enter_state(partition, state, own));
    }

    fn enter_state(&mut self, partition: TopicPartition, state: Option<DeliveryState>, own: &ShareOptions) {
        let now = self.micros();
        let topic = self.newest.as_deref().and_then(|image| image.topic_by_id(partition.topic));
        let (Some(topic), Some(mut state)) = (topic, state) else {
            return self.history.violated("finished", format!("the share group has forgotten {partition}"));
        };
        let part = Part::new(&topic.name, partition.partition);
        let History { deliveries, ledgers, parts, .. } = &mut self.history;
        let delayed = deliveries.delayed.get(&partition).into_iter().flatten();
        state
            .in_flight
            .extend(delayed.map(|offset| (*offset, InFlight { count: 0, holder: None, hold: Some(Hold::Delayed) })));
        self.trace.line(now, format_args!("share {part} {state}"));
        let (log, facts) =
            (parts.entry(part.clone()).or_default(), facts(&self.options, &part, ledgers, deliveries.wall));
        let result = deliveries.commit(&part, log, state, own, facts, now);
        self.history.check(result);
    }

    /// Checks that the share group has skipped no record of the final logs.
    pub(super) fn check_deliveries(&mut self, logs: &BTreeMap<Part, FinalLog>) {
        for (part, log) in logs.iter().filter(|(part, _)| self.options.shares(&part.topic)) {
            self.history.check(self.history.deliveries.check_final(part, log));
        }
    }

    /// Describes a partition in which the share group has not finished all records below the high watermark.
    pub(super) fn unfinished_deliveries(&self, ends: &BTreeMap<Part, Offset>) -> Option<String> {
        ends.iter().filter(|(part, _)| self.options.shares(&part.topic)).find_map(|(part, end)| {
            match self.history.deliveries.states.get(part) {
                Some(state) if state.next == *end && state.in_flight.is_empty() => None,
                Some(state) => Some(format!("{part} ends at {end}, and the share group has {state}")),
                None => Some(format!("the share group has not begun {part}")),
            }
        })
    }
}

/// Returns `None` unless the run has a queue.
fn facts<'a>(
    options: &Options,
    part: &'a Part,
    ledgers: &'a BTreeMap<Part, Ledger>,
    wall: Timestamp,
) -> Option<Facts<'a>> {
    let (is_scheduled, has_jumps) = (options.delay_ms(&part.topic).is_some(), options.faults.clock_ms > 0);
    Some(Facts { part, ledger: ledgers.get(part)?, own: options.queue()?, is_scheduled, wall, has_jumps })
}
