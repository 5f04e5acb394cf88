//! Limits how often a broker warns that it is waiting for other brokers.

use std::time::Duration;

use millrace_types::Instant;

/// How long a broker waits before the first warning. Brokers that start together need a moment to connect.
const TIMEOUT: Duration = Duration::from_secs(3);

/// How often the warning is repeated.
const REPEAT_INTERVAL: Duration = Duration::from_secs(30);

/// The time of the next warning about one wait.
#[derive(Debug)]
pub(super) struct WarningTimer(Instant);

impl WarningTimer {
    /// Begins a wait at `now`.
    pub(super) fn new(now: Instant) -> Self {
        Self(now.after(TIMEOUT))
    }

    /// Whether to warn now.
    pub(super) fn is_due(&mut self, now: Instant) -> bool {
        let is_due = now >= self.0;
        if is_due {
            self.0 = now.after(REPEAT_INTERVAL);
        }
        is_due
    }
}
