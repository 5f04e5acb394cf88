//! The part of tiered storage that concerns replication: the tiered offset, and beginning at the tail (rules B6, B8).

use millrace_types::{FolderId, Offset, Tiered};

/// The host's report on a log with tiered storage. It is the default for other logs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Tiers {
    /// The folder that has the records below `tail`.
    pub folder: FolderId,
    /// The records below this offset are not on the disk, or are about to leave it.
    pub local_start: Offset,
    /// The offset at which a follower may begin, at or above `local_start`.
    pub tail: Offset,
    /// The tiered offset, if this replica has confirmed it in the epoch that it leads.
    pub confirmed: Option<Offset>,
}

impl Tiers {
    pub(crate) fn announced(&self) -> Option<Tiered> {
        self.confirmed.map(|offset| Tiered { folder: self.folder, offset })
    }

    /// Where a follower with the offsets `start..end` continues, if it cannot or need not copy its next records.
    pub(crate) fn tail_for(&self, start: Offset, end: Offset) -> Option<Tiered> {
        let skips = end < self.local_start || (start == end && end < self.tail);
        skips.then_some(Tiered { folder: self.folder, offset: self.tail })
    }
}
