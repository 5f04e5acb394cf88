//! Timeouts and limits of a shard: Kafka's `group.*` and `offsets.*` settings, plus Millrace's own limits. A shard is
//! the set of groups in one partition of `__consumer_offsets`.

use std::time::Duration;

/// Settings of a [`GroupShard`](crate::GroupShard).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupConfig {
    /// `group.min.session.timeout.ms`.
    pub min_session_timeout: Duration,
    /// `group.max.session.timeout.ms`.
    pub max_session_timeout: Duration,
    /// `group.initial.rebalance.delay.ms`: how long an empty group waits for more members (KIP-134).
    pub initial_rebalance_delay: Duration,
    /// `group.max.size`: the maximum number of members of one group.
    pub max_group_size: usize,
    /// `offset.metadata.max.bytes`: the longest metadata of a committed offset, in UTF-16 code units.
    pub offset_metadata_max_bytes: usize,
    /// `offsets.retention.minutes`: how long offsets are kept after the last member has left, or after their commit if
    /// the group never had members (KIP-211).
    pub offsets_retention: Duration,
    /// `offsets.retention.check.interval.ms`.
    pub offsets_retention_check_interval: Duration,
    /// The maximum size of a record (key plus value) that fits into a batch of `__consumer_offsets`.
    pub max_record_bytes: usize,
    /// The maximum number of groups in one shard (one partition of `__consumer_offsets`).
    pub max_groups: usize,
    /// The maximum number of members across a shard's groups. Member ids that were handed out but not yet used to join
    /// count too.
    pub max_members: usize,
    /// The maximum number of committed offsets of all groups of one shard.
    pub max_offsets: usize,
    /// The maximum total size, in bytes, of the names, protocol metadata and assignments of a shard's members.
    pub max_member_bytes: usize,
    /// The maximum total size, in bytes, of a shard's live records: the latest record of each key that is not deleted.
    /// Offset commits that would exceed it are refused.
    pub max_live_bytes: usize,
}

impl Default for GroupConfig {
    /// Apache Kafka 4's defaults, plus Millrace's own limits for each partition of `__consumer_offsets`.
    ///
    /// With 50 such partitions, a hostile client can occupy at most a few gigabytes of memory in total. The largest
    /// known Kafka clusters stay far below the limits.
    fn default() -> Self {
        Self {
            min_session_timeout: Duration::from_millis(6_000),
            max_session_timeout: Duration::from_millis(1_800_000),
            initial_rebalance_delay: Duration::from_millis(3_000),
            max_group_size: usize::MAX,
            offset_metadata_max_bytes: 4_096,
            offsets_retention: Duration::from_secs(10_080 * 60),
            offsets_retention_check_interval: Duration::from_millis(600_000),
            max_record_bytes: 1_000_000,
            max_groups: 20_000,
            max_members: 20_000,
            max_offsets: 200_000,
            max_member_bytes: 32 << 20,
            max_live_bytes: 64 << 20,
        }
    }
}
