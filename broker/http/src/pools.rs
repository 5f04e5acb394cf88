//! The threads that run the long jobs of the services. They end when [`Pools`] is dropped.

use std::sync::OnceLock;
use std::thread::available_parallelism;

use crossbeam_channel::{Receiver, Sender};
use millrace_server::error::StartError;
use millrace_server::metrics::figure;
use millrace_server::metrics::registry::REGISTRY_QUEUED;
use millrace_services::host::{Job, Pool};

/// The nice value of the threads for records. They get a tenth of a contested core. At 19, they would starve.
const NICE: i32 = 10;
/// The most jobs that wait for the registry's thread.
const QUEUED_MAX: usize = 256;
/// The parsers of schemas recurse, up to their limits of depth.
const STACK_BYTES: usize = 16 << 20;

pub(crate) struct Pools {
    /// The number of threads for records. They start with the first job.
    pub(crate) threads: usize,
    records: OnceLock<Option<Sender<Job>>>,
    registry: Sender<Job>,
}

impl Pools {
    pub(crate) fn new(has_registry: bool) -> Result<Self, StartError> {
        let (registry, jobs) = crossbeam_channel::bounded::<Job>(QUEUED_MAX);
        if has_registry {
            let thread = std::thread::Builder::new().name("registry".to_owned()).stack_size(STACK_BYTES);
            thread.spawn(move || jobs.into_iter().for_each(|job| job())).map_err(StartError::Thread)?;
        }
        let threads = (available_parallelism().map_or(1, usize::from) / 2).clamp(1, 4);
        Ok(Self { threads, records: OnceLock::new(), registry })
    }

    pub(crate) fn execute(&self, pool: Pool, job: Job) {
        match pool {
            Pool::Blocking => drop(actix_rt::task::spawn_blocking(job)),
            Pool::Records => drop(self.records.get_or_init(|| self.start()).as_ref().map(|jobs| jobs.try_send(job))),
            Pool::Registry => {
                metrics::gauge!(REGISTRY_QUEUED).set(figure(self.registry.len()));
                drop(self.registry.try_send(job));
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
