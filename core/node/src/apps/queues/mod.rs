//! The parts of queues that the leaders of their partitions run.

pub mod dead_letters;
pub(crate) mod delays;
pub(crate) mod job_batches;
