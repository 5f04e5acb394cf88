//! The [`Host`] of all background work, and the way in which that work asks the leaders of partitions.
//!
//! [`LeaderClient`] fetches, produces and lists offsets, and [`routed`] makes a routed call. Each repeats its request
//! within a [`RetryBudget`], and returns an [`Answer`]: done, refused or unknown. Nothing here has a socket, clock or
//! thread.
//!
//! The caller supplies clock and transport, so the same code asks this cluster, a cluster that is being adopted, and
//! simulated brokers. [`admin`] and [`group_offsets`] build the other requests that several services send.

pub mod admin;
mod answer;
mod calls;
pub mod deliveries;
pub mod group_offsets;
mod host;
mod leaders;
mod requests;
mod retry_budget;
#[cfg(test)]
mod tests;

pub use answer::{Answer, Cause, Failure};
pub use calls::routed;
pub use host::{Brokers, Clock, ClusterAccess, Host, Job, Pool, together, work};
pub use leaders::{Leader, LeaderClient, PartitionName};
pub use requests::{EARLIEST, FetchLimits, Fetched, LATEST, Produced, Read, text};
pub use retry_budget::{RetryBudget, backoff};
