//! The keys of a broker's process: identity, listeners, limits, group coordinators and storage.

use super::key::{Key, Kind, Number, Scope, Unit, Update, Valid, optional, range};
use super::typed::{keys, of};

const INT: i64 = i32::MAX as i64;
const SHORT: i64 = i16::MAX as i64;

pub(super) const fn key(name: &'static str, kind: Kind, doc: &'static str) -> Key {
    Key::new(name, kind, Scope::Broker(Update::ReadOnly), doc)
}

pub(super) const fn dynamic(name: &'static str, kind: Kind, doc: &'static str) -> Key {
    Key::new(name, kind, Scope::Broker(Update::ClusterWide), doc)
}

pub(super) const fn int(min: i64, default: i64) -> Kind {
    Kind::Int(Number { default: Some(default), min, max: INT })
}

pub(super) const fn long(min: i64, default: i64) -> Kind {
    Kind::Long(range(default, min, i64::MAX))
}

const fn short(min: i64, default: i64) -> Kind {
    Kind::Short(Number { default: Some(default), min, max: SHORT })
}

keys! {
    /// Every key of a broker's process, sorted by name.
    BROKER_KEYS: BrokerKey;

    ADMIN_LISTENER: String = key("admin.listener", Kind::Text(Some("127.0.0.1:9644"), Valid::Any),
        "Address of the HTTP admin interface, empty for no interface. Without a login (see 'admin.security.protocol'), it must be a loopback address unless 'admin.open' is set.")
        .decided_at_start();
    ADVERTISED_LISTENERS: Vec<String> = key("advertised.listeners", Kind::List("", Valid::Any),
        "The addresses to which clients connect, as NAME://host:port; empty for those of 'listeners'.")
        .decided_at_start();
    ADVERTISED_LOCALHOST: bool = key("advertised.localhost", Kind::Boolean(false),
        "Whether this broker names itself localhost to all clients but its neighbours in an IPv4 subnet. This serves the published port of a container.");
    ADVERTISED_PEER_LISTENER: Option<String> = key("advertised.peer.listener", Kind::Text(None, Valid::NotEmpty),
        "The address to which other brokers connect, as host or host:port. By default it is that of 'peer.listener', with the host of 'advertised.listeners' if it listens on every interface.")
        .decided_at_start();
    AUTO_CREATE_TOPICS_ENABLE: bool = dynamic("auto.create.topics.enable", Kind::Boolean(true),
        "Whether a Metadata request for an unknown topic may create the topic.");
    AUTO_LEADER_REBALANCE_ENABLE: bool = key("auto.leader.rebalance.enable", Kind::Boolean(true),
        "Whether a broker takes over the partitions of which it is the preferred leader.");
    BROKER_DEGRADED_DRAIN_ENABLE: bool = dynamic("broker.degraded.drain.enable", Kind::Boolean(true),
        "Whether a broker hands its leaderships over while its disk, links, clock or listener are much worse than its peers'.");
    BROKER_ID: i64 = key("broker.id", int(0, 1), "The broker's id in its cluster; 'node.id' takes precedence.");
    BROKER_LOST_TIMEOUT: i64 = dynamic("broker.lost.timeout", long(-1, 600_000),
        "Time for which a broker must be unreachable until its replicas move to other brokers and it is removed; -1 or 0 to disable. 'broker.lost.timeout.ms' takes precedence.")
        .unit(Unit::Millis);
    BROKER_LOST_TIMEOUT_MS: i64 = dynamic("broker.lost.timeout.ms", Kind::Long(optional(-1, i64::MAX)),
        "The same as 'broker.lost.timeout'.").synonyms(&[of(BROKER_LOST_TIMEOUT)]).unit(Unit::Millis);
    BROKER_RACK: Option<String> = key("broker.rack", Kind::Text(None, Valid::NotEmpty),
        "The rack of the broker. The replicas of a partition are spread over racks.");
    BROKER_ROLE: Option<String> = key("broker.role", Kind::Text(None, Valid::OneOf(&["broker", "witness"])),
        "Whether the broker stores records, or is a witness that only votes. By default it keeps its role, and a new one stores records.")
        .decided_at_start();
    CLUSTER_FILE: Option<String> = key("cluster.file", Kind::Text(None, Valid::NotEmpty),
        "A TOML file that names the cluster and all its brokers. Without it and 'cluster.join', a new broker is a cluster of its own.")
        .decided_at_start();
    CLUSTER_FINALIZE_DELAY_MS: i64 = key("cluster.finalize.delay.ms", long(-1, 86_400_000),
        "Time after the last broker was upgraded at which the upgrade is finalized and can no longer be undone; -1 to wait for 'millrace cluster finalize'.")
        .unit(Unit::Millis);
    CLUSTER_ID: Option<String> = key("cluster.id", Kind::Text(None, Valid::NotEmpty),
        "The id of the cluster, if this broker founds one; random by default. An existing cluster keeps its id. No two clusters may have the same.")
        .decided_at_start();
    CLUSTER_JOIN: Vec<String> = key("cluster.join", Kind::List("", Valid::Any),
        "The peer addresses of other brokers, as host:port or host for port 9792. A new broker joins their cluster, or founds one with them if all are new. A member only looks for its cluster there.")
        .decided_at_start();
    CLUSTER_KEY_FILE: Option<String> = key("cluster.key.file", Kind::Text(None, Valid::NotEmpty),
        "A file with the secret keys of the cluster, one a line, as 'openssl rand -hex 32' prints them. Only brokers with a key can join, and it encrypts gossip. The broker sends with the first key, accepts all, and rereads the file while it runs.")
        .decided_at_start();
    COMPRESSED_BATCH_CHECK_ENABLE: bool = key("compressed.batch.check.enable", Kind::Boolean(true),
        "Whether each compressed batch is decompressed to compare its records with its header. Without that, a faulty producer can store wrong offsets and times.");
    CONDITIONAL_APPEND_TOTAL_BYTES: Option<i64> = key("conditional.append.total.bytes",
        Kind::Long(optional(1 << 16, i64::MAX)),
        "Memory for the keys of all replicas on the broker. By default a share of memory.budget.bytes.").unit(Unit::Bytes);
    CONNECTION_MAX_IN_FLIGHT_REQUESTS: i64 = key("connection.max.in.flight.requests", int(1, 64),
        "The most unanswered requests of one connection. Further ones are read when an answer was sent.");
    CONNECTIONS_MAX_IDLE_MS: i64 = key("connections.max.idle.ms", long(-1, 600_000),
        "How long a connection may be idle before it is closed; -1 for no limit.").unit(Unit::Millis);
    DEFAULT_REPLICATION_FACTOR: i64 = dynamic("default.replication.factor", Kind::Int(range(1, 1, SHORT)),
        "Replicas of a topic that is created automatically or without a replication factor. In a new cluster, the default is the number of brokers, up to 3.");
    DELETE_TOPIC_ENABLE: bool = dynamic("delete.topic.enable", Kind::Boolean(true), "Whether topics can be deleted.");
    FETCH_MAX_BYTES: i64 = key("fetch.max.bytes", int(1024, 57_671_680),
        "The most bytes of records in the answer to one Fetch request. A single larger batch is still sent.")
        .unit(Unit::Bytes);
    GROUP_CONSUMER_ASSIGNMENT_INTERVAL_MS: i64 = dynamic("group.consumer.assignment.interval.ms", int(0, 1_000),
        "The shortest time between two assignments of a group with the consumer protocol.").unit(Unit::Millis);
    GROUP_CONSUMER_ASSIGNORS: Vec<String> = key("group.consumer.assignors",
        Kind::List("uniform,range", Valid::OneOf(&["uniform", "range"])),
        "The assignors that members with the consumer protocol may ask for. The first is the default.");
    GROUP_CONSUMER_HEARTBEAT_INTERVAL_MS: i64 = key("group.consumer.heartbeat.interval.ms", int(1, 5_000),
        "The time between heartbeats in the consumer protocol. It is shorter during a rebalance.").unit(Unit::Millis);
    GROUP_CONSUMER_MAX_ASSIGNMENT_INTERVAL_MS: i64 = key("group.consumer.max.assignment.interval.ms", int(0, 15_000),
        "The highest consumer.assignment.interval.ms that a group may be given.").unit(Unit::Millis);
    GROUP_CONSUMER_MAX_HEARTBEAT_INTERVAL_MS: i64 = key("group.consumer.max.heartbeat.interval.ms", int(1, 15_000),
        "The highest consumer.heartbeat.interval.ms that a group may be given.").unit(Unit::Millis);
    GROUP_CONSUMER_MAX_SESSION_TIMEOUT_MS: i64 = key("group.consumer.max.session.timeout.ms", int(1, 60_000),
        "The highest consumer.session.timeout.ms that a group may be given.").unit(Unit::Millis);
    GROUP_CONSUMER_MAX_SIZE: i64 = key("group.consumer.max.size", int(1, INT),
        "The most members of one group with the consumer protocol.");
    GROUP_CONSUMER_MIGRATION_POLICY: String = key("group.consumer.migration.policy",
        Kind::Text(Some("bidirectional"), Valid::OneOf(&["bidirectional", "upgrade", "downgrade", "disabled"])),
        "Whether a group with members may change from the classic to the consumer protocol (upgrade), and back.");
    GROUP_CONSUMER_MIN_ASSIGNMENT_INTERVAL_MS: i64 = key("group.consumer.min.assignment.interval.ms", int(0, 0),
        "The lowest consumer.assignment.interval.ms that a group may be given.").unit(Unit::Millis);
    GROUP_CONSUMER_MIN_HEARTBEAT_INTERVAL_MS: i64 = key("group.consumer.min.heartbeat.interval.ms", int(1, 5_000),
        "The lowest consumer.heartbeat.interval.ms that a group may be given.").unit(Unit::Millis);
    GROUP_CONSUMER_MIN_SESSION_TIMEOUT_MS: i64 = key("group.consumer.min.session.timeout.ms", int(1, 45_000),
        "The lowest consumer.session.timeout.ms that a group may be given.").unit(Unit::Millis);
    GROUP_CONSUMER_SESSION_TIMEOUT_MS: i64 = key("group.consumer.session.timeout.ms", int(1, 45_000),
        "The time without a heartbeat after which a member with the consumer protocol is removed.").unit(Unit::Millis);
    GROUP_COORDINATOR_REBALANCE_PROTOCOLS: Vec<String> = key("group.coordinator.rebalance.protocols",
        Kind::List("classic,consumer,streams", Valid::Any),
        "The group protocols that members may use on this broker. Without 'consumer' or 'streams', their heartbeats get UNSUPPORTED_VERSION. Classic and share groups are always served.");
    GROUP_INITIAL_REBALANCE_DELAY_MS: i64 = key("group.initial.rebalance.delay.ms", int(0, 3_000),
        "How long the first rebalance of a group waits for more members.").unit(Unit::Millis);
    GROUP_MAX_SESSION_TIMEOUT_MS: i64 = key("group.max.session.timeout.ms", int(1, 1_800_000),
        "The longest session timeout that a group member may request.").unit(Unit::Millis);
    GROUP_MAX_SIZE: i64 = key("group.max.size", int(1, INT), "The most members of one classic group.");
    GROUP_MIN_SESSION_TIMEOUT_MS: i64 = key("group.min.session.timeout.ms", int(0, 6_000),
        "The shortest session timeout that a group member may request.").unit(Unit::Millis);
    GROUP_SHARE_DELIVERY_COUNT_LIMIT: i64 = key("group.share.delivery.count.limit", Kind::Int(range(5, 2, 10)),
        "How many times a record may be delivered to a share group.");
    GROUP_SHARE_HEARTBEAT_INTERVAL_MS: i64 = key("group.share.heartbeat.interval.ms", int(1, 5_000),
        "The time between heartbeats in a share group.").unit(Unit::Millis);
    GROUP_SHARE_MAX_DELIVERY_COUNT_LIMIT: i64 = key("group.share.max.delivery.count.limit", Kind::Int(range(10, 5, 25)),
        "The highest share.delivery.count.limit that a group may be given.");
    GROUP_SHARE_MAX_HEARTBEAT_INTERVAL_MS: i64 = key("group.share.max.heartbeat.interval.ms", int(1, 15_000),
        "The highest share.heartbeat.interval.ms that a group may be given.").unit(Unit::Millis);
    GROUP_SHARE_MAX_PARTITION_MAX_RECORD_LOCKS: i64 = key("group.share.max.partition.max.record.locks",
        Kind::Int(range(10_000, 2_000, 10_000)),
        "The highest share.partition.max.record.locks that a group may be given.");
    GROUP_SHARE_MAX_RECORD_LOCK_DURATION_MS: i64 = key("group.share.max.record.lock.duration.ms",
        Kind::Int(range(60_000, 30_000, 3_600_000)),
        "The highest share.record.lock.duration.ms that a group may be given.").unit(Unit::Millis);
    GROUP_SHARE_MAX_SESSION_TIMEOUT_MS: i64 = key("group.share.max.session.timeout.ms", int(1, 60_000),
        "The highest share.session.timeout.ms that a group may be given.").unit(Unit::Millis);
    GROUP_SHARE_MAX_SHARE_SESSIONS: i64 = key("group.share.max.share.sessions", int(1, 2_000),
        "The most share sessions on one broker. A share consumer has one with each broker that it reads from.");
    GROUP_SHARE_MAX_SIZE: i64 = key("group.share.max.size", Kind::Int(range(200, 1, 1_000)),
        "The most members of one share group.");
    GROUP_SHARE_MIN_DELIVERY_COUNT_LIMIT: i64 = key("group.share.min.delivery.count.limit", Kind::Int(range(2, 2, 5)),
        "The lowest share.delivery.count.limit that a group may be given.");
    GROUP_SHARE_MIN_HEARTBEAT_INTERVAL_MS: i64 = key("group.share.min.heartbeat.interval.ms", int(1, 5_000),
        "The lowest share.heartbeat.interval.ms that a group may be given.").unit(Unit::Millis);
    GROUP_SHARE_MIN_PARTITION_MAX_RECORD_LOCKS: i64 = key("group.share.min.partition.max.record.locks",
        Kind::Int(range(100, 100, 2_000)),
        "The lowest share.partition.max.record.locks that a group may be given.");
    GROUP_SHARE_MIN_RECORD_LOCK_DURATION_MS: i64 = key("group.share.min.record.lock.duration.ms",
        Kind::Int(range(15_000, 1_000, 30_000)),
        "The lowest share.record.lock.duration.ms that a group may be given.").unit(Unit::Millis);
    GROUP_SHARE_MIN_SESSION_TIMEOUT_MS: i64 = key("group.share.min.session.timeout.ms", int(1, 45_000),
        "The lowest share.session.timeout.ms that a group may be given.").unit(Unit::Millis);
    GROUP_SHARE_PARTITION_MAX_RECORD_LOCKS: i64 = key("group.share.partition.max.record.locks",
        Kind::Int(range(2_000, 100, 10_000)),
        "The most records of one partition that a share group has in flight.");
    GROUP_SHARE_RECORD_LOCK_DURATION_MS: i64 = key("group.share.record.lock.duration.ms",
        Kind::Int(range(30_000, 1_000, 3_600_000)),
        "How long a member of a share group has to acknowledge a record before it is delivered again.")
        .unit(Unit::Millis);
    GROUP_SHARE_SESSION_TIMEOUT_MS: i64 = key("group.share.session.timeout.ms", int(1, 45_000),
        "The time without a heartbeat after which a member of a share group is removed.").unit(Unit::Millis);
    GROUP_STATE_TOTAL_BYTES: Option<i64> = key("group.state.total.bytes", Kind::Long(optional(1 << 16, i64::MAX)),
        "Memory for the groups that the broker coordinates: up to an eighth for configurations, and the rest in halves \
         for offsets and for members. By default a share of memory.budget.bytes.").unit(Unit::Bytes);
    GROUP_STREAMS_ASSIGNMENT_INTERVAL_MS: i64 = dynamic("group.streams.assignment.interval.ms", int(0, 1_000),
        "The shortest time between two assignments of a streams group.").unit(Unit::Millis);
    GROUP_STREAMS_HEARTBEAT_INTERVAL_MS: i64 = key("group.streams.heartbeat.interval.ms", int(1, 5_000),
        "The time between heartbeats in a streams group. It is shorter during a rebalance.").unit(Unit::Millis);
    GROUP_STREAMS_INITIAL_REBALANCE_DELAY_MS: i64 = key("group.streams.initial.rebalance.delay.ms", int(0, 3_000),
        "How long the first assignment of a streams group waits for more members.").unit(Unit::Millis);
    GROUP_STREAMS_MAX_ASSIGNMENT_INTERVAL_MS: i64 = key("group.streams.max.assignment.interval.ms", int(0, 15_000),
        "The highest streams.assignment.interval.ms that a group may be given.").unit(Unit::Millis);
    GROUP_STREAMS_MAX_HEARTBEAT_INTERVAL_MS: i64 = key("group.streams.max.heartbeat.interval.ms", int(1, 15_000),
        "The highest streams.heartbeat.interval.ms that a group may be given.").unit(Unit::Millis);
    GROUP_STREAMS_MAX_SESSION_TIMEOUT_MS: i64 = key("group.streams.max.session.timeout.ms", int(1, 60_000),
        "The highest streams.session.timeout.ms that a group may be given.").unit(Unit::Millis);
    GROUP_STREAMS_MAX_SIZE: i64 = key("group.streams.max.size", int(1, INT),
        "The most members of one streams group.");
    GROUP_STREAMS_MAX_STANDBY_REPLICAS: i64 = key("group.streams.max.standby.replicas", int(0, 2),
        "The highest streams.num.standby.replicas that a group may be given.");
    GROUP_STREAMS_MIN_ASSIGNMENT_INTERVAL_MS: i64 = key("group.streams.min.assignment.interval.ms", int(0, 0),
        "The lowest streams.assignment.interval.ms that a group may be given.").unit(Unit::Millis);
    GROUP_STREAMS_MIN_HEARTBEAT_INTERVAL_MS: i64 = key("group.streams.min.heartbeat.interval.ms", int(1, 5_000),
        "The lowest streams.heartbeat.interval.ms that a group may be given.").unit(Unit::Millis);
    GROUP_STREAMS_MIN_SESSION_TIMEOUT_MS: i64 = key("group.streams.min.session.timeout.ms", int(1, 45_000),
        "The lowest streams.session.timeout.ms that a group may be given.").unit(Unit::Millis);
    GROUP_STREAMS_NUM_STANDBY_REPLICAS: i64 = key("group.streams.num.standby.replicas", int(0, 0),
        "The number of standby copies of each task with state in a streams group.");
    GROUP_STREAMS_SESSION_TIMEOUT_MS: i64 = key("group.streams.session.timeout.ms", int(1, 45_000),
        "The time without a heartbeat after which a member of a streams group is removed.").unit(Unit::Millis);
    INITIAL_TOPICS: Option<String> = key("initial.topics", Kind::Text(None, Valid::Any),
        "Topics that each start creates if they are missing, before the broker is ready: NAME:PARTITIONS:REPLICAS:CLEANUP_POLICY between commas, as in orders:4,prices:2:1:compact. Only the name is required. An existing topic is never changed.");
    LEADER_IMBALANCE_CHECK_INTERVAL_SECONDS: i64 = key("leader.imbalance.check.interval.seconds",
        Kind::Long(range(60, 1, 86_400)),
        "How long a preferred leader must be in sync before it takes over. Every broker checks this six times in that interval, and at least every 10 s.")
        .unit(Unit::Seconds);
    LISTENER_SECURITY_PROTOCOL_MAP: Vec<String> = key("listener.security.protocol.map",
        Kind::List("PLAINTEXT:PLAINTEXT", Valid::Any),
        "The protocol of each listener name, as NAME:PROTOCOL: PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL. A listener that is named after a protocol needs no entry.")
        .decided_at_start();
    LISTENERS: Vec<String> = key("listeners", Kind::List("PLAINTEXT://127.0.0.1:9092", Valid::Any),
        "The addresses on which the broker listens, as NAME://host:port. An empty host or 0.0.0.0 selects all interfaces of IPv4 and IPv6, and port 0 any free port. The default and localhost take both loopback addresses. The default accepts connections from this machine only, since it has no authentication.")
        .decided_at_start();
    LOG_CLEANER_BACKOFF_MS: i64 = dynamic("log.cleaner.backoff.ms", long(0, 15_000),
        "Interval at which each compacted log checks whether a pass is due.").unit(Unit::Millis);
    LOG_CLEANER_DEDUPE_BUFFER_SIZE: i64 = key("log.cleaner.dedupe.buffer.size", long(1024, 134_217_728),
        "Maximum memory for the keys of compaction, for all logs together. A key takes 30 bytes. A log with more new keys is compacted in several passes. A small memory.budget.bytes lowers the default.")
        .unit(Unit::Bytes);
    LOG_CLEANER_ENABLE: bool = key("log.cleaner.enable", Kind::Boolean(true),
        "Whether this broker compacts its logs. Without compaction, the internal topics grow without limit.");
    LOG_CLEANER_IO_MAX_BYTES_PER_SECOND: f64 = key("log.cleaner.io.max.bytes.per.second", Kind::Rate("134217728"),
        "Maximum rate of the reads and writes of compaction, for all logs together.");
    LOG_DIR: String = key("log.dir", Kind::Text(Some("millrace-data"), Valid::NotEmpty),
        "The broker's data directory.").decided_at_start();
    LOG_FORMAT: String = key("log.format", Kind::Text(Some("plain"), Valid::OneOf(&["plain", "json"])),
        "Format of the broker's log messages.");
    LOG_LEVEL: String = key("log.level", Kind::Text(Some("info"), Valid::NotEmpty),
        "Level of the broker's log messages, or a filter such as 'info,millrace_node=debug'.");
    LOG_RETENTION_CHECK_INTERVAL_MS: i64 = key("log.retention.check.interval.ms", long(1, 300_000),
        "Interval at which old segments are deleted by time and size.").unit(Unit::Millis);
    LOG_SCRUB_BYTES_PER_SECOND: i64 = key("log.scrub.bytes.per.second", long(0, 4_194_304),
        "Rate at which the broker reads all flushed segments again and again to find corrupt records, for all logs together; 0 to disable. Corrupt records are replaced by those of another replica.")
        .unit(Unit::Bytes);
    LOG_SEGMENT_INITIAL_BYTES: i64 = key("log.segment.initial.bytes", int(4096, 65_536),
        "Initial size of a segment file. The file then grows by as much as the log has recently written.")
        .unit(Unit::Bytes);
    MAX_CONNECTIONS: i64 = dynamic("max.connections", int(0, INT),
        "The most client connections of the broker; further ones are closed.");
    MAX_CONNECTIONS_PER_IP: i64 = dynamic("max.connections.per.ip", int(0, INT),
        "The most client connections from one address; further ones are closed.");
    MAX_INCREMENTAL_FETCH_SESSION_CACHE_SLOTS: i64 = key("max.incremental.fetch.session.cache.slots", int(0, 1_000),
        "The most fetch sessions (KIP-227) of the broker.");
    MAX_REQUEST_PARTITION_SIZE_LIMIT: i64 = key("max.request.partition.size.limit", int(1, 2_000),
        "The most partitions in the answer to one DescribeTopicPartitions request. The client requests the others with the returned cursor.");
    MEMORY_BUDGET_BYTES: Option<i64> = key("memory.budget.bytes",
        Kind::Long(Number { default: None, min: super::memory::MIN_BUDGET, max: i64::MAX }),
        "The memory of the broker, without the page cache. Each pool, such as connections, producers or groups, \
         has a share of it. By default three quarters of the cgroup's limit, or else of the machine's memory.")
        .unit(Unit::Bytes).decided_at_start();
    MONITORING_LISTENER: String = key("monitoring.listener", Kind::Text(Some(""), Valid::Any),
        "Address that serves only /health/live, /health/ready and /metrics, without TLS or a login; empty for none. It may be any address, and :PORT selects all interfaces.")
        .decided_at_start();
    NODE_ID: i64 = key("node.id", Kind::Int(optional(0, INT, )),
        "The broker's id in its cluster. Without it a broker keeps its id, and one that joins gets a new one.")
        .synonyms(&[of(BROKER_ID)]).decided_at_start();
    NUM_NETWORK_THREADS: i64 = key("num.network.threads", int(0, 0),
        "Threads that serve connections and partitions; 0 for about one for each CPU.");
    NUM_PARTITIONS: i64 = dynamic("num.partitions", int(1, 1),
        "Partitions of a topic that is created automatically or without a number of partitions.");
    NUM_REPLICA_FETCHERS: i64 = key("num.replica.fetchers", Kind::Int(Number { default: Some(2), min: 1, max: 64 }),
        "Number of connections to each other broker for records. One further connection is for control messages, and one for replicas that are far behind. Of two brokers, the setting of the one with the lower id applies.");
    OFFSET_METADATA_MAX_BYTES: i64 = key("offset.metadata.max.bytes", int(0, 4_096),
        "The longest metadata that a client may store with a committed offset.").unit(Unit::Bytes);
    OFFSETS_COMMIT_TIMEOUT_MS: i64 = key("offsets.commit.timeout.ms", int(1, 5_000),
        "How long an offset commit may wait for the replication of its records.").unit(Unit::Millis);
    OFFSETS_RETENTION_CHECK_INTERVAL_MS: i64 = key("offsets.retention.check.interval.ms", long(1, 600_000),
        "Interval at which expired offsets are removed.").unit(Unit::Millis);
    OFFSETS_RETENTION_MINUTES: i64 = key("offsets.retention.minutes", int(1, 10_080),
        "How long committed offsets are kept after their group has become empty.").unit(Unit::Minutes);
    OFFSETS_TOPIC_NUM_PARTITIONS: i64 = key("offsets.topic.num.partitions", int(1, 50),
        "Partitions of __consumer_offsets. Applies when the topic is created.");
    OFFSETS_TOPIC_REPLICATION_FACTOR: i64 = key("offsets.topic.replication.factor", short(1, 3),
        "Replicas of __consumer_offsets. If it is set, or the cluster was upgraded, its creation needs as many registered brokers. A single broker creates it with \
         one replica, and the cluster raises that as it grows.");
    OFFSETS_TOPIC_SEGMENT_BYTES: i64 = key("offsets.topic.segment.bytes", int(4096, 8_388_608),
        "The topic key segment.bytes of __consumer_offsets. Applies when the topic is created. The default is lower \
         than Kafka's, because a new coordinator reads the whole active segment, which is never compacted. No batch \
         may be larger than a segment.").unit(Unit::Bytes);
    PEER_LISTENER: Option<String> = key("peer.listener", Kind::Text(None, Valid::NotEmpty),
        "The address on which the broker listens for other brokers, as host:port, or 'off' for none. By default it has the host of the first listener, and the port of the last start, else 9792, else a free one. With 'cluster.file' it must be the address in that file, or an empty host with the same port.")
        .decided_at_start();
    PEER_SESSION_TIMEOUT_MS: i64 = key("peer.session.timeout.ms",
        Kind::Int(Number { default: Some(3_000), min: 100, max: 60_000 }),
        "Time without data from another broker after which it counts as unreachable and its partitions get other leaders. A broker whose process ends is replaced at once. The default outlasts a stall of 2 s; 400 replaces a halted broker sooner, but then every short stall causes elections.")
        .unit(Unit::Millis);
    PRODUCER_IDS_MAX_PER_PARTITION: i64 = key("producer.ids.max.per.partition", int(1, 100_000),
        "The most idempotent producers that one partition remembers. Near the limit, idle ones expire after 15 to 40 \
         minutes. At the limit, new ones are refused.");
    PRODUCER_IDS_TOTAL_BYTES: Option<i64> = key("producer.ids.total.bytes", Kind::Long(optional(1 << 16, i64::MAX)),
        "Memory for the idempotent producers of all replicas on the broker. A producer counts 512 bytes in each of its \
         partitions. By default a share of memory.budget.bytes.").unit(Unit::Bytes);
    QUEUED_MAX_REQUEST_BYTES: i64 = key("queued.max.request.bytes", long(-1, 268_435_456),
        "Memory for the requests of all connections, from their first byte to their response; -1 for no limit. At the limit, \
         requests wait, and clients that send too slowly are disconnected. A small memory.budget.bytes lowers the default.")
        .unit(Unit::Bytes);
    SOCKET_REQUEST_MAX_BYTES: i64 = key("socket.request.max.bytes", int(1, 104_857_600),
        "The largest request. A connection with a larger one is closed. The default is at most three quarters of \
         memory.budget.bytes, or twice message.max.bytes if that is more.").unit(Unit::Bytes);
    STORAGE_FLUSH_THREADS: i64 = key("storage.flush.threads", int(1, 16), "Threads that flush logs to the disk.");
    STORAGE_JOURNAL_MAX_BYTES: i64 = key("storage.journal.max.bytes", long(0, 256 << 20),
        "The most disk space of the shared journal, in which one flush makes small appends to many partitions durable. \
         With 0, each partition flushes its own files.").unit(Unit::Bytes);
    TRANSACTION_MAX_TIMEOUT_MS: i64 = key("transaction.max.timeout.ms", int(1, 900_000),
        "The longest transaction timeout that a producer may ask for.").unit(Unit::Millis);
    TRANSACTION_STATE_LOG_MIN_ISR: i64 = key("transaction.state.log.min.isr", int(1, 2),
        "The topic key min.insync.replicas of __transaction_state. Applies when the topic is created.");
    TRANSACTION_STATE_LOG_NUM_PARTITIONS: i64 = key("transaction.state.log.num.partitions", int(1, 50),
        "Partitions of __transaction_state. Applies when the topic is created.");
    TRANSACTION_STATE_LOG_REPLICATION_FACTOR: i64 = key("transaction.state.log.replication.factor", short(1, 3),
        "Replicas of __transaction_state. If it is set, or the cluster was upgraded, its creation needs as many registered brokers. A single broker creates it with \
         one replica, and the cluster raises that as it grows.");
    TRANSACTION_STATE_LOG_SEGMENT_BYTES: i64 = key("transaction.state.log.segment.bytes", int(4096, 8_388_608),
        "The topic key segment.bytes of __transaction_state. Applies when the topic is created. The default is lower \
         than Kafka's, because a new coordinator reads the whole active segment, which is never compacted. No batch \
         may be larger than a segment.").unit(Unit::Bytes);
    TRANSACTION_STATE_TOTAL_BYTES: Option<i64> = key("transaction.state.total.bytes",
        Kind::Long(optional(1 << 16, i64::MAX)),
        "Memory for the transactions that the broker coordinates. Three quarters are for transactional ids and the \
         histories of their markers. By default a share of memory.budget.bytes.").unit(Unit::Bytes);
    TRANSACTIONAL_ID_EXPIRATION_MS: i64 = key("transactional.id.expiration.ms", int(1, 604_800_000),
        "How long a transactional id is kept after its last transaction.").unit(Unit::Millis);
    WITNESS_PLACEMENT: Option<String> = dynamic("witness.placement",
        Kind::Text(None, Valid::OneOf(&["dedicated", "any"])),
        "Which brokers hold the witnesses of partitions with an even number of replicas. 'dedicated': those with the role \
         'witness'. 'any': also other brokers without a replica of the partition. Unset, it is 'any', unless an \
         unfinished upgrade still lacks that feature.");
}
