//! The broker keys of replication between brokers.

use super::broker_keys::{dynamic, int, key, long};
use super::key::{Key, Kind, Unit, Valid};

/// The value of `replica.selector.class` that lets consumers fetch from a replica in their own rack. It is the name of
/// the Java class that does this in Kafka.
pub const RACK_AWARE_SELECTOR: &str = "org.apache.kafka.common.replica.RackAwareReplicaSelector";

/// Every broker key of replication, sorted by name.
pub const REPLICA_KEYS: &[Key] = &[
    dynamic(
        "follower.replication.throttled.rate",
        long(0, i64::MAX),
        "The rate at which a broker receives the new replicas that follower.replication.throttled.replicas names.",
    )
    .unit(Unit::Bytes),
    dynamic(
        "leader.replication.throttled.rate",
        long(0, i64::MAX),
        "The rate at which a broker sends the moving partitions that leader.replication.throttled.replicas names.",
    )
    .unit(Unit::Bytes),
    key(
        "replica.catch.up.bytes.per.second",
        long(65_536, 104_857_600),
        "Rate of records to each other broker for replicas that are far behind, because they were down or are new, and for repairs.",
    )
    .unit(Unit::Bytes),
    key(
        "replica.fetch.max.bytes",
        int(0, 1_048_576),
        "The most bytes of records in one answer to a follower. A single larger batch is still sent.",
    )
    .unit(Unit::Bytes),
    dynamic(
        "replica.lag.time.max.ms",
        long(1, 10_000),
        "How long a replica may be behind the leader before it leaves the in-sync replicas, so that acknowledgements no longer \
         wait for it. A replica on an unreachable broker leaves at once.",
    )
    .unit(Unit::Millis),
    dynamic(
        "replica.move.reserve.bytes",
        long(-1, -1),
        "The free disk space that new replicas leave to producers. A move waits while its copy would not fit beside it. -1 for \
         a tenth of the disk up to 1 GiB, and at least a hundredth of the disk.",
    )
    .unit(Unit::Bytes),
    key(
        "replica.selector.class",
        Kind::Text(None, Valid::OneOf(&[RACK_AWARE_SELECTOR])),
        "Which replica serves consumers. Unset: the leader. With the only supported class: an in-sync follower in the \
         consumer's rack, if there is one.",
    ),
];
