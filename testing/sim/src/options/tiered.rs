//! Options of the runs with tiered storage. They build on those of the runs with compaction and transactions.
//!
//! With `--tiered`, transactional and compacted topics upload to a simulated remote store. Its calls are slow, fail,
//! take effect late or twice, or return flipped bits. Deposed leaders upload beside their successors (B5), and forced
//! recoveries give up uploaded records (B7).
//!
//! These runs do not cover restores, a wrong bucket, objects that are lost or corrupt for good, and the real host's
//! limits and deadlines.

use std::time::Duration;

use millrace_storage::TierSizes;
use millrace_support::SeededRng;

use super::{COPIES, FaultOptions, Kinds, Options, TopicKind};
use crate::queue::Micros;

/// `remote.sweep.interval.ms`, which is also the pause between the two empty listings of a purge.
pub const SWEEP_INTERVAL_MS: u64 = 500;

/// The options of a run in which all topics of clients are tiered.
#[derive(Debug, Clone, Copy)]
pub struct TieredOptions {
    /// The key and the value of the local retention limit.
    pub local_retention: (&'static str, u64),
    /// `remote.segment.ms`.
    pub segment_ms: u64,
    /// `remote.cache.bytes`, which may be below the least value of that key.
    pub cache_bytes: usize,
    /// The sizes of blocks, objects and pages.
    pub sizes: TierSizes,
    /// The longest time that a call or its answer travels.
    pub delay: Micros,
    /// The number of names in a page of a listing.
    pub page_len: usize,
    /// The percentage of calls that meet a fault of the store.
    pub fault_percent: u64,
    /// The percentage of puts during which their leader is deposed without noticing.
    pub depose_percent: u64,
    /// Whether an administrator switches tiering and uploads off and on.
    pub toggles: bool,
    /// Whether an operator gives up the majority of each partition for a replica that has fallen behind.
    pub forces: bool,
}

impl TieredOptions {
    /// Returns the broker settings, as keys and values.
    #[must_use]
    pub fn broker(&self) -> [(&'static str, String); 2] {
        [("remote.store.url", "file:///store".to_owned()), ("remote.sweep.interval.ms", SWEEP_INTERVAL_MS.to_string())]
    }

    /// Returns the settings of a tiered topic of this `kind`, as keys and values.
    #[must_use]
    pub fn topic(&self, kind: TopicKind) -> Vec<(&'static str, String)> {
        let (key, limit) = self.local_retention;
        let mut configs = vec![
            ("remote.storage.enable", "true".to_owned()),
            ("remote.log.copy.disable", "false".to_owned()),
            ("remote.segment.ms", self.segment_ms.to_string()),
        ];
        configs.extend((kind != TopicKind::Compacted).then(|| (key, limit.to_string())));
        configs
    }
}

impl Options {
    /// Adds a store, tiered topics and their clients to the options of a cluster.
    pub(super) fn draw_tiered(&mut self, rng: &mut SeededRng, kinds: Kinds) {
        self.speed_up();
        self.draw_exactly_once(rng);
        self.keep_writers(rng);
        let mut own = self.draw_tiers(rng);
        let is_intact = self.cluster.replaced.is_none() && self.cluster.corrupt_machine.is_none();
        if kinds == Kinds::All && self.data_brokers() >= 3 && is_intact && rng.chance(40) {
            self.make_fast();
            self.cluster.sessions.handshake_timeout = Duration::from_millis(200);
            own.forces = self.cluster.brokers == 3 && rng.chance(40);
            own.depose_percent = if own.forces { 0 } else { 10 };
            // The runs have no other faults of machines. The reset keeps them from counting as calm.
            self.faults = FaultOptions { reset_ms: 1_000, ..FaultOptions::none() };
            if let Some(own) = &mut self.exactly_once {
                own.isolate_percent = 0;
                own.interrupt_percent = 0;
            }
        }
        self.safety_ms = rng.between(800, 2_000);
        self.tiered = Some(own);
    }

    /// Bounds the delays. A slow cluster would seal few segments in a short run.
    pub(super) fn speed_up(&mut self) {
        self.delay = self.delay.min((100, 2_000));
        self.flush_delay = self.flush_delay.min((500, 3_000));
        self.cluster.wire_delay = self.cluster.wire_delay.min((50, 1_000));
    }

    pub(super) fn draw_tiers(&self, rng: &mut SeededRng) -> TieredOptions {
        let [ms, bytes] = ["local.retention.ms", "local.retention.bytes"];
        TieredOptions {
            local_retention: rng.pick(&[(ms, 1), (ms, 200), (bytes, 1), (bytes, 1_000)]),
            segment_ms: rng.pick(&[100, 400]),
            cache_bytes: rng.pick(&[12 << 10, 64 << 10, 1 << 20, 1 << 20]),
            sizes: TierSizes {
                block: rng.pick(&[1, 300, 4_000]),
                object: rng.pick(&[400, 4_000]),
                page: rng.pick(&[2, 5, 1_024]),
            },
            delay: rng.pick(&[200, 3_000, 10_000]),
            page_len: rng.pick(&[1, 3, 1_000, 1_000]),
            fault_percent: if self.faults.is_calm() { 0 } else { rng.pick(&[0, 2, 10]) },
            depose_percent: 0,
            toggles: rng.chance(20),
            forces: false,
        }
    }

    /// Drops the topics, clients and faults that only concern groups and coordinators, so that a run has few events.
    pub(super) fn keep_writers(&mut self, rng: &mut SeededRng) {
        let Some(own) = &mut self.exactly_once else { return };
        own.writers = own.writers.min(2);
        own.copiers = 0;
        own.has_drills = false;
        own.table_percent = 30;
        own.unseat_percent = 0;
        own.echo_percent = 0;
        own.keyed_gap = 40_000;
        own.set("transaction.state.log.num.partitions", 1);
        self.clients = [0; 4];
        self.batch_bytes = self.batch_bytes.min(300);
        self.check_interval_ms = 200;
        self.cluster.churned_clients = rng.chance(15);
        let Some(copies) = self.topics.pop_if(|topic| topic.name == COPIES) else { return };
        self.topics.retain(|topic| topic.kind != TopicKind::Plain);
        for topic in &mut self.topics {
            topic.partitions = 1;
            if topic.kind == TopicKind::Transactional {
                let limits = [("retention.bytes", 1_500), ("retention.bytes", 4_000), ("retention.ms", 800)];
                topic.retention = rng.chance(50).then(|| rng.pick(&limits));
                topic.partitions = rng.pick(&[1, 1, 2]);
                topic.trimmed = copies.trimmed;
                topic.flush_messages = copies.flush_messages;
                topic.manual = copies.manual;
            }
        }
    }
}
