//! Checks a consume-transform-produce pipeline while its processes, and brokers if allowed, are killed.
//!
//! Each input record must be in the committed output once and in the order of its key. No record of an aborted
//! transaction may be read. The last stable offsets of the output must not fall, and must pass every transaction.

mod copier;
mod copiers;
mod flow;
mod kills;
mod ledger;
mod options;
mod progress;
mod stable;
mod table;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use millrace_client::TopicPartition;
use millrace_driver::clock::{Window, now_ns, since};
use millrace_driver::error::BenchError;
use millrace_driver::generator::Generator;
use millrace_driver::process::Meter;
use millrace_driver::security;
use millrace_driver::stage::{Killable, Measured, Stage, open_transactions, with_topic};
use millrace_driver::tally::Tally;
use tokio::runtime::Runtime;
use tokio::task::JoinHandle;

pub use self::copier::{Copier, run_copier};
use self::copiers::Copiers;
pub use self::options::ExactlyOnce;
use self::progress::{POLL, Progress, TIMEOUT};

/// Runs the check. It kills brokers only if it gets `brokers`. The running program must have the command [`Copier`].
pub fn run(
    options: &ExactlyOnce,
    stage: &Stage,
    runtime: &Runtime,
    brokers: Option<&mut dyn Killable>,
) -> Result<Measured, BenchError> {
    with_topic(stage, "output", &options.topic, |output| {
        let run = |table: Option<&str>| copy(options, stage, output, table, runtime, brokers);
        if !options.table {
            return run(None);
        }
        with_topic(stage, "table", &table::topic(&options.topic), |table| run(Some(table)))
    })
}

fn copy(
    options: &ExactlyOnce,
    stage: &Stage,
    output: &str,
    table: Option<&str>,
    runtime: &Runtime,
    brokers: Option<&mut dyn Killable>,
) -> Result<Measured, BenchError> {
    let protocol = options.protocol;
    let timeout = options.transaction_timeout;
    let bootstrap = || stage.bootstrap.clone();
    let copier = |number| Copier {
        bootstrap: bootstrap(),
        client_config: security::settings().file.clone(),
        input: stage.topic.clone(),
        output: output.to_owned(),
        number,
        protocol,
        timeout,
        table: table.map(str::to_owned),
    };
    let open = open_transactions(stage, (0..options.copiers).map(|at| copier(at).name()).collect())?;
    let mut copiers = Copiers::start((0..options.copiers).map(copier))?;
    let tally = Tally::new(Window::new(now_ns(), Duration::ZERO, options.duration));
    let progress = Arc::new(Progress { tally, sent: 0.into(), copied: 0.into(), are_copiers_gone: false.into() });
    let partitions: Vec<_> = (0..stage.partitions).map(|at| TopicPartition::new(output, at)).collect();
    let limit = timeout + options.grace;
    let watch = |partition| runtime.spawn(stable::watch(bootstrap(), partition, limit, Arc::clone(&progress)));
    let watchers: Vec<_> = partitions.iter().cloned().map(watch).collect();
    let (send_ends, ends) = tokio::sync::oneshot::channel();
    let verifier = runtime.spawn(flow::verify(bootstrap(), partitions, ends, Arc::clone(&progress)));
    let feeder = runtime.spawn(flow::feed(stage.clone(), options.rate, Arc::clone(&progress)));
    // A restarted broker is another process, so the measured processes would miss a part of the work.
    let meter = brokers.is_none().then(|| Meter::start(&stage.pids));
    let generator = Generator::watch(0..progress.tally.window.until);
    let mut outcome = kills::disturb(options, progress.tally.window.until, &mut copiers, brokers)?;
    let broker = meter.and_then(Meter::stop);
    generator.judge(&mut outcome);
    join(runtime, feeder)?;
    await_output(&progress, &mut copiers, || verifier.is_finished())?;
    outcome.lower_is_better("copiers that ended with an error", f64::from(copiers.failures));
    drop(copiers);
    progress.are_copiers_gone.store(true, Ordering::SeqCst);
    let mut ends = BTreeMap::new();
    let mut longest = Duration::ZERO;
    for watcher in watchers {
        let (partition, stable) = join(runtime, watcher)?;
        let wait = Duration::from_nanos(stable.longest_wait);
        outcome.fault("falls of a last stable offset", stable.falls);
        outcome.fault("partitions whose last stable offset hung", u64::from(wait > limit));
        longest = longest.max(wait);
        ends.insert(partition, stable.offset);
    }
    open.keep();
    outcome.lower_is_better("longest standstill of a last stable offset, s", longest.as_secs_f64());
    // The verifier has ended if nobody receives, and the next line returns its error.
    let _ignored = send_ends.send(ends);
    outcome.merge(join(runtime, verifier)?);
    if let Some(table) = table {
        outcome.merge(runtime.block_on(table::verify(stage, table, progress.sent.load(Ordering::SeqCst)))?);
    }
    Ok(Measured { tally: Arc::into_inner(progress).ok_or(BenchError::Worker)?.tally, outcome, broker })
}

/// Waits until all input is in the output, or the output has not grown for a long time.
fn await_output(progress: &Progress, copiers: &mut Copiers, has_failed: impl Fn() -> bool) -> Result<(), BenchError> {
    let mut copied = 0;
    let mut grown_at = now_ns();
    while copied < progress.sent.load(Ordering::SeqCst) && since(grown_at) < TIMEOUT && !has_failed() {
        copiers.revive()?;
        std::thread::sleep(POLL);
        let now_copied = progress.copied.load(Ordering::SeqCst);
        if now_copied > copied {
            copied = now_copied;
            grown_at = now_ns();
        }
    }
    Ok(())
}

fn join<T>(runtime: &Runtime, task: JoinHandle<Result<T, BenchError>>) -> Result<T, BenchError> {
    runtime.block_on(task).map_err(|_| BenchError::Worker)?
}
