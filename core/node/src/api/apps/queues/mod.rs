//! The parts that queues add to the requests about groups, settings and deletions.

pub(in crate::api) mod carried;
pub(in crate::api) mod guard;
pub(super) mod signature;
