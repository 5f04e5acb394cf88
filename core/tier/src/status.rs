//! The state of a partition's uploads, as its leader publishes it.

use millrace_types::{Instant, LeaderEpoch, Offset};
use thiserror::Error;

/// The state of a partition's uploads.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TierStatus {
    /// The size of the batches in the store; `None` until the leader has read the manifest.
    pub remote_bytes: Option<u64>,
    /// The number of objects with records.
    pub objects: u64,
    /// The number of objects that the last sweep has left, since they may have records that the log lacks.
    pub unexplained: u64,
    /// Whether some are from before the log lost all its uploaded records; `None` until this leader has swept.
    pub has_lost_log: Option<bool>,
    /// The size of the sealed segments that wait for their upload.
    pub waiting_bytes: u64,
    /// Since when the oldest of them has waited under this leader.
    pub waiting_since: Option<Instant>,
    /// The reason why uploads or deletions do not advance.
    pub problem: Option<TieringProblem>,
}

/// The reason why uploads or deletions do not advance.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum TieringProblem {
    /// The store fails, is not that of the cluster, or returns a corrupt manifest.
    #[error("{0}")]
    Store(String),
    /// Uploads go on, but expired or unlisted objects cannot be deleted.
    #[error("{0}")]
    Sweep(String),
    /// The local records cannot be read.
    #[error("the local records cannot be uploaded: {0}")]
    Local(String),
    /// Another leader has claimed the partition.
    #[error(
        "the leader of epoch {0} has claimed the partition in the store; another cluster uses its folder, or this one has lost all replicas or runs on old copies of its data directories, which need `millrace restore declare`; `millrace topic restore` copies the topic from a restore point into a new folder"
    )]
    Fenced(LeaderEpoch),
    /// Records are in neither tier (rule B7).
    #[error("offsets {0} to {last} are neither in the store nor on the leader's disk; put the objects back, or delete the records below offset {1}", last = .1 - 1)]
    Gap(Offset, Offset),
    /// The store has lost an object, and the leader cannot upload it again (rule B28).
    #[error(
        "the store has lost {0}, and its records cannot be uploaded again; put the object back, or delete the records below offset {1}"
    )]
    Lost(String, Offset),
}
