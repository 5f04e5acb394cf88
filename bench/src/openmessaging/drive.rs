//! One run of a workload file, from the creation of its topics to their deletion.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use millrace_driver::clock::{now_ns, since};
use millrace_driver::error::BenchError;
use millrace_driver::generator::Generator;
use millrace_driver::owned::Change;
use millrace_driver::process::{BrokerUse, Meter};
use millrace_driver::raw::Cluster;
use millrace_driver::raw::settings::{self, Settings};
use millrace_driver::stage::{Measured, runtime};
use millrace_driver::stored::{Stored, UNVERIFIED};
use rustix::process::{Resource, getrlimit};

use super::options::{OpenMessaging, Plan};
use super::produce::{self, Sender};
use super::shared::Shared;
use super::{backlog, consume};
use crate::disk::{DiskMeter, DiskUse};
use crate::progress;

/// The cluster of a run.
#[derive(Debug)]
pub(crate) struct Site<'a> {
    pub(crate) bootstrap: &'a str,
    /// The start of the names of all topics and groups.
    pub(crate) prefix: &'a str,
    pub(crate) pids: &'a [u32],
    pub(crate) data_dirs: &'a [PathBuf],
    /// The title of the progress bar, if there is one.
    pub(crate) title: Option<&'a str>,
}

type Results = (Measured, Option<DiskUse>);

/// Runs a workload on new topics.
pub(crate) fn run(options: &OpenMessaging, site: &Site<'_>) -> Result<Results, BenchError> {
    let plan = options.plan()?;
    let topics: Vec<String> = (0..plan.file.topics).map(|index| format!("{}-{index}", site.prefix)).collect();
    let mut created = Vec::new();
    let results = create(options, &plan, site, &topics, &mut created).and_then(|settings| {
        let (mut measured, disk) = measure(options, plan, site, &topics)?;
        measured.outcome.settings = settings;
        Ok((measured, disk))
    });
    // A stalled broker would cost a timeout for each topic.
    if !options.keep_topic
        && !created.is_empty()
        && let Err(error) = Cluster::open(site.bootstrap)
    {
        eprintln!("millrace-bench: cannot delete the topics {}-* after the run: {error}", site.prefix);
        created.into_iter().for_each(Change::keep);
    }
    results
}

/// Creates the topics, and returns the settings of the first. `created` has the created ones even after an error.
fn create(
    options: &OpenMessaging,
    plan: &Plan,
    site: &Site<'_>,
    topics: &[String],
    created: &mut Vec<Change>,
) -> Result<Settings, BenchError> {
    let mut cluster = Cluster::open(site.bootstrap)?;
    let file = &plan.file;
    // A client connects to its leaders, to a bootstrap address and to its coordinator.
    let leaders = cluster.brokers()?.min(file.partitions_per_topic as usize);
    let files = ((file.producers() + file.consumers()) * (leaders + 2) + 64) as u64;
    if getrlimit(Resource::Nofile).current.is_some_and(|limit| limit < files) {
        return Err(BenchError::Options(format!("the clients need more open files: run `ulimit -n {files}` first")));
    }
    for name in topics {
        let create =
            || cluster.create_plain(name, file.partitions_per_topic, options.replication_factor, &options.topic_config);
        created.push(Change::topic(site.bootstrap, name, options.keep_topic, create)?);
    }
    topics.iter().try_for_each(|topic| cluster.leaders(topic).map(drop))?;
    topics.first().map_or_else(|| Ok(Settings::new()), |first| settings::read(site.bootstrap, first))
}

