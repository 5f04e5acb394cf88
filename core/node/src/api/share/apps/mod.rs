//! The parts that queues add to share groups: reads by a plan, and batches with only the acquired jobs.

pub(super) mod planned;
pub(super) mod thinning;
