//! Follows another Kafka cluster at the same offsets, and takes its place (`docs/internals/adoption.md`).
//!
//! Nothing here has a socket, clock or thread. The [`fetcher`] is a core. The other jobs are long sequences of
//! requests, so they are async functions over the traits of [`host`], which the simulator polls in its own order.
//! Their futures are boxed, so that they are compiled here and not in each host.

mod change;
pub mod compare;
pub mod error;
pub mod executor;
mod fence;
mod fence_lock;
pub mod fetcher;
pub mod host;
pub mod job;
mod marks;
pub mod mutation;
pub mod plan;
pub mod promotion;
pub mod readiness;
pub mod report;
pub mod source;
pub mod timing;

#[cfg(test)]
mod tests;
