//! The differences from Kafka by which a test can pass on Millrace and fail on Kafka.
//!
//! `millrace dev` warns of each [`Difference`] once, and `millrace dev --strict` removes them. The code that has a
//! difference asks the broker's [`Fidelity`] about it. A warning changes no outcome, so the cores stay deterministic.

use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;

use millrace_types::ErrorCode;

use super::broker_keys::*;
use super::group_keys::*;
use super::log_keys::{LOG_CLEANUP_POLICY, LOG_RETENTION_MS, LOG_SEGMENT_BYTES};
use super::replica_keys::REPLICA_LAG_TIME_MAX_MS;
use super::security_keys::MAX_CONNECTION_CREATION_RATE;
use super::store_keys::REMOTE_STORE_URL;
use super::topic_keys::*;

/// Declares the list. A row `Name unless KEY` does not apply if the user has chosen a value for that broker key.
macro_rules! differences {
    ($($name:ident $(unless $key:ident)?: $kafka:literal;)+) => {
        /// A limit, key or behaviour that Kafka lacks. Each variant's text says what Kafka does.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Difference {
            $(#[doc = $kafka] $name,)+
        }

        impl Difference {
            /// Every difference.
            pub const ALL: &'static [Self] = &[$(Self::$name),+];

            /// Says what Kafka does.
            #[must_use]
            pub const fn on_kafka(self) -> &'static str {
                match self {
                    $(Self::$name => $kafka,)+
                }
            }

            const fn chosen_by(self) -> &'static [&'static str] {
                match self {
                    $(Self::$name => &[$($key.name)?],)+
                }
            }
        }
    };
}

differences! {
    OwnKey: "Kafka 4.4 refuses this key, which only Millrace has";
    SmallSegments: "Kafka refuses segments below 1 MiB; its key for tests is internal.segment.bytes";
    EmptyPolicy: "Kafka refuses a list of cleanup policies with an empty element";
    BrokerSetting: "Kafka refuses this change of a running broker";
    LongLocalRetention: "Kafka refuses a broker's local retention if it exceeds the whole retention";
    BrokerMinInSync: "Kafka refuses to change min.insync.replicas for one broker, or to delete it for the cluster";
    TwoCredentials: "Kafka refuses two changes of one user's credentials in one request";
    HugeChange: "Kafka refuses a request that changes more than 10000 topics, partitions and settings in all";
    ZeroTimeout: "Kafka changes nothing if an admin request has a timeout of 0, although librdkafka reports success";
    ManyRecordLocks unless GROUP_SHARE_MAX_PARTITION_MAX_RECORD_LOCKS: "Kafka allows at most 4000 record locks";
    TieredStorage unless REMOTE_STORE_URL: "Kafka refuses tiered storage unless its brokers have a plugin for it";
    AutoCreation: "Kafka returns an error to the Metadata request that creates a topic, and the client must ask again";
    DefaultReplicas unless DEFAULT_REPLICATION_FACTOR: "Kafka gives a topic one replica by default";
    InternalTopics: "Kafka creates its internal topics at their first use, and with 50 partitions";
    FirstRebalance unless GROUP_INITIAL_REBALANCE_DELAY_MS: "Kafka delays the first rebalance of a group by 3 s";
    ConsumerRebalance: "Kafka can take 10 s to give partitions to a member with group.protocol=consumer";
    StreamsRebalance: "Kafka can take 10 s to give tasks to a member with group.protocol=streams";
    TransactionTimeout: "Kafka aborts a transaction up to 10 s after its timeout";
    RetentionChecks: "Kafka applies retention to all partitions together, first 30 s after its start";
    IdleCompaction: "Kafka seals a segment only at an append, so it never compacts the last segment of an idle topic";
}

const _: () = assert!(Difference::ALL.len() <= u32::BITS as usize, "each difference has a bit");

