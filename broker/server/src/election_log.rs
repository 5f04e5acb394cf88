//! Counts and logs elections and changes of in-sync replicas.
//!
//! Losing one broker moves thousands of leaders at once, and a log line for each would drown out everything else. So
//! each window of a few seconds logs only its first few changes, followed by a count of the rest.

use metrics::Counter;
use millrace_raft::{Counters, RoleKind, Status};
use millrace_types::{Instant, TopicPartition};
use parking_lot::Mutex;

use crate::metrics as names;
use crate::recovery_log::RecoveryLog;

/// The maximum number of lines of one kind that are written within [`MOMENT`].
const MAX_LINES: u64 = 16;
/// The length of one rate-limit window. At its end, the number of omitted lines is logged.
pub(crate) const MOMENT: std::time::Duration = std::time::Duration::from_secs(5);

/// The kinds of rate-limited log lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Elected,
    Ended,
    InSync,
}

/// For each kind of log line, the summary message that reports its omitted lines.
const KINDS: [(Kind, &str); 3] = [
    (Kind::Elected, "became leader of more partitions (not logged individually)"),
    (Kind::Ended, "stopped leading more partitions (not logged individually)"),
    (Kind::InSync, "more changes of in-sync replicas (not logged individually)"),
];

/// The rate-limit counters for one kind of log line.
#[derive(Debug, Clone, Copy, Default)]
struct Lines {
    begun: Instant,
    written: u64,
    omitted: u64,
}

impl Lines {
    /// Returns whether a log line may be written now. If not, counts the line as omitted.
    fn admit(&mut self, now: Instant) -> bool {
        if self.begun.after(MOMENT) <= now && self.omitted == 0 {
            *self = Self { begun: now, ..Self::default() };
        }
        let may = self.written < MAX_LINES;
        if may {
            self.written += 1
        } else {
            self.omitted += 1
        }
        may
    }

    /// Returns and resets the number of omitted lines. Returns `None` if the window is still open or nothing was
    /// omitted.
    fn take(&mut self, now: Instant) -> Option<u64> {
        let over = self.begun.after(MOMENT) <= now && self.omitted > 0;
        over.then(|| std::mem::take(self).omitted)
    }
}

/// Metrics and rate-limited logging for elections and changes of in-sync replicas.
#[derive(Debug)]
pub(crate) struct ReplicationLogger {
    begun: Counter,
    won: Counter,
    shrinks: Counter,
    expansions: Counter,
    resets: Counter,
    lines: Mutex<[Lines; KINDS.len()]>,
    pub(crate) recoveries: RecoveryLog,
}

impl ReplicationLogger {
    /// Looks up the counters in the installed metrics recorder, like [`crate::metrics::MetricHandles::new`].
    pub(crate) fn new() -> Self {
        Self {
            begun: metrics::counter!(names::ELECTIONS_BEGUN),
            won: metrics::counter!(names::ELECTIONS_WON),
            recoveries: RecoveryLog::new(),
            shrinks: metrics::counter!(names::IN_SYNC_SHRINKS),
            expansions: metrics::counter!(names::IN_SYNC_EXPANSIONS),
            resets: metrics::counter!(names::LOG_RESETS),
            lines: Mutex::default(),
        }
    }

    fn may_log(&self, kind: Kind, now: Instant) -> bool {
        let at = KINDS.iter().position(|(known, _)| *known == kind).unwrap_or(0);
        self.lines.lock().get_mut(at).is_some_and(|lines| lines.admit(now))
    }

    /// Logs the numbers of omitted lines.
    pub(crate) fn summarise(&self, now: Instant) {
        for ((_, what), lines) in KINDS.iter().zip(self.lines.lock().iter_mut()) {
            if let Some(count) = lines.take(now) {
                tracing::info!(count, "{what}");
            }
        }
    }

    /// Compares a replica's consensus counters `before` and `after`, and reports the changes as metrics and log lines.
    /// `topic` is the name of the partition's topic, which is empty once the topic is deleted.
    pub(crate) fn tell(
        &self,
        now: Instant,
        topic: &str,
        partition: TopicPartition,
        before: &Counters,
        after: &Counters,
        state: &Status,
    ) {
        let partition = partition.partition;
        self.begun.increment(after.elections_begun - before.elections_begun);
        self.won.increment(after.elections_won - before.elections_won);
        self.shrinks.increment(after.in_sync_shrinks - before.in_sync_shrinks);
        self.expansions.increment(after.in_sync_expansions - before.in_sync_expansions);
        self.resets.increment(after.log_resets - before.log_resets);
        let epoch = state.epoch;
        let in_sync: Vec<i32> = state.in_sync.iter().map(|replica| replica.broker.0).collect();
        if after.elections_won > before.elections_won && self.may_log(Kind::Elected, now) {
            let why = after.began.map_or("", millrace_raft::ElectionReason::name);
            tracing::info!(topic, partition, epoch, why, ?in_sync, "leadership has begun");
        }
        if after.leaderships_ended > before.leaderships_ended && !topic.is_empty() && self.may_log(Kind::Ended, now) {
            let why = after.ended.map_or("", millrace_raft::ResignReason::name);
            tracing::info!(topic, partition, epoch, why, "leadership has ended");
        }
        let changes = |counters: &Counters| counters.in_sync_shrinks + counters.in_sync_expansions;
        if changes(after) > changes(before) && state.role == RoleKind::Leader && self.may_log(Kind::InSync, now) {
            tracing::info!(topic, partition, epoch, ?in_sync, "the in-sync replicas have changed");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_lines_of_a_moment_are_written() {
        let mut lines = Lines::default();
        let start = Instant::ZERO.after(MOMENT);
        let written = (0..1_000).filter(|_| lines.admit(start)).count();
        assert_eq!(u64::try_from(written), Ok(MAX_LINES));
        assert_eq!(lines.take(start), None, "the moment lasts");
        let later = start.after(MOMENT);
        assert!(!lines.admit(later), "the number of omitted lines is logged first");
        assert_eq!(lines.take(later), Some(1_001 - MAX_LINES));
        assert_eq!(lines.take(later), None);
        assert!(lines.admit(later));
    }
}
