//! Settings of `run`.

use std::time::Duration;

use crate::error::{ClientError, Result};

/// With the default backoff, these attempts take about half a minute.
const ATTEMPTS: u32 = 10;

/// The records that `run` handles one after the other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Order {
    /// The records of a partition.
    Partition,
    /// The records of a partition that have the same key, or that have none.
    Key,
    /// No record waits for another.
    Any,
}

/// The concurrency, order, retries and time limits of [`Consumer::run_with`](crate::Consumer::run_with) and its kin.
#[derive(Debug, Clone, Copy)]
#[must_use]
pub struct RunConfig {
    pub(crate) concurrency: usize,
    pub(crate) order: Option<Order>,
    pub(crate) attempts: Option<u32>,
    pub(crate) backoff: Duration,
    pub(crate) backoff_max: Duration,
    pub(crate) timeout: Option<Duration>,
    pub(crate) stop_timeout: Option<Duration>,
}

impl Default for RunConfig {
    fn default() -> Self {
        let backoff = Duration::from_millis(100);
        let backoff_max = Duration::from_secs(10);
        Self { concurrency: 16, order: None, attempts: None, backoff, backoff_max, timeout: None, stop_timeout: None }
    }
}

impl RunConfig {
    /// Sets how many handlers run at a time. The default is 16. One of several partitions gets three quarters of them
    /// at most, so that it cannot stop the others.
    pub const fn concurrency(self, concurrency: usize) -> Self {
        Self { concurrency, ..self }
    }

    /// Sets the order. The default is [`Order::Partition`]. A share consumer takes only [`Order::Any`], because the
    /// order of a queue is a setting at the broker.
    pub const fn order(self, order: Order) -> Self {
        Self { order: Some(order), ..self }
    }

    /// Sets how often the handler is called for a record that fails. The default is 10. For a share consumer it is 1
    /// for each delivery, because the broker repeats jobs.
    pub const fn attempts(self, attempts: u32) -> Self {
        Self { attempts: Some(attempts), ..self }
    }

    /// Sets the pause after a failure, which doubles from `first` to `longest`. The defaults are 100 ms and 10 s.
    /// A share consumer also pauses before it releases a failed job, four times as long with each delivery.
    pub const fn backoff(self, first: Duration, longest: Duration) -> Self {
        Self { backoff: first, backoff_max: longest, ..self }
    }

    /// Sets the time after which a handler is cancelled, which counts as a failure. The default is
    /// `max_poll_interval`.
    pub const fn timeout(self, timeout: Duration) -> Self {
        Self { timeout: Some(timeout), ..self }
    }

    /// Sets how long a stop waits for the running handlers before it cancels them. The default is a consumer's
    /// [drain timeout](crate::Consumer::set_drain_timeout). For a share consumer it is the handlers' own
    /// [timeout](Self::timeout) if that is set, and at least 10 s.
    pub const fn stop_timeout(self, timeout: Duration) -> Self {
        Self { stop_timeout: Some(timeout), ..self }
    }

    /// Whether a record gets no further attempt after this failed one.
    pub(crate) fn is_last(&self, attempt: u32, is_permanent: bool) -> bool {
        is_permanent || attempt >= self.attempts.unwrap_or(ATTEMPTS)
    }

    pub(crate) fn validate(&self) -> Result<()> {
        if self.concurrency == 0 || self.attempts == Some(0) || self.timeout == Some(Duration::ZERO) {
            return Err(ClientError::config("concurrency, attempts and timeout must be greater than zero"));
        }
        if self.backoff > self.backoff_max {
            return Err(ClientError::config("the first backoff must not exceed the longest one"));
        }
        Ok(())
    }
}
