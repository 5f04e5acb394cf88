//! The coordinator of the groups whose state is in one partition of `__consumer_offsets`.

pub(crate) mod catalog;
mod shard;
mod stats;
#[cfg(test)]
mod tests;

use millrace_coordinator::{GroupRequest, GroupResponse, GroupShard};

pub use millrace_coordinator::{Backlog, DelayCapacity, Job, JobCounts, LeaseAnswer, LeaseCall, LeaseStep, ShareCall};
pub use stats::GroupCoordinatorStats;

use crate::coordinator::{Coordinator, CoordinatorEffect, CoordinatorEvent};

/// The core of one group coordinator.
pub type GroupCoordinator = Coordinator<GroupShard>;
/// An input of a group coordinator.
pub type GroupEvent = CoordinatorEvent<GroupRequest>;
/// An operation that a group coordinator asks its host to perform.
pub type GroupEffect = CoordinatorEffect<GroupResponse>;
