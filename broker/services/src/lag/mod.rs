//! Measures how far groups are behind, and finds the open transactions that hold them back. The lists of `groups` and
//! the sampler of `history` both use it.
//!
//! A broker measures a group's lag, in records and in seconds, in three steps:
//!
//! 1. OffsetFetch and DescribeGroups give a group's commits and assignments. An assigned partition without a commit
//!    counts from the start of its log.
//! 2. The broker sends each partition leader one request with the distinct offsets that groups have committed in its
//!    partitions.
//! 3. From each offset, the leader skips markers and aborted records, and returns the next record's offset and
//!    timestamp. It returns no record's content, so DESCRIBE on the topic suffices. A leader of a release before 0.1.2
//!    returns no timestamp.
//!
//! A group whose id is longer than 255 bytes has no series in the metrics.

pub mod backlog;
pub mod coordinators;
pub mod jobs;
pub(crate) mod leaders;
pub(crate) mod positions;
pub(crate) mod sample;
pub(crate) mod transactions;
pub(crate) mod unread;

pub use positions::Lag;
