//! A broker's settings, typed.

use std::sync::atomic::{AtomicI32, Ordering};
use std::time::Duration;

use millrace_coordinator::{
    Assignor, ConsumerConfig, ConsumerTiming, GroupConfig, Migration, ShareSettings, StreamsSettings,
};
use millrace_metadata::Image;
use millrace_metadata::config::*;
use millrace_types::{BrokerId, Incarnation};

use crate::fidelity::TRANSACTION_CHECK_MS;
use crate::login::Logins;

/// The configuration and the environment of a broker, as its cores need them.
///
/// Only [`Settings::limits`] change while the process runs.
#[derive(Debug)]
pub struct Settings {
    /// This broker's id.
    pub broker_id: BrokerId,
    /// How many times a broker process has started on this data directory, including this start.
    pub incarnation: Incarnation,
    /// The absolute path of the data directory, as DescribeLogDirs returns it.
    pub log_dir: String,
    /// The maximum size of a request in bytes (`socket.request.max.bytes`).
    pub socket_request_max_bytes: usize,
    /// The memory for the requests of all connections (`queued.max.request.bytes`).
    pub queued_max_request_bytes: usize,
    /// The start-up configuration, mainly for the shares of the memory budget.
    budget: BrokerConfig,
    /// The maximum number of requests of one connection without a response (`connection.max.in.flight.requests`).
    pub max_in_flight_requests: usize,
    /// The most bytes of unanswered Produce requests of one user (`principal.max.in.flight.bytes`); 0 for no limit.
    pub principal_max_in_flight_bytes: u32,
    /// The number of samples over which the rate of a quota is measured (`quota.window.num`).
    pub quota_samples: u32,
    /// The length of one sample of a quota (`quota.window.size.seconds`).
    pub quota_sample: Duration,
    /// How long a connection may be idle (`connections.max.idle.ms`); `None` for no limit.
    pub connections_max_idle: Option<Duration>,
    /// The maximum bytes in one Fetch response (`fetch.max.bytes`).
    pub fetch_max_bytes: usize,
    /// The size of the cache of remote reads: `remote.cache.bytes` without a share for the threads and connections
    /// that download, and for the gaps that the allocator leaves.
    pub remote_cache_bytes: usize,
    /// Whether consumers are directed to a follower in their rack (`replica.selector.class`).
    pub rack_aware_reads: bool,
    /// Whether the records of each compressed batch are read (`compressed.batch.check.enable`).
    pub checks_compressed: bool,
    /// The maximum number of fetch sessions in the cache (`max.incremental.fetch.session.cache.slots`).
    pub max_incremental_fetch_session_cache_slots: usize,
    /// The maximum number of partitions in one DescribeTopicPartitions response (`max.request.partition.size.limit`).
    pub max_request_partition_size_limit: usize,
    /// How often segments are checked for removal (`log.retention.check.interval.ms`).
    pub retention_check_interval: Duration,
    /// Bytes per second, over all logs, that the broker reads to detect corruption (`log.scrub.bytes.per.second`).
    pub scrub_bytes_per_second: u64,
    /// The number of connections to each other broker for replication (`num.replica.fetchers`).
    pub replica_fetchers: u8,
    /// The maximum bytes of records in one response to a follower (`replica.fetch.max.bytes`).
    pub replica_fetch_max_bytes: usize,
    /// The rate limit for sending records to a broker whose replicas are far behind, in bytes per second
    /// (`replica.catch.up.bytes.per.second`). Always at least 1.
    pub catch_up_bytes_per_second: u64,
    /// How long another broker may send nothing before it counts as unreachable (`peer.session.timeout.ms`).
    pub peer_session_timeout: Duration,
    /// How long the preferred leader must be in sync before it requests leadership
    /// (`leader.imbalance.check.interval.seconds`). `None` when automatic leader rebalancing is off
    /// (`auto.leader.rebalance.enable`).
    pub leader_timeout: Option<Duration>,
    /// Settings of the group coordinators.
    pub group: GroupSettings,
    /// Settings of groups that use the consumer protocol (`group.consumer.*`).
    pub consumer_group: ConsumerConfig,
    /// The settings of streams groups (`group.streams.*`).
    pub streams_group: StreamsSettings,
    /// Settings of share groups (`group.share.*`).
    pub share_group: ShareSettings,
    /// The maximum number of share sessions (`group.share.max.share.sessions`).
    pub max_share_sessions: usize,
    /// Whether the operator has set that number.
    pub(crate) is_max_share_sessions_set: bool,
    /// The memory of all share sessions.
    pub(crate) share_session_bytes: usize,
    /// Settings of committed offsets.
    pub offsets: OffsetsSettings,
    /// The longest timeout of a transaction (`transaction.max.timeout.ms`).
    pub transaction_max_timeout: Duration,
    /// The interval of the checks for transactions that have timed out; `None` if each has its own timer.
    pub(crate) transaction_timeout_check: Option<Duration>,
    /// How the broker treats its differences from Kafka.
    pub(crate) fidelity: Fidelity,
    /// Whether the broker has started without metadata, and so without the cluster's safety switches.
    pub began_empty: bool,
    /// Settings of SASL logins, for each listener.
    pub logins: Logins,
    /// Limits that can change while the broker runs.
    pub limits: Limits,
}

