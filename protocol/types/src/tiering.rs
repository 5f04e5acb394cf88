//! The values of tiered storage that metadata, consensus and storage share.

use crate::id::Offset;

/// The metadata epoch at which a topic got its folder in the store. A later folder has a greater id, and 0 means none.
pub type FolderId = u64;

/// States that a folder of the store has the records of a partition from its log start offset up to `offset`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Tiered {
    /// The folder.
    pub folder: FolderId,
    /// The tiered offset.
    pub offset: Offset,
}

impl Tiered {
    /// The tiered offset if it is of `folder`, and otherwise 0.
    #[must_use]
    pub const fn offset_in(self, folder: FolderId) -> Offset {
        if self.folder == folder { self.offset } else { 0 }
    }
}

/// The settings of a topic that has a folder in the store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TierSettings {
    /// The id of the folder.
    pub folder: FolderId,
    /// The name of the folder in the store, with a slash at its end.
    pub path: String,
    /// Whether the folder comes from another cluster, so that new logs begin with its contents (rule B18).
    pub is_restored: bool,
    /// Whether segments are uploaded: the opposite of `remote.log.copy.disable`.
    pub copies: bool,
    /// Whether each replica keeps the whole log, as it must for a compacted topic (rule B17).
    pub keeps_all_local: bool,
    /// The age in milliseconds at which an uploaded segment leaves the disk; negative for never.
    pub local_retention_ms: i64,
    /// The local size of a log above which uploaded segments leave the disk; negative for no limit.
    pub local_retention_bytes: i64,
    /// The milliseconds after which a segment with records is sealed, even if it is idle (`remote.segment.ms`).
    pub segment_ms: i64,
    /// The milliseconds between two sweeps for objects that no manifest lists (`remote.sweep.interval.ms`).
    pub sweep_interval_ms: i64,
}
