//! A log that acknowledges after the flush loses no acknowledged record. A log that acknowledges from the page cache
//! may lose a suffix after a power loss or a failed flush, and must report the loss.

use millrace_types::Offset;

use super::violation;
use crate::observed::{Part, Partition, Violation};

/// Checks that a log reopened with log end offset `end` has lost no acknowledged records, unless a fault allows the
/// loss (`may_lose`) and recovery has `reported` it. Records below `end` are checked later, in the final log.
///
/// # Errors
/// Acknowledged records are missing, and the loss was not allowed or not reported.
pub fn check_reopened(
    partition: &mut Partition,
    part: &Part,
    end: Offset,
    may_lose: bool,
    reported: bool,
) -> Result<(), Violation> {
    if partition.corrupt {
        return Ok(());
    }
    let first = partition.acked.range(end..).next().map(|(offset, _)| *offset);
    let last = partition.acked.keys().next_back().copied();
    if let (Some(first), Some(last)) = (first, last) {
        if partition.durable || !may_lose {
            return violation(
                "suffix",
                format!("{part} was reopened with log end offset {end}; {first} to {last} were acknowledged"),
            );
        }
        if !reported {
            return violation("suffix", format!("{part} lost {first} to {last} and did not report it"));
        }
    }
    if partition.durable || !may_lose {
        return Ok(());
    }
    lost(partition, end);
    Ok(())
}

/// Forgets the reads and acknowledgements at `end` and above, so that the checkers no longer require these records.
pub fn lost(partition: &mut Partition, end: Offset) {
    let seen = partition.seen.split_off(&end);
    let lost = partition.acked.split_off(&end);
    partition.losses += u64::from(!seen.is_empty() || !lost.is_empty());
    partition.may_have_lost = true;
    partition.lost.extend(lost.values().map(|ack| ack.value));
}
