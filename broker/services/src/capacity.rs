//! The share of a broker that the requests for records may use: their number, their threads and their rate.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use millrace_types::{Instant, Principal};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::error::{ServiceError, StatusCode};
use crate::host::{Host, Pool};

/// How long a request waits for a place. Most searches take milliseconds, so a burst of page loads passes.
const PLACE_WAIT: Duration = Duration::from_secs(1);

/// The bytes that all readers together may fetch in a second. An arbiter copies each of them, at its own priority.
const BYTES_PER_SECOND: f64 = 1e9;

/// How far readers may be ahead of that rate. Timers cannot wait for less than a millisecond.
const BURST: Duration = Duration::from_millis(3);

/// The memory of a search and of a tail, while no batch exceeds 1 MiB.
const SEARCH_BYTES: usize = 16 << 20;
const TAIL_BYTES: usize = 6 << 20;

/// The limits that all requests for records share.
pub struct Capacity {
    pub(crate) searches: Permits,
    pub(crate) tails: Permits,
    pub(crate) timelines: Permits,
    pub(crate) lists: Permits,
    /// The acquires that wait for a lock. Renewals and releases need no place.
    pub(crate) acquires: Permits,
    pub(crate) produces: ThrottleDeadlines,
    /// Reads by key have their own quota, which must not delay a renewal.
    pub(crate) reads: ThrottleDeadlines,
    host: Arc<dyn Host>,
    /// One permit for each worker without a job.
    idle: Arc<Semaphore>,

    /// The moment at which the bytes fetched so far are within [`BYTES_PER_SECOND`].
    paced: Mutex<Instant>,
}

/// The end of the wait that a quota has imposed on each user. A Kafka client's connection is muted for that time, but a
/// request from here has no lasting connection.
#[derive(Debug, Default)]
pub(crate) struct ThrottleDeadlines(Mutex<BTreeMap<Principal, Instant>>);

/// A large answer. It keeps its place among the requests until its client has read it.
pub struct RenderedBody {
    /// The answer.
    pub json: String,
    /// Frees the place when it is dropped.
    pub place: OwnedSemaphorePermit,
}

/// A bound on the requests of one kind.
pub(crate) struct Permits {
    host: Arc<dyn Host>,
    kind: &'static str,
    count: usize,
    free: Arc<Semaphore>,
    /// How long a request waits for a place.
    wait: Duration,
}

impl Permits {
    fn new(host: &Arc<dyn Host>, kind: &'static str, count: usize, wait: Duration) -> Self {
        Self { host: Arc::clone(host), kind, count, free: Arc::new(Semaphore::new(count)), wait }
    }

    /// Takes a place until the result is dropped, or fails with 429.
    pub(crate) async fn take(&self) -> Result<OwnedSemaphorePermit, ServiceError> {
        let taken = self.host.within(self.wait, Arc::clone(&self.free).acquire_owned()).await;
        taken.and_then(Result::ok).ok_or_else(|| {
            let message = format!("this broker already serves {} {}; try again, or ask another", self.count, self.kind);
            ServiceError::new(StatusCode::TOO_MANY_REQUESTS, "TOO_MANY_READERS", message)
        })
    }
}

impl Capacity {
    /// Tails and waiting acquires last long. They leave half of the interface's `connections` to other requests, and
    /// further ones are refused at once.
    ///
    /// Each place reserves a part of `memory`, so a small share has fewer places.
    pub(crate) fn new(host: &Arc<dyn Host>, connections: usize, threads: usize, memory: usize) -> Self {
        let lasting = (connections / 4).clamp(1, 32);
        let searches = (memory / 2 / SEARCH_BYTES).clamp(1, 4);
        let readers = (memory.saturating_sub(searches * SEARCH_BYTES) / TAIL_BYTES).max(1);

        Self {
            searches: Permits::new(host, "searches", searches, PLACE_WAIT),
            tails: Permits::new(host, "tails", lasting.min(readers), Duration::ZERO),
            timelines: Permits::new(host, "timelines", 2, PLACE_WAIT),
            lists: Permits::new(host, "lists", readers.min(16), PLACE_WAIT),
            acquires: Permits::new(host, "acquires", lasting, Duration::ZERO),
            produces: ThrottleDeadlines::default(),
            reads: ThrottleDeadlines::default(),
            host: Arc::clone(host),
            idle: Arc::new(Semaphore::new(threads)),

            paced: Mutex::new(Instant::ZERO),
        }
    }

    /// The kinds of readers, each with the number that is being served.
    pub fn readers(&self) -> [(&'static str, usize); 5] {
        [&self.searches, &self.tails, &self.timelines, &self.lists, &self.acquires]
            .map(|it| (it.kind, it.count - it.free.available_permits()))
    }

    /// Runs `job` on a thread of low priority, in the order of the calls.
    pub(crate) async fn work<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ServiceError> {
        // The pool's queue has room, since each job holds a permit.
        let idle = Arc::clone(&self.idle).acquire_owned().await;
        let job = move || {
            let _idle = idle;
            job()
        };
        self.host.work(Pool::Records, job).await
    }

    /// Counts fetched bytes, and returns the moment of the reader's next fetch.
    pub(crate) fn pace(&self, now: Instant, bytes: usize) -> Instant {
        let mut paced = self.paced.lock();
        *paced = (*paced).max(now).after(Duration::from_secs_f64(bytes as f64 / BYTES_PER_SECOND));
        now.after(paced.since(now).saturating_sub(BURST))
    }
}

impl ThrottleDeadlines {
    /// Makes `user` wait for `wait`.
    pub(crate) fn add(&self, now: Instant, user: &Principal, wait: Duration) {
        let mut mutes = self.0.lock();
        mutes.retain(|_, until| *until > now);
        let until = mutes.entry(user.clone()).or_insert(now);
        *until = (*until).max(now.after(wait));
    }

    /// Returns how long `user` must still wait.
    pub(crate) fn left(&self, now: Instant, user: &Principal) -> Duration {
        self.0.lock().get(user).map_or(Duration::ZERO, |until| until.since(now))
    }
}
