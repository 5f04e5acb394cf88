//! Invariant I29: a replica without a vote copies no record while its broker knows that the disk has less free space
//! than the reserve (membership P10).

use std::collections::BTreeMap;

use millrace_types::TopicPartition;

use super::violation;
use crate::observed::Violation;

/// `replica.move.reserve.bytes` in runs whose brokers join and leave. A full disk always has less.
pub const RESERVE: u64 = 128 << 10;

/// The replicas without a vote on one process, with the sizes of their logs.
pub type Copies = BTreeMap<TopicPartition, u64>;

/// Compares the copies of a process before and after one step without room.
///
/// # Errors
/// The log of a copy has grown.
pub fn check(before: &Copies, after: &Copies) -> Result<(), Violation> {
    let grown = before.iter().find_map(|(partition, held)| {
        let now = after.get(partition).filter(|now| *now > held)?;
        Some(format!("the copy of {partition} has grown from {held} to {now} bytes on a disk without room"))
    });
    grown.map_or(Ok(()), |text| violation("reserve", text))
}
