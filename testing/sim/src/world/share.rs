//! The parts of a run that only a share group needs: its clients, its own faults, and the input of its checker.

use std::collections::BTreeMap;

use bytes::{Buf, Bytes};
use kafka_protocol::messages::{ApiKey, RequestHeader};
use kafka_protocol::protocol::Decodable;
use millrace_metadata::{CONSUMER_OFFSETS, Image};
use millrace_replica::PartitionView;
use millrace_types::{Offset, Timestamp, TopicPartition};

use super::{Phase, World};
use crate::broker::Happening;
use crate::history::History;
use crate::invariant::FinalLog;
use crate::invariant::queued::{DeadLetters, Facts};
use crate::ledger::{self, Batch, DeliveryState, Ledger, ShareChange};
use crate::observed::Part;
use crate::options::{DEAD_LETTERS, JOBS, Options, ShareOptions, WORKERS};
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
            && (self.options.slow_jobs().is_none() || image.topic(JOBS).is_some())
    }

    /// Tells the checker of a member that asks to close its share session.
    pub(super) fn watch_share_request(&mut self, frame: &Bytes) {
        if self.options.share.is_some() && is_of_share_session(frame) {
            self.history.deliveries.closers.extend(closing_member(frame.clone()));
        }
    }

    /// In some cases, resets the connection of a share session's request, or moves the coordinator meanwhile.
    pub(super) fn disturb_share_request(&mut self, link: u64, frame: &Bytes) {
        let Some(own) = self.options.share else { return };
        if !is_of_share_session(frame) || self.phase != Phase::Safety || !self.fault_rng.chance(own.disturb_percent) {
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
        let view = process.view(partition).filter(|_| is_of_dead_letters || is_of(CONSUMER_OFFSETS));
        let Some(view) = view.cloned() else { return };
        let batches = self.newly_committed(&view);
        self.read_wall_clocks();
        for batch in &batches {
            if is_of_dead_letters { self.enter_dead_letters(batch) } else { self.enter_share_batch(batch, &own) }
        }
    }

    /// Returns the batches that no replica's high watermark has passed before.
    pub(super) fn newly_committed(&mut self, view: &PartitionView) -> Vec<Batch> {
        let read_to = self.history.deliveries.read_to.entry(view.partition).or_default();
        // If this replica's disk has failed, the checker gets the records from another one, or after a restart.
        let batches = ledger::read(&view.log, *read_to..view.log.high_watermark()).unwrap_or_default();
        *read_to = batches.last().map_or(*read_to, |batch| batch.offsets.end);
        batches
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

    pub(super) fn share_changes(&mut self, batch: &Batch) -> Vec<ShareChange> {
        let changes = self.history.deliveries.log.read(&batch.records);
        if changes.is_none() {
            self.history.violated("stored", format!("a group's record is malformed: {:?}", batch.records));
        }
        changes.unwrap_or_default()
    }

    fn enter_share_batch(&mut self, batch: &Batch, own: &ShareOptions) {
        let now = self.micros();
        for change in self.share_changes(batch) {
            match change {
                ShareChange::Removed(member) => {
                    self.trace.line(now, format_args!("share member {member} is removed"));
                    self.history.deliveries.removed.insert(member, now);
                }
                ShareChange::Delivery(partition, state) => self.enter_state(partition, state, own),
            }
        }
    }

    fn enter_state(&mut self, partition: TopicPartition, state: Option<DeliveryState>, own: &ShareOptions) {
        let now = self.micros();
        let topic = self.newest.as_deref().and_then(|image| image.topic_by_id(partition.topic));
        if topic.is_some_and(|topic| *topic.name == *JOBS) {
            let result = self.history.jobs.commit(partition, state.as_ref(), self.now);
            return self.history.check(result);
        }
        let (Some(topic), Some(state)) = (topic, state) else {
            return self.history.violated("finished", format!("the share group has forgotten {partition}"));
        };
        let part = Part::new(&topic.name, partition.partition);
        // Under faults, a state can be committed long after its coordinator has decided it.
        self.history.deliveries.is_upgrading = self.was_upgrading(self.now.wall - 5_000);
        let History { deliveries, ledgers, parts, .. } = &mut self.history;
        self.trace.line(now, format_args!("share {part} {state}"));
        let log = parts.entry(part.clone()).or_default();
        let facts = facts(&self.options, &part, ledgers, deliveries.wall);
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

fn is_of_share_session(frame: &Bytes) -> bool {
    let key = frame.clone().try_get_i16().ok().and_then(|key| ApiKey::try_from(key).ok());
    matches!(key, Some(ApiKey::ShareFetch | ApiKey::ShareAcknowledge))
}

/// Returns the member id of a request that closes its share session. All versions begin with the same three fields.
fn closing_member(mut frame: Bytes) -> Option<String> {
    RequestHeader::decode(&mut frame, 2).ok()?;
    let mut text = || {
        let length = usize::from(frame.try_get_u8().ok()?).checked_sub(1)?;
        (length <= frame.len()).then(|| frame.split_to(length))
    };
    let _group = text()?;
    let member = text()?;
    frame.try_get_i32().ok().filter(|epoch| *epoch == -1)?;
    String::from_utf8(member.to_vec()).ok()
}

/// Returns `None` unless the run has a queue.
fn facts<'a>(
    options: &Options,
    part: &'a Part,
    ledgers: &'a BTreeMap<Part, Ledger>,
    wall: Timestamp,
) -> Option<Facts<'a>> {
    let is_scheduled = options.delay_ms(&part.topic).is_some();
    let has_jumps = options.faults.clock_ms > 0;
    Some(Facts { part, ledger: ledgers.get(part)?, own: options.queue()?, is_scheduled, wall, has_jumps })
}
