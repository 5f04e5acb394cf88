//! Invariant I29: a replica without a vote copies no record while its broker knows that the disk has less free space
//! than the reserve (membership P10).

use std::collections::BTreeMap;

use millrace_types::{Offset, TopicPartition};

use super::violation;
use crate::observed::Violation;

/// `replica.move.reserve.bytes` in runs whose brokers join and leave. A full disk always has less.
pub const RESERVE: u64 = 128 << 10;

/// The replicas without a vote on one process, with the ends and the sizes of their logs.
pub type Copies = BTreeMap<TopicPartition, (Offset, u64)>;

/// Compares the copies of a process before and after one step without room.
///
/// # Errors
/// The log of a copy has got records.
pub fn check(before: &Copies, after: &Copies) -> Result<(), Violation> {
    let grown = before.iter().find_map(|(partition, (end, held))| {
        // A skip to the tail moves only the end. Compaction changes only the size, and a rewritten batch can be longer.
        let (_, now) = after.get(partition).filter(|(later, now)| later > end && now > held)?;
        Some(format!("the copy of {partition} has grown from {held} to {now} bytes on a disk without room"))
    });
    grown.map_or(Ok(()), |text| violation("reserve", text))
}
