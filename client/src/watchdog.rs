//! Tells the log and a gauge when a client is held up by something that it retries without an error.

use std::time::Duration;

use millrace_types::Instant;

use crate::error::ClientError;
use crate::statistics::{Labels, Level, Series};

/// Elections, and the first join of a group, take less time than this.
const PATIENCE: Duration = Duration::from_secs(5);

/// The time between two warnings about the same trouble.
const REMINDER: Duration = Duration::from_secs(30);

const HELD_UP: Series = ("held_up", "Clients that have been held up for 5 s or more; the log has the cause");

/// Watches the trouble of one client.
pub(crate) struct Watchdog {
    /// The kind of the client and its name, as in "consumer of the group billing".
    client: String,
    gauge: Level,
    since: Option<Instant>,
    warned_at: Option<Instant>,
}

impl Watchdog {
    pub(crate) fn new(client: String, labels: &Labels) -> Self {
        Self { client, gauge: labels.level(HELD_UP), since: None, warned_at: None }
    }

    /// Takes what holds the client up at present.
    pub(crate) fn observe(&mut self, now: Instant, trouble: Option<ClientError>) {
        let client = &self.client;
        let Some(cause) = trouble else {
            if self.warned_at.take().is_some() {
                tracing::info!(client, "the client is no longer held up");
                self.gauge.set(0.0);
            }
            self.since = None;
            return;
        };
        let lasted = now.since(*self.since.get_or_insert(now));
        if lasted >= PATIENCE && self.warned_at.is_none_or(|at| now.since(at) >= REMINDER) {
            tracing::warn!(client, seconds = lasted.as_secs(), %cause, "the client is held up, and keeps trying");
            self.warned_at = Some(now);
            self.gauge.set(1.0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lasting_trouble_is_reported_and_then_twice_a_minute() {
        let mut watchdog = Watchdog::new(String::new(), &Labels::new("", None));
        let mut warnings = Vec::new();
        for second in 0..100 {
            let now = Instant::from_micros(second * 1_000_000);
            let is_troubled = second < 4 || (10..80).contains(&second);
            watchdog.observe(now, is_troubled.then_some(ClientError::BufferFull));
            warnings.extend((watchdog.warned_at == Some(now)).then_some(second));
        }
        assert_eq!((warnings, watchdog.warned_at), (vec![15, 45, 75], None));
    }
}
