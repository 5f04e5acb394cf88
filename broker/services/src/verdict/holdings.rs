//! What a broker stores, in a size that does not grow with its partitions.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use millrace_cluster::Directory;
use millrace_metadata::Image;
use millrace_metadata::moves::{Load, Space};
use millrace_types::{BrokerId, TopicId, TopicPartition};
use serde::{Deserialize, Serialize};

/// The most logs that a broker names.
const LARGEST_MAX: usize = 64;

/// The sizes of a broker's disk and logs.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Holdings {
    /// The size of the disk, or `max.log.bytes` if that is less.
    pub(super) capacity: u64,
    /// The bytes that new replicas may take.
    pub(super) room: u64,
    /// The bytes of all logs.
    pub(super) bytes: u64,
    /// The topic id, the partition number and the bytes of the largest logs.
    pub(super) largest: Vec<(uuid::Uuid, i32, u64)>,
    /// The mean bytes of the other logs.
    pub(super) usual: u64,
}

impl Holdings {
    /// Returns `None` until the broker has read the size of its disk.
    pub(super) fn of(directory: &Directory) -> Option<Self> {
        let space = directory.space().report()?;
        let mut logs: Vec<_> =
            directory.log_sizes().into_iter().map(|(at, bytes)| (at.topic.0, at.partition, bytes)).collect();
        logs.sort_by_key(|(.., bytes)| Reverse(*bytes));
        let sum = |logs: &[(uuid::Uuid, i32, u64)]| logs.iter().map(|(.., bytes)| bytes).sum::<u64>();
        let (largest, others) = logs.split_at(logs.len().min(LARGEST_MAX));
        Some(Self {
            capacity: space.capacity,
            room: space.room,
            bytes: sum(&logs),
            largest: largest.to_vec(),
            usual: sum(others) / others.len().max(1) as u64,
        })
    }
}

/// The inputs of a plan, as far as the holdings of the brokers tell them.
pub(super) struct Estimates<'a> {
    holdings: BTreeMap<BrokerId, &'a Holdings>,
    sizes: BTreeMap<TopicPartition, u64>,
}

impl<'a> Estimates<'a> {
    pub(super) fn new(holdings: BTreeMap<BrokerId, &'a Holdings>) -> Self {
        let mut sizes = BTreeMap::new();
        for (topic, number, bytes) in holdings.values().flat_map(|one| &one.largest) {
            let size = sizes.entry(TopicPartition::new(TopicId(*topic), *number)).or_insert(0);
            *size = (*size).max(*bytes);
        }
        Self { holdings, sizes }
    }

    /// A partition that no broker names has the usual size on the brokers of its replicas.
    pub(super) fn load(&self, image: &Image, at: TopicPartition) -> Load {
        let usual = || {
            let replicas = &image.topic_by_id(at.topic)?.assignment(at.partition)?.replicas;
            let sum: u64 = replicas.iter().filter_map(|id| self.holdings.get(id)).map(|one| one.usual).sum();
            sum.checked_div(replicas.len() as u64)
        };
        Load { bytes: self.sizes.get(&at).copied().or_else(usual).unwrap_or(0), rate: 0 }
    }

    pub(super) fn space(&self) -> Space {
        Space {
            rooms: self.holdings.iter().map(|(id, one)| (*id, one.room)).collect(),
            capacities: self.holdings.iter().map(|(id, one)| (*id, one.capacity.max(1))).collect(),
            ..Space::default()
        }
    }
}
