//! Measures the cost of compaction, and checks its result.
//!
//! The topic is filled while it is not compacted, and then switched to `cleanup.policy=compact`. So the measurement
//! contains only the compaction, and a light load on a second topic. The same load runs before the switch, as a baseline.
//!
//! The scenario switches a filled topic to `cleanup.policy=compact`, and measures until DescribeLogDirs shows its final
//! size. The CPU time of the second producer is measured before, and subtracted.

mod contents;
mod probe;
mod watch;

use std::time::Duration;

use millrace_client::admin::{ConfigChange, Resource};
use millrace_driver::clock::now_ns;
use millrace_driver::error::BenchError;
use millrace_driver::generator::Generator;
use millrace_driver::process::Meter;
use millrace_driver::raw::Cluster;
use millrace_driver::stage::{Killable, Measured, Stage};
use millrace_driver::stored::Stored;
use millrace_driver::tally::Outcome;
use tokio::runtime::Runtime;

use self::contents::Contents;
use self::probe::Probe;
use self::watch::watch;
use super::{Compaction, admin, tally_of};
use crate::raw::log_dirs::partition_sizes;

pub(super) fn run(
    options: &Compaction,
    stage: &Stage,
    probe_topic: &str,
    runtime: &Runtime,
    brokers: Option<&mut dyn Killable>,
) -> Result<Measured, BenchError> {
    let mut outcome = Outcome::default();
    let addresses = Cluster::open(&stage.bootstrap)?.addresses()?;
    // `watch` ignores errors, because brokers may be killed. So a missing permission must show here.
    addresses.iter().try_for_each(|address| partition_sizes(address, &stage.topic, stage.partitions).map(drop))?;
    let contents = runtime.block_on(prepare(options, stage))?;
    let probe = runtime.block_on(Probe::start(&stage.bootstrap, probe_topic))?;
    let meter = Meter::start(&stage.pids);
    let idle_from = now_ns();
    let generator = Generator::watch(idle_from..u64::MAX);
    std::thread::sleep(options.idle);
    let idle = meter.stop();
    let meter = Meter::start(&stage.pids);
    let from = now_ns();
    runtime.block_on(configure(stage, &[("cleanup.policy", "compact")]))?;
    let course = watch(options, stage, &addresses, &meter, brokers)?;
    generator.judge(&mut outcome);
    let spans = [("produce before", idle_from..from), ("produce during compaction", from..course.ended)];
    let probed = runtime.block_on(probe.finish(&spans, &mut outcome))?;
    Stored::from_start(&stage.bootstrap, probe_topic).check(probed..=u64::MAX, &mut outcome);
    runtime.block_on(contents.check(stage, &mut outcome))?;
    let records = options.records();
    let seconds = (course.ended - from) as f64 / 1e9;
    let bytes = records * u64::from(options.record_size);
    outcome.lower_is_better("time until compacted, s", seconds);
    outcome.lower_is_better("size after compaction, MB", course.size as f64 / 1e6);
    // A restarted broker is another process, so the measured processes would miss a part of the work.
    let broker = course.broker.filter(|_| course.kills == 0);
    if let (Some(idle), Some(used)) = (idle, &broker) {
        let baseline = idle.cpu_s * seconds / ((from - idle_from) as f64 / 1e9);
        if used.cpu_s > baseline {
            let per_gb = (used.cpu_s - baseline) / (bytes as f64 / 1e9);
            outcome.lower_is_better("compaction CPU beyond the baseline, s/GB", per_gb);
        } else {
            outcome.warnings.insert("the compaction's CPU time is too small to measure: raise --gigabytes".to_owned());
        }
        outcome.lower_is_better("memory beyond the baseline, MiB", course.peak_mib - idle.anonymous_mib);
    }
    if course.kills > 0 {
        outcome.higher_is_better("brokers killed", f64::from(course.kills));
    }
    Ok(Measured { tally: tally_of(from, course.ended, records, bytes), outcome, broker })
}

/// Fills the topic, and closes its segments so that all records can be compacted.
async fn prepare(options: &Compaction, stage: &Stage) -> Result<Contents, BenchError> {
    let segment_bytes = options.segment_bytes.to_string();
    let settings =
        [("cleanup.policy", "delete"), ("segment.bytes", &segment_bytes), ("min.cleanable.dirty.ratio", "0")];
    configure(stage, &settings).await?;
    let contents = Contents::fill(options, stage).await?;
    // A broker starts a new segment when it appends to one that is older than `segment.ms`.
    configure(stage, &[("segment.ms", "1000")]).await?;
    tokio::time::sleep(Duration::from_secs(2)).await;
    Contents::append_end_records(stage).await?;
    Ok(contents)
}

async fn configure(stage: &Stage, settings: &[(&str, &str)]) -> Result<(), BenchError> {
    let changes = settings.iter().map(|(key, value)| ConfigChange::Set((*key).to_owned(), (*value).to_owned()));
    let changes = [(Resource::Topic(stage.topic.clone()), changes.collect())];
    let outcomes = admin(stage).await?.alter_configs(&changes, false).await?;
    Ok(outcomes.into_iter().try_for_each(|(_, outcome)| outcome)?)
}