/// The `group.*` settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GroupSettings {
    /// The shortest session timeout (`group.min.session.timeout.ms`).
    pub min_session_timeout: Duration,
    /// The longest session timeout (`group.max.session.timeout.ms`).
    pub max_session_timeout: Duration,
    /// How long the first rebalance of an empty group waits for members (`group.initial.rebalance.delay.ms`).
    pub initial_rebalance_delay: Duration,
    /// The maximum number of members of one group (`group.max.size`).
    pub max_size: usize,
}

/// The `offsets.*` and `offset.*` settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OffsetsSettings {
    /// How long offsets of an empty group are kept (`offsets.retention.minutes`).
    pub retention: Duration,
    /// How often committed offsets are checked for expiry (`offsets.retention.check.interval.ms`).
    pub retention_check_interval: Duration,
    /// The maximum size of the metadata text of a committed offset (`offset.metadata.max.bytes`).
    pub metadata_max_bytes: usize,
    /// How long a commit waits for its record to be replicated (`offsets.commit.timeout.ms`).
    pub commit_timeout: Duration,
}

/// Limits that can change while the broker runs (KIP-226).
#[derive(Debug)]
pub struct Limits {
    max_connections: AtomicI32,
    max_connections_per_ip: AtomicI32,
}

impl Limits {
    /// The maximum number of connections of the broker (`max.connections`).
    #[must_use]
    pub fn max_connections(&self) -> usize {
        usize::try_from(self.max_connections.load(Ordering::Relaxed)).unwrap_or(0)
    }

    /// The maximum number of connections from one address (`max.connections.per.ip`).
    #[must_use]
    pub fn max_connections_per_ip(&self) -> usize {
        usize::try_from(self.max_connections_per_ip.load(Ordering::Relaxed)).unwrap_or(0)
    }
}

fn consumer_config(config: &BrokerConfig) -> ConsumerConfig {
    let millis = |key: BrokerKey<i64>| Duration::from_millis(u64::try_from(config.get(key)).unwrap_or(0));
    let assignor = |name: &str| [Assignor::Uniform, Assignor::Range].into_iter().find(|known| known.name() == name);
    ConsumerConfig {
        timing: ConsumerTiming {
            session_timeout: millis(GROUP_CONSUMER_SESSION_TIMEOUT_MS),
            heartbeat_interval: millis(GROUP_CONSUMER_HEARTBEAT_INTERVAL_MS),
            assignment_interval: millis(GROUP_CONSUMER_ASSIGNMENT_INTERVAL_MS),
        },
        max_size: usize::try_from(config.get(GROUP_CONSUMER_MAX_SIZE)).unwrap_or(0),
        assignors: config.get(GROUP_CONSUMER_ASSIGNORS).iter().filter_map(|name| assignor(name)).collect(),
        migration: match config.get(GROUP_CONSUMER_MIGRATION_POLICY).as_str() {
            "upgrade" => Migration::Upgrade,
            "downgrade" => Migration::Downgrade,
            "disabled" => Migration::Disabled,
            _ => Migration::Bidirectional,
        },
        shortens_heartbeats: !config.fidelity().removes(Difference::ConsumerRebalance),
    }
}

fn streams_settings(config: &BrokerConfig) -> StreamsSettings {
    let millis = |key: BrokerKey<i64>| Duration::from_millis(u64::try_from(config.get(key)).unwrap_or(0));
    StreamsSettings {
        timing: ConsumerTiming {
            session_timeout: millis(GROUP_STREAMS_SESSION_TIMEOUT_MS),
            heartbeat_interval: millis(GROUP_STREAMS_HEARTBEAT_INTERVAL_MS),
            assignment_interval: millis(GROUP_STREAMS_ASSIGNMENT_INTERVAL_MS),
        },
        initial_delay: millis(GROUP_STREAMS_INITIAL_REBALANCE_DELAY_MS),
        standbys: usize::try_from(config.get(GROUP_STREAMS_NUM_STANDBY_REPLICAS)).unwrap_or(0),
        max_size: usize::try_from(config.get(GROUP_STREAMS_MAX_SIZE)).unwrap_or(0),
        shortens_heartbeats: !config.fidelity().removes(Difference::StreamsRebalance),
    }
}

