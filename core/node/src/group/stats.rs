//! Statistics about a group coordinator.

use millrace_coordinator::QueueStats;

use super::GroupCoordinator;
use crate::coordinator::Backlog;

/// Statistics about one group coordinator, for metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct GroupCoordinatorStats {
    /// The number of groups.
    pub groups: usize,
    /// The number of groups that use the consumer protocol (KIP-848).
    pub consumer_groups: usize,
    /// The number of share groups (KIP-932).
    pub share_groups: usize,
    /// The number of streams groups (KIP-1071).
    pub streams_groups: usize,
    /// The jobs of the share groups.
    pub queues: QueueStats,
    /// Members of all groups.
    pub members: usize,
    /// Committed offsets of all groups.
    pub offsets: usize,
    /// Requests without a reply.
    pub waiting_requests: usize,
    /// The size in bytes of the records queued for appending.
    pub queued_bytes: usize,
    /// Whether the log is still being read.
    pub loading: bool,
}

impl GroupCoordinator {
    /// Returns statistics for the metrics.
    #[must_use]
    pub fn stats(&self) -> GroupCoordinatorStats {
        let Backlog { waiting_requests, queued_bytes, loading } = self.backlog();
        let (groups, members, offsets) =
            self.shard().map_or((0, 0, 0), |shard| (shard.len(), shard.members(), shard.offsets()));
        let consumer_groups = self.shard().map_or(0, |shard| shard.consumer_groups());
        let share_groups = self.shard().map_or(0, |shard| shard.share_groups());
        GroupCoordinatorStats {
            groups,
            consumer_groups,
            share_groups,
            streams_groups: self.shard().map_or(0, |shard| shard.streams_groups()),
            queues: self.shard().map(|shard| shard.queue_stats()).unwrap_or_default(),
            members,
            offsets,
            waiting_requests,
            queued_bytes,
            loading,
        }
    }
}
