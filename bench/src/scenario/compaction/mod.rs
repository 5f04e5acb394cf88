//! Measures the cost of compaction, and checks its result.
//!
//! The topic is filled while it is not compacted, and then switched to `cleanup.policy=compact`. So the measurement
//! contains only the compaction, and a light load on a second topic. The same load runs before the switch, as a baseline.

mod contents;
mod probe;

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_client::admin::{ConfigChange, Resource};
use millrace_types::Random;
use tokio::runtime::Runtime;

use self::contents::Contents;
use self::probe::Probe;
use super::{Compaction, Killable, Measured, Stage, admin, since, tally_of};
use crate::clock::{now_ns, unix_ms};
use crate::error::BenchError;
use crate::process::{BrokerUse, Meter};
use crate::raw::log_dirs::partition_sizes;
use crate::tally::Outcome;

/// Time between two looks at the size of the topic.
const POLL: Duration = Duration::from_millis(250);

/// Time without a change of the topic's size after which a small enough topic counts as compacted.
const QUIET: Duration = Duration::from_secs(5);

/// The course of a compaction up to the last change of the topic's size.
#[derive(Default)]
struct Course {
    ended: u64,
    size: u64,
    broker: Option<BrokerUse>,
    /// The highest memory of the brokers without mapped files, in MiB.
    peak_mib: f64,
    kills: u32,
}

pub(super) fn run(
    options: &Compaction,
    stage: &Stage,
    probe_topic: &str,
    runtime: &Runtime,
    brokers: Option<&mut dyn Killable>,
) -> Result<Measured, BenchError> {
    let mut outcome = Outcome::default();
    let (contents, addresses) = runtime.block_on(prepare(options, stage))?;
    let probe = runtime.block_on(Probe::start(&stage.bootstrap, probe_topic))?;
    let (meter, idle_from) = (Meter::start(&stage.pids), now_ns());
    std::thread::sleep(options.idle);
    let (idle, meter, from) = (meter.stop(), Meter::start(&stage.pids), now_ns());
    runtime.block_on(configure(stage, &[("cleanup.policy", "compact")]))?;
    let course = watch(options, stage, &addresses, &meter, brokers)?;
    let spans = [("produce before", idle_from..from), ("produce during compaction", from..course.ended)];
    runtime.block_on(probe.finish(&spans, &mut outcome))?;
    runtime.block_on(contents.check(stage, &mut outcome))?;
    let (records, seconds) = (options.records(), (course.ended - from) as f64 / 1e9);
    let bytes = records * u64::from(options.record_size);
    outcome.lower_is_better("time until compacted, s", seconds);
    outcome.lower_is_better("size after compaction, MB", course.size as f64 / 1e6);
    // A restarted broker is another process, so the measured processes would miss a part of the work.
    let broker = course.broker.filter(|_| course.kills == 0);
    if let (Some(idle), Some(used)) = (idle, &broker) {
        let baseline = idle.cpu_s * seconds / ((from - idle_from) as f64 / 1e9);
        outcome.lower_is_better(
            "compaction CPU beyond the baseline, s/GB",
            (used.cpu_s - baseline) / (bytes as f64 / 1e9),
        );
        outcome.lower_is_better("memory beyond the baseline, MiB", course.peak_mib - idle.anonymous_mib);
    }
    if course.kills > 0 {
        outcome.higher_is_better("brokers killed", f64::from(course.kills));
    }
    Ok(Measured { tally: tally_of(from, course.ended, records, bytes), outcome, broker })
}

/// Fills the topic, and closes its segments so that all records can be compacted. Also returns the brokers' addresses.
async fn prepare(options: &Compaction, stage: &Stage) -> Result<(Contents, Vec<String>), BenchError> {
    let segment_bytes = options.segment_bytes.to_string();
    let settings =
        [("cleanup.policy", "delete"), ("segment.bytes", &segment_bytes), ("min.cleanable.dirty.ratio", "0")];
    configure(stage, &settings).await?;
    let contents = Contents::fill(options, stage).await?;
    // A broker starts a new segment when it appends to one that is older than `segment.ms`.
    configure(stage, &[("segment.ms", "1000")]).await?;
    tokio::time::sleep(Duration::from_secs(2)).await;
    Contents::append_end_records(stage).await?;
    let cluster = admin(stage).await?.describe_cluster().await?;
    let address = |broker: &millrace_client::Broker| match broker.host.contains(':') {
        true => format!("[{}]:{}", broker.host, broker.port),
        false => format!("{}:{}", broker.host, broker.port),
    };
    Ok((contents, cluster.brokers.iter().map(address).collect()))
}

async fn configure(stage: &Stage, settings: &[(&str, &str)]) -> Result<(), BenchError> {
    let changes = settings.iter().map(|(key, value)| ConfigChange::Set((*key).to_owned(), (*value).to_owned()));
    let changes = [(Resource::Topic(stage.topic.clone()), changes.collect())];
    let outcomes = admin(stage).await?.alter_configs(&changes, false).await?;
    Ok(outcomes.into_iter().try_for_each(|(_, outcome)| outcome)?)
}

/// Waits until all replicas are compacted, and kills brokers meanwhile if it may.
fn watch(
    options: &Compaction,
    stage: &Stage,
    addresses: &[String],
    meter: &Meter,
    mut brokers: Option<&mut dyn Killable>,
) -> Result<Course, BenchError> {
    let (begun, mut random) = (now_ns(), Random::new(unix_ms().unsigned_abs()));
    let mut course = Course { ended: begun, size: u64::MAX, ..Course::default() };
    let mut next_kill = random.delay_below(2 * options.kill_every);
    let mut total = 0;
    loop {
        let used = meter.read();
        course.peak_mib = course.peak_mib.max(used.as_ref().map_or(0.0, |used| used.anonymous_mib));
        if let Some((largest, sum)) = sizes(stage, addresses).filter(|(_, sum)| *sum != total) {
            (course.ended, course.size, course.broker, total) = (now_ns(), largest, used, sum);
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
                (course.kills, course.ended) = (course.kills + 1, now_ns());
                next_kill = since(begun) + random.delay_below(2 * options.kill_every);
            }
            None => std::thread::sleep(POLL),
        }
    }
}

/// Returns the size of the topic in bytes: by the largest replica of each partition, and of all replicas. Returns `None`
/// if a broker does not answer or a partition is missing.
fn sizes(stage: &Stage, addresses: &[String]) -> Option<(u64, u64)> {
    let (mut largest, mut sum) = (BTreeMap::new(), 0);
    for address in addresses {
        for (partition, size) in partition_sizes(address, &stage.topic, stage.partitions).ok()? {
            largest.entry(partition).and_modify(|known: &mut u64| *known = size.max(*known)).or_insert(size);
            sum += size;
        }
    }
    (largest.len() == stage.partitions.unsigned_abs() as usize).then(|| (largest.values().sum(), sum))
}