fn share_settings(config: &BrokerConfig) -> ShareSettings {
    let millis = |key: BrokerKey<i64>| Duration::from_millis(u64::try_from(config.get(key)).unwrap_or(0));
    ShareSettings {
        session_timeout: millis(GROUP_SHARE_SESSION_TIMEOUT_MS),
        heartbeat_interval: millis(GROUP_SHARE_HEARTBEAT_INTERVAL_MS),
        lock_duration: millis(GROUP_SHARE_RECORD_LOCK_DURATION_MS),
        delivery_limit: i16::try_from(config.get(GROUP_SHARE_DELIVERY_COUNT_LIMIT)).unwrap_or(i16::MAX),
        max_locks: config.get(GROUP_SHARE_PARTITION_MAX_RECORD_LOCKS),
        max_size: usize::try_from(config.get(GROUP_SHARE_MAX_SIZE)).unwrap_or(0),
        may_renew: true,
        ..GroupConfig::default().share
    }
}

/// Returns the part of `remote.cache.bytes` that the cache gets. Downloads cost up to 56 MiB beside it.
fn cache_share(total: usize) -> usize {
    total.saturating_sub(56 << 20).max(8 << 20).min(total / 4 * 3)
}

impl Settings {
    /// Whether the clients of a published port know this broker as `localhost` (`advertised.localhost`).
    #[must_use]
    pub fn advertises_localhost(&self) -> bool {
        self.budget.get(ADVERTISED_LOCALHOST)
    }

    /// Whether members may use the group protocol `name` (`group.coordinator.rebalance.protocols`).
    pub(crate) fn serves_group_protocol(&self, name: &str) -> bool {
        self.budget.get(GROUP_COORDINATOR_REBALANCE_PROTOCOLS).iter().any(|one| one.eq_ignore_ascii_case(name))
    }

