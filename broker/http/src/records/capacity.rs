//! The share of a broker that the routes for records may use: their number, their threads and their rate.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::thread::available_parallelism;
use std::time::Duration;

use actix_web::http::StatusCode;
use crossbeam_channel::{Receiver, Sender};
use millrace_types::{Instant, Principal};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use crate::error::ApiError;

/// How long a request waits for a place. Most searches take milliseconds, so a burst of page loads passes.
const PLACE_WAIT: Duration = Duration::from_secs(1);

/// The bytes that all readers together may fetch in a second. An arbiter copies each of them, at its own priority.
const BYTES_PER_SECOND: f64 = 1e9;

/// How far readers may be ahead of that rate. Timers cannot wait for less than a millisecond.
const BURST: Duration = Duration::from_millis(3);

/// The nice value of the workers. They get a tenth of a core that another thread wants. At 19, they would starve.
const NICE: i32 = 10;

type Job = Box<dyn FnOnce() + Send>;

/// The limits that all requests for records share.
#[derive(Debug)]
pub(crate) struct Capacity {
    pub(super) searches: Places,
    pub(super) tails: Places,
    pub(super) timelines: Places,
    pub(super) lists: Places,
    /// The acquires that wait for a lock. Renewals and releases need no place.
    pub(super) acquires: Places,
    pub(super) produces: Mutes,
    /// Reads by key have their own quota, which must not delay a renewal.
    pub(super) reads: Mutes,
    threads: usize,
    /// One permit for each worker without a job.
    idle: Arc<Semaphore>,
    /// The workers start with the first job, and end when this sender is dropped.
    jobs: OnceLock<Option<Sender<Job>>>,
    /// The moment at which the bytes fetched so far are within [`BYTES_PER_SECOND`].
    paced: Mutex<Instant>,
}

/// The end of the wait that a quota has imposed on each user. A Kafka client's connection is muted for that time, but a
/// request from here has no lasting connection.
#[derive(Debug, Default)]
pub(super) struct Mutes(Mutex<BTreeMap<Principal, Instant>>);

/// A bound on the requests of one kind.
#[derive(Debug)]
pub(super) struct Places {
    kind: &'static str,
    count: usize,
    free: Arc<Semaphore>,
    /// How long a request waits for a place.
    wait: Duration,
}

impl Places {
    fn new(kind: &'static str, count: usize, wait: Duration) -> Self {
        Self { kind, count, free: Arc::new(Semaphore::new(count)), wait }
    }

    /// Takes a place until the result is dropped, or fails with 429.
    pub(super) async fn take(&self) -> Result<OwnedSemaphorePermit, ApiError> {
        let taken = tokio::time::timeout(self.wait, Arc::clone(&self.free).acquire_owned()).await;
        taken.ok().and_then(Result::ok).ok_or_else(|| {
            let message = format!("this broker already serves {} {}; try again, or ask another", self.count, self.kind);
            ApiError::new(StatusCode::TOO_MANY_REQUESTS, "TOO_MANY_READERS", message)
        })
    }
}

impl Capacity {
    /// Tails and waiting acquires last long. They leave half of the interface's `connections` to other requests, and
    /// further ones are refused at once.
    pub(crate) fn new(connections: usize) -> Self {
        let lasting = (connections / 4).clamp(1, 32);
        let threads = (available_parallelism().map_or(1, usize::from) / 2).clamp(1, 4);
        Self {
            searches: Places::new("searches", 4, PLACE_WAIT),
            tails: Places::new("tails", lasting, Duration::ZERO),
            timelines: Places::new("timelines", 2, PLACE_WAIT),
            lists: Places::new("lists", 16, PLACE_WAIT),
            acquires: Places::new("acquires", lasting, Duration::ZERO),
            produces: Mutes::default(),
            reads: Mutes::default(),
            threads,
            idle: Arc::new(Semaphore::new(threads)),
            jobs: OnceLock::new(),
            paced: Mutex::new(Instant::ZERO),
        }
    }

    /// The kinds of readers, each with the number that is being served.
    pub(crate) fn readers(&self) -> [(&'static str, usize); 5] {
        [&self.searches, &self.tails, &self.timelines, &self.lists, &self.acquires]
            .map(|it| (it.kind, it.count - it.free.available_permits()))
    }

    /// Runs `job` on a thread of low priority, in the order of the calls.
    pub(super) async fn work<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ApiError> {
        let (idle, (reply, result)) = (Arc::clone(&self.idle).acquire_owned().await, oneshot::channel());
        let job = Box::new(move || {
            let _cancelled = reply.send(job());
            drop(idle);
        });
        // The queue has room, since each job holds a permit. A job that is not sent drops its `reply`.
        let is_sent = self.jobs.get_or_init(|| self.start()).as_ref().is_some_and(|jobs| jobs.try_send(job).is_ok());
        result.await.ok().filter(|_| is_sent).ok_or_else(|| {
            let message = "the broker cannot start a thread for records; its log has the cause".to_owned();
            ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, "UNKNOWN_SERVER_ERROR", message)
        })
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

    /// Counts fetched bytes, and returns the moment of the reader's next fetch.
    pub(super) fn pace(&self, now: Instant, bytes: usize) -> Instant {
        let mut paced = self.paced.lock();
        *paced = (*paced).max(now).after(Duration::from_secs_f64(bytes as f64 / BYTES_PER_SECOND));
        now.after(paced.since(now).saturating_sub(BURST))
    }
}

impl Mutes {
    /// Makes `user` wait for `wait`.
    pub(super) fn add(&self, now: Instant, user: &Principal, wait: Duration) {
        let mut mutes = self.0.lock();
        mutes.retain(|_, until| *until > now);
        let until = mutes.entry(user.clone()).or_insert(now);
        *until = (*until).max(now.after(wait));
    }

    /// Returns how long `user` must still wait.
    pub(super) fn left(&self, now: Instant, user: &Principal) -> Duration {
        self.0.lock().get(user).map_or(Duration::ZERO, |until| until.since(now))
    }
}
