//! The figures of `/metrics` whose cost grows with the topics, the partitions and the groups.

use std::cmp::Reverse;
use std::fmt::{Display, Write};
use std::sync::Arc;

use millrace_types::TopicPartition;
use millrace_types::acl::ResourceType;

use super::state::History;
use super::table::keep_in_turns;
use crate::caller::Caller;
use crate::lag::sample::QueueSample;

/// The most topics, groups and queues that have series. It bounds the size of a scrape.
const MAX_SERIES: usize = 1_000;

/// The figures of one broker. Traffic is given as bytes in, records in, bytes out and records out.
#[derive(Debug, Default)]
pub struct Scrape {
    /// The bytes of the first topics.
    pub sizes: Vec<(Arc<str>, u64)>,
    /// The traffic of the busiest topics.
    pub busiest: Vec<(Arc<str>, [u64; 4])>,
    /// The traffic of all topics that are not internal.
    pub total: [u64; 4],
    /// The lag of the groups that are furthest behind, in records and in seconds.
    pub lags: Vec<(String, Option<i64>, Option<f64>)>,
    /// The queues whose jobs have waited longest.
    pub queues: Vec<QueueSample>,
    /// The age of the oldest incomplete transaction.
    pub oldest_transaction_seconds: Option<f64>,
    /// The ranges of corrupt records that await repair.
    pub corrupt_ranges: usize,
}

impl Scrape {
    /// Reads the figures. No ACL filters them.
    pub fn of(broker: &Caller) -> Self {
        let directory = &broker.node.directory;
        let history = broker.state::<History>();
        let image = directory.image();
        let counted = history.traffic(directory);
        let mut all = Self { total: counted.total, ..Self::default() };
        for topic in image.topics() {
            let mut bytes = 0;
            for view in
                (0..topic.partition_count()).filter_map(|at| directory.partition(&TopicPartition::new(topic.id, at)))
            {
                bytes += view.log.size_bytes();
                all.corrupt_ranges += view.log.quarantined().len() + usize::from(view.log.has_corrupt_range());
            }
            all.sizes.push((Arc::clone(&topic.name), bytes));
            all.busiest.extend(counted.topics.get(&topic.id).map(|counts| (Arc::clone(&topic.name), *counts)));
        }
        // The sort is stable, so equal topics stay in the order of their names.
        all.busiest.sort_by_key(|(_, [bytes_in, _, bytes_out, _])| Reverse(bytes_in + bytes_out));
        keep_in_turns(&mut all.busiest, MAX_SERIES, |(name, _)| image.name_owner(ResourceType::Topic, name));
        keep_in_turns(&mut all.sizes, MAX_SERIES, |(name, _)| image.name_owner(ResourceType::Topic, name));
        let Some(sample) = history.sample(broker.host.instant()) else { return all };
        // An id can have 32 kB, and clients choose it.
        let short = sample.groups.iter().filter(|(group, _)| u8::try_from(group.id.len()).is_ok());
        let mut lags: Vec<_> = short.map(|(group, _)| (group.id.as_str(), group.total())).collect();
        lags.sort_unstable_by_key(|(id, lag)| (Reverse((lag.seconds.map(|seconds| seconds as u64), lag.records)), *id));
        keep_in_turns(&mut lags, MAX_SERIES, |(id, _)| image.name_owner(ResourceType::Group, id));
        all.lags = lags.iter().map(|(id, lag)| ((*id).to_owned(), lag.records, lag.seconds)).collect();
        all.queues = sample.queues.iter().filter(|queue| u8::try_from(queue.id.len()).is_ok()).cloned().collect();
        all.queues.sort_by_key(|queue| Reverse((queue.oldest_due_seconds.map(|seconds| seconds as u64), queue.dead)));
        keep_in_turns(&mut all.queues, MAX_SERIES, |queue| image.name_owner(ResourceType::Group, &queue.id));
        Self { oldest_transaction_seconds: sample.oldest_transaction_seconds, ..all }
    }
}

/// Appends one line in Prometheus's format. With an empty `key` it has no label.
pub fn write_series(out: &mut String, name: &str, key: &str, label: &str, value: &dyn Display) {
    let _infallible = match key {
        "" => writeln!(out, "{name} {value}"),
        key => writeln!(out, "{name}{{{key}=\"{}\"}} {value}", escape(label)),
    };
}

/// A group id may have any character.
fn escape(label: &str) -> String {
    label.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}
