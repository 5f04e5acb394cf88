//! Timeouts and limits of a shard: Kafka's `group.*` and `offsets.*` settings, plus Millrace's own limits. A shard is
//! the set of groups in one partition of `__consumer_offsets`.
//!
//! The first FindCoordinator request creates that topic, with the settings in `offsets.topic.*`. On a single broker,
//! the topic has one replica until the cluster grows. The topic uses the broker's default `flush.messages`, so commits
//! are as durable as other records.

use std::time::Duration;

use crate::memory::GroupPools;

/// Settings of a [`GroupShard`](crate::GroupShard).
#[derive(Debug, Clone)]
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
    /// The memory of the groups.
    pub pools: GroupPools,
    /// The settings of groups that use the consumer protocol.
    pub consumer: ConsumerConfig,
    /// The settings of share groups that have no configuration of their own.
    pub share: ShareSettings,
    /// The settings of streams groups that have no configuration of their own.
    pub streams: StreamsSettings,
}

/// Kafka's `group.streams.*` settings, for streams groups (KIP-1071).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StreamsSettings {
    /// The timeouts and intervals.
    pub timing: ConsumerTiming,
    /// How long an empty group waits for more members before its first assignment.
    pub initial_delay: Duration,
    /// The number of standby copies of each task with state.
    pub standbys: usize,
    /// The maximum number of members of one group.
    pub max_size: usize,
    /// Whether heartbeats come sooner while a member waits for a change. Kafka keeps their interval.
    pub shortens_heartbeats: bool,
}

/// Kafka's `group.share.*` settings, for share groups (KIP-932).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ShareSettings {
    /// The time without a heartbeat after which a member is removed.
    pub session_timeout: Duration,
    /// The time between two heartbeats of a member.
    pub heartbeat_interval: Duration,
    /// How long a member has to acknowledge a record before it is delivered again.
    pub lock_duration: Duration,
    /// How often a record is delivered at most.
    pub delivery_limit: i16,
    /// The most records of one partition that are in flight: delivered, but not finished.
    pub max_locks: i64,
    /// The maximum number of members of one group.
    pub max_size: usize,
    /// Whether members may renew their locks (KIP-1222).
    pub may_renew: bool,
    /// The pause after a record's first failed delivery. It doubles with each further one.
    pub backoff: Duration,
    /// The longest such pause.
    pub max_backoff: Duration,
    /// Whether a record waits until all earlier ones of its key are finished.
    pub is_ordered: bool,
    /// Whether a record that is given up gets a dead letter (KIP-1191).
    pub has_dead_letters: bool,
    /// Whether the rules for slow jobs apply (queues Q8 to Q14).
    pub is_queue: bool,
    /// How long the heartbeats of a queue's worker keep a lock at most.
    pub max_lock_duration: Duration,
    /// How many jobs a queue's worker may hold, however slow it is.
    pub concurrency: i64,
    /// How many jobs it may hold, however fast it is.
    pub max_jobs: i64,
}

impl ShareSettings {
    /// The default of `max_lock_duration`, in milliseconds.
    pub const MAX_LOCK_MS: i64 = 6 * 3_600_000;

    /// Turns the brokers' settings into the defaults of a queue.
    #[must_use]
    pub fn for_queue(self) -> Self {
        // Three missing heartbeats tell a dead worker from one that has closed an idle connection.
        let heartbeat_interval = self.heartbeat_interval.min(Duration::from_secs(1));
        // A worker runs one slow job at a time, so a queue needs more members than a plain group.
        Self { is_queue: true, heartbeat_interval, max_size: self.max_size.saturating_mul(5), ..self }
    }
}

/// Kafka's `group.consumer.*` settings, for groups that use the consumer protocol (KIP-848).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsumerConfig {
    /// The timing of groups that have no configuration of their own.
    pub timing: ConsumerTiming,
    /// `group.consumer.max.size`: the maximum number of members of one group.
    pub max_size: usize,
    /// `group.consumer.assignors`: the assignors that members may ask for. The first one is the default.
    pub assignors: Vec<Assignor>,
    /// `group.consumer.migration.policy`.
    pub migration: Migration,
    /// Whether heartbeats come sooner while a member waits for a change. Kafka keeps their interval.
    pub shortens_heartbeats: bool,
}

/// The timing of a streams group, or of a group that uses the consumer protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConsumerTiming {
    /// The time without a heartbeat after which a member is removed.
    pub session_timeout: Duration,
    /// The time between two heartbeats of a member, while nothing is changing.
    pub heartbeat_interval: Duration,
    /// The shortest time between two assignments that are caused by members joining or leaving.
    pub assignment_interval: Duration,
}

/// An algorithm with which the coordinator assigns partitions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Assignor {
    /// Gives all members equally many partitions, and moves as few as possible.
    Uniform,
    /// Splits each topic into consecutive ranges.
    Range,
}

impl Assignor {
    /// The name that clients and the configuration use.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Uniform => "uniform",
            Self::Range => "range",
        }
    }
}

/// The directions in which a group with members may change its protocol. An empty group may always change it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Migration {
    /// Both directions.
    Bidirectional,
    /// Only from the classic protocol to the consumer protocol.
    Upgrade,
    /// Only from the consumer protocol to the classic protocol.
    Downgrade,
    /// Neither direction.
    Disabled,
}

impl Migration {
    pub(crate) const fn allows_upgrade(self) -> bool {
        matches!(self, Self::Bidirectional | Self::Upgrade)
    }

    pub(crate) const fn allows_downgrade(self) -> bool {
        matches!(self, Self::Bidirectional | Self::Downgrade)
    }
}

impl Default for GroupConfig {
    /// Apache Kafka 4's defaults.
    fn default() -> Self {
        let timing = ConsumerTiming {
            session_timeout: Duration::from_secs(45),
            heartbeat_interval: Duration::from_secs(5),
            assignment_interval: Duration::from_secs(1),
        };
        Self {
            min_session_timeout: Duration::from_millis(6_000),
            max_session_timeout: Duration::from_millis(1_800_000),
            initial_rebalance_delay: Duration::from_millis(3_000),
            max_group_size: usize::MAX,
            offset_metadata_max_bytes: 4_096,
            offsets_retention: Duration::from_secs(10_080 * 60),
            offsets_retention_check_interval: Duration::from_millis(600_000),
            max_record_bytes: 1_000_000,
            pools: GroupPools::default(),
            consumer: ConsumerConfig {
                timing,
                max_size: usize::MAX,
                assignors: vec![Assignor::Uniform, Assignor::Range],
                migration: Migration::Bidirectional,
                shortens_heartbeats: true,
            },
            streams: StreamsSettings {
                timing,
                initial_delay: Duration::from_secs(3),
                standbys: 0,
                max_size: usize::MAX,
                shortens_heartbeats: true,
            },
            share: ShareSettings {
                session_timeout: Duration::from_secs(45),
                heartbeat_interval: Duration::from_secs(5),
                lock_duration: Duration::from_secs(30),
                delivery_limit: 5,
                max_locks: 2_000,
                max_size: 200,
                may_renew: true,
                backoff: Duration::ZERO,
                max_backoff: Duration::from_secs(300),
                is_ordered: false,
                has_dead_letters: false,
                is_queue: false,
                max_lock_duration: Duration::from_millis(ShareSettings::MAX_LOCK_MS.unsigned_abs()),
                concurrency: 1,
                max_jobs: i64::from(i32::MAX),
            },
        }
    }
}
