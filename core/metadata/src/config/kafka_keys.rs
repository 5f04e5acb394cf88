//! The Kafka broker keys that have no effect in Millrace, each with the reason. Users see the same reason whether they
//! set the key in a configuration file or in a request.

use super::security_keys::split_listener;
use super::startup_key;

const CONTROLLER: &str = "there is no controller: the brokers decide together";
const CLUSTER: &str = "brokers find each other by `cluster.file` and talk by `peer.listener`";
const REPLICATION: &str =
    "replication uses its own protocol; replica.fetch.max.bytes and replica.lag.time.max.ms apply";
const EXACT_TIMERS: &str = "each transactional id has its own timer, so no periodic check is needed";
const GROUPS: &str = "a group coordinator has fixed threads and buffers";
const CLASSES: &str = "there is no Java here to load a class";
const METRICS: &str = "metrics are at /metrics of `admin.listener`";
const THREADS: &str = "num.network.threads and storage.flush.threads set the numbers of threads";
const USERS: &str = "it applies only at the start, to a SASL listener for clients, and without `initial.users.file`";
const PEERS: &str = "brokers do not log in to each other with SASL: `peer.tls` protects their connections";
const TLS: &str = "TLS is not Java's here, and has only the `ssl.` keys that `millrace config check --values` lists";
const ONE_LISTENER: &str = "only `ssl.` and `sasl.` keys and connections.max.reauth.ms can be set for one listener";
const COMPACTION: &str = "one log is compacted at a time, on the storage threads and with buffers of a fixed size";
const CHECKPOINTS: &str = "the write-ahead log always has the offsets of Kafka's checkpoint files";
const SOCKETS: &str = "the operating system chooses the sizes of sockets' buffers";
const PLUGIN: &str = "tiered storage is built in and loads no plugin: remote.store.url names the store";
const REMOVED: &str = "Kafka has removed it";
const ZOOKEEPER: &str = "there is no ZooKeeper";
const THROTTLE: &str = "replica.catch.up.bytes.per.second limits the traffic to replicas that are far behind";
const ONE_DIRECTORY: &str = "a broker has one data directory";

