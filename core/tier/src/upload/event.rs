//! The interface of an uploader with its replica.

use std::time::Duration;

use millrace_storage::Log;
use millrace_types::{FolderId, LeaderEpoch, Now, Offset, TierSettings, Timestamp};

use super::pack::Pack;
use crate::health::StoreHealth;
use crate::manifest::EpochMark;
use crate::store::{Lane, Request};

/// A leader as its uploader sees it. The leader has committed all records of earlier epochs.
pub struct UploadContext<'a> {
    /// The time.
    pub now: Now,
    /// The log.
    pub log: &'a Log,
    /// The settings of the topic.
    pub settings: &'a TierSettings,
    /// Returns the epochs of the log.
    pub epochs: &'a dyn Fn() -> Vec<EpochMark>,
    /// The log start offset that no later leader can lower (rule R21).
    pub deleted: Offset,
    /// The epochs below this one are from before a forced recovery (rule R15).
    pub recovered: LeaderEpoch,
    /// Whether a pass of compaction is under way.
    pub is_compacting: bool,
    /// The time between two checks of retention.
    pub check_interval: Duration,
    /// The state that all replicas of the broker share.
    pub store: &'a StoreHealth,
}

/// Leads a result back to the uploader that waits for it. Any other uploader ignores the result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ticket {
    pub(super) folder: FolderId,
    pub(super) epoch: LeaderEpoch,
    pub(super) is_sweep: bool,
}

/// A request of an uploader.
#[derive(Debug)]
pub enum UploadEffect {
    /// Call the store, and pass the outcome to [`Uploader::answered`](super::Uploader::answered).
    Call(Ticket, Lane, Request),
    /// Run the job on a storage thread, and pass its result to [`Uploader::packed`](super::Uploader::packed).
    Pack(Ticket, Pack),
    /// Raise the log start offset.
    RaiseStart(Offset),
    /// Raise the log start offset towards this one, as far as the topic's queues allow (queues Q16).
    Expired(Offset),
}

impl UploadContext<'_> {
    /// The time by which objects expire (rule V10).
    pub(super) fn certain(&self) -> Timestamp {
        self.log.certain(self.now.wall)
    }
}
