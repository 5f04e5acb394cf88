//! The planner's model of the cluster: how full each broker will be once the planned moves have ended.

use std::collections::{BTreeMap, BTreeSet};

use millrace_mutation::mutation;
use millrace_types::{BrokerId, TopicPartition};

use crate::image::Image;

/// A fixed size that is added to each replica's real size, so that empty partitions are also spread evenly over the
/// brokers.
pub const REPLICA_BYTES: u64 = 1 << 20;

/// The mean write rate per broker is taken to be at least this many bytes per second.
///
/// Brokers are compared by their rate relative to the mean. In a nearly idle cluster, tiny differences would otherwise
/// look large and cause moves.
const MIN_MEAN_RATE: f64 = 1_048_576.0;

/// Sizes and rates are capped at this value, so that no sum overflows.
const MAX_FIGURE: u64 = 1 << 42;

/// The size of a partition and the rate at which it is written.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Load {
    /// The bytes in its log.
    pub bytes: u64,
    /// The bytes that are appended per second.
    pub rate: u64,
}

impl Load {
    /// The load that one replica of the partition puts on its broker.
    pub(super) fn charged(self) -> Self {
        Self { bytes: self.bytes.min(MAX_FIGURE) + REPLICA_BYTES, rate: self.rate.min(MAX_FIGURE) }
    }

    pub(super) const fn plus(self, other: Self) -> Self {
        Self { bytes: self.bytes.saturating_add(other.bytes), rate: self.rate.saturating_add(other.rate) }
    }

    const fn minus(self, other: Self) -> Self {
        Self { bytes: self.bytes.saturating_sub(other.bytes), rate: self.rate.saturating_sub(other.rate) }
    }
}

/// The change that a plan makes to the bytes of one broker. Each replica counts with [`REPLICA_BYTES`] more.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Shift {
    /// The broker.
    pub broker: BrokerId,
    /// Its bytes now.
    pub before: u64,
    /// Its bytes after the moves.
    pub after: u64,
    /// Its bytes if all disks were equally full.
    pub fair: u64,
}

impl Shift {
    /// Whether the broker gains or loses at least `percent` of its fair bytes. A few empty partitions count only for a
    /// broker without any, since short-lived topics would otherwise keep a small cluster moving.
    #[must_use]
    #[mutation(RebalanceForLittle => true)]
    pub fn reaches(&self, percent: u64) -> bool {
        let bytes = self.before.abs_diff(self.after);
        bytes >= self.fair / 100 * percent && (bytes >= 4 * REPLICA_BYTES || self.before == 0)
    }
}

/// A registered broker.
#[derive(Debug)]
pub(super) struct Host {
    pub(super) id: BrokerId,
    /// An index that identifies the broker's rack. A broker without a rack counts as being alone in its own rack.
    pub(super) rack: usize,
    pub(super) is_leaving: bool,
    /// Whether the broker may get new replicas. It may not if it is witness-only, leaving, or avoided because it is
    /// unreachable.
    pub(super) is_open: bool,
    pub(super) load: Load,
    /// The size of its disk, as a multiple of the mean size of the brokers that may get replicas.
    pub(super) weight: f64,
    /// The bytes that the broker's disk can take beside the replicas that are planned onto it and fit.
    pub(super) room: u64,
    /// The number of partitions that have this broker as their preferred leader.
    pub(super) leads: usize,
}

impl Host {
    /// The room that is left with one more replica of this `load`; `None` if the replica does not fit.
    pub(super) const fn room_after(&self, load: Load) -> Option<u64> {
        self.room.checked_sub(load.bytes.saturating_sub(REPLICA_BYTES))
    }
}

/// A partition that the plan may move.
#[derive(Debug)]
pub(super) struct Item {
    pub(super) partition: TopicPartition,
    /// The positions of its planned brokers in [`Layout::hosts`], the preferred leader first.
    pub(super) hosts: Vec<usize>,
    /// The position of its witness's broker, if the witness stays.
    pub(super) witness: Option<usize>,
    /// Whether a replica is unreachable, so that the majority may depend on the witness.
    pub(super) needs_witness: bool,
    /// The load of one replica.
    pub(super) load: Load,
    /// Whether the item is in [`Layout::changed`].
    pub(super) is_changed: bool,
}

/// The brokers and the partitions.
#[derive(Debug)]
pub(super) struct Layout {
    /// The brokers, by id.
    pub(super) hosts: Vec<Host>,
    pub(super) items: Vec<Item>,
    /// Whether levelling moves a replica only to a broker that has room for it now.
    pub(super) needs_room: bool,
    /// The largest part of the gap between two brokers that a levelling move may carry. A half closes the gap.
    pub(super) largest_move: f64,
    /// The indexes in `items` of the partitions that may need a move, in the order in which they were first changed.
    pub(super) changed: Vec<usize>,
    /// The mean bytes and mean write rate per broker. A broker's load is expressed as a multiple of these.
    mean: (f64, f64),
}

