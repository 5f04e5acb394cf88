//! Every read of an offset returns the same value, for all clients and at all times.

use super::violation;
use crate::observed::{Part, Partition, Value, Violation};
use millrace_types::Offset;

/// Records that the client `who` saw `value` at `offset`.
///
/// # Errors
/// A client has seen a different value at this offset.
pub fn check(partition: &mut Partition, part: &Part, offset: Offset, value: Value, who: &str) -> Result<(), Violation> {
    let has_corruption = partition.has_corruption();
    match *partition.seen.entry(offset).or_insert(value) {
        before if before == value => Ok(()),
        // Tolerate a different value if corruption was injected. No checksum covers a batch's base offset, so readers
        // can see records at wrong offsets until the broker next scans the segment.
        _ if has_corruption => Ok(()),
        before => {
            violation("function", format!("{who} sees {value} at {part} {offset}, where {before} was seen before"))
        }
    }
}
