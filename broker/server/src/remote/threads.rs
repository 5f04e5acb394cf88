//! The threads of the lanes, and the watch that fails overdue calls.
//!
//! Nothing can interrupt a call to a hung filesystem. The watch then answers in its place, and the thread stays counted
//! against its lane until the call returns. No thread is ever joined, so a stop does not wait for the store.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use millrace_stores::{DataDisk, OpenError, RemoteStore, StoreOptions};
use millrace_tier::{Call, Failure, Lane, Outcome, Request, StoreError};
use millrace_types::Instant;
use parking_lot::{Condvar, Mutex, MutexGuard};

use super::queue::{BOUND, OutcomeCallback, Queue};
use crate::clock::Clock;
use crate::metrics::{self as meters, store};

/// The name and the most threads of each lane. With 30 ms for a get of 4 MiB, 16 readers move 2 GiB in a second.
/// The allocator keeps about 2 MiB for each thread, which counts against `remote.cache.bytes`.
const LANES: [(&str, usize); 4] = [("upload", 4), ("control", 16), ("read", 16), ("delete", 8)];
/// How long a lane keeps threads that it does not need.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// The longest pause between two looks of the watch.
const MAX_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Makes calls to the store. Dropping it stops the threads.
pub struct StoreThreads(Arc<Shared>);

struct Shared {
    store: Option<Arc<dyn RemoteStore>>,
    timeout: Duration,
    idle_timeout: Duration,
    clock: Clock,
    state: Mutex<State>,
    /// Wakes an idle thread of each lane.
    arrived: [Condvar; LANES.len()],
    /// Wakes the watch.
    stopped: Condvar,
}

#[derive(Default)]
struct State {
    queues: [Queue; LANES.len()],
    threads: [usize; LANES.len()],
    /// When each lane last had a call for every thread.
    all_needed_at: [Instant; LANES.len()],
    /// The puts and deletions that wait for [`StoreThreads::release_changes`]. `None` if they need not wait.
    held: Option<Vec<Call>>,
    has_watch: bool,
    is_stopped: bool,
}

impl StoreThreads {
    /// Opens the store of `options`. Without one, every call is refused.
    pub(crate) fn open(
        options: Option<&StoreOptions>,
        data: Option<&DataDisk>,
        clock: Clock,
    ) -> Result<Self, OpenError> {
        let store = options.map(|options| millrace_stores::open_beside(options, data)).transpose()?;
        Ok(Self::new(store, options.map_or(IDLE_TIMEOUT, |options| options.timeout), IDLE_TIMEOUT, clock))
    }

    pub(super) fn new(
        store: Option<Arc<dyn RemoteStore>>,
        timeout: Duration,
        idle_timeout: Duration,
        clock: Clock,
    ) -> Self {
        Self(Arc::new(Shared {
            store,
            timeout,
            idle_timeout,
            clock,
            state: Mutex::default(),
            arrived: Default::default(),
            stopped: Condvar::new(),
        }))
    }

    /// Queues `call`, from any thread of the broker. If that is impossible, it fails before this returns.
    pub fn call(&self, call: Call) {
        self.0.submit(vec![call]);
    }

    /// Makes puts and deletions wait, without a deadline.
    pub(crate) fn hold_changes(&self) {
        self.0.state.lock().held.get_or_insert_default();
    }

    /// Whether a put or a deletion is held.
    pub(crate) fn has_held_changes(&self) -> bool {
        self.0.state.lock().held.as_ref().is_some_and(|held| !held.is_empty())
    }

    /// Queues the held calls, and holds no more.
    pub(crate) fn release_changes(&self) {
        let held = self.0.state.lock().held.take();
        self.0.submit(held.unwrap_or_default());
    }

    #[cfg(test)]
    pub(super) fn count(&self) -> usize {
        self.0.state.lock().threads.iter().sum()
    }

    /// Drops all calls, present and future, without an outcome.
    pub(crate) fn stop(&self) {
        let mut state = self.0.state.lock();
        state.is_stopped = true;
        let _dropped_after_the_lock = (std::mem::take(&mut state.queues), state.held.take());
        drop(state);
        for waiting in self.0.arrived.iter().chain([&self.0.stopped]) {
            waiting.notify_all();
        }
    }
}

impl Drop for StoreThreads {
    fn drop(&mut self) {
        self.stop();
    }
}

impl fmt::Debug for StoreThreads {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("StoreThreads")
    }
}

