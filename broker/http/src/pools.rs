//! The threads that run the long jobs of the services. They start with their first job, and end when [`Pools`] is
//! dropped.

use std::sync::OnceLock;
use std::thread::available_parallelism;

use crossbeam_channel::{Receiver, Sender};
use millrace_host::{Job, Pool};
use millrace_server::metrics::gauge_value;
use millrace_server::metrics::registry::REGISTRY_QUEUED;

/// The nice value of the threads for records. They get a tenth of a contested core. At 19, they would starve.
const NICE: i32 = 10;
/// The most jobs that wait for each of the registry's two threads.
const QUEUED_MAX: usize = 256;
/// The parsers of schemas recurse, up to their limits of depth.
const STACK_BYTES: usize = 16 << 20;

pub(crate) struct Pools {
    /// The number of threads for records.
    pub(crate) threads: usize,
    records: OnceLock<Option<Sender<Job>>>,
    registry: OnceLock<Option<Sender<Job>>>,
    parser: OnceLock<Option<Sender<Job>>>,
}

impl Pools {
    pub(crate) fn new() -> Self {
        let threads = (available_parallelism().map_or(1, usize::from) / 2).clamp(1, 4);
        Self { threads, records: OnceLock::new(), registry: OnceLock::new(), parser: OnceLock::new() }
    }

    pub(crate) fn execute(&self, pool: Pool, job: Job) {
        match pool {
            Pool::Blocking => drop(actix_rt::task::spawn_blocking(job)),
            Pool::Records => drop(self.records.get_or_init(|| self.start()).as_ref().map(|jobs| jobs.try_send(job))),
            Pool::Registry | Pool::Parser => {
                let (queue, name) =
                    if pool == Pool::Parser { (&self.parser, "schemas") } else { (&self.registry, "registry") };
                let waiting = [&self.registry, &self.parser]
                    .map(|queue| queue.get().and_then(Option::as_ref).map_or(0, Sender::len));
                metrics::gauge!(REGISTRY_QUEUED).set(gauge_value(waiting[0].max(waiting[1])));
                drop(queue.get_or_init(|| start_one(name)).as_ref().map(|jobs| jobs.try_send(job)));
            }
        }
    }

    fn start(&self) -> Option<Sender<Job>> {
        let (sender, jobs) = crossbeam_channel::bounded(self.threads);
        let spawn = |jobs: Receiver<Job>| {
            millrace_server::metrics::spawn("records", move || {
                // Linux has a nice value for each thread. Elsewhere, the call would slow the whole process down.
                if cfg!(target_os = "linux") {
                    let _only_ruder = rustix::process::nice(NICE);
                }
                jobs.into_iter().for_each(|job| job());
            })
        };
        let started = (0..self.threads).try_for_each(|_| spawn(jobs.clone()).map(drop));
        started.inspect_err(|error| tracing::error!(%error, "cannot start a thread for records")).ok().map(|()| sender)
    }
}

/// Starts a thread of the registry.
fn start_one(name: &str) -> Option<Sender<Job>> {
    let (sender, jobs) = crossbeam_channel::bounded::<Job>(QUEUED_MAX);
    let thread = std::thread::Builder::new().name(name.to_owned()).stack_size(STACK_BYTES);
    let started = thread.spawn(move || jobs.into_iter().for_each(|job| job()));
    started.inspect_err(|error| tracing::error!(%error, "cannot start a thread of the registry")).ok().map(|_| sender)
}
