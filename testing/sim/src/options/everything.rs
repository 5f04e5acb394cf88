//! Options of the runs in which one cluster has all features at once.
//!
//! With `--everything`, each seed has logins and ACLs, transactions, compaction, tiering, a queue, and a store of keys
//! and locks. In two of five runs, brokers also join and leave. The invariants of all these kinds apply.
//!
//! These runs do not cover adoption and restores, which need a second cluster, nor corruption. Schemas are tested
//! together with the other features in the soak, a long test of real brokers.

use millrace_support::SeededRng;

use super::{Ending, Kinds, Options, Origin, TopicKind};

impl Options {
    /// Secures a cluster, and gives it transactions, compaction, tiering, a queue and a key-value store. In some runs
    /// its brokers also join and leave.
    pub(super) fn draw_everything(&mut self, rng: &mut SeededRng, kinds: Kinds) {
        // The checker of keys must read each record at its commit.
        self.cluster.corrupt_machine = None;
        self.faults.corruption_percent = 0;
        if rng.chance(40) {
            self.draw_membership(rng, kinds);
        }
        if let Some(own) = &mut self.membership {
            // The features need a finalized upgrade, and the transaction log needs its replicas.
            own.origin = if own.origin == Origin::OldRelease { Origin::File } else { own.origin };
            own.ending = if own.ending == Ending::Shrink { Ending::Stay } else { own.ending };
        }
        self.speed_up();
        self.draw_exactly_once(rng);
        let mut store = self.topics.remove(0);
        self.make_store(&mut store, rng);
        if let Some(own) = &mut self.exactly_once {
            own.writers = own.writers.min(2);
            own.copiers = own.copiers.min(2);
            own.keyed_gap = 60_000;
        }
        for topic in self.topics.iter_mut().filter(|topic| topic.kind == TopicKind::Compacted) {
            topic.partitions = 1;
        }
        self.tiered = Some(self.draw_tiers(rng));
        self.add_queue(rng);
        self.topics.push(store);
        self.keys = Some(self.draw_key_users(rng, false));
        self.secure(rng);
        self.batch_bytes = self.batch_bytes.min(300);
        self.check_interval_ms = 200;
    }
}
