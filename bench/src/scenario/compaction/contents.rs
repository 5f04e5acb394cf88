//! Writes the records that are to be compacted, and checks which of them are left.

use std::time::Duration;

use bytes::{Buf, BufMut, BytesMut};
use millrace_client::TopicPartition;
use millrace_client::{ConsumerConfig, Delivery, OffsetReset, ProducerConfig, ProducerRecord};
use millrace_driver::error::BenchError;
use millrace_driver::security::secure;
use millrace_driver::stage::Stage;
use millrace_driver::tally::Outcome;
use millrace_types::Random;

use crate::raw::payload::Values;
use crate::scenario::Compaction;

/// The key of the last record of each partition. All other keys have eight bytes.
const END: &[u8] = b"end";

/// The most bytes that a surviving record needs besides its value: its key and lengths, a batch header of its own, and
/// a batch without records for the gap before it.
const OVERHEAD_MAX: u64 = 24 + 2 * 61;

/// The most records that wait for their acknowledgement.
const DELIVERIES_MAX: usize = 50_000;

/// Time without a record after which the check gives up.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The expected contents of the compacted topic.
pub(super) struct Contents {
    /// For each key, the number of its last record. A value begins with its number.
    last: Vec<u64>,
    /// The size of a value after its number, which is the seed of these bytes.
    filler: usize,
}

impl Contents {
    /// Writes one record for each key, and then records with random keys.
    pub(super) async fn fill(options: &Compaction, stage: &Stage) -> Result<Self, BenchError> {
        let filler = options.record_size as usize - 8;
        let mut contents = Self { last: vec![0; options.keys as usize], filler };
        let mut config = ProducerConfig::new(&stage.bootstrap);
        config.batch_size = 64 << 10;
        let producer = secure(config).connect().await?;
        let mut random = Random::new(1);
        let empty = ProducerRecord::to(stage.topic.as_str());
        let mut deliveries = std::collections::VecDeque::<Delivery>::new();
        for number in 0..options.records() {
            let key = if number < options.keys { number as usize } else { random.below(contents.last.len()) };
            contents.last[key] = number;
            let mut value = BytesMut::with_capacity(options.record_size as usize);
            value.put_u64(number);
            value.put_slice(&Values::new(number).value(filler));
            let record = empty.clone().key((key as u64).to_be_bytes().to_vec()).value(value);
            deliveries.push_back(producer.send(record).await?);
            if deliveries.len() > DELIVERIES_MAX
                && let Some(oldest) = deliveries.pop_front()
            {
                oldest.await?;
            }
        }
        for delivery in deliveries {
            delivery.await?;
        }
        Ok(contents)
    }

    /// Appends a last record to each partition.
    pub(super) async fn append_end_records(stage: &Stage) -> Result<(), BenchError> {
        let producer = secure(ProducerConfig::new(&stage.bootstrap)).connect().await?;
        for partition in 0..stage.partitions {
            let record = ProducerRecord::to(stage.topic.as_str()).partition(partition).key(END).value(END);
            producer.send(record).await?.await?;
        }
        Ok(())
    }

    /// An upper bound for the size of the topic after a complete compaction.
    pub(super) fn compacted_size_max(options: &Compaction) -> u64 {
        (options.keys + u64::from(options.topic.partitions.unsigned_abs()))
            * (u64::from(options.record_size) + OVERHEAD_MAX)
    }

    /// Reads the topic, and counts everything as a fault that is not the last value of a key.
    pub(super) async fn check(self, stage: &Stage, outcome: &mut Outcome) -> Result<(), BenchError> {
        let mut config = ConsumerConfig::new(&stage.bootstrap);
        config.offset_reset = OffsetReset::Earliest;
        let consumer = secure(config).connect().await?;
        consumer.assign(&(0..stage.partitions).map(|at| TopicPartition::new(&*stage.topic, at)).collect::<Vec<_>>())?;
        let mut seen = vec![false; self.last.len()];
        let mut ends = 0;
        while ends < stage.partitions {
            let records = consumer.poll(TIMEOUT).await?;
            if records.is_empty() {
                outcome.fault(
                    "partitions that could not be read to their end",
                    (stage.partitions - ends).unsigned_abs().into(),
                );
                break;
            }
            for record in records {
                match (record.key.as_deref().unwrap_or_default(), record.value.as_deref().unwrap_or_default()) {
                    (END, _) => ends += 1,
                    (key, value) => {
                        self.judge(key, value, &mut seen).into_iter().for_each(|fault| outcome.fault(fault, 1))
                    }
                }
            }
        }
        outcome.fault("keys without their last value", seen.iter().filter(|seen| !**seen).count() as u64);
        Ok(())
    }

    /// Marks the record's key as `seen` if it has its last value. Otherwise returns the name of the fault.
    fn judge(&self, mut key: &[u8], mut value: &[u8], seen: &mut [bool]) -> Option<&'static str> {
        let key = key.try_get_u64().ok().and_then(|key| usize::try_from(key).ok()).unwrap_or(usize::MAX);
        let number = value.try_get_u64().ok().filter(|number| value == Values::new(*number).value(self.filler));
        match (self.last.get(key).zip(seen.get_mut(key)), number) {
            (Some((last, _)), Some(number)) if number < *last => Some("overwritten values left"),
            (Some((last, seen)), Some(number)) if number == *last => {
                std::mem::replace(seen, true).then_some("values that are there twice")
            }
            _ => Some("records that were never written"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_copy_of_the_last_value_is_no_fault() {
        let contents = Contents { last: vec![7], filler: 8 };
        let mut seen = [false];
        let mut judge = |key: u64, number: u64, seed: u64| {
            contents.judge(
                &key.to_be_bytes(),
                &[number.to_be_bytes().to_vec(), Values::new(seed).value(8)].concat(),
                &mut seen,
            )
        };
        assert_eq!(judge(0, 6, 6), Some("overwritten values left"));
        assert_eq!(judge(0, 7, 6), Some("records that were never written"));
        assert_eq!(judge(1, 7, 7), Some("records that were never written"));
        assert_eq!(judge(0, 7, 7), None);
        assert_eq!(judge(0, 7, 7), Some("values that are there twice"));
    }
}
