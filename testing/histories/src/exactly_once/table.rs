//! The compacted topic of `exactly-once --table`, and the check of its contents.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Buf;
use millrace_client::{ConsumerConfig, Isolation, OffsetReset, OffsetSpec, TopicPartition};
use millrace_driver::clock::{now_ns, since};
use millrace_driver::error::BenchError;
use millrace_driver::security::secure;
use millrace_driver::stage::Stage;
use millrace_driver::tally::Outcome;
use millrace_driver::topic::TopicOptions;

use super::ledger::{DOOMED, KEYS};
use super::progress::TIMEOUT;

/// Settings under which a short run has many passes of compaction, and these remove transaction markers too.
const SETTINGS: [(&str, &str); 4] = [
    ("cleanup.policy", "compact"),
    ("segment.bytes", "65536"),
    ("min.cleanable.dirty.ratio", "0.01"),
    ("delete.retention.ms", "5000"),
];

/// Returns the options of the compacted topic, given those of the other topics.
pub(super) fn topic(others: &TopicOptions) -> TopicOptions {
    let mut options = others.clone();
    options.topic_config.extend(SETTINGS.map(|(key, value)| (key.to_owned(), value.to_owned())));
    options
}

/// The committed records of the compacted topic.
#[derive(Debug, Default)]
struct Table {
    /// For each key, the number of its last record so far.
    last: BTreeMap<u64, u64>,
    records: u64,
}

impl Table {
    /// Enters a record, or returns the name of a fault.
    fn enter(&mut self, mut value: &[u8]) -> Result<(), &'static str> {
        if value == DOOMED {
            return Err("aborted records in the table");
        }
        let number = value.try_get_u64().map_err(|_| "records in the table that were never written")?;
        self.records += 1;
        match self.last.insert(number % KEYS, number) {
            Some(previous) if previous >= number => Err("records in the table that repeat or go back"),
            _ => Ok(()),
        }
    }

    /// The number of keys that lack their last value, given that `sent` input records exist.
    fn outdated(&self, sent: u64) -> u64 {
        let last_of_each_key = sent.saturating_sub(KEYS)..sent;
        last_of_each_key.filter(|number| self.last.get(&(number % KEYS)) != Some(number)).count() as u64
    }
}

/// Reads `topic` from its beginning, after all `sent` input records have been copied.
pub(super) async fn verify(stage: &Stage, topic: &str, sent: u64) -> Result<Outcome, BenchError> {
    let mut config = ConsumerConfig::new(&stage.bootstrap);
    let partitions: Vec<_> = (0..stage.partitions).map(|at| TopicPartition::new(topic, at)).collect();
    let latest = partitions.iter().map(|partition| (partition.clone(), OffsetSpec::Latest)).collect();
    // These are the high watermarks, so a transaction that never ends leaves its partition unread.
    let ends = secure(config.clone()).connect_lazy()?.offsets(&latest).await?;
    config.offset_reset = OffsetReset::Earliest;
    config.isolation = Isolation::ReadCommitted;
    let consumer = secure(config).connect_lazy()?;
    consumer.assign(&partitions)?;
    let mut table = Table::default();
    let mut outcome = Outcome::default();
    let begun = now_ns();
    loop {
        for record in consumer.poll(Duration::from_millis(200)).await? {
            if let Err(fault) = table.enter(record.value.as_deref().unwrap_or_default()) {
                outcome.fault(fault, 1);
            }
        }
        let positions = consumer.positions();
        let unread = ends.iter().filter(|(partition, end)| positions.get(partition) < Some(&end.offset)).count();
        if unread == 0 || since(begun) > TIMEOUT {
            outcome.fault("partitions of the table that could not be read to their end", unread as u64);
            outcome.fault("keys of the table without their last value", table.outdated(sent));
            outcome.fault("tables that were not compacted", u64::from(table.records >= sent));
            outcome.lower_is_better("records left in the table", table.records as f64);
            return Ok(outcome);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::ledger::input;
    use super::*;

    #[test]
    fn only_overwritten_records_may_be_missing() {
        let mut table = Table::default();
        (3..KEYS + 3).for_each(|number| table.enter(&input(number, 0).1).unwrap());
        assert_eq!((table.outdated(KEYS + 3), table.outdated(KEYS + 5)), (0, 2));
        assert!(table.enter(&input(7, 0).1).is_err() && table.enter(&input(1, 0).1).is_err());
        assert!(table.enter(DOOMED).is_err());
    }
}
