//! The broker keys of replicas: their limits, and the replication between brokers.

use super::broker_keys::{dynamic, int, key, long};
use super::key::{Kind, Unit, Valid, optional};
use super::typed::keys;

/// The value of `replica.selector.class` that lets consumers fetch from a replica in their own rack. It is the name of
/// the Java class that does this in Kafka.
pub const RACK_AWARE_SELECTOR: &str = "org.apache.kafka.common.replica.RackAwareReplicaSelector";

keys! {
    /// Every broker key of replication, sorted by name.
    REPLICA_KEYS: BrokerKey;

    AUTO_REBALANCE_BYTES_PER_SECOND: i64 = dynamic("auto.rebalance.bytes.per.second", long(65_536, 20_971_520),
        "The rate of the next automatic rebalance. It leaves out partitions that are written at more than a quarter of this.")
        .unit(Unit::Bytes);
    AUTO_REBALANCE_DELAY_MS: i64 = dynamic("auto.rebalance.delay.ms", long(1_000, 300_000),
        "How long the cluster must be undisturbed and uneven before an automatic rebalance begins.").unit(Unit::Millis);
    AUTO_REBALANCE_ENABLE: bool = dynamic("auto.rebalance.enable", Kind::Boolean(false),
        "Whether the cluster moves replicas by itself when its disks are unevenly full, as after a broker has joined.");
    FOLLOWER_REPLICATION_THROTTLED_RATE: i64 = dynamic("follower.replication.throttled.rate", long(0, i64::MAX),
        "The rate at which a broker receives the new replicas that follower.replication.throttled.replicas names.")
        .unit(Unit::Bytes);
    LEADER_PREFERRED_RACKS: Vec<String> = dynamic("leader.preferred.racks", Kind::List("", Valid::Any),
        "The racks whose replicas are the preferred leaders. Case and order do not matter. Empty for no preference.");
    LEADER_REPLICATION_THROTTLED_RATE: i64 = dynamic("leader.replication.throttled.rate", long(0, i64::MAX),
        "The rate at which a broker sends the moving partitions that leader.replication.throttled.replicas names.")
        .unit(Unit::Bytes);
    MAX_LOG_BYTES: Option<i64> = key("max.log.bytes", Kind::Long(optional(1 << 20, i64::MAX)),
        "The disk space that all topics share. One of several owners gets seven eighths, and a lone one nearly all. \
         Unset: the logs and the free space.")
        .unit(Unit::Bytes);
    MAX_REPLICAS: Option<i64> = key("max.replicas", Kind::Int(optional(3, i32::MAX as i64)),
        "The most replicas on this broker. One owner can create seven eighths. Unset: one for \
         each 128 KiB of memory.budget.bytes.");
    REPLICA_ALTER_LOG_DIRS_RATE: i64 = dynamic("replica.alter.log.dirs.io.max.bytes.per.second", long(0, i64::MAX),
        "Only stored, for tools that set it with the other throttles. A broker has one data directory, so nothing moves \
         between directories.").unit(Unit::Bytes);
    REPLICA_CATCH_UP_BYTES_PER_SECOND: i64 = key("replica.catch.up.bytes.per.second", long(65_536, 104_857_600),
        "Rate of records to each other broker for replicas that are far behind, because they were down or are new, and for repairs.")
        .unit(Unit::Bytes);
    REPLICA_FETCH_MAX_BYTES: i64 = key("replica.fetch.max.bytes", int(0, 1_048_576),
        "The most bytes of records in one answer to a follower. A single larger batch is still sent.")
        .unit(Unit::Bytes);
    REPLICA_LAG_TIME_MAX_MS: i64 = dynamic("replica.lag.time.max.ms", long(1, 10_000),
        "How long a replica may be behind the leader before it leaves the in-sync replicas, so that acknowledgements no longer \
         wait for it. A replica on an unreachable broker leaves at once.").unit(Unit::Millis);
    REPLICA_MOVE_RESERVE_BYTES: i64 = dynamic("replica.move.reserve.bytes", long(-1, -1),
        "The free disk space that new replicas leave to producers. A move waits while its copy would not fit beside it. -1 for \
         a tenth of the disk up to 1 GiB, and at least a hundredth of the disk.").unit(Unit::Bytes);
    REPLICA_SELECTOR_CLASS: Option<String> = key("replica.selector.class",
        Kind::Text(None, Valid::OneOf(&[RACK_AWARE_SELECTOR])),
        "Which replica serves consumers. Unset: the leader. With the only supported class: an in-sync follower in the \
         consumer's rack, if there is one.");
    TOPIC_RULES: String = dynamic("topic.rules", Kind::Text(Some(""), Valid::TopicRules),
        "Bounds for the partitions, replicas, settings and deletion of topics by prefix, such as \
         'red.*: partitions=..50, retention.ms=1h..7d'.");
}