impl Layout {
    pub(super) fn new(image: &Image, avoided: &BTreeSet<BrokerId>) -> Self {
        let mut racks = BTreeMap::new();
        let hosts = image.brokers().values().enumerate().map(|(at, broker)| {
            let is_leaving = image.membership().is_leaving(broker.id);
            Host {
                id: broker.id,
                rack: broker.rack.as_deref().map_or(at, |name| *racks.entry(name).or_insert(at)),
                is_leaving,
                is_open: broker.holds_data() && !is_leaving && !avoided.contains(&broker.id),
                load: Load::default(),
                weight: 1.0,
                room: u64::MAX,
                leads: 0,
            }
        });
        Self {
            hosts: hosts.collect(),
            items: Vec::new(),
            needs_room: false,
            largest_move: 0.75,
            changed: Vec::new(),
            mean: (1.0, MIN_MEAN_RATE),
        }
    }

    /// Weighs the brokers by the sizes of their disks. They all weigh the same if one size is unknown.
    #[mutation(IgnoreDiskSizes)]
    pub(super) fn weigh(&mut self, capacities: &BTreeMap<BrokerId, u64>) {
        let known = self.open().map(|at| Some((at, *capacities.get(&self.hosts[at].id)? as f64)));
        let sizes = known.collect::<Option<Vec<_>>>().unwrap_or_default();
        let mean = sizes.iter().map(|(_, size)| size).sum::<f64>() / sizes.len() as f64;
        for (at, size) in sizes {
            self.hosts[at].weight = size / mean;
        }
    }

    /// The brokers whose bytes differ from those `before` the plan.
    pub(super) fn shifts(&self, before: &[u64]) -> Vec<Shift> {
        let shift = |(host, before): (&Host, &u64)| Shift {
            broker: host.id,
            before: *before,
            after: host.load.bytes,
            fair: self.bytes_of(host.weight),
        };
        self.hosts.iter().zip(before).map(shift).filter(|shift| shift.before != shift.after).collect()
    }

    pub(super) fn position(&self, id: BrokerId) -> Option<usize> {
        self.hosts.binary_search_by_key(&id, |host| host.id).ok()
    }

    /// The positions of the brokers that may get replicas.
    pub(super) fn open(&self) -> impl Iterator<Item = usize> + '_ {
        (0..self.hosts.len()).filter(|at| self.hosts[*at].is_open)
    }

    /// Adds `load` to each of `hosts`, and counts the first of them as the partition's preferred leader.
    pub(super) fn charge(&mut self, hosts: &[usize], load: Load) {
        for (rank, at) in hosts.iter().enumerate() {
            let host = &mut self.hosts[*at];
            host.load = host.load.plus(load);
            host.leads += usize::from(rank == 0);
        }
    }

    /// Plans the partition at index `item` onto `hosts`, and moves its load from its previous brokers to these.
    pub(super) fn assign(&mut self, item: usize, hosts: Vec<usize>) {
        let load = self.items[item].load;
        self.charge(&hosts, load);
        for at in hosts.iter().filter(|at| !self.items[item].hosts.contains(at)) {
            let host = &mut self.hosts[*at];
            host.room = host.room_after(load).unwrap_or(host.room);
        }
        for (rank, at) in std::mem::replace(&mut self.items[item].hosts, hosts).into_iter().enumerate() {
            let host = &mut self.hosts[at];
            host.load = host.load.minus(load);
            host.leads -= usize::from(rank == 0);
        }
        if !std::mem::replace(&mut self.items[item].is_changed, true) {
            self.changed.push(item);
        }
    }

    /// Recomputes `mean`: the load per broker if it were spread evenly over the brokers that may get replicas.
    pub(super) fn measure(&mut self) {
        let counted = self.hosts.iter().filter(|host| host.is_open || host.is_leaving);
        let total = counted.fold(Load::default(), |sum, host| sum.plus(host.load));
        let open = self.open().count().max(1) as f64;
        self.mean = ((total.bytes as f64 / open).max(1.0), (total.rate as f64 / open).max(MIN_MEAN_RATE));
    }

    /// Returns the bytes and the write rate of `load`, each divided by its mean per broker.
    pub(super) fn shares(&self, load: Load) -> (f64, f64) {
        (load.bytes as f64 / self.mean.0, load.rate as f64 / self.mean.1)
    }

    /// Like [`Self::shares`], but the bytes are relative to the size of the disk of `host`.
    pub(super) fn shares_on(&self, host: usize, load: Load) -> (f64, f64) {
        let (bytes, rate) = self.shares(load);
        (bytes / self.hosts[host].weight, rate)
    }

    /// Converts `share`, a multiple of the mean bytes per broker, to bytes.
    pub(super) fn bytes_of(&self, share: f64) -> u64 {
        (share * self.mean.0).round() as u64
    }

    /// How full the broker would be with the additional load `more`: its bytes or its write rate relative to the mean,
    /// whichever is larger.
    pub(super) fn fullness(&self, host: usize, more: Load) -> f64 {
        let (bytes, rate) = self.shares_on(host, self.hosts[host].load.plus(more));
        bytes.max(rate)
    }

    /// How many of `hosts` are in the rack of `host`, and whether the witness of the partition `item` is. A
    /// witness on `host` itself does not count, since a replica would displace it.
    #[mutation(LoseRack => (0, false))]
    pub(super) fn crowd(&self, item: usize, host: usize, hosts: impl IntoIterator<Item = usize>) -> (usize, bool) {
        let rack = self.hosts[host].rack;
        let replicas = hosts.into_iter().filter(|other| self.hosts[*other].rack == rack).count();
        (replicas, self.items[item].witness.is_some_and(|at| at != host && self.hosts[at].rack == rack))
    }
}