fn measure(options: &OpenMessaging, plan: Plan, site: &Site<'_>, topics: &[String]) -> Result<Results, BenchError> {
    let runtime = runtime(std::thread::available_parallelism().map_or(2, usize::from))?;
    // After an error, the clients are dropped here, and close in the background.
    let _context = runtime.enter();
    let mut producers = Vec::new();
    for topic in topics.iter().cycle().take(plan.file.producers()) {
        producers.push((runtime.block_on(produce::connect(options, &plan.file, site.bootstrap, topic))?, topic));
    }
    let members = runtime.block_on(consume::join(&plan.file, options.protocol, site.bootstrap, topics))?;
    let disks = DiskMeter::start(site.data_dirs)?;
    let shared = Arc::new(Shared::start(plan));
    let generator = Generator::watch(shared.tally.window.from..shared.tally.window.until);
    let readers: Vec<_> = members.into_iter().map(|member| runtime.spawn(member.run(Arc::clone(&shared)))).collect();
    let mut senders = Vec::new();
    for (index, (producer, topic)) in producers.into_iter().enumerate() {
        senders.push(runtime.spawn(Sender::new(Arc::clone(&shared), producer, topic, index).run()));
    }
    let broker = observe(&shared, site);
    let mut sent = vec![0; topics.len()];
    for (index, sender) in senders.into_iter().enumerate() {
        sent[index % topics.len()] += runtime.block_on(sender).map_err(|_| BenchError::Worker)?;
    }
    backlog::await_reads(&shared);
    generator.judge(&mut shared.gather());
    let disk = disks.stop(shared.tally.total(), since(shared.tally.window.start).as_secs_f64())?;
    shared.is_over.store(true, Ordering::Relaxed);
    for reader in readers {
        runtime.block_on(reader).map_err(|_| BenchError::Worker)?;
    }
    audit(&shared, site.bootstrap, topics, &sent);
    let (tally, outcome) = Arc::into_inner(shared).ok_or(BenchError::Worker)?.finish();
    Ok((Measured { tally, outcome, broker }, disk))
}

/// Waits for the end of the load, and measures the brokers and the groups from the end of the warm-up.
fn observe(shared: &Shared, site: &Site<'_>) -> Option<BrokerUse> {
    let Shared { plan, ledger, tally, .. } = shared;
    let is_done = || now_ns() >= shared.until();
    let watch = |until| progress::watch(tally, until, site.title.unwrap_or_default(), site.title.is_none(), &is_done);
    watch(tally.window.from);
    let meter = Meter::start(site.pids);
    let begun = now_ns();
    let reads = ledger.reads();
    std::thread::scope(|scope| {
        if plan.backlog > 0 {
            scope.spawn(|| backlog::fill_and_drain(shared));
        }
        watch(tally.window.until);
    });
    if plan.file.groups_per_topic > 0 {
        let rate = (ledger.reads() - reads) as f64 / since(begun).as_secs_f64();
        let mut outcome = shared.outcome(0);
        outcome.higher_is_better("read by all groups, records/s", rate);
        outcome.lower_is_better("backlog at the end, records", ledger.backlog() as f64);
    }
    meter.stop()
}

/// Compares the records that were `sent` to each topic with its end offsets, and their sum with the schedule.
fn audit(shared: &Shared, bootstrap: &str, topics: &[String], sent: &[u64]) {
    let mut outcome = shared.outcome(0);
    for (index, topic) in topics.iter().enumerate() {
        // A stalled broker would cost a timeout for each further topic.
        if let Some((_, count)) = outcome.errors.iter_mut().find(|(fault, _)| fault.starts_with(UNVERIFIED)) {
            *count += 1;
            continue;
        }
        let expected = shared.ledger.acknowledged(index)..=sent[index];
        let missing = Stored::from_start(bootstrap, topic).check(expected, &mut outcome);
        shared.tally.withdraw(missing, missing * shared.plan.file.record_size as u64);
    }
    let sent: u64 = sent.iter().sum();
    outcome.fault("no record was sent", u64::from(sent == 0));
    let due = shared.due();
    if sent < due {
        let text = format!("only {sent} of {due} due records were sent, so latencies are lower bounds");
        outcome.warnings.insert(text + ": lower --rate-scale");
    }
}
