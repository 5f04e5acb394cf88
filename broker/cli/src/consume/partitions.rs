//! Tracks the topic's partitions while `millrace consume` runs, to notice new and leaderless partitions. A
//! partition also counts as leaderless while this machine cannot reach its leader.
//!
//! `millrace consume` keeps reading when the topic changes. It notices new partitions within about two seconds, and
//! reads them from their first record. If its next record was deleted, it says so on standard error, and continues at
//! the first remaining record.
//!
//! If a partition has no leader, `millrace consume` reports that partition, and reads the others meanwhile. With
//! `--exit-at-end`, the command waits 3 s by default for a leader that was missing from its start. If none appears, it
//! prints the other partitions, and exits with 3.
//!
//! Filters run in the command, which still fetches every record.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use millrace_client::{ClientError, PartitionDescription, TopicPartition};

use super::ConsumeArgs;
use super::start::some;
use crate::error::{CliError, advice};
use crate::exit_code::EXIT_UNREACHABLE;
use crate::outage::WARNING_DELAY;

/// The start of the error message when `--exit-at-end` gives up.
pub(super) const NOT_ALL_READ: &str = "not all records were read";

/// The partitions without a connection to a leader, each with the reason.
type UnreachablePartitions = BTreeMap<TopicPartition, ClientError>;

/// The partitions that the command reads. All times here are measured from the moment the command started.
pub(super) struct Partitions {
    topic: Arc<str>,
    selected: BTreeSet<i32>,
    /// Whether the command must assign itself the partitions that are added to the topic while it runs.
    grows: bool,
    leaderless: BTreeMap<i32, Leaderless>,
}

struct Leaderless {
    since: Duration,
    cause: ClientError,
    /// Whether the partition has had no leader since the command started, so that reading has not begun.
    is_postponed: bool,
    is_reported: bool,
}

/// The partition changes found by a metadata refresh.
#[derive(Default)]
pub(super) struct Changes {
    /// Partitions that were added to the topic.
    pub(super) added: Vec<TopicPartition>,
    /// Partitions that had been leaderless since the command started, and now have a leader.
    pub(super) led: Vec<TopicPartition>,
    /// Partitions that have now been leaderless for long enough to warn the user.
    pub(super) overdue: Vec<i32>,
}

impl Leaderless {
    fn new(cause: &ClientError, since: Duration, is_postponed: bool) -> Self {
        Self { since, cause: cause.clone(), is_postponed, is_reported: false }
    }
}

impl Partitions {
    pub(super) fn new(
        args: &ConsumeArgs,
        described: &[PartitionDescription],
        unreached: &UnreachablePartitions,
    ) -> Self {
        let postponed = |cause| Leaderless::new(cause, Duration::ZERO, true);
        Self {
            topic: args.topic.as_str().into(),
            selected: described.iter().map(|one| one.partition).collect(),
            grows: args.group.is_none() && args.partition.is_empty() && !args.exit_at_end,
            leaderless: unreached.iter().map(|(one, cause)| (one.partition, postponed(cause))).collect(),
        }
    }

    /// Whether the partition has had no leader since the command started.
    pub(super) fn is_postponed(&self, number: i32) -> bool {
        self.leaderless.get(&number).is_some_and(|one| one.is_postponed)
    }

    /// Returns those of the topic's partitions that the command has to read.
    pub(super) fn wanted(&self, described: &[PartitionDescription]) -> Vec<TopicPartition> {
        let wanted = described.iter().filter(|one| self.grows || self.selected.contains(&one.partition));
        wanted.map(|one| TopicPartition::new(Arc::clone(&self.topic), one.partition)).collect()
    }

    /// Records which of the `wanted` partitions are now leaderless (those in `unreached`), and returns the changes.
    pub(super) fn update(
        &mut self,
        now: Duration,
        wanted: Vec<TopicPartition>,
        unreached: &UnreachablePartitions,
    ) -> Changes {
        let mut changes = Changes::default();
        for partition in wanted {
            let number = partition.partition;
            if let Some(cause) = unreached.get(&partition) {
                let state = self.leaderless.entry(number).or_insert_with(|| Leaderless::new(cause, now, false));
                state.cause = cause.clone();
                if !state.is_reported && now >= state.since + WARNING_DELAY {
                    state.is_reported = true;
                    changes.overdue.push(number);
                }
            } else if self.leaderless.remove(&number).is_some_and(|was| was.is_postponed) {
                changes.led.push(partition);
            } else if self.selected.insert(number) {
                changes.added.push(partition);
            }
        }
        changes
    }

    /// Builds a message that lists the given leaderless partitions, each with the cause.
    pub(super) fn explain(&self, numbers: &[i32]) -> String {
        let text = |number: &i32| match &self.leaderless.get(number)?.cause {
            cause @ ClientError::NoLeader { .. } => Some(cause.to_string()),
            cause => Some(format!("{}-{number}: {cause}", self.topic)),
        };
        some(&numbers.iter().filter_map(text).collect::<Vec<_>>())
    }

    /// Returns the error to exit with when these partitions cannot be read, or `None` if none of them is leaderless.
    pub(super) fn failure(&self, numbers: &[i32]) -> Option<CliError> {
        let (_, hint) = advice(&numbers.iter().find_map(|number| self.leaderless.get(number))?.cause);
        let hint = crate::suggested::about_operands(hint);
        Some(CliError::with_code(EXIT_UNREACHABLE, format!("{NOT_ALL_READ}: {}\n  {hint}", self.explain(numbers))))
    }
}
