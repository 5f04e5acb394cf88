//! Options of the runs in which whole clusters are lost, and restored from their store.
//!
//! With `--restore`, the whole cluster is lost after its first restore point, and sometimes again during the restore.
//! The applications are an exactly-once job and two jobs without transactions, which copy records between topics, a
//! client that registers schemas, and one that holds locks.
//!
//! A restore either copies the records or is a takeover of the lost cluster's folders. It uses only *consistent*
//! restore points. A point is not consistent if it has left a partition out, or if a leader did not hold back writes
//! while the point's end offsets were measured (B19).
//!
//! Most runs also have a careless operator with topics of its own. It deletes and recreates them, changes retention,
//! deletes records, resets a group and switches tiering off. It also names restore points, undoes its mistakes, and
//! starts a cluster with the lost one's id. It runs *drills*, which restore a point into a scratch store and compare
//! the result.
//!
//! These runs do not cover users, share groups, mirrors, `--latest`, erasure, and the loss of single disks or objects.

use millrace_storage::TierSizes;
use millrace_support::SeededRng;

use super::{FaultOptions, Kinds, Options, TieredOptions, carry};
use crate::queue::Micros;

/// The options of a run whose applications create their own topics.
#[derive(Debug, Clone, Copy)]
pub struct RestoreOptions {
    /// The number of clusters that are lost.
    pub losses: usize,
    /// `remote.backup.interval.ms`.
    pub interval_ms: u64,
    /// The longest pause of an application between two steps.
    pub gap: Micros,
    /// The percentage of listings that lag or end early.
    pub listing_percent: u64,
    /// The percentage of transaction markers that are held back.
    pub slow_marker_percent: u64,
    /// Whether the applications take whole steps between the measurements of one point.
    pub has_slow_points: bool,
    /// `remote.backup.retention.ms`.
    pub retention_ms: u64,
    /// `remote.backup.all.enable`. Some topics are not tiered then.
    pub backs_up_all: bool,
    /// Whether a careless operator makes mistakes, and undoes them.
    pub is_careless: bool,
    /// Whether a queue takes the place of the other applications.
    pub has_queue: bool,
}

impl RestoreOptions {
    /// Returns the broker settings, as keys and values.
    #[must_use]
    pub fn broker(&self, options: &Options) -> Vec<(&'static str, String)> {
        let replicas = options.cluster.offsets_replicas as u64;
        let numbers = [
            ("remote.backup.interval.ms", self.interval_ms),
            ("remote.backup.retention.ms", self.retention_ms),
            ("default.replication.factor", replicas),
            ("transaction.state.log.num.partitions", options.offsets_partitions.min(2)),
            ("transaction.state.log.replication.factor", replicas),
            ("transaction.state.log.min.isr", 1),
            ("log.cleaner.backoff.ms", 100),
            ("log.cleaner.min.cleanable.ratio", 0),
            ("log.cleaner.dedupe.buffer.size", 65_536),
            ("log.cleaner.delete.retention.ms", 300),
        ];
        let numbers = numbers.into_iter().chain(carry::BROKER.into_iter().filter(|_| self.has_queue));
        let numbers = numbers.map(|(key, value)| (key, value.to_string()));
        let flags = [("schema.registry.enable", true), ("remote.backup.all.enable", self.backs_up_all)];
        numbers.chain(flags.map(|(key, value)| (key, value.to_string()))).collect()
    }
}

impl Options {
    /// Replaces the topics and clients of a cluster by a store, and ends the faults that lose committed records.
    pub(super) fn draw_restore(&mut self, rng: &mut SeededRng, kinds: Kinds) {
        self.delay = self.delay.min((100, 2_000));
        self.flush_delay = self.flush_delay.min((500, 3_000));
        self.topics.clear();
        // Under all faults, few transactions end between two points.
        if kinds == Kinds::All && rng.chance(60) {
            self.make_fast();
            self.faults =
                FaultOptions { transfer_ms: rng.pick(&[300, 2_000]), kill_ms: rng.pick(&[0, 2_000]), ..self.faults };
        }
        let cluster = &mut self.cluster;
        cluster.wire_delay = cluster.wire_delay.min((50, 1_000));
        cluster.bandwidth = 0;
        cluster.corrupt_machine = None;
        cluster.replaced = None;
        cluster.scrub = 0;
        cluster.moves_ms = 0;
        cluster.churned_clients = false;
        self.faults.corruption_percent = 0;
        self.faults.replace_ms = 0;
        self.clients = [0; 4];
        self.segment_divisor = 16;
        self.check_interval_ms = 200;
        self.safety_ms = rng.between(1_500, 3_000);
        self.offsets_partitions = rng.pick(&[1, 1, 2]);
        let is_calm = self.faults.is_calm();
        self.tiered = Some(TieredOptions {
            local_retention: ("local.retention.ms", rng.pick(&[1, 300, 3_600_000])),
            segment_ms: rng.pick(&[100, 400, 3_600_000]),
            cache_bytes: 1 << 20,
            sizes: TierSizes { block: rng.pick(&[300, 4_000]), object: 4_000, page: rng.pick(&[2, 5, 1_024]) },
            delay: rng.pick(&[200, 3_000, 10_000]),
            page_len: rng.pick(&[3, 1_000, 1_000]),
            fault_percent: if is_calm { 0 } else { rng.pick(&[0, 1, 4]) },
            depose_percent: 0,
            toggles: false,
            forces: false,
        });
        self.restore = Some(RestoreOptions {
            losses: rng.pick(&[1, 1, 2]),
            interval_ms: rng.pick(&[200, 500, 1_000]),
            gap: rng.pick(&[20_000, 60_000]),
            listing_percent: if is_calm { 0 } else { rng.pick(&[0, 5, 20]) },
            slow_marker_percent: rng.pick(&[0, 30]),
            has_slow_points: false,
            retention_ms: rng.pick(&[0, 1_200, 86_400_000]),
            backs_up_all: rng.chance(35),
            is_careless: rng.chance(75),
            has_queue: false,
        });
    }
}
