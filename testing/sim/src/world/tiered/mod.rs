//! The runs with tiered storage: the store, their own faults, and their checks.

mod faults;
mod store;
mod verdict;
mod watch;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use millrace_support::SeededRng;
use millrace_tier::{MemoryStore, PartitionPath};
use millrace_types::{FolderId, LeaderEpoch, Offset, TopicPartition};

use super::World;
use crate::invariant::cached::Cached;
use crate::invariant::retained::Retained;
use crate::invariant::stored::Stored;
use crate::observed::Part;
use crate::options::Options;
use crate::queue::Micros;
use crate::workload::Seeker;

/// The place of one partition in a folder that its topic has or had.
#[derive(Debug)]
struct StoreState {
    place: PartitionPath,
    part: Part,
    stored: Stored,
    /// The highest local start offset of any replica.
    local_start: Offset,
    /// The time at which the topic gave the folder up.
    gone_since: Option<Micros>,
}

/// The state that only these runs have.
#[derive(Debug)]
pub(super) struct Tiering {
    /// The random source of the store and the faults of these runs.
    rng: SeededRng,
    pub(super) store: MemoryStore,
    /// The bytes of each name of a partition that was ever put, and the time of its last put.
    written: BTreeMap<String, (Bytes, Micros)>,
    /// The store is down until this time.
    down_until: Micros,
    /// The time at which the last call lands that its broker does not wait for.
    late_until: Micros,
    /// No further leader is deposed before this time.
    deposed_until: Micros,
    store_states: BTreeMap<(TopicPartition, FolderId), StoreState>,
    /// The downloads of each process.
    cached: BTreeMap<u64, Cached>,
    retained: BTreeMap<TopicPartition, Retained>,
    /// Each replica as last seen, by process and partition.
    seen: BTreeMap<(u64, TopicPartition), watch::Seen>,
    /// The leaders that have met the claim of a later one.
    fenced: BTreeSet<(TopicPartition, LeaderEpoch)>,
    /// The partitions whose next leader has been forced, and may lack committed records.
    pub(super) forced: BTreeSet<TopicPartition>,
}

impl Tiering {
    pub(super) fn new(seed: u64, options: &Options) -> Self {
        Self {
            // No other part of the run draws from this stream.
            rng: SeededRng::new(seed ^ (1 << 63)),
            store: MemoryStore { page_len: options.tiered.map_or(1, |own| own.page_len), ..MemoryStore::default() },
            written: BTreeMap::new(),
            down_until: 0,
            late_until: 0,
            deposed_until: 0,
            store_states: BTreeMap::new(),
            cached: BTreeMap::new(),
            retained: BTreeMap::new(),
            seen: BTreeMap::new(),
            fenced: BTreeSet::new(),
            forced: BTreeSet::new(),
        }
    }

    /// The partition and the folder that `path` belongs to.
    fn owner(&self, path: &str) -> Option<(TopicPartition, FolderId)> {
        self.store_states
            .iter()
            .rfind(|(_, store_state)| path.starts_with(store_state.place.folder()))
            .map(|(key, _)| *key)
    }
}

impl World {
    pub(super) fn seat_seeker(&mut self) {
        if self.options.checks_tiers() && self.options.restore.is_none() {
            let rng = self.tiering.rng.split();
            self.seat(Box::new(Seeker::new(&self.options, rng)));
        }
    }
}
