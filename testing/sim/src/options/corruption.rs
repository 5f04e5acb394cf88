//! The options of `--corruption` and `--journals`, in which files become corrupt while their machine is down.

use millrace_support::SeededRng;

use super::{Kinds, Options};

impl Options {
    /// Gives every topic at least three replicas that flush, and ends the other faults that cost a copy.
    pub(super) fn corrupt_everywhere(&mut self, rng: &mut SeededRng, kinds: Kinds) {
        let (cluster, faults) = (&mut self.cluster, &mut self.faults);
        (cluster.corrupts_all, cluster.corrupt_machine, cluster.replaced) = (true, None, None);
        (cluster.moves_ms, cluster.witness_any, cluster.churned_clients) = (0, false, false);
        (cluster.offsets_replicas, cluster.scrub) = (3, rng.pick(&[30_000_000, 100_000_000]));
        cluster.witnesses.clear();
        (faults.flush_ms, faults.replace_ms) = (0, 0);
        (faults.blackout_ms, faults.corruption_percent) = (rng.pick(&[500, 1_500]), rng.pick(&[50, 100]));
        faults.keep(kinds);
        for topic in &mut self.topics {
            (topic.replicas, topic.flush_messages, topic.manual) = (topic.replicas.max(3), 1, false);
        }
        // A group member notices a coordinator that has loaded a wrong offset.
        self.clients[3] = self.clients[3].max(1);
        // Producers write until the faults end, so that each start finds new records.
        self.safety_ms = rng.between(2_000, 5_000);
        self.send_gap = 2_000 * self.safety_ms / self.records;
    }

    /// Lets producers write until the faults end. On a full disk, a start could not note the ends of its journals.
    pub(super) fn damage_journals(&mut self, rng: &mut SeededRng) {
        (self.faults.full_ms, self.faults.replace_ms) = (0, self.faults.replace_ms.min(rng.pick(&[200, 500])));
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
