//! Opens logs without blocking the arbiters. A few logs are opened on the storage threads; thousands, as at startup,
//! get temporary threads of their own.

use std::sync::Arc;

use millrace_node::host::{LogToOpen, Message, MetadataInput};
use millrace_storage::StorageJob;
use parking_lot::Mutex;

use super::arbiter::ArbiterState;
use super::storage_queue::Work;
use crate::state::ServerState;

/// The number of logs that one job opens. Jobs are kept small because fetches that read from disk use the same storage
/// threads, and may have to wait for one such job.
const LOGS_PER_JOB: usize = 32;

/// If more than this many logs are opened at once, temporary threads open them instead of the storage threads.
const MAX_INLINE_OPENS: usize = 128;

/// The maximum number of temporary threads that open logs.
const THREADS: usize = 8;

/// Opens the logs, and sends the results to the metadata actor.
pub(super) fn open(local: &ArbiterState, logs: Vec<LogToOpen>) {
    let count = logs.len();
    let mut logs = logs.into_iter();
    let jobs =
        (0..count.div_ceil(LOGS_PER_JOB)).map(|_| job(&local.shared, logs.by_ref().take(LOGS_PER_JOB).collect()));
    let jobs = Arc::new(Mutex::new(jobs.collect::<Vec<_>>().into_iter()));
    if count <= MAX_INLINE_OPENS || start_threads(&jobs) == 0 {
        jobs.lock().by_ref().for_each(|job| local.storage.submit(Work::Run(job)));
    }
}

fn job(shared: &Arc<ServerState>, logs: Vec<LogToOpen>) -> StorageJob {
    let shared = Arc::clone(shared);
    StorageJob::new("open logs", move || {
        let opened = logs.into_iter().map(|log| log.open(&shared.storage.disk, shared.clock.now())).collect();
        shared
            .arbiters
            .inbox(shared.arbiters.placement.metadata())
            .complete(Message::Metadata(MetadataInput::Opened(opened)).into());
    })
}

/// Starts threads that run the jobs and then end. Returns how many could be started.
fn start_threads(jobs: &Arc<Mutex<std::vec::IntoIter<StorageJob>>>) -> usize {
    let start = |_| {
        let jobs = Arc::clone(jobs);
        let work = move || std::iter::from_fn(|| jobs.lock().next()).for_each(StorageJob::run);
        let started = std::thread::Builder::new().name("recovery".to_owned()).spawn(work);
        started
            .inspect_err(|error| tracing::warn!(%error, "cannot start a thread to open logs; they open more slowly"))
            .ok()
    };
    (0..std::thread::available_parallelism().map_or(1, usize::from).min(THREADS)).filter_map(start).count()
}
