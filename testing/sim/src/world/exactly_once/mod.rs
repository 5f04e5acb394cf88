//! The runs with compaction, transactions and KIP-848 groups: their clients, their own faults, and their checks.

mod compaction;
mod faults;
mod verdict;
mod watch;

use std::collections::{BTreeMap, BTreeSet};

use millrace_support::SeededRng;
use millrace_types::{Offset, TopicPartition};

use super::World;
use crate::invariant::once::Compared;
use crate::observed::Part;
use crate::options::{STORE, TopicKind, TopicOptions};
use crate::queue::Micros;
use crate::workload::{Copier, Drill, Reader, StreamsClient, Writer};

/// The state that only these runs have.
#[derive(Debug)]
pub(super) struct ExactlyOnce {
    /// The random source of the clients and faults of these runs.
    rng: SeededRng,
    /// The last complete check of each replica's log, by machine index and partition.
    scans: BTreeMap<(usize, TopicPartition), watch::Scan>,
    /// The compaction of each replica as last seen, by machine index and partition.
    seen: BTreeMap<(usize, TopicPartition), compaction::Seen>,
    /// The number of transactional ids that were tried for an old age.
    aged: u16,
    /// The time before which no further machine is cut off.
    isolated_until: Micros,
    /// The progress of the comparison between the copiers' input and output, by partition number.
    compared: BTreeMap<i32, Compared>,
    /// The committed records that compaction has removed from some replica.
    removed: BTreeSet<(Part, Offset)>,
    /// The time at which the faults ended. Until then, it is the time of the last periodic check.
    calm_since: Micros,
}

impl ExactlyOnce {
    pub(super) fn new(seed: u64) -> Self {
        // The inverted seed gives a stream that no other part of the run draws from.
        let rng = SeededRng::new(!seed);
        Self {
            rng,
            scans: BTreeMap::new(),
            seen: BTreeMap::new(),
            aged: 0,
            isolated_until: 0,
            compared: BTreeMap::new(),
            removed: BTreeSet::new(),
            calm_since: 0,
        }
    }
}

impl World {
    /// Adds the applications that write and copy during the faults.
    pub(super) fn seat_transactional_workers(&mut self) {
        let Some(own) = self.options.exactly_once.clone() else { return };
        let id = |number: u64| format!("writer-{}", if own.has_twins { number.max(1) } else { number });
        for id in (0..own.writers).map(|number| Some(id(number))).chain([None]) {
            let rng = self.exactly_once.rng.split();
            self.seat_made(Writer::new(id, &self.options, &own, rng));
        }
        for number in 0..own.copiers {
            let rng = self.exactly_once.rng.split();
            self.seat_made(Copier::new(self.now, format!("copier-{number}"), &self.options, &own, rng));
        }
        for drill in Drill::all(&self.options, &mut self.exactly_once.rng) {
            self.seat(Box::new(drill));
        }
        for client in StreamsClient::all(&self.options, &self.history.tasks, &mut self.exactly_once.rng) {
            self.seat(Box::new(client));
        }
        self.seat_committed_readers();
    }

    /// Adds a consumer with `read_committed` for each topic with transactions.
    pub(super) fn seat_committed_readers(&mut self) {
        if self.options.adoption.is_some() {
            return;
        }
        let has_transactions = |topic: &&TopicOptions| topic.kind != TopicKind::Plain && topic.name != STORE;
        for topic in self.options.topics.clone().iter().filter(has_transactions) {
            let rng = self.exactly_once.rng.split();
            self.seat_made(Reader::new(self.now, topic, &self.options, rng));
        }
    }
}
