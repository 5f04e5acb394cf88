//! What a broker stores, in a size that does not grow with its partitions.

use std::cmp::Reverse;

use millrace_cluster::Directory;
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