/// The keys of topics and groups that Kafka 4.4 lacks.
const OWN_KEYS: &[&str] = &[
    ACK_POLICY.name,
    CONDITIONAL_APPEND_ENABLE.name,
    CONDITIONAL_APPEND_MAX_BYTES.name,
    CONFLUENT_KEY_SCHEMA_VALIDATION.name,
    CONFLUENT_KEY_SUBJECT_NAME_STRATEGY.name,
    CONFLUENT_VALUE_SCHEMA_VALIDATION.name,
    CONFLUENT_VALUE_SUBJECT_NAME_STRATEGY.name,
    DEAD_LETTER_USER.name,
    DELIVERY_MAX_DELAY_MS.name,
    DELIVERY_MODE.name,
    QUEUE_GUARD_ENABLE.name,
    QUEUE_MAX_BYTES.name,
    QUEUE_NAMES.name,
    REMOTE_SEGMENT_MS.name,
    SHARE_GUARD_ENABLE.name,
    SHARE_ORDERING.name,
    SHARE_RETRY_BACKOFF_MAX_MS.name,
    SHARE_RETRY_BACKOFF_MS.name,
    SHARE_TOPICS.name,
    SHARE_WORKER_CONCURRENCY.name,
    SHARE_WORKER_MAX_JOBS.name,
    SHARE_WORKER_MAX_LOCK_MS.name,
    UNCLEAN_RECOVERY_STRATEGY.name,
];

/// The broker keys that Kafka reads only at its start.
const FIXED_KEYS: &[&str] = &[
    AUTO_CREATE_TOPICS_ENABLE.name,
    DEFAULT_REPLICATION_FACTOR.name,
    DELETE_TOPIC_ENABLE.name,
    NUM_PARTITIONS.name,
    REPLICA_LAG_TIME_MAX_MS.name,
];

/// The broker keys for which Kafka refuses 0.
const NONZERO_KEYS: &[&str] =
    &[LOG_RETENTION_MS.name, MAX_CONNECTIONS.name, MAX_CONNECTIONS_PER_IP.name, MAX_CONNECTION_CREATION_RATE.name];

impl Difference {
    /// Returns the difference on which a request relies if it sets `key` to `value`.
    #[must_use]
    pub fn of_setting(key: &str, value: &str) -> Option<Self> {
        let value = value.trim();
        let number = value.parse::<i64>().ok();
        if OWN_KEYS.contains(&key) {
            Some(Self::OwnKey)
        } else if key == SEGMENT_BYTES.name || key == LOG_SEGMENT_BYTES.name {
            (number? < (1 << 20)).then_some(Self::SmallSegments)
        } else if FIXED_KEYS.contains(&key) || (NONZERO_KEYS.contains(&key) && number == Some(0)) {
            Some(Self::BrokerSetting)
        } else if key == CLEANUP_POLICY.name || key == LOG_CLEANUP_POLICY.name {
            (value.contains(',') && value.split(',').any(|one| one.trim().is_empty())).then_some(Self::EmptyPolicy)
        } else if key == SHARE_PARTITION_MAX_RECORD_LOCKS.name {
            (number? > 4_000).then_some(Self::ManyRecordLocks)
        } else if key == REMOTE_STORAGE_ENABLE.name {
            value.eq_ignore_ascii_case("true").then_some(Self::TieredStorage)
        } else {
            None
        }
    }

    /// Returns the error with which Kafka refuses a request that relies on this difference.
    #[must_use]
    pub const fn refusal(self) -> ErrorCode {
        match self {
            Self::BrokerSetting | Self::LongLocalRetention => ErrorCode::InvalidRequest,
            Self::TwoCredentials => ErrorCode::DuplicateResource,
            Self::HugeChange => ErrorCode::PolicyViolation,
            Self::ZeroTimeout => ErrorCode::RequestTimedOut,
            _ => ErrorCode::InvalidConfig,
        }
    }

    const fn bit(self) -> u32 {
        1 << (self as u32)
    }
}

/// How a broker treats each [`Difference`]. By default it keeps them all, and warns of none.
#[derive(Debug, Clone, Default)]
pub struct Fidelity {
    /// The bits of the differences in which the broker follows Kafka.
    removed: u32,
    /// The bits of the warnings that are still to be given. Clones share them, so a cluster warns once.
    unwarned: Option<Arc<AtomicU32>>,
}

// Configurations that differ only in their warnings behave alike.
impl PartialEq for Fidelity {
    fn eq(&self, other: &Self) -> bool {
        self.removed == other.removed
    }
}

impl Eq for Fidelity {}

impl Fidelity {
    /// The default.
    pub const UNCHECKED: Self = Self { removed: 0, unwarned: None };

