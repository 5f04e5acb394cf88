//! The one policy for calls to any store, of brokers and commands alike (rule B16): valid paths, retries, time-outs by
//! progress, and the limits of the rates.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use millrace_tier::{Backoff, Failure, Outcome, Request, Response, StoreError};
use parking_lot::Mutex;

use crate::options::StoreOptions;
use crate::progress;
use crate::store::{RemoteStore, refused};

/// The longest retry timeout for a store that has never answered. Its address is probably wrong.
const FIRST_TIMEOUT: Duration = Duration::from_millis(1_500);

/// The most bytes that are assumed to wait in buffers on the way to the store, and the least rate at which they leave.
const BUFFERED_BYTES: u64 = 8 << 20;
const MIN_RATE: u64 = 256 << 10;

/// The most that the time of sending adds to the wait for the answer.
const MAX_DRAIN: Duration = Duration::from_mins(2);

/// Whether `path` stays below the root. A restore reads paths from the store, so they are not trusted.
pub(crate) fn is_path(path: &str) -> bool {
    path.split('/').all(|part| !matches!(part, "" | "." | "..")) && !path.contains(char::is_control)
}

/// Refuses invalid paths, repeats calls while the store is unavailable, and adds the request to the cause of each error.
pub(crate) struct RetryingStore {
    store: Arc<dyn RemoteStore>,
    retry_timeout: Duration,
    has_answered: AtomicBool,
}

impl RetryingStore {
    pub(crate) fn new(store: Arc<dyn RemoteStore>, options: &StoreOptions) -> Self {
        Self { store, retry_timeout: options.retry_timeout, has_answered: AtomicBool::new(false) }
    }

    /// All four calls are safe to repeat (rule B2).
    fn repeat(&self, request: &Request) -> Outcome {
        let began = Instant::now();
        let mut backoff = Backoff::default();
        let mut paused = Duration::ZERO;
        loop {
            let outcome = self.store.call(request);
            if !outcome.as_ref().is_err_and(|error| error.failure == Failure::Unavailable) {
                self.has_answered.store(true, Ordering::Relaxed);
                return outcome;
            }
            let is_known = self.has_answered.load(Ordering::Relaxed) || outcome.as_ref().is_err_and(has_status);
            let retry_timeout = if is_known { self.retry_timeout } else { self.retry_timeout.min(FIRST_TIMEOUT) };
            let pause = backoff.pause();
            paused += pause;
            if paused > retry_timeout || began.elapsed() > retry_timeout.saturating_mul(4) {
                return outcome;
            }
            progress::sleep(pause);
        }
    }
}

impl RemoteStore for RetryingStore {
    fn call(&self, request: &Request) -> Outcome {
        let is_valid = match request {
            Request::Put(path, _) | Request::Get(path, _) | Request::Delete(path) => is_path(path),
            Request::List { folder, .. } => folder.is_empty() || folder.strip_suffix('/').is_some_and(is_path),
        };
        let outcome = match request {
            _ if !is_valid => Err(refused("the path is invalid")),
            // HTTP cannot express an empty range.
            Request::Get(_, Some(range)) if range.is_empty() => Ok(Response::Bytes(Bytes::new())),
            _ => self.repeat(request),
        };
        outcome.map_err(|error| StoreError { cause: format!("{} ({request})", error.cause), ..error })
    }
}

/// Whether `error` names the status of a response, so that a service has answered.
fn has_status(error: &StoreError) -> bool {
    error.cause.contains(": status ")
}

/// The wait for the confirmation of `bytes` whose sending has taken `sending`. Their way through buffers shows no progress.
pub(crate) fn confirmation(timeout: Duration, bytes: u64, sending: Duration) -> Duration {
    timeout + Duration::from_millis(bytes.min(BUFFERED_BYTES) * 1_000 / MIN_RATE) + sending.min(MAX_DRAIN)
}

/// The limit of a rate, which all calls share in the order of their arrival.
#[derive(Debug)]
pub(crate) struct RateLimiter {
    bytes_per_second: Option<u64>,
    free_at: Mutex<Instant>,
}

impl RateLimiter {
    pub(crate) fn new(bytes_per_second: Option<u64>) -> Self {
        Self { bytes_per_second, free_at: Mutex::new(Instant::now()) }
    }

    /// Counts `bytes` that move, and waits until the rate allows them.
    pub(crate) fn pass(&self, bytes: usize) {
        progress::moved();
        let Some(rate) = self.bytes_per_second.filter(|_| bytes > 0) else { return };
        let now = Instant::now();
        let mut free_at = self.free_at.lock();
        let turn = now.max(*free_at);
        *free_at = turn + Duration::from_secs_f64(bytes as f64 / rate.max(1) as f64);
        drop(free_at);
        progress::sleep(turn - now);
    }
}
