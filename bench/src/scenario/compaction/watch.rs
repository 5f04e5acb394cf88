//! Follows a compaction by the size of its topic.

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_driver::clock::{now_ns, since, unix_ms};
use millrace_driver::error::BenchError;
use millrace_driver::process::{BrokerUse, Meter};
use millrace_driver::stage::{Killable, Stage};
use millrace_types::Random;

use super::contents::Contents;
use crate::raw::log_dirs::partition_sizes;
use crate::scenario::Compaction;

/// Time between two looks at the size of the topic.
const POLL: Duration = Duration::from_millis(250);

/// Time without a change of the topic's size after which a small enough topic counts as compacted.
const QUIET: Duration = Duration::from_secs(5);

/// The course of a compaction up to the last change of the topic's size.
#[derive(Default)]
pub(super) struct Course {
    /// The time of the last change.
    pub(super) ended: u64,
    /// The size of the topic in bytes, by the largest replica of each partition.
    pub(super) size: u64,
    /// Resource usage of the brokers up to the last change.
    pub(super) broker: Option<BrokerUse>,
    /// The highest memory of the brokers without mapped files, in MiB.
    pub(super) peak_mib: f64,
    /// The number of brokers that were killed.
    pub(super) kills: u32,
}

/// Waits until all replicas are compacted, and kills brokers meanwhile if it may.
pub(super) fn watch(
    options: &Compaction,
    stage: &Stage,
    addresses: &[String],
    meter: &Meter,
    mut brokers: Option<&mut dyn Killable>,
) -> Result<Course, BenchError> {
    let begun = now_ns();
    let mut random = Random::new(unix_ms().unsigned_abs());
    let mut course = Course { ended: begun, size: u64::MAX, ..Course::default() };
    let mut next_kill = random.delay_below(2 * options.kill_every);
    let mut total = 0;
    loop {
        let used = meter.read();
        course.peak_mib = course.peak_mib.max(used.as_ref().map_or(0.0, |used| used.anonymous_mib));
        if let Some((largest, sum)) = sizes(stage, addresses).filter(|(_, sum)| *sum != total) {
            course.ended = now_ns();
            course.size = largest;
            course.broker = used;
            total = sum;
        }
        if course.size <= Contents::compacted_size_max(options) && since(course.ended) >= QUIET {
            return Ok(course);
        }
        if since(begun) > options.limit {
            let what = format!("the topic still has {} bytes", course.size);
            return Err(BenchError::Timeout { what, seconds: options.limit.as_secs() });
        }
        match brokers.as_deref_mut().filter(|_| course.kills < options.kills && since(begun) >= next_kill) {
            Some(brokers) => {
                let ids = brokers.ids();
                brokers.crash(ids.get(random.below(ids.len())).copied().unwrap_or(1), Duration::ZERO)?;
                course.kills += 1;
                course.ended = now_ns();
                next_kill = since(begun) + random.delay_below(2 * options.kill_every);
            }
            None => std::thread::sleep(POLL),
        }
    }
}

/// Returns the size of the topic in bytes: by the largest replica of each partition, and of all replicas. Returns `None`
/// if a broker does not answer or a partition is missing.
fn sizes(stage: &Stage, addresses: &[String]) -> Option<(u64, u64)> {
    let mut largest = BTreeMap::new();
    let mut sum = 0;
    for address in addresses {
        for (partition, size) in partition_sizes(address, &stage.topic, stage.partitions).ok()? {
            largest.entry(partition).and_modify(|known: &mut u64| *known = size.max(*known)).or_insert(size);
            sum += size;
        }
    }
    (largest.len() == stage.partitions.unsigned_abs() as usize).then(|| (largest.values().sum(), sum))
}
