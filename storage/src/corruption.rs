//! Describes corruption in a log. Recovery reports it, and refused reads and appends carry it in their errors.

use std::fmt;
use std::ops::Range;
use std::path::PathBuf;

use millrace_types::Offset;

/// Describes a place in a log where flushed records are corrupt or missing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Corruption {
    /// The file.
    pub file: PathBuf,
    /// Position in the file.
    pub position: u64,
    /// First offset that cannot be read.
    pub offset: Offset,
    /// Every record below this offset was flushed.
    pub flushed: Offset,
    /// Description of the error.
    pub reason: String,
}

impl fmt::Display for Corruption {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} is corrupt at byte {}: {}; offsets {} to {} were flushed and cannot be read. Other replicas of the partition \
             replace them. Without another replica the partition serves the records below and takes no writes: restore the file \
             from a copy, or give the corrupt records up: run `millrace repair DIR` on the stopped broker's directory, or set \
             unclean.recovery.strategy=after:0 for the topic",
            self.file.display(),
            self.position,
            self.reason,
            self.offset,
            self.flushed.saturating_sub(1),
        )
    }
}

/// The way past corrupt records, for the operator.
pub const CORRUPTION_ADVICE: &str = "Other replicas repair them. If none has a good copy, give up only those records \
    by setting unclean.recovery.strategy=after:0 on the topic for a while; _schemas refuses that. For an only replica, \
    you can also stop the broker and run `millrace repair DIR` on its data directory.";

/// Names the corrupt `offsets` of a partition, in a sentence without its full stop.
#[must_use]
pub fn name_corruption(topic: &str, partition: i32, offsets: &Range<Offset>) -> String {
    format!(
        "Partition {partition} of {topic} has corrupt records within offsets {} to {}",
        offsets.start,
        offsets.end - 1
    )
}

/// Returns the positions in `bytes` at which a batch may begin, judging by its format version.
pub(crate) fn possible_batches(bytes: &[u8]) -> impl Iterator<Item = usize> {
    const MAGIC_AT: usize = 16;
    bytes.iter().skip(MAGIC_AT).enumerate().filter(|(_, magic)| **magic == 2).map(|(at, _)| at)
}
