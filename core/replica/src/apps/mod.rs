//! The questions that the tasks of applications ask outside their replica, and the answers.

pub mod redriven;

use std::sync::Arc;

use millrace_types::{Instant, LeaderEpoch, Offset};

/// A question of a task. The host answers each with an [`AppAnswer`].
#[derive(Debug)]
pub enum AppQuestion {
    /// For the coordinator of a queue.
    Queue(Box<QueueQuestion>),
}

/// The answer to an [`AppQuestion`].
#[derive(Debug)]
pub enum AppAnswer {
    /// The jobs are `None` if the call has failed.
    Queue(Box<QueueQuestion>, Option<UnfinishedJobs>),
}

/// A leader's question for the unfinished jobs of one queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueueQuestion {
    /// The id of the queue's share group.
    pub queue: Arc<str>,
    /// The epoch that the replica leads.
    pub epoch: LeaderEpoch,
    /// The time of the question, which tells its answer from that of an earlier one.
    pub asked: Instant,
}

/// The answer to a [`QueueQuestion`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct UnfinishedJobs {
    /// All jobs below this offset are finished.
    pub start: Offset,
    /// No job from this offset on is finished.
    pub next: Offset,
    /// The number of unfinished jobs between the two.
    pub between: i64,
}
