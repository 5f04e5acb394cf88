//! The records of a deleted topic never appear in a later topic with the same name.
//!
//! Clients address topics by name, and names are reused. So the checker records the committed log of each topic id and
//! compares the clients' results with these logs. Record values are unique in a run, so the checker can look up which
//! logs contain a record.

use std::collections::BTreeMap;

use millrace_types::{Offset, TopicPartition};

use super::{FinalLog, acked, idempotent, order, reads, violation};
use crate::observed::{Ack, Outcome, Part, Partition, Sent, Tick, Value, Violation};

const NAME: &str = "recreated";

/// The committed records of the topics that the run deletes and creates again, including those that still exist. Each
/// topic id and partition has one log.
#[derive(Debug, Default)]
pub struct Recreated {
    logs: BTreeMap<TopicPartition, FinalLog>,
    /// The partitions, in the order in which they were first seen.
    order: Vec<TopicPartition>,
    /// The log and offset of each value. A value can be in several logs if its producer retried a write with an unknown
    /// outcome.
    places: BTreeMap<Value, Vec<(TopicPartition, Offset)>>,
    sent: BTreeMap<Value, Sent>,
    /// The log and offset of each acknowledged value.
    acked: BTreeMap<Value, (TopicPartition, Offset, Ack)>,
    /// For each log end offset that a replica has reached, the time at which the first one did.
    appended: BTreeMap<TopicPartition, BTreeMap<Offset, Tick>>,
    /// The number of deleted logs that had records.
    pub deleted: u64,
}

/// The offset that one consumer expects next in each log. A recreated topic keeps its name but gets a new topic id, so
/// the consumer can meet several logs.
///
/// The checker cannot always tell which of these logs the consumer reads: a value can be in several logs, and a broker
/// with stale metadata can briefly serve a deleted topic.
pub type Reading = BTreeMap<TopicPartition, Offset>;

impl Recreated {
    /// Returns the offset up to which `partition` is known to be committed. Registers the partition if it is new.
    pub fn end(&mut self, partition: TopicPartition) -> Offset {
        let log = self.logs.entry(partition).or_insert_with(|| {
            self.order.push(partition);
            FinalLog::default()
        });
        log.end
    }

    /// Records that a replica of `partition` has the log end offset `end`.
    pub fn appended(&mut self, partition: TopicPartition, end: Offset, now: Tick) {
        let ends = self.appended.entry(partition).or_default();
        if ends.last_key_value().is_none_or(|(known, _)| *known < end) {
            ends.insert(end, now);
        }
    }

    /// Adds the newly committed records in `log`, which starts at the offset that [`Self::end`] returned.
    ///
    /// # Errors
    /// A value in `log` was appended after an earlier topic of the same name had acknowledged it.
    ///
    /// A producer that gets no response may send its retry to the other topic, in either direction: a broker with stale
    /// metadata still serves the deleted one. The first attempt can commit after the retry was acknowledged.
    pub fn committed(&mut self, partition: TopicPartition, log: FinalLog) -> Result<(), Violation> {
        let known = self.logs.entry(partition).or_default();
        known.end = log.end;
        for (offset, value) in log.records {
            known.records.insert(offset, value);
            self.places.entry(value).or_default().push((partition, offset));
            let place = |log: TopicPartition| self.order.iter().position(|seen| *seen == log);
            let appended = self.appended.get(&partition).and_then(|ends| ends.range(offset + 1..).next());
            let is_later = |ack: &Ack| appended.is_none_or(|(_, at)| *at > ack.acked);
            let acked =
                self.acked.get(&value).filter(|(other, _, ack)| place(*other) < place(partition) && is_later(ack));
            if let Some((other, ..)) = acked {
                let text =
                    format!("{value} is committed in {partition} at {offset}, but was acknowledged in {other} before");
                return violation(NAME, text);
            }
        }
        Ok(())
    }

    /// Records that a producer has sent `value`.
    pub fn sent(&mut self, value: Value, invoked: Tick) {
        self.sent.insert(value, Sent { invoked, idempotent: true, outcome: Outcome::Unknown });
    }

    /// Records that `value` was refused, so it must not be in any log.
    pub fn refused(&mut self, value: Value) {
        if let Some(sent) = self.sent.get_mut(&value) {
            sent.outcome = Outcome::Refused;
        }
    }

    /// Records that `value` was acknowledged with `offset`, at the time `acked`.
    ///
    /// # Errors
    /// No log has the value at this offset.
    pub fn acked(&mut self, value: Value, offset: Offset, acked: Tick) -> Result<(), Violation> {
        let places = self.places.get(&value).into_iter().flatten();
        let Some((partition, _)) = places.rev().find(|(_, at)| *at == offset) else {
            let text = format!("{value} was acknowledged at {offset}, but is at {:?}", self.places.get(&value));
            return violation(NAME, text);
        };
        if let Some(sent) = self.sent.get_mut(&value) {
            sent.outcome = Outcome::Acked(offset);
            self.acked.insert(value, (*partition, offset, Ack { value, invoked: sent.invoked, acked }));
        }
        Ok(())
    }

    /// Records that a consumer has received `value` at `offset`.
    ///
    /// # Errors
    /// No log has the value at this offset, or the offset is not the consumer's next one in that log.
    pub fn read(&self, reading: &mut Reading, offset: Offset, value: Value) -> Result<(), Violation> {
        let places = self.places.get(&value).into_iter().flatten();
        let follows = |log: &TopicPartition| reading.get(log).copied().unwrap_or(0) == offset;
        let logs = places.filter(|(log, at)| *at == offset && follows(log)).map(|(log, _)| (*log, offset + 1));
        let logs: Reading = logs.collect();
        if logs.is_empty() {
            let places = self.places.get(&value);
            let text = format!("a consumer at {reading:?} received {value} at {offset}, which is at {places:?}");
            return violation(NAME, text);
        }
        reading.extend(logs);
        Ok(())
    }

    /// Checks every log. For partitions that still exist, `existing` has the leader's final log.
    ///
    /// # Errors
    /// The first violation.
    pub fn check_final(&mut self, existing: &BTreeMap<TopicPartition, FinalLog>) -> Result<(), Violation> {
        for (partition, known) in &self.logs {
            let log = existing.get(partition).unwrap_or(known);
            let acked = self.acked.values().filter(|(log, ..)| log == partition);
            let sent = known.records.values().filter_map(|value| Some((*value, *self.sent.get(value)?)));
            let history = Partition {
                durable: true,
                sent: sent.collect(),
                acked: acked.map(|(_, offset, ack)| (*offset, *ack)).collect(),
                seen: known.records.clone(),
                ..Partition::default()
            };
            let part = Part::new(&partition.topic.to_string(), partition.partition);
            acked::check(&history, &part, log)?;
            idempotent::check(&history, &part, log)?;
            order::check(&history, &part)?;
            reads::check_final(&history, &part, log)?;
            self.deleted += u64::from(!existing.contains_key(partition) && !known.records.is_empty());
        }
        Ok(())
    }
}
