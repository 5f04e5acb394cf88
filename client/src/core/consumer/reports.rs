//! Reports positions that move without a seek, and commits that cannot advance.

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_types::{Instant, Offset};

use super::ConsumerCore;
use crate::model::TopicPartition;

/// The time between two searches for stalled commits, unless `max_poll_interval` is shorter.
const STALL_INTERVAL: Duration = Duration::from_secs(30);

/// The number of resets that are kept for the application. The log has all of them.
const RESETS_MAX: usize = 1024;

/// The reason why a position is no longer valid.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ResetCause {
    OutOfRange,
    Truncated,
    Recreated,
    NotCommitted,
}

/// A position that the consumer had to move, so that it skips or repeats offsets. Its text has the reason.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PositionReset {
    /// The partition.
    pub partition: TopicPartition,
    /// The offset that the consumer would have read next.
    pub from: Offset,
    /// The offset at which reading continues.
    pub to: Offset,
    cause: ResetCause,
}

impl std::fmt::Display for PositionReset {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { partition, from, to, cause } = self;
        let cause = match cause {
            ResetCause::OutOfRange if from < to => "records were deleted before they were read",
            ResetCause::OutOfRange => "the position was beyond the end of the log",
            ResetCause::Truncated => "the log was truncated",
            ResetCause::Recreated => "the topic was deleted and created again",
            ResetCause::NotCommitted => "there is no committed offset to go back to",
        };
        write!(f, "{partition} continues at offset {to} instead of {from}: {cause}")
    }
}

#[derive(Debug, Default)]
pub(super) struct Reports {
    resets: Vec<PositionReset>,
    reset_count: u64,
    /// The time of the last search for stalled commits.
    searched_at: Option<Instant>,
    /// The offset at which each partition was held up at that time.
    held_up: BTreeMap<TopicPartition, Offset>,
}

impl Reports {
    pub(super) fn reset(&mut self, partition: &TopicPartition, from: Offset, to: Offset, cause: ResetCause) {
        let reset = PositionReset { partition: partition.clone(), from, to, cause };
        tracing::warn!(%reset, "the position was reset");
        self.reset_count += 1;
        if self.resets.len() < RESETS_MAX {
            self.resets.push(reset);
        }
    }
}

impl ConsumerCore {
    pub(crate) const fn reset_count(&self) -> u64 {
        self.reports.reset_count
    }

    pub(crate) fn take_resets(&mut self) -> Vec<PositionReset> {
        std::mem::take(&mut self.reports.resets)
    }

    /// Warns of each partition that one record has held up since the last search. This needs no timer, because
    /// heartbeats, fetches and commits advance the consumer.
    pub(super) fn report_stalls(&mut self, now: Instant) {
        let interval = STALL_INTERVAL.min(self.config.max_poll_interval);
        if self.reports.searched_at.is_some_and(|at| now.since(at) < interval) {
            return;
        }
        self.reports.searched_at = Some(now);
        let before = std::mem::take(&mut self.reports.held_up);
        for (partition, reader) in self.readers.iter() {
            let awaited = self.readers.awaited.contains_key(partition).then_some(reader.position);
            let Some(offset) = reader.receipts.first().map(|first| first.0).or(awaited) else { continue };
            if before.get(partition) == Some(&offset) {
                self.counts.stalls += 1;
                tracing::warn!(%partition, offset, "commits are stalled: the handler or transaction of a record has not ended");
            }
            self.reports.held_up.insert(partition.clone(), offset);
        }
    }
}
