//! Decides when a log that could not be opened, at a start or at its creation, is tried again (rule R28).

use std::collections::{BTreeMap, BTreeSet};

use millrace_storage::Failure;
use millrace_tier::Backoff;
use millrace_types::{Instant, TopicPartition};

use super::LogToOpen;

/// The most logs that are tried again at a time.
const MAX_ATTEMPTS: usize = 4;

/// The logs whose opening has failed.
#[derive(Debug, Default)]
pub(super) struct UnopenedLogs {
    logs: BTreeMap<TopicPartition, Attempts>,
    /// The logs that wait for their next attempt, by its time.
    waiting: BTreeMap<(Instant, TopicPartition), LogToOpen>,
    trying: BTreeSet<TopicPartition>,
}

#[derive(Debug, Default)]
struct Attempts {
    backoff: Backoff,
    due: Instant,
    /// The text of the cause that was logged last.
    logged: String,
}

impl UnopenedLogs {
    /// Notes a failed attempt, and plans the next one if the failure is passing.
    pub(super) fn fail(&mut self, now: Instant, mut log: LogToOpen, failure: &Failure) {
        let partition = log.partition;
        let cause = failure.to_string();
        self.trying.remove(&partition);
        let attempts = self.logs.entry(partition).or_default();
        if !failure.is_passing() {
            return tracing::error!(%partition, cause, "the partition is offline until the process restarts");
        }
        if attempts.logged != cause {
            tracing::error!(%partition, cause, "the partition is offline, and opens again by itself");
            attempts.logged = cause;
        }
        // The attempt may have truncated the records of a failed flush, so the next one would not miss them.
        log.remembered.hard_state.recovering |= log.remembered.known.suspect;
        attempts.due = now.after(attempts.backoff.pause());
        self.waiting.insert((attempts.due, partition), log);
    }

    /// Forgets a log that is open or deleted. Returns whether it had failed.
    pub(super) fn remove(&mut self, partition: TopicPartition) -> bool {
        self.trying.remove(&partition);
        let Some(attempts) = self.logs.remove(&partition) else { return false };
        self.waiting.remove(&(attempts.due, partition));
        true
    }

    /// Returns a log whose attempt begins now.
    pub(super) fn next(&mut self, now: Instant) -> Option<LogToOpen> {
        if self.deadline() > now {
            return None;
        }
        let ((_, partition), log) = self.waiting.pop_first()?;
        self.trying.insert(partition);
        Some(log)
    }

    /// The time at which [`UnopenedLogs::next`] has a log.
    pub(super) fn deadline(&self) -> Instant {
        if self.trying.len() >= MAX_ATTEMPTS {
            return Instant::NEVER;
        }
        self.waiting.first_key_value().map_or(Instant::NEVER, |((due, _), _)| *due)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use millrace_storage::{Activity, DiskError, LogConfig};
    use millrace_types::TopicId;

    use super::*;
    use crate::host::StoredHardState;

    fn log(number: i32) -> LogToOpen {
        let partition = TopicPartition::new(TopicId::from_u128(7), number);
        LogToOpen {
            partition,
            config: LogConfig::default(),
            voters: Vec::new(),
            remembered: StoredHardState::default(),
        }
    }

    #[test]
    fn attempts_back_off_are_bounded_and_end_at_a_lasting_failure_or_a_deletion() {
        let lacking = DiskError::NoDescriptor { path: "a".into() };
        let mut logs = UnopenedLogs::default();
        let passing = Failure::new(Activity::Opening, lacking.clone());
        let at = |ms| Instant::ZERO.after(Duration::from_millis(ms));
        for number in 0..6 {
            logs.fail(at(0), log(number), &passing);
        }
        assert!(logs.next(at(99)).is_none());
        assert_eq!(std::iter::from_fn(|| logs.next(at(100))).count(), MAX_ATTEMPTS);
        assert!(logs.remove(log(4).partition) && logs.remove(log(5).partition) && !logs.remove(log(6).partition));
        let failed = DiskError::Poisoned { path: "a".into(), cause: Box::new(lacking) };
        logs.fail(at(100), log(0), &Failure::new(Activity::Opening, failed));
        assert_eq!(logs.deadline(), Instant::NEVER);
        logs.fail(at(100), log(1), &passing);
        assert_eq!(logs.deadline(), at(300));
    }
}
