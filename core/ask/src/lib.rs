//! Asks the leaders of partitions on behalf of the broker's own jobs (`docs/internals/routed_calls.md`).
//!
//! [`LeaderClient`] fetches, produces and lists offsets, and [`routed`] makes a routed call. Each repeats its request
//! within a [`RetryBudget`], and returns an [`Answer`]: done, refused or unknown. Nothing here has a socket, clock or
//! thread.

mod answer;
mod calls;
pub mod deliveries;
mod host;
mod leaders;
mod requests;
mod retry_budget;
#[cfg(test)]
mod tests;

pub use answer::{Answer, Cause, Failure};
pub use calls::routed;
pub use host::{Brokers, Clock, together};
pub use leaders::{Leader, LeaderClient, PartitionName};
pub use requests::{EARLIEST, FetchLimits, Fetched, LATEST, Produced, Read, text};
pub use retry_budget::{RetryBudget, backoff};
