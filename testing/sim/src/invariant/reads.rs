//! A consumer reads every record once and in order, and the records that it reads match the final log.

use millrace_types::Offset;

use super::{FinalLog, violation};
use crate::observed::{Part, Partition, Violation};

/// The position of one consumer in one partition.
#[derive(Debug, Clone, Copy, Default)]
pub struct Position {
    /// The offset expected next; none before the first record.
    pub next: Option<Offset>,
    /// The partition's `losses` counter as of this consumer's last read. A change means that the log has lost its tail.
    pub losses: u64,
    /// Whether the first record may have any offset, because the consumer resumes from a committed offset.
    pub anywhere: bool,
    /// The offset below which a deletion of records had been acknowledged, as of this consumer's last read.
    pub trimmed: Offset,
}

impl Position {
    /// Records that the consumer has received the record at `offset`.
    ///
    /// # Errors
    /// The consumer went backwards, or skipped records that were not deleted.
    pub fn read(&mut self, partition: &Partition, part: &Part, offset: Offset) -> Result<(), Violation> {
        let next = self.next.replace(offset + 1);
        let trimmed = std::mem::replace(&mut self.trimmed, partition.trim_acked);
        let lossy = std::mem::replace(&mut self.losses, partition.losses) != partition.losses;
        // Accept any offset if the log is corrupt, or has lost its tail since the last read. After such a loss, the
        // consumer restarts at the new end of the log, or at its start.
        if lossy || partition.has_corruption() {
            return Ok(());
        }
        let expected = next.unwrap_or(if self.anywhere { offset } else { 0 });
        // A consumer may go backwards if the record at its position was deleted. The consumer then resets to the
        // leader's log start offset. If a new leader has not seen the deletion, that offset can be below the consumer's
        // position. It must still be at least `trimmed`, because all in-sync replicas know of an acknowledged deletion.
        let deleted = !partition.high_watermarks.is_empty() && expected < partition.trim_asked && offset >= trimmed;
        if next.is_some() && offset < expected && !deleted {
            return violation("reads", format!("a consumer of {part} went back from {expected} to {offset}"));
        }
        if offset > expected && offset > partition.trim_asked {
            return violation("reads", format!("a consumer of {part} jumped from {expected} to {offset}"));
        }
        Ok(())
    }
}

/// Checks all records that clients have seen against the final log.
///
/// # Errors
/// The final log lacks a record that a client has seen, or has a gap.
pub fn check_final(partition: &Partition, part: &Part, log: &FinalLog) -> Result<(), Violation> {
    for (offset, value) in partition.seen.range(log.start..).filter(|_| !partition.has_corrupt_replica) {
        if log.records.get(offset) != Some(value) {
            let found = log.records.get(offset);
            return violation("reads", format!("{part} has {found:?} at {offset}, where {value} was seen"));
        }
    }
    let mut expected = log.start;
    for offset in log.records.keys() {
        if *offset != expected {
            return violation("reads", format!("{part} has no record at {expected}, the next is at {offset}"));
        }
        expected += 1;
    }
    if expected != log.end {
        return violation("reads", format!("{part} ends at {expected}, its high watermark is {}", log.end));
    }
    Ok(())
}
