//! Tracks the topic's partitions while `millrace consume` runs, to notice new and leaderless partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use millrace_client::{ClientError, PartitionDescription, TopicPartition};

use super::ConsumeArgs;
use super::start::some;

/// How long a partition may be leaderless before the command warns about it. A normal election finishes sooner.
const NOTICE: Duration = Duration::from_secs(1);

/// The partitions that the command reads. All times are relative to the start of the command.
pub(super) struct Partitions {
    topic: Arc<str>,
    selected: BTreeSet<i32>,
    /// Whether the command must assign itself the partitions that are added to the topic while it runs.
    grows: bool,
    leaderless: BTreeMap<i32, Leaderless>,
}

struct Leaderless {
    since: Duration,
    replicas: Arc<[i32]>,
    /// Whether the partition has had no leader since the start, so that reading has not begun.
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
    fn new(partition: &PartitionDescription, since: Duration, is_postponed: bool) -> Self {
        Self { since, replicas: partition.replicas.as_slice().into(), is_postponed, is_reported: false }
    }
}

impl Partitions {
    pub(super) fn new(args: &ConsumeArgs, described: &[PartitionDescription]) -> Self {
        let leaderless = described.iter().filter(|one| one.leader < 0);
        Self {
            topic: args.topic.as_str().into(),
            selected: described.iter().map(|one| one.partition).collect(),
            grows: args.group.is_none() && args.partition.is_empty() && !args.exit_at_end,
            leaderless: leaderless.map(|one| (one.partition, Leaderless::new(one, Duration::ZERO, true))).collect(),
        }
    }

    /// Whether the partition has had no leader since the start.
    pub(super) fn is_postponed(&self, number: i32) -> bool {
        self.leaderless.get(&number).is_some_and(|one| one.is_postponed)
    }

    /// Applies the current metadata.
    pub(super) fn update(&mut self, now: Duration, described: &[PartitionDescription]) -> Changes {
        let mut changes = Changes::default();
        for one in described {
            let number = one.partition;
            let partition = || TopicPartition::new(Arc::clone(&self.topic), number);
            if one.leader >= 0 {
                if self.leaderless.remove(&number).is_some_and(|was| was.is_postponed) {
                    changes.led.push(partition());
                } else if self.grows && self.selected.insert(number) {
                    changes.added.push(partition());
                }
            } else if self.grows || self.selected.contains(&number) {
                let state = self.leaderless.entry(number).or_insert_with(|| Leaderless::new(one, now, false));
                if !state.is_reported && now >= state.since + NOTICE {
                    state.is_reported = true;
                    changes.overdue.push(number);
                }
            }
        }
        changes
    }

    /// Builds a message that lists the given leaderless partitions and their replicas.
    pub(super) fn explain(&self, numbers: &[i32]) -> String {
        let text = |number: &i32| {
            let replicas = Arc::clone(&self.leaderless.get(number)?.replicas);
            Some(ClientError::NoLeader { topic: Arc::clone(&self.topic), partition: *number, replicas }.to_string())
        };
        some(&numbers.iter().filter_map(text).collect::<Vec<_>>())
    }
}
