//! The worker thread that owns the registry's core. Parsing and comparing schemas is too slow for an HTTP thread.

use std::sync::atomic::AtomicU64;

use actix_web::http::StatusCode;
use millrace_schemas::registry::Registry;
use millrace_server::error::StartError;
use millrace_server::metrics::registry::REGISTRY_QUEUED;
use millrace_types::{LeaderEpoch, TopicId};
use tokio::sync::{Mutex, mpsc, oneshot};

use super::refusal::Refusal;

/// The most jobs that wait for the worker.
const QUEUED_MAX: usize = 256;

/// The parsers recurse, up to their limits of depth.
const STACK_BYTES: usize = 16 << 20;

type Job = Box<dyn FnOnce(&mut Registry) + Send>;

/// The registry of this broker. Its thread ends when this value is dropped.
pub(crate) struct Host {
    jobs: mpsc::Sender<Job>,
    /// The last round of reading the log. Its lock is held during a round.
    pub(super) round: Mutex<Round>,
    /// The number of rounds that have begun.
    pub(super) rounds: AtomicU64,
    /// Held from planning a change until its commit. The log would refuse all but one of concurrent changes.
    pub(super) writer: Mutex<()>,
}

/// A round of reading the log up to its end.
#[derive(Default)]
pub(super) struct Round {
    pub(super) number: u64,
    pub(super) failure: Option<Refusal>,
    /// The topic that the core has read, and the epoch of the leader that has last confirmed the core's position.
    pub(super) source: Option<(TopicId, LeaderEpoch)>,
}

impl Host {
    pub(crate) fn start() -> Result<Self, StartError> {
        let (jobs, mut queue) = mpsc::channel::<Job>(QUEUED_MAX);
        let work = move || {
            let mut registry = Registry::default();
            while let Some(job) = queue.blocking_recv() {
                job(&mut registry);
            }
        };
        let thread = std::thread::Builder::new().name("registry".to_owned()).stack_size(STACK_BYTES);
        thread.spawn(work).map_err(StartError::Thread)?;
        Ok(Self { jobs, round: Mutex::default(), rounds: AtomicU64::new(0), writer: Mutex::new(()) })
    }

    /// Runs `job` on the worker, unless the future is dropped before its turn.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce(&mut Registry) -> T + Send + 'static,
    ) -> Result<T, Refusal> {
        let (reply, result) = oneshot::channel();
        let job = move |registry: &mut Registry| {
            if !reply.is_closed() {
                let _given_up = reply.send(job(registry));
            }
        };
        let busy = || Refusal::of_status(StatusCode::TOO_MANY_REQUESTS, "The schema registry is busy; try again.");
        metrics::gauge!(REGISTRY_QUEUED).set((QUEUED_MAX - self.jobs.capacity()) as f64);
        self.jobs.try_send(Box::new(job)).map_err(|_| busy())?;
        result.await.map_err(|_| busy())
    }
}
