//! The runs of `--exactly-once` that concentrate on one subject.
//!
//! Under all faults at once, a run ends few transactions and removes few tombstones. A focused run has a fast cluster
//! and only the faults that aim at its subject, so it meets the rare coincidences many times.

use std::time::Duration;

use millrace_support::SeededRng;

use super::{Drift, FaultOptions, Options, TABLE, TopicKind};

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

impl Options {
    /// Gives a focus to half of the runs that can have three replicas.
    pub(super) fn draw_focus(&mut self, rng: &mut SeededRng) {
        if self.data_brokers() < 3 || self.cluster.replaced.is_some() || !rng.chance(50) {
            return;
        }
        let focus = rng.pick(&[Focus::Transactions, Focus::Copies, Focus::Repairs]);
        self.make_fast();
        let Some(own) = &mut self.exactly_once else { return };
        own.focus = Some(focus);
        own.has_drills = focus == Focus::Transactions;
        own.late_percent = 0;
        own.unseat_percent = 0;
        own.interrupt_percent = 0;
        own.isolate_percent = 20;
        own.max_timeout_ms = 1_000;
        own.set("transaction.max.timeout.ms", own.max_timeout_ms);
        match focus {
            Focus::Transactions => self.focus_on_transactions(rng),
            Focus::Copies => {
                self.make_table_busy(rng);
                // Responses wait for room in a send queue, or a leader soon gives up a copy that stands still.
                if self.cluster.room == 1 {
                    self.cluster.bandwidth = 200_000;
                }
                if rng.chance(50) {
                    self.cluster.timing.copy_timeout = Duration::from_millis(50);
                }
            }
            Focus::Repairs => {
                self.make_table_busy(rng);
                self.cluster.corrupt_machine =
                    (0..self.cluster.brokers).find(|at| !self.cluster.witnesses.contains(at));
                // With a slow scrub, compaction is the first to meet the corruption. Each log is charged at least
                // 1 MiB, so a much slower one would not reach all logs within the time for healing.
                self.faults.corruption_percent = 100;
                self.cluster.scrub = rng.pick(&[400_000, 30_000_000]);
            }
        }
    }

    fn focus_on_transactions(&mut self, rng: &mut SeededRng) {
        let Some(own) = &mut self.exactly_once else { return };
        own.echo_percent = 50;
        own.unseat_percent = 1;
        own.v1_percent = 50;
        own.set("transaction.state.log.min.isr", 1);
        match rng.below(3) {
            // Calls between brokers are often overtaken by an election.
            0 => {
                own.unseat_percent = 5;
                self.faults.transfer_ms = 20;
                self.cluster.wire_delay.1 = 3_000;
            }
            // A coordinator without other replicas stays away for longer than a transaction may be open.
            1 => {
                own.set("transaction.state.log.replication.factor", 1);
                own.cuts_coordinators = true;
            }
            _ => {}
        }
    }

    /// Makes compaction pass over the compacted topic many times a second.
    fn make_table_busy(&mut self, rng: &mut SeededRng) {
        let Some(own) = &mut self.exactly_once else { return };
        own.writers = 1;
        own.copiers = 1;
        own.keyed_gap = 8_000;
        own.keys = 20;
        own.tombstone_percent = 30;
        own.delete_retention_ms = rng.pick(&[0, 0, 1_000]);
        own.set("log.cleaner.delete.retention.ms", own.delete_retention_ms);
        own.set("log.cleaner.backoff.ms", 50);
        own.set("log.cleaner.min.cleanable.ratio", ["0", "0.5"][usize::from(rng.chance(50))]);
        own.table_percent = rng.pick(&[0, 50, 50]);
        self.clients = [1, 0, 0, 0];
        self.batch_bytes = 300;
        self.cluster.replica_fetch_bytes = 1;
        self.cluster.room = rng.pick(&[1, 1 << 20]);
        for table in self.topics.iter_mut().filter(|topic| topic.name == TABLE) {
            table.partitions = 1;
            table.retention = None;
            table.trimmed = false;
            table.segment_ms = Some(100);
            table.segment_bytes = 1_000 * self.segment_divisor;
            table.quorum = rng.chance(70);
        }
    }

    /// Ends the random faults except for handovers, and lets three replicas commit and elect quickly.
    pub(super) fn make_fast(&mut self) {
        self.faults = FaultOptions { transfer_ms: 200, ..FaultOptions::none() };
        self.delay = (50, 200);
        self.flush_delay = (500, 3_000);
        self.mailbox_delay = 20;
        self.safety_ms = 4_000;
        let cluster = &mut self.cluster;
        cluster.wire_delay = (50, 1_000);
        cluster.bandwidth = 0;
        cluster.drift = Drift(0);
        cluster.moves_ms = 0;
        cluster.witness_any = false;
        cluster.corrupt_machine = None;
        let [session, keepalive, election] = [200, 50, 100].map(Duration::from_millis);
        cluster.sessions.session_timeout = session;
        cluster.sessions.keepalive = keepalive;
        cluster.timing.election_timeout = election;
        for topic in self.topics.iter_mut().filter(|topic| topic.kind != TopicKind::Plain) {
            topic.replicas = 3;
            topic.min_in_sync = 2;
            topic.flush_messages = 1;
            topic.manual = false;
        }
    }
}