    /// The settings of a broker whose process started with `config`.
    #[must_use]
    pub fn new(config: &BrokerConfig, incarnation: Incarnation, log_dir: String) -> Self {
        let size = |key: BrokerKey<i64>| usize::try_from(config.get(key)).unwrap_or(0);
        let millis = |key: BrokerKey<i64>| Duration::from_millis(u64::try_from(config.get(key)).unwrap_or(0));
        let limit = |key: BrokerKey<i64>| AtomicI32::new(int(config.get(key)));
        Self {
            broker_id: BrokerId(int(config.get(NODE_ID))),
            incarnation,
            log_dir,
            catch_up_bytes_per_second: u64::try_from(config.get(REPLICA_CATCH_UP_BYTES_PER_SECOND)).unwrap_or(1).max(1),
            replica_fetchers: u8::try_from(config.get(NUM_REPLICA_FETCHERS)).unwrap_or(u8::MAX),
            replica_fetch_max_bytes: size(REPLICA_FETCH_MAX_BYTES),
            peer_session_timeout: millis(PEER_SESSION_TIMEOUT_MS),
            leader_timeout: config
                .get(AUTO_LEADER_REBALANCE_ENABLE)
                .then(|| millis(LEADER_IMBALANCE_CHECK_INTERVAL_SECONDS) * 1_000),
            socket_request_max_bytes: size(SOCKET_REQUEST_MAX_BYTES),
            // A negative value means no bound, as in Kafka.
            queued_max_request_bytes: usize::try_from(config.get(QUEUED_MAX_REQUEST_BYTES)).unwrap_or(usize::MAX),
            budget: config.clone(),
            checks_compressed: config.get(COMPRESSED_BATCH_CHECK_ENABLE),
            max_in_flight_requests: size(CONNECTION_MAX_IN_FLIGHT_REQUESTS),
            principal_max_in_flight_bytes: int(config.get(PRINCIPAL_MAX_IN_FLIGHT_BYTES)).unsigned_abs(),
            quota_samples: int(config.get(QUOTA_WINDOW_NUM)).unsigned_abs(),
            quota_sample: millis(QUOTA_WINDOW_SIZE_SECONDS) * 1_000,
            connections_max_idle: u64::try_from(config.get(CONNECTIONS_MAX_IDLE_MS)).ok().map(Duration::from_millis),
            fetch_max_bytes: size(FETCH_MAX_BYTES),
            remote_cache_bytes: cache_share(size(REMOTE_CACHE_BYTES)),
            rack_aware_reads: config.get(REPLICA_SELECTOR_CLASS).as_deref() == Some(RACK_AWARE_SELECTOR),
            max_incremental_fetch_session_cache_slots: size(MAX_INCREMENTAL_FETCH_SESSION_CACHE_SLOTS),
            max_request_partition_size_limit: size(MAX_REQUEST_PARTITION_SIZE_LIMIT),
            retention_check_interval: millis(LOG_RETENTION_CHECK_INTERVAL_MS),
            scrub_bytes_per_second: u64::try_from(config.get(LOG_SCRUB_BYTES_PER_SECOND)).unwrap_or(0),
            group: GroupSettings {
                min_session_timeout: millis(GROUP_MIN_SESSION_TIMEOUT_MS),
                max_session_timeout: millis(GROUP_MAX_SESSION_TIMEOUT_MS),
                initial_rebalance_delay: millis(GROUP_INITIAL_REBALANCE_DELAY_MS),
                max_size: size(GROUP_MAX_SIZE),
            },
            consumer_group: consumer_config(config),
            streams_group: streams_settings(config),
            share_group: share_settings(config),
            max_share_sessions: size(GROUP_SHARE_MAX_SHARE_SESSIONS),
            is_max_share_sessions_set: config.configured(GROUP_SHARE_MAX_SHARE_SESSIONS).is_some(),
            share_session_bytes: config.memory(Share::ShareSessions),
            offsets: OffsetsSettings {
                retention: millis(OFFSETS_RETENTION_MINUTES) * 60_000,
                retention_check_interval: millis(OFFSETS_RETENTION_CHECK_INTERVAL_MS),
                metadata_max_bytes: size(OFFSET_METADATA_MAX_BYTES),
                commit_timeout: millis(OFFSETS_COMMIT_TIMEOUT_MS),
            },
            transaction_max_timeout: millis(TRANSACTION_MAX_TIMEOUT_MS),
            transaction_timeout_check: config
                .fidelity()
                .removes(Difference::TransactionTimeout)
                .then_some(Duration::from_millis(TRANSACTION_CHECK_MS.into())),
            fidelity: config.fidelity().clone(),
            began_empty: false,
            logins: Logins::new(config),
            limits: Limits {
                max_connections: limit(MAX_CONNECTIONS),
                max_connections_per_ip: limit(MAX_CONNECTIONS_PER_IP),
            },
        }
    }

    /// The bytes of a share of the memory budget.
    #[must_use]
    pub fn memory(&self, share: Share) -> usize {
        self.budget.memory(share)
    }

    /// Updates the dynamically configurable limits from a metadata image.
    pub fn refresh(&self, image: &Image) {
        let defaults = image.defaults();
        self.limits.max_connections.store(defaults.max_connections, Ordering::Relaxed);
        self.limits.max_connections_per_ip.store(defaults.max_connections_per_ip, Ordering::Relaxed);
    }
}

fn int(number: i64) -> i32 {
    i32::try_from(number).unwrap_or(i32::MAX)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use millrace_metadata::config::DynamicConfigs;
    use millrace_metadata::{Change, Entry, LocalState, apply};

    use super::*;

    #[test]
    fn limits_change_while_the_broker_runs() {
        let config = BrokerConfig::new([("max.connections", "7"), ("connections.max.idle.ms", "-1")]).unwrap();
        let settings = Settings::new(&config, 1, "/data".to_owned());
        assert_eq!(settings.limits.max_connections(), 7);
        assert_eq!(settings.connections_max_idle, None);
        let config = BrokerConfig::new([("max.connections", "7")]).unwrap();
        let mut image = Image::new(LocalState { broker: Some(BrokerId(1)), config, ..LocalState::default() });
        settings.refresh(&image);
        assert_eq!(settings.limits.max_connections(), 7);
        let overrides = [("max.connections", "9"), ("max.connections.per.ip", "0")];
        let overrides: BTreeMap<_, _> =
            overrides.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        apply(&mut image, &Entry::new(vec![Change::SetBrokerConfig { broker: None, overrides }])).unwrap();
        assert_ne!(*image.broker_configs(), DynamicConfigs::default());
        settings.refresh(&image);
        assert_eq!((settings.limits.max_connections(), settings.limits.max_connections_per_ip()), (9, 0));
    }
}
