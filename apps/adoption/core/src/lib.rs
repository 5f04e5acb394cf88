//! Follows another Kafka cluster at the same offsets, and takes its place (`docs/design/remote_data.md`).
//!
//! Nothing here has a socket, clock or thread. The [`fetcher`] is a core. The other jobs are long sequences of
//! requests, so they are async functions over the traits of [`host`], which the simulator polls in its own order.
//! Their futures are boxed, so that they are compiled here and not in each host.
//!
//! A mirror takes records only from the source (rule E7):
//!
//! - It refuses Produce, DeleteRecords, CreatePartitions and transaction markers with POLICY_VIOLATION. Once its
//!   promotion is ordered, producers instead wait or retry until the partition has its cut (E11).
//! - No transaction can add a mirror's partition, and the search for hanging transactions (T15) skips mirrors.
//! - `adopt recopy` replaces a topic by a new mirror. If a transaction has written to the old topic, its coordinator
//!   treats that topic as deleted, and writes no marker to the mirror (T3).
//! - A mirror does not expire the leases of locks (C7). At the promotion, each lease restarts with its full duration.
//!
//! A consumer that moves from the source may be ahead of the copy. So a fetch beyond a mirror's end waits, and then
//! gets the retriable OFFSET_NOT_AVAILABLE.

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