/// Keys with the reason why they have no effect. An entry that ends in a dot is a prefix. The first match applies.
const REASONS: &[(&str, &str)] = &[
    ("add.partitions.to.txn.", "a write waits at the coordinator until the previous transaction is complete"),
    ("advertised.host.name", REMOVED),
    ("advertised.port", REMOVED),
    ("alter.config.policy.class.name", "no Java classes are loaded; set topic.rules"),
    ("alter.log.dirs.", ONE_DIRECTORY),
    ("background.threads", THREADS),
    ("broker.heartbeat.interval.ms", CONTROLLER),
    ("broker.id.generation.enable", ZOOKEEPER),
    ("broker.session.timeout.ms", "peer.session.timeout.ms says how long another broker may be silent"),
    ("client.quota.callback.class", CLASSES),
    ("config.providers", "${...} in a value is not expanded"),
    ("control.plane.listener.name", CONTROLLER),
    ("controlled.shutdown.", "a broker that stops always hands over its leaderships"),
    ("controller.quota.", "quota.window.num and quota.window.size.seconds apply to all quotas"),
    ("controller.", CONTROLLER),
    ("cordoned.log.dirs", ONE_DIRECTORY),
    ("create.topic.policy.class.name", "no Java classes are loaded; set topic.rules"),
    ("delegation.token.", "there are no delegation tokens"),
    ("delete.records.purgatory.purge.interval.requests", "waiting requests need no purge"),
    ("early.start.listeners", "listeners open when the broker can serve"),
    ("fetch.purgatory.purge.interval.requests", "waiting requests need no purge"),
    ("follower.fetch.last.tiered.offset.enable", "an empty follower of a tiered topic always begins at the tail"),
    ("group.consumer.", GROUPS),
    ("group.coordinator.", GROUPS),
    ("group.share.enable", "share groups are always served"),
    ("group.share.", "a share group has one assignor, and is assigned as soon as it changes"),
    ("group.streams.topology.description.plugin.class", CLASSES),
    ("group.streams.", "a streams group has one assignor, which ignores client tags and assigns no warm-up tasks"),
    ("host.name", REMOVED),
    ("initial.broker.registration.timeout.ms", CONTROLLER),
    ("inter.broker.listener.name", CLUSTER),
    ("inter.broker.protocol.version", REMOVED),
    ("kafka.metrics.", METRICS),
    ("leader.imbalance.per.broker.percentage", "a preferred leader requests the leadership of each of its partitions"),
    ("listener.name.", ONE_LISTENER),
    ("log.cleaner.", COMPACTION),
    ("log.dir.failure.timeout.ms", ONE_DIRECTORY),
    ("log.flush.offset.checkpoint.interval.ms", CHECKPOINTS),
    ("log.flush.scheduler.interval.ms", "log.flush.interval.ms is honoured without this key"),
    ("log.flush.start.offset.checkpoint.interval.ms", CHECKPOINTS),
    ("log.message.downconversion.enable", REMOVED),
    ("log.message.format.version", REMOVED),
    ("log.message.timestamp.difference.max.ms", REMOVED),
    ("log.remote.copy.lag.", "a segment is copied as soon as it is sealed"),
    ("max.connections.per.ip.overrides", "max.connections.per.ip applies to every address"),
    ("max.decompressed.message.bytes", "single records have no limit; message.max.bytes limits the compressed batch"),
    ("metadata.", "the metadata are in the data directory and are maintained automatically"),
    ("metric.reporters", METRICS),
    ("metrics.", METRICS),
    ("num.io.threads", THREADS),
    ("num.recovery.threads.per.data.dir", "the broker chooses the number of recovery threads"),
    ("num.replica.alter.log.dirs.threads", ONE_DIRECTORY),
    ("offsets.commit.required.acks", REMOVED),
    ("offsets.load.buffer.size", "a coordinator loads its log in slices of a fixed size"),
    ("offsets.topic.compression.codec", "__consumer_offsets is not compressed"),
    ("port", REMOVED),
    ("principal.builder.class", "a principal is the SASL user, or follows from ssl.principal.mapping.rules"),
    ("process.roles", CONTROLLER),
    ("producer.purgatory.purge.interval.requests", "waiting requests need no purge"),
    ("queued.max.", "connection.max.in.flight.requests limits the waiting requests"),
    ("quota.", "quotas are in the metadata log: set them with `millrace quota`"),
    ("remote.fetch.max.wait.ms", "a download from the remote store goes on when its fetch has been answered"),
    ("remote.list.offsets.request.timeout.ms", "a search in the remote store has the timeout of its request"),
    ("remote.log.index.", "remote.cache.bytes limits all that is cached of the remote store"),
    ("remote.log.metadata.", PLUGIN),
    ("remote.log.storage.manager.", PLUGIN),
    ("remote.log.storage.system.enable", "topics can be tiered whenever the broker has a store: see remote.store.url"),
    ("remote.log.", "the store has fixed numbers of threads, and only the two rates max.bytes.per.second"),
    ("remote.", "tiered storage has only the `remote.` keys that `millrace config check --values` lists"),
    ("replica.fetch.", REPLICATION),
    ("replica.high.watermark.checkpoint.interval.ms", CHECKPOINTS),
    ("replica.socket.", REPLICATION),
    ("replication.quota.", THROTTLE),
    ("request.timeout.ms", REPLICATION),
    ("reserved.broker.max.id", ZOOKEEPER),
    ("rlmm.config.", PLUGIN),
    ("rsm.config.", PLUGIN),
    ("sasl.client.callback.handler.class", CLASSES),
    ("sasl.jaas.config", USERS),
    ("sasl.kerberos.", "there is no Kerberos (GSSAPI)"),
    ("sasl.login.", PEERS),
    ("sasl.mechanism.", PEERS),
    ("sasl.oauthbearer.jwks.", "a JWKS that cannot be read is tried again at fixed intervals"),
    (
        "sasl.oauthbearer.",
        "the broker fetches no token, and checks those of clients by their JWKS, issuer and audience",
    ),
    ("sasl.server.callback.handler.class", "passwords are checked against the metadata log, and tokens against a JWKS"),
    ("sasl.", "SASL has only the `sasl.` keys that `millrace config check --values` lists"),
    ("security.inter.broker.protocol", "`peer.tls` and `cluster.key.file` protect the connections between brokers"),
    ("security.providers", CLASSES),
    ("share.fetch.purgatory.purge.interval.requests", "waiting requests need no purge"),
    ("share.", "the group coordinator keeps the state of share groups in __consumer_offsets"),
    ("socket.connection.setup.", CLUSTER),
    ("socket.listen.backlog.size", "the operating system's limit applies (net.core.somaxconn)"),
    ("socket.receive.buffer.bytes", SOCKETS),
    ("socket.send.buffer.bytes", SOCKETS),
    ("ssl.", TLS),
    ("telemetry.max.bytes", "clients push no metrics to the broker"),
    ("transaction.abort.timed.out.transaction.cleanup.interval.ms", EXACT_TIMERS),
    ("transaction.partition.verification.enable", "every partition of a transaction is verified"),
    ("transaction.remove.expired.transaction.cleanup.interval.ms", EXACT_TIMERS),
    ("transaction.state.log.load.buffer.size", "a coordinator reads its log in slices of 1 MiB"),
    ("transaction.two.phase.commit.enable", "transactions cannot take part in an external two-phase commit"),
    ("zookeeper.", ZOOKEEPER),
];

/// Returns why a Kafka key has no effect; `None` if the key is supported, or unknown to Kafka.
#[must_use]
pub fn why_no_effect(key: &str) -> Option<&'static str> {
    if startup_key(key).is_some() {
        return None;
    }
    let of_listener = split_listener(key).map(|(_, rest)| rest);
    let key = of_listener.filter(|rest| rest.starts_with("ssl.") || rest.starts_with("sasl.")).unwrap_or(key);
    let fits = |known: &str| if known.ends_with('.') { key.starts_with(known) } else { key == known };
    REASONS.iter().find(|(known, _)| fits(known)).map(|(_, reason)| *reason)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::broker_key;

    /// Every key of a broker of Kafka 4.4, as its DescribeConfigs lists them.
    const KEYS: &str = include_str!("kafka_keys.txt");

    #[test]
    fn every_key_of_kafkas_works_or_has_its_reason() {
        let without: Vec<&str> = KEYS
            .split_whitespace()
            .filter(|key| broker_key(key).is_none() && why_no_effect(key).is_none() && *key != "log.dirs")
            .collect();
        assert!(without.is_empty(), "{without:?}");
        assert!(KEYS.split_whitespace().count() > 300);
        for (key, reason) in REASONS {
            assert!(!reason.ends_with('.') && broker_key(key).is_none(), "{key}");
        }
    }
}
