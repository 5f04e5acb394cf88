//! Options of the runs with compaction, transactions and KIP-848 groups.
//!
//! With `--exactly-once`, the clients are transactional producers and *copiers*, which consume records and produce them
//! again in transactions. These clients crash, hang and fence each other on topics with tiny segments. They mix both
//! transaction protocols and both group protocols. Requests and markers arrive late or twice, coordinators move, and
//! the power fails during compaction.
//!
//! These runs do not cover:
//!
//! - a delayed request of the old transaction flow that arrives after its coordinator has moved, since no broker can
//!   tell it from a request of the next transaction (T9);
//! - losses and deletions in the copiers' input, and corruption outside the compacted topic;
//! - forced recoveries, and brokers that join or leave.

use millrace_support::SeededRng;

use super::{Focus, Options, TopicOptions};

/// The compacted topic. It gets keyed records and tombstones, with and without transactions.
pub const TABLE: &str = "table";
/// A topic that gets only transactions. It is the input of the copiers, the consume-transform-produce applications.
pub const PAYMENTS: &str = "payments";
/// The output topic of the copiers. It has as many partitions as [`PAYMENTS`].
pub const COPIES: &str = "copies";
/// The consumer group of the copiers.
pub const COPIERS: &str = "copiers";
/// The longest `transaction.timeout.ms` of a client.
pub const TRANSACTION_TIMEOUT_MS: u64 = 5_000;
/// The configured segment sizes are divided by this number. A segment must still hold the largest batch of its topic,
/// such as the records of all members of a group that changes its protocol.
const SEGMENT_DIVISOR: u64 = 16;

/// The kind of records that a permanent topic gets. It decides which clients and checkers the topic has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TopicKind {
    /// Records without keys and transactions.
    Plain,
    /// Keyed records and tombstones, some of them in transactions. The topic is compacted.
    Compacted,
    /// Records in transactions.
    Transactional,
}

/// The options of a run with compaction, transactions and KIP-848 groups.
#[derive(Debug, Clone)]
pub struct ExactlyOnceOptions {
    /// The subject of the run, or `None` for a run with all faults.
    pub focus: Option<Focus>,
    /// The longest pause between two records of the keyed producer, in microseconds.
    pub keyed_gap: u64,
    /// The percentage of the records of transactions that go to [`TABLE`].
    pub table_percent: u64,
    /// Whether the machine that is cut off is always that of a transaction coordinator, and for a long time.
    pub cuts_coordinators: bool,
    /// The percentage of markers that arrive twice.
    pub echo_percent: u64,
    /// The number of transactional producers.
    pub writers: u64,
    /// Whether the first two producers share a transactional id, so that they keep fencing each other.
    pub has_twins: bool,
    /// The number of consume-transform-produce applications.
    pub copiers: u64,
    /// The percentage of producers that use version 1 of the transaction protocol.
    pub v1_percent: u64,
    /// The percentage of group members that use the classic protocol. A copier draws again whenever it restarts.
    pub classic_percent: u64,
    /// The number of keys in each partition of [`TABLE`].
    pub keys: u64,
    /// The percentage of records in [`TABLE`] that are tombstones.
    pub tombstone_percent: u64,
    /// The percentage of transactions in which the application crashes or hangs.
    pub mishap_percent: u64,
    /// The percentage of transaction requests that arrive late and twice.
    pub late_percent: u64,
    /// The percentage of requests to a coordinator during which that coordinator moves to another broker.
    pub unseat_percent: u64,
    /// The percentage of compaction passes during which the machine loses power.
    pub interrupt_percent: u64,
    /// The percentage of abort markers after which the partition's leader is cut off, and of the steps of a copy of a
    /// compacted log after which the follower is.
    pub isolate_percent: u64,
    /// Whether scripted clients run beside the others.
    pub has_drills: bool,
    /// `transaction.max.timeout.ms`.
    pub max_timeout_ms: u64,
    /// The percentage of KIP-848 members that subscribe to a pattern.
    pub pattern_percent: u64,
    /// The session timeout of group members.
    pub session_timeout_ms: u64,
    /// `log.cleaner.delete.retention.ms`.
    pub delete_retention_ms: u64,
    /// Further broker settings, as keys and values.
    pub broker: Vec<(&'static str, String)>,
}

impl ExactlyOnceOptions {
    /// Replaces a broker setting.
    pub(super) fn set(&mut self, key: &'static str, value: impl ToString) {
        self.broker.retain(|(other, _)| *other != key);
        self.broker.push((key, value.to_string()));
    }
}

impl TopicOptions {
    /// Whether retention or a client deletes old records.
    #[must_use]
    pub const fn deletes(&self) -> bool {
        self.trimmed || self.retention.is_some()
    }
}

impl Options {
    /// Adds compacted topics and transactional clients to the options of a cluster.
    pub(super) fn draw_exactly_once(&mut self, rng: &mut SeededRng) {
        let is_calm = self.faults.is_calm();
        let session_timeout_ms = rng.pick(&[1_000, 2_000]);
        let delete_retention_ms = rng.pick(&[0, 100, 1_000]);
        // After the faults, a transaction must fit into the timeout.
        let is_fast = self.delay.1.max(self.flush_delay.1).max(self.cluster.wire_delay.1) <= 3_000;
        let max_timeout_ms = if is_fast && rng.chance(60) { 1_000 } else { TRANSACTION_TIMEOUT_MS };
        let numbers = [
            ("offsets.topic.segment.bytes", SEGMENT_DIVISOR * rng.pick(&[4_096, 6_144])),
            ("transaction.state.log.segment.bytes", SEGMENT_DIVISOR * rng.pick(&[1_024, 4_096])),
            ("transaction.state.log.num.partitions", rng.between(1, 2)),
            ("transaction.state.log.replication.factor", self.cluster.offsets_replicas as u64),
            ("transaction.state.log.min.isr", rng.between(1, self.cluster.offsets_replicas.min(2) as u64)),
            ("transaction.max.timeout.ms", max_timeout_ms),
            ("log.cleaner.backoff.ms", rng.pick(&[50, 300])),
            ("log.cleaner.dedupe.buffer.size", rng.pick(&[1_024, 65_536])),
            ("log.cleaner.delete.retention.ms", delete_retention_ms),
            ("group.consumer.assignment.interval.ms", rng.pick(&[0, 300])),
            ("group.consumer.min.session.timeout.ms", 100),
            ("group.consumer.session.timeout.ms", session_timeout_ms),
            ("group.consumer.min.heartbeat.interval.ms", 10),
            ("group.consumer.heartbeat.interval.ms", rng.pick(&[100, 300])),
        ];
        let mut broker: Vec<_> = numbers.into_iter().map(|(key, value)| (key, value.to_string())).collect();
        broker.push(("log.cleaner.min.cleanable.ratio", rng.pick(&["0", "0.1", "0.5"]).to_owned()));
        self.exactly_once = Some(ExactlyOnceOptions {
            focus: None,
            table_percent: 50,
            cuts_coordinators: false,
            keyed_gap: rng.pick(&[20_000, 60_000]),
            echo_percent: if is_calm { 0 } else { rng.pick(&[0, 3, 15]) },
            writers: rng.between(1, 3),
            has_twins: rng.chance(30),
            copiers: rng.between(1, 3),
            v1_percent: rng.pick(&[0, 50, 100]),
            classic_percent: rng.pick(&[0, 50, 50, 100]),
            keys: rng.pick(&[2, 10, 100]),
            tombstone_percent: rng.pick(&[5, 30]),
            mishap_percent: rng.pick(&[0, 5, 20]),
            late_percent: if is_calm { 0 } else { rng.pick(&[0, 3, 15]) },
            unseat_percent: if is_calm { 0 } else { rng.pick(&[0, 1, 5]) },
            interrupt_percent: if self.faults.power_ms == 0 { 0 } else { rng.pick(&[0, 3, 10]) },
            isolate_percent: if is_calm { 0 } else { rng.pick(&[0, 0, 5]) },
            has_drills: rng.chance(50),
            max_timeout_ms,
            pattern_percent: rng.pick(&[0, 50, 100]),
            session_timeout_ms,
            delete_retention_ms,
            broker,
        });
        self.replace_topics(rng);
        self.safety_ms = self.safety_ms.max(rng.between(2_000, 6_000));
        self.segment_divisor = SEGMENT_DIVISOR;
        self.padding = self.padding.min(100);
        // The other runs test the remaining clients. Few of them are kept here, so that a run has fewer events.
        self.clients = [1, 0, 1, rng.pick(&[0, 2])];
        self.records = rng.between(10, 30);
        self.send_gap = 2_000 * self.safety_ms / self.records;
        self.cluster.churned_clients = false;
    }

