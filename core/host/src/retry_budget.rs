//! The deadline of a request, and the pauses between its attempts.
//!
//! No repetition begins after the caller's deadline. The pause between attempts is a quarter of the elapsed time,
//! between 25 and 250 ms.

use std::time::Duration;

use millrace_types::Instant;

use crate::answer::{Answer, Cause, Failure};
use crate::host::Clock;

/// Returns the pause after a request has failed for `waited`. Short pauses notice the end of an election soon, and
/// longer ones spare a cluster that is down.
#[must_use]
pub fn backoff(waited: Duration) -> Duration {
    (waited / 4).clamp(Duration::from_millis(25), Duration::from_millis(250))
}

/// The time in which requests are repeated. Copies share the deadline.
///
/// A first attempt is always made, and no other begins after the deadline. An attempt in flight runs on to its host's
/// time limit, since cancelling it would make its outcome unknown.
#[derive(Clone, Copy)]
pub struct RetryBudget<'a> {
    clock: Option<&'a dyn Clock>,
    began: Instant,
    time: Duration,
}

impl<'a> RetryBudget<'a> {
    /// Allows one attempt.
    pub const NONE: Self = Self { clock: None, began: Instant::from_micros(0), time: Duration::ZERO };

    /// Sets the deadline to `time` from now.
    pub fn new(clock: &'a dyn Clock, time: Duration) -> Self {
        Self { clock: Some(clock), began: clock.now().instant, time }
    }

    /// Whether the deadline is reached.
    #[must_use]
    pub fn is_over(self) -> bool {
        self.clock.is_none_or(|clock| clock.now().instant.since(self.began) >= self.time)
    }

    /// Waits for the next attempt. Returns `false` at once if the deadline is reached.
    pub async fn pause(self) -> bool {
        let Some(clock) = self.clock.filter(|_| !self.is_over()) else { return false };
        let waited = clock.now().instant.since(self.began);
        clock.sleep(backoff(waited).min(self.time.saturating_sub(waited))).await;
        true
    }

    /// Repeats an `attempt` that changes nothing, while its error may pass.
    pub async fn read<T, E: Cause>(self, mut attempt: impl AsyncFnMut() -> Result<T, E>) -> Result<T, E> {
        self.write(true, async || attempt().await.map_err(Failure::Refused)).await.map_err(Failure::into_cause)
    }

    /// Repeats `attempt` while its error may pass. After an unknown outcome, only an idempotent one is repeated.
    pub async fn write<T, E: Cause>(
        self,
        is_idempotent: bool,
        mut attempt: impl AsyncFnMut() -> Answer<T, E>,
    ) -> Answer<T, E> {
        let mut was_unknown = false;
        loop {
            let failure = match attempt().await {
                Ok(done) => return Ok(done),
                Err(failure) => failure.after(was_unknown),
            };
            if !failure.allows_retry(is_idempotent) || !self.pause().await {
                return Err(failure);
            }
            was_unknown = failure.is_unknown();
        }
    }
}