    /// The fidelity of `millrace dev`, whose user has set the broker keys `chosen`.
    #[must_use]
    pub fn of_dev(is_strict: bool, chosen: &[&str]) -> Self {
        let applies = |one: &&Difference| !one.chosen_by().iter().any(|key| chosen.contains(key));
        let bits = Difference::ALL.iter().filter(applies).fold(0, |bits, one| bits | one.bit());
        if is_strict {
            Self { removed: bits, unwarned: None }
        } else {
            Self { removed: 0, unwarned: Some(Arc::new(AtomicU32::new(bits))) }
        }
    }

    /// Whether the broker warns of differences or removes them. Other brokers need not look for any.
    #[must_use]
    pub const fn is_checked(&self) -> bool {
        self.removed != 0 || self.unwarned.is_some()
    }

    /// Whether the broker does what Kafka does.
    #[must_use]
    pub const fn removes(&self, difference: Difference) -> bool {
        (self.removed & difference.bit()) != 0
    }

    /// Whether clients must not see `key`. They may copy all settings of a topic, and would be refused.
    #[must_use]
    pub fn hides(&self, key: &str) -> bool {
        self.removes(Difference::OwnKey) && OWN_KEYS.contains(&key)
    }

    /// Whether the caller must warn of `difference`. That is true at most once.
    #[must_use]
    pub fn take_warning(&self, difference: Difference) -> bool {
        let bit = difference.bit();
        self.unwarned.as_ref().is_some_and(|bits| (bits.fetch_and(!bit, Relaxed) & bit) != 0)
    }

    /// Returns the defaults of `millrace dev` that follow from the differences, for so many `brokers`.
    #[must_use]
    pub fn dev_defaults(&self, brokers: usize) -> Vec<(&'static str, String)> {
        let mut defaults = Vec::new();
        if self.removes(Difference::DefaultReplicas) {
            defaults.push((DEFAULT_REPLICATION_FACTOR.name, "1".to_owned()));
        }
        // Tests are quicker if a group waits neither for further members nor for the creation of 50 logs.
        if !self.removes(Difference::FirstRebalance) {
            defaults.push((GROUP_INITIAL_REBALANCE_DELAY_MS.name, "0".to_owned()));
        }
        if !self.removes(Difference::ConsumerRebalance) {
            defaults.push((GROUP_CONSUMER_ASSIGNMENT_INTERVAL_MS.name, "0".to_owned()));
        }
        if !self.removes(Difference::StreamsRebalance) {
            defaults.push((GROUP_STREAMS_ASSIGNMENT_INTERVAL_MS.name, "0".to_owned()));
            defaults.push((GROUP_STREAMS_INITIAL_REBALANCE_DELAY_MS.name, "0".to_owned()));
        }
        if !self.removes(Difference::InternalTopics) {
            defaults.push((OFFSETS_TOPIC_NUM_PARTITIONS.name, brokers.to_string()));
            defaults.push((TRANSACTION_STATE_LOG_NUM_PARTITIONS.name, brokers.to_string()));
        }
        defaults
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// Every key of topics and groups of Kafka 4.4, including its internal ones.
    const KAFKA_KEYS: &str = include_str!("kafka_resource_keys.txt");

    #[test]
    fn the_keys_that_are_not_our_own_are_exactly_those_of_kafka() {
        let all = TOPIC_KEYS.iter().chain(GROUP_KEYS).map(|key| key.name);
        let shared: BTreeSet<&str> = all.filter(|name| !OWN_KEYS.contains(name)).collect();
        let kafka: BTreeSet<&str> = KAFKA_KEYS.split_whitespace().collect();
        let different: Vec<_> = shared.symmetric_difference(&kafka).collect();
        assert!(different.is_empty(), "{different:?}");
    }

    #[test]
    fn the_limits_of_kafka_are_no_differences() {
        for (key, value) in [
            ("segment.bytes", "1048576"),
            ("internal.segment.bytes", "10000"),
            ("cleanup.policy", ""),
            ("cleanup.policy", "compact, delete"),
            ("share.partition.max.record.locks", "4000"),
            ("remote.storage.enable", "false"),
            ("log.retention.ms", "1"),
        ] {
            assert_eq!(Difference::of_setting(key, value), None, "{key}={value}");
        }
    }

    #[test]
    fn a_chosen_value_is_no_difference() {
        let chosen = ["remote.store.url"];
        assert!(!Fidelity::of_dev(true, &chosen).removes(Difference::TieredStorage));
        assert!(!Fidelity::of_dev(false, &chosen).take_warning(Difference::TieredStorage));
        assert!(Fidelity::of_dev(true, &chosen).removes(Difference::OwnKey));
    }
}
