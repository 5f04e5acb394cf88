//! Tests of compacted logs between replicas. Compaction is off on every replica, except while a test switches it on for
//! one of them. So the replicas compact at different times, as they may in a real cluster.

mod absence;
mod interrupted;
mod repair;
mod walk;

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_protocol::{BatchBuilder, BatchHeader, BatchLimits, Codec, RecordIter, ValidBatches};
use millrace_storage::{CompactionConfig, LogConfig, Scrubber};
use millrace_types::{Instant, Marker, Offset, Producer, ProducerId, TransactionFlow, TransactionOutcome};

use crate::ReplicaEvent;
use crate::call::{Acks, PartitionAnswer, PartitionOp};
use crate::settings::Replication;
use crate::testing::{Cluster, START_WALL};

/// How long tombstones and markers stay after their first pass, in milliseconds.
const RETENTION: u64 = 400;

/// The value of each key, as a consumer of committed records finds it.
type Table = BTreeMap<String, String>;

/// A write to the partition.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Write {
    /// A key with its value or a tombstone, and the producer if it is part of a transaction.
    Record(String, Option<String>, Option<ProducerId>),
    End(ProducerId, TransactionOutcome),
}

/// A cluster of three replicas and one spare broker, whose segments hold four small batches each.
struct Copies {
    cluster: Cluster,
    config: LogConfig,
}

impl Copies {
    /// `scrub` is the rate of the background search for corruption; 0 switches it off.
    fn new(seed: u64, scrub: u64) -> Self {
        let config = LogConfig {
            segment_bytes: 320,
            initial_segment_bytes: 320,
            retention_ms: -1,
            producer_expiration_ms: 1,
            integrity: Scrubber::new(scrub),
            ..LogConfig::default()
        };
        let mut cluster = Cluster::with_spares(seed, 3, 1, None, config.clone(), 1);
        cluster.run_until("a leader", |cluster| cluster.leader().is_some_and(|at| cluster.view(at).reports_latest()));
        Self { cluster, config }
    }

    /// The leader, and the two other replicas.
    fn roles(&self) -> (usize, usize, usize) {
        let leader = self.cluster.leader().expect("a leader");
        (leader, (leader + 1) % 3, (leader + 2) % 3)
    }

    /// Sends `write` to the replica `at`, and returns the token of the call.
    fn send(&mut self, at: usize, write: &Write) -> u64 {
        let acks = Acks::All;
        let deadline = Instant::NEVER;
        let flow = TransactionFlow::V1;
        let (key, value, producer) = match write {
            Write::Record(key, value, producer) => (key.as_bytes(), value.as_ref().map(String::as_bytes), *producer),
            Write::End(id, outcome) => {
                let producer = Producer { id: *id, epoch: 0 };
                let marker = Marker { producer, outcome: *outcome, flow, coordinator_epoch: 1, decided_at: None };
                return self.cluster.call(at, PartitionOp::WriteMarker { marker, token: None, deadline });
            }
        };
        let builder = BatchBuilder::new(START_WALL, Codec::None);
        let Some(id) = producer else {
            return self.cluster.produce(at, builder.push(Some(key), value).build().expect("a batch"), acks, deadline);
        };
        let batch = builder.producer(id, 0, 0).transactional().push(Some(key), value).build().expect("a batch");
        let batches = ValidBatches::check(batch, &BatchLimits::default(), START_WALL).expect("valid");
        let token = self.cluster.view(at).verification_token(flow);
        self.cluster.call(at, PartitionOp::Produce { batches, token: Some(token), at: None, acks, deadline })
    }

    /// Writes through the leader, and waits for the acknowledgement.
    fn write(&mut self, write: &Write) {
        let token = self.send(self.roles().0, write);
        self.cluster.run_until("an answer", |cluster| cluster.answers.contains_key(&token));
        let answer = self.cluster.answers.remove(&token);
        let is_written =
            matches!(answer, Some(PartitionAnswer::Produced { .. } | PartitionAnswer::MarkerCommitted { .. }));
        assert!(is_written, "{answer:?}");
    }

    fn put(&mut self, key: &str, value: Option<&str>) {
        self.write(&Write::Record(key.to_owned(), value.map(str::to_owned), None));
    }