    /// The permanent topics without compaction and transactions.
    #[must_use]
    pub fn plain_topics(&self) -> Vec<TopicOptions> {
        self.topics.iter().filter(|topic| topic.kind == TopicKind::Plain).cloned().collect()
    }

    /// Keeps the first topic, and adds the topics of the transactional clients with the replicas of the other two.
    ///
    /// The copiers' input flushes before it acknowledges and keeps all records, so that the copiers can finish. The
    /// other two topics may acknowledge from the page cache, and may delete old records.
    fn replace_topics(&mut self, rng: &mut SeededRng) {
        let others = self.topics.split_off(1);
        let kinds = [(TABLE, 0, TopicKind::Compacted), (PAYMENTS, 1, TopicKind::Transactional)];
        for (name, like, kind) in kinds.into_iter().chain([(COPIES, 1, TopicKind::Transactional)]) {
            let segment_bytes = SEGMENT_DIVISOR * rng.pick(&[400, 1_000]);
            let like = others[like].clone();
            let mut topic = TopicOptions { name, kind, segment_bytes, flush_messages: 1, trimmed: false, ..like };
            if name != PAYMENTS {
                // The first of the other topics acknowledges from the page cache, unless the run replaces a disk.
                if rng.chance(30) {
                    topic.flush_messages = others[0].flush_messages;
                    topic.manual = others[0].manual;
                }
                let limits = [("retention.bytes", 2_000), ("retention.bytes", 5_000), ("retention.ms", 1_500)];
                topic.retention = rng.chance(25).then(|| rng.pick(&limits));
                topic.trimmed = rng.chance(25);
            }
            if name == TABLE && rng.chance(50) {
                topic.segment_ms = Some(rng.pick(&[100, 300]));
                // With this limit nothing expires, but compaction merges only segments of the same age.
                topic.retention = topic.retention.or_else(|| rng.chance(40).then_some(("retention.ms", 3_600_000)));
            }
            if topic.retention.is_some() {
                self.check_interval_ms = self.check_interval_ms.min(1_000);
            }
            self.topics.push(topic);
        }
    }
}
