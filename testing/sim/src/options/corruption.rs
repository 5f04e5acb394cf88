//! The options of `--corruption` and `--journals`, in which files become corrupt while their machine is down.
//!
//! With `--corruption`, most or all machines lose power together, and their active segments and shared journals become
//! corrupt. Each batch stays intact on one machine that has acknowledged it. No committed record may be lost, repeated
//! or set aside, and every replica must be repaired.
//!
//! These runs do not cover transactions, moves, and compacted topics other than `__consumer_offsets`. They also do not
//! corrupt the bytes at the end of a file that the broker has not yet recorded as flushed.
//!
//! With `--journals`, one machine loses parts of its write-ahead log, its metadata journal or any other file without
//! records, whenever it is down. That includes its identity, index files, producer snapshots and swap notes. The damage
//! is a wrong bit, a zeroed block, a truncation, or the loss of a file or folder. The other machines get single wrong
//! bits. Nothing acknowledged may be lost, and the damaged machine must keep its records. Each fourth seed has
//! transactions, and tiered and compacted topics.
//!
//! In all kinds of runs, no start may take an intact journal for a damaged one.
//!
//! These runs do not cover full disks, single brokers, and damage to the write-ahead log right after a power loss.

use millrace_support::SeededRng;

use super::{Kinds, Options};

impl Options {
    /// Gives every topic at least three replicas that flush, and ends the other faults that cost a copy.
    pub(super) fn corrupt_everywhere(&mut self, rng: &mut SeededRng, kinds: Kinds) {
        let cluster = &mut self.cluster;
        let faults = &mut self.faults;
        cluster.corrupts_all = true;
        cluster.corrupt_machine = None;
        cluster.replaced = None;
        cluster.moves_ms = 0;
        cluster.witness_any = false;
        cluster.churned_clients = false;
        cluster.offsets_replicas = 3;
        cluster.scrub = rng.pick(&[30_000_000, 100_000_000]);
        cluster.witnesses.clear();
        faults.flush_ms = 0;
        faults.replace_ms = 0;
        faults.blackout_ms = rng.pick(&[500, 1_500]);
        faults.corruption_percent = rng.pick(&[50, 100]);
        faults.keep(kinds);
        for topic in &mut self.topics {
            topic.replicas = topic.replicas.max(3);
            topic.flush_messages = 1;
            topic.manual = false;
        }
        // A group member notices a coordinator that has loaded a wrong offset.
        self.clients[3] = self.clients[3].max(1);
        // Producers write until the faults end, so that each start finds new records.
        self.safety_ms = rng.between(2_000, 5_000);
        self.send_gap = 2_000 * self.safety_ms / self.records;
    }

    /// Lets producers write until the faults end. On a full disk, a start could not note the ends of its journals.
    pub(super) fn damage_journals(&mut self, rng: &mut SeededRng) {
        self.faults.full_ms = 0;
        self.faults.replace_ms = self.faults.replace_ms.min(rng.pick(&[200, 500]));
        self.safety_ms = rng.between(2_000, 5_000);
        self.send_gap = 2_000 * self.safety_ms / self.records;
    }

    /// Whether states are rebuilt from segments. They overestimate the compaction, and lack the earliest epochs (W10).
    #[must_use]
    pub fn rebuilds_states(&self) -> bool {
        self.cluster.replaced == Some(super::Replaced::Journals)
    }

    /// Whether the run corrupts the logs of replicated partitions.
    #[must_use]
    pub const fn corrupts_replicas(&self) -> bool {
        self.cluster.corrupt_machine.is_some() || self.cluster.corrupts_all
    }
}
