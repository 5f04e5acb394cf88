//! The parts of a run that only a share group needs: its clients, its own faults, and the input of its checker.

use std::collections::BTreeMap;

use bytes::{Buf, Bytes};
use kafka_protocol::messages::ApiKey;
use millrace_metadata::{CONSUMER_OFFSETS, Image};
use millrace_types::{Offset, TopicPartition};

use super::{Phase, World};
use crate::broker::Happening;
use crate::invariant::FinalLog;
use crate::ledger::{self, Record, ShareChange};
use crate::observed::Part;
use crate::options::{ShareOptions, WORKERS};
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
            let dice = self.dice.split();
            self.seat_made(Worker::new(self.now, &self.options, own, dice));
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
        if !is_of_session || !self.fault_dice.chance(own.disturb_percent) {
            return;
        }
        if self.fault_dice.chance(50) {
            return self.reset(link);
        }
        let moment = self.fault_dice.below(self.options.delay.1 + 4 * self.options.flush_delay.1);
        let at = usize::try_from(self.fault_dice.below(self.brokers.len() as u64)).unwrap_or(0);
        self.after(moment, Happening::Unseat(at));
    }

    /// Passes the records of `__consumer_offsets` to the checker as soon as a high watermark has passed them.
    pub(super) fn watch_deliveries(&mut self, at: usize, partition: TopicPartition) {
        let (Some(own), Some(process)) = (self.options.share, self.brokers[at].process.as_deref()) else { return };
        let is_of_groups = process.image().topic(CONSUMER_OFFSETS).is_some_and(|topic| topic.id == partition.topic);
        let Some(view) = process.view(partition).filter(|_| is_of_groups) else { return };
        let read_to = self.history.deliveries.read_to.entry(partition.partition).or_default();
        // If this replica's disk has failed, the checker gets the records from another one, or after a restart.
        let batches = ledger::read(&view.log, *read_to..view.log.high_watermark()).unwrap_or_default();
        *read_to = batches.last().map_or(*read_to, |batch| batch.offsets.end);
        batches.iter().flat_map(|batch| &batch.records).for_each(|record| self.enter_share_record(record, &own));
    }

    fn enter_share_record(&mut self, record: &Record, own: &ShareOptions) {
        let now = self.micros();
        let (partition, state) = match ShareChange::decode(record) {
            None => return self.history.violated("stored", format!("a group's record is malformed: {record:?}")),
            Some(ShareChange::Other) => return,
            Some(ShareChange::Removed(member)) => {
                self.trace.line(now, format_args!("share member {member} is removed"));
                self.history.deliveries.removed.insert(member, now);
                return;
            }
            Some(ShareChange::Delivery(partition, state)) => (partition, state),
        };
        let topic = self.newest.as_deref().and_then(|image| image.topic_by_id(partition.topic));
        let (Some(topic), Some(state)) = (topic, state) else {
            return self.history.violated("finished", format!("the share group has forgotten {partition}"));
        };
        let part = Part::new(&topic.name, partition.partition);
        self.trace.line(now, format_args!("share {part} {state}"));
        let log = self.history.parts.entry(part.clone()).or_default();
        let result = self.history.deliveries.commit((&part, &*log), state, own, now);
        self.history.check(result);
    }

    /// Checks that the share group has skipped no record of the final logs.
    pub(super) fn check_deliveries(&mut self, logs: &BTreeMap<Part, FinalLog>) {
        for (part, log) in logs.iter().filter(|_| self.options.share.is_some()) {
            self.history.check(self.history.deliveries.check_final(part, log));
        }
    }

    /// Describes a partition in which the share group has not finished all records below the high watermark.
    pub(super) fn unfinished_deliveries(&self, ends: &BTreeMap<Part, Offset>) -> Option<String> {
        ends.iter().filter(|_| self.options.share.is_some()).find_map(|(part, end)| {
            match self.history.deliveries.states.get(part) {
                Some(state) if state.next == *end && state.in_flight.is_empty() => None,
                Some(state) => Some(format!("{part} ends at {end}, and the share group has {state}")),
                None => Some(format!("the share group has not begun {part}")),
            }
        })
    }
}
