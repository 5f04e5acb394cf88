//! Measures how long votes take, so that the log's timeouts follow slow disks (M11).
//!
//! A broker estimates the *vote time* as the shorter of its last two journal writes or prepare phases. If the vote time
//! is 1 s or more, a command times out after 20 vote times instead of 10 s, but after 200 s at most. If it is 200 ms or
//! more, a proposer that has lost a round pauses for at least four vote times, or until the slot is decided.

use std::time::Duration;

use millrace_types::Instant;

use super::settings::Settings;

/// Votes below this time leave the commit timeout as it is.
const SLOW_VOTE: Duration = Duration::from_secs(1);

/// A command may take as long as this many slow votes. It needs three, and its competitors need theirs.
const VOTES_PER_COMMAND: u32 = 20;

const MAX_COMMIT_TIMEOUT: Duration = Duration::from_secs(200);

/// The durations of journal writes and of prepare phases. The latter show the acceptors' disks to the other brokers.
#[derive(Debug, Default)]
pub(super) struct Pace {
    last: Duration,
    /// The shorter of the last two durations, so that a single stall changes nothing.
    steady: Duration,
    /// When the journal write in progress began.
    pub(super) writing_since: Option<Instant>,
}

impl Pace {
    /// Records a write or a prepare phase that ends now.
    pub(super) fn note(&mut self, began: Option<Instant>, now: Instant) {
        let Some(took) = began.map(|began| now.since(began)) else { return };
        self.steady = self.last.min(took);
        self.last = took;
    }

    /// How long a new command waits for its decision.
    pub(super) fn commit_timeout(&self, settings: &Settings) -> Duration {
        if self.steady < SLOW_VOTE {
            return settings.commit_timeout;
        }
        self.steady.saturating_mul(VOTES_PER_COMMAND).min(MAX_COMMIT_TIMEOUT).max(settings.commit_timeout)
    }

    /// Whether commands that are forwarded to this broker would wait long for its disk.
    pub(super) fn delays_others(&self, now: Instant, settings: &Settings) -> bool {
        let hangs = self.writing_since.is_some_and(|since| now.since(since) >= settings.forward_timeout / 2);
        hangs || self.is_slow(settings)
    }

    /// The shortest pause for a competitor. A refusal needs no write, so it does not show that the competitor needs two
    /// slow votes, each of which may wait for another write.
    pub(super) fn least_backoff(&self, settings: &Settings) -> Duration {
        if self.is_slow(settings) { self.steady.saturating_mul(4) } else { settings.backoff_min }
    }

    fn is_slow(&self, settings: &Settings) -> bool {
        self.steady >= settings.forward_timeout / 10
    }
}