impl Shared {
    fn submit(self: &Arc<Self>, calls: Vec<Call>) {
        let mut calls = VecDeque::from(calls);
        while let Some(call) = calls.pop_front() {
            let lane = match call.lane {
                Lane::Upload => 0,
                Lane::Control => 1,
                Lane::Read => 2,
                Lane::Delete => 3,
            };
            let mut state = self.state.lock();
            if state.is_stopped {
                return;
            }
            let must_wait = state.held.is_some() && matches!(call.request, Request::Put(..) | Request::Delete(_));
            if let Some(held) = state.held.as_mut().filter(|held| must_wait && held.len() < BOUND) {
                held.push(call);
                continue;
            }
            let cause = match self.start_threads(&mut state, lane) {
                Err(error) if state.threads[lane] == 0 => format!("cannot start a thread for the store: {error}"),
                _ if must_wait || state.queues[lane].waiting() >= BOUND => {
                    format!("{BOUND} calls already wait for the store")
                }
                _ => {
                    state.queues[lane].push(self.clock.instant(), call);
                    drop(state);
                    self.arrived[lane].notify_one();
                    continue;
                }
            };
            drop(state);
            calls.extend(self.finish(call.done, Err(StoreError { failure: Failure::Unavailable, cause })));
        }
    }

    /// Starts the threads that one more call in `lane` needs.
    fn start_threads(self: &Arc<Self>, state: &mut State, lane: usize) -> io::Result<()> {
        if !state.has_watch {
            let shared = Arc::clone(self);
            meters::spawn("store-watch", move || shared.watch())?;
            state.has_watch = true;
        }
        let (name, most) = LANES[lane];
        let queue = &state.queues[lane];
        let needed = most.min(queue.waiting() + queue.running() + 1);
        if state.threads[lane] <= needed {
            state.all_needed_at[lane] = self.clock.instant();
        }
        if state.threads[lane] < needed {
            let shared = Arc::clone(self);
            meters::spawn(&format!("store-{name}"), move || shared.work(lane))?;
            state.threads[lane] += 1;
        }
        Ok(())
    }

    fn work(self: Arc<Self>, lane: usize) {
        let mut state = self.state.lock();
        while !state.is_stopped {
            let begun = self.clock.instant();
            let Some((ticket, request, progress)) = state.queues[lane].begin(begun, self.timeout) else {
                // Calls wake the idle threads in turn, so a thread's own idle time would stay short in a trickle of calls.
                let left = self.idle_timeout.saturating_sub(begun.since(state.all_needed_at[lane]));
                if left.is_zero() {
                    break;
                }
                self.arrived[lane].wait_for(&mut state, left);
                continue;
            };
            MutexGuard::unlocked(&mut state, || {
                let outcome =
                    self.store.as_ref().map_or_else(no_store, |store| progress.watch(|| store.call(&request)));
                let now = self.clock.instant();
                store::count_call(&request, &outcome, now.since(begun));
                drop(request);
                let done = self.state.lock().queues[lane].end(now, ticket, &outcome);
                self.submit(done.map(|done| self.finish(done, outcome)).unwrap_or_default());
            });
        }
        state.threads[lane] -= 1;
    }

    fn watch(self: Arc<Self>) {
        let mut state = self.state.lock();
        while !state.is_stopped && state.threads.iter().any(|threads| *threads > 0) {
            self.stopped.wait_for(&mut state, MAX_CHECK_INTERVAL.min(self.timeout));
            let mut expired = Vec::new();
            for (queue, (name, _)) in state.queues.iter_mut().zip(LANES) {
                expired.extend(queue.expire(self.clock.instant(), self.timeout));
                metrics::gauge!(store::QUEUED, "lane" => name).set(queue.waiting() as f64);
                metrics::gauge!(store::RUNNING, "lane" => name).set(queue.running() as f64);
            }
            MutexGuard::unlocked(&mut state, || {
                for done in expired {
                    self.submit(self.finish(done, Err(millrace_stores::timed_out())));
                }
            });
        }
        state.has_watch = false;
    }

    /// Passes on an outcome, and returns the calls that follow from it. The lock must not be held.
    fn finish(&self, done: OutcomeCallback, outcome: Outcome) -> Vec<Call> {
        done(self.clock.instant(), outcome.inspect_err(|error| store::count_failure(error.failure)))
    }
}

fn no_store() -> Outcome {
    Err(StoreError { failure: Failure::Refused, cause: millrace_tier::NO_STORE.to_owned() })
}
