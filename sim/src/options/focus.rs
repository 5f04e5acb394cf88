//! The runs of `--exactly-once` that concentrate on one subject.
//!
//! Under all faults at once, a run ends few transactions and removes few tombstones. A focused run has a fast cluster
//! and only the faults that aim at its subject, so it meets the rare coincidences many times.

use std::time::Duration;

use super::{Drift, FaultOptions, Options, TABLE, TopicKind};
use crate::dice::Dice;

/// The subject of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Focus {
    /// Late markers, and coordinators and leaders that are cut off.
    Transactions,
    /// Followers that miss the compaction of a busy topic.
    Copies,
    /// Corrupt segments in a busy compacted topic.
    Repairs,
}

pub fn knob(name: &str, default: u64) -> u64 {
    std::env::var(name).ok().and_then(|v| v.parse().ok()).unwrap_or(default)
} // TEMPORARY

impl Options {
    /// Gives a focus to half of the runs that can have three replicas.
    pub(super) fn draw_focus(&mut self, dice: &mut Dice) {
        if self.data_brokers() < 3 || self.cluster.replaced.is_some() || !dice.chance(knob("FOCUSED", 50)) {
            return;
        }
        let focus = dice.pick(&[Focus::Transactions, Focus::Copies, Focus::Repairs]);
        let focus = [Focus::Transactions, Focus::Copies, Focus::Repairs, focus][knob("FOCUS", 3) as usize]; // TEMPORARY
        self.make_fast();
        let Some(own) = &mut self.exactly_once else { return };
        (own.focus, own.has_drills) = (Some(focus), focus == Focus::Transactions);
        (own.late_percent, own.unseat_percent, own.interrupt_percent) = (0, 0, 0);
        (own.isolate_percent, own.max_timeout_ms) = (knob("ISOLATE", 20), 1_000);
        own.set("transaction.max.timeout.ms", 1_000);
        if focus == Focus::Transactions {
            (own.echo_percent, own.unseat_percent, own.v1_percent) = (knob("ECHO", 50), knob("UNSEAT", 1), 50);
            // A coordinator without other replicas stays away for as long as its machine is cut off.
            own.set("transaction.state.log.replication.factor", dice.pick(&[1, knob("TXNRF", 3)]));
            own.set("transaction.state.log.min.isr", 1);
            return;
        }
        (own.writers, own.copiers, own.keyed_gap) = (1, 1, knob("GAP", 8_000));
        (own.keys, own.tombstone_percent) = (knob("KEYS", 20), knob("TOMB", 30));
        own.delete_retention_ms = knob("RETAIN", dice.pick(&[0, 0, 1_000]));
        own.set("log.cleaner.delete.retention.ms", own.delete_retention_ms);
        own.set("log.cleaner.backoff.ms", knob("BACKOFF", 50));
        own.set("log.cleaner.min.cleanable.ratio", ["0", "0.5"][knob("RATIO", dice.below(2)) as usize]);
        (self.clients, self.batch_bytes) = ([1, 0, 0, 0], knob("BATCH", 300));
        (self.cluster.replica_fetch_bytes, self.cluster.room) =
            (knob("FETCH", 1), knob("ROOM", dice.pick(&[1, 1 << 20])) as usize);
        for table in self.topics.iter_mut().filter(|topic| topic.name == TABLE) {
            (table.partitions, table.retention, table.trimmed, table.segment_ms) =
                (knob("PARTS", 1) as i32, None, false, Some(knob("SEGMS", 100) as i64));
            table.quorum = dice.chance(knob("QUORUM", 70));
            table.segment_bytes = knob("SEGB", 1_000) * self.segment_divisor;
        }
        if focus == Focus::Copies && dice.chance(knob("IMPATIENT", 50)) {
            self.cluster.timing.copy_patience = Duration::from_millis(knob("PATIENCE", 50));
        }
        if focus == Focus::Repairs {
            self.cluster.corrupt_machine = (0..self.cluster.brokers).find(|at| !self.cluster.witnesses.contains(at));
            // With a slow scrub, compaction is the first to meet the corruption.
            (self.faults.corruption_percent, self.cluster.scrub) =
                (100, knob("SCRUB", dice.pick(&[20_000, 30_000_000])));
        }
    }

    /// Ends the random faults except for handovers, and lets three replicas commit and elect quickly.
    fn make_fast(&mut self) {
        self.faults = FaultOptions { transfer_ms: knob("TRANSFER", 200), ..FaultOptions::none() };
        (self.delay, self.flush_delay, self.mail_delay) =
            ((50, 200), (knob("FLUSH", 3_000) / 6, knob("FLUSH", 3_000)), 20);
        self.safety_ms = knob("SAFETY", 4_000);
        let cluster = &mut self.cluster;
        (cluster.wire_delay, cluster.bandwidth, cluster.drift) = ((50, knob("WIRE", 1_000)), 0, Drift(0));
        (cluster.moves_ms, cluster.witness_any, cluster.corrupt_machine) = (0, false, None);
        let [session, keepalive, lag] = [knob("SESSION", 200), 50, 100].map(Duration::from_millis);
        (cluster.sessions.session_timeout, cluster.sessions.keepalive) = (session, keepalive);
        (cluster.timing.election_timeout, cluster.timing.lag_max) = (lag, lag);
        for topic in self.topics.iter_mut().filter(|topic| topic.kind != TopicKind::Plain) {
            (topic.replicas, topic.min_in_sync, topic.flush_messages, topic.manual) = (3, 2, 1, false);
        }
    }
}