    /// Writes `count` records with keys of their own, which compaction keeps.
    fn pad(&mut self, count: usize) {
        for _ in 0..count {
            let end = self.cluster.view(self.roles().0).log.log_end();
            self.put(&format!("p{end}"), Some("x"));
        }
    }

    /// Switches compaction on or off for the replica `at`.
    fn set_compaction(&mut self, at: usize, is_on: bool) {
        let compaction = is_on.then(|| CompactionConfig {
            delete_retention_ms: RETENTION.cast_signed(),
            min_dirty_ratio: 0.0,
            map_bytes: 1 << 14,
            backoff: Duration::from_millis(10),
            ..CompactionConfig::default()
        });
        let log = Box::new(LogConfig { compaction, ..self.config.clone() });
        self.cluster.step(at, ReplicaEvent::Configure { log, replication: Replication::default() });
    }

    /// Lets the replica `at` drop older values, but not for long enough to remove a new tombstone.
    fn compact(&mut self, at: usize) {
        self.set_compaction(at, true);
        self.cluster.run(RETENTION / 2);
        self.set_compaction(at, false);
        assert!(self.cluster.replica(at).consensus().compacted().compared > 0, "{at} has compacted");
    }

    /// Lets the replica `at` compact until it has removed tombstones or markers too.
    fn purge(&mut self, at: usize) {
        self.set_compaction(at, true);
        self.cluster.run(2 * RETENTION);
        self.set_compaction(at, false);
        assert!(self.cluster.replica(at).consensus().compacted().purged > 0, "{at} has removed tombstones");
    }

    /// Makes the replica `to` the leader.
    fn hand_over(&mut self, to: usize) {
        let key = self.cluster.nodes[to].storage.me().key;
        self.cluster.step(self.roles().0, ReplicaEvent::Transfer { to: key });
        self.cluster
            .run_until("the new leader", |cluster| cluster.leader() == Some(to) && cluster.view(to).reports_latest());
    }

    /// Replays the committed records of the replica `at` up to its last stable offset.
    fn table(&self, at: usize) -> Table {
        let log = &self.cluster.view(at).log;
        let mut next = log.log_start();
        let end = log.last_stable_offset();
        let mut table = Table::new();
        let aborted = log.aborted_transactions(next..end);
        while next < end {
            let slice = log.read(next, end, 1 << 20, true).expect("readable");
            if let Some(job) = slice.cold {
                job.run();
                continue;
            }
            assert!(slice.next > next, "progress at {next} of {end}");
            let mut rest = slice.bytes;
            next = slice.next;
            while let Ok(header) = BatchHeader::parse(&rest) {
                let batch = rest.split_to(header.size());
                let holds = |first: Offset, marker| (first..marker).contains(&header.base_offset);
                let mut own = aborted.iter().filter(|one| one.producer_id == header.producer_id);
                if header.is_control() || own.any(|one| holds(one.first_offset, one.marker_offset)) {
                    continue;
                }
                for record in RecordIter::new(&batch).expect("records").map(|record| record.expect("a record")) {
                    let text = |bytes: bytes::Bytes| String::from_utf8(bytes.to_vec()).expect("text");
                    apply(&mut table, text(record.key.expect("a key")), record.value.map(text));
                }
            }
        }
        table
    }

    /// Waits until all running replicas have caught up, and checks that each has `value` for the key `k`.
    fn expect_everywhere(&mut self, value: Option<&str>) {
        self.cluster.run_until("agreement", Cluster::agree);
        let expected = self.table(self.roles().0);
        assert_eq!(expected.get("k").map(String::as_str), value, "on the leader");
        for at in (0..4).filter(|at| self.cluster.runs(*at)) {
            let log = &self.cluster.view(at).log;
            assert_eq!(log.last_stable_offset(), log.log_end(), "no transaction is open on {at}");
            assert_eq!(self.table(at), expected, "on {at}");
        }
    }
}

fn apply(table: &mut Table, key: String, value: Option<String>) {
    match value {
        Some(value) => table.insert(key, value),
        None => table.remove(&key),
    };
}
