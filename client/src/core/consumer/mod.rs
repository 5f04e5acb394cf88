//! The consumer as a state machine. Its inputs are subscriptions and polls, its outputs records and rebalances.
//!
//! Records count as processed when the application polls again. So automatic commits and revocations of partitions
//! happen only during a poll. Records with a ticket count as processed when the application finishes them.

mod batches;
mod commits;
mod fetcher;
mod group;
mod heartbeat;
mod incremental;
mod join;
mod leaving;
mod lending;
mod machine;
mod memory;
mod offsets;
mod parking;
mod polling;
mod positions;
mod reader;
mod readers;
mod receipts;
mod refusals;
mod reports;
mod seen;
mod session;
mod trouble;

use std::collections::BTreeMap;
use std::sync::Arc;

pub use self::group::Rebalance;
pub(crate) use self::lending::Loans;
pub use self::machine::ConsumerCore;
pub(super) use self::reader::corrupt;
pub(crate) use self::receipts::{AssignmentId, DeliveryId};
pub use self::reports::PositionReset;
use super::call::CallId;
use super::lookup::LookupId;
use crate::error::Result;
use crate::model::{ConsumerRecord, FoundOffset, OffsetAndMetadata, TopicPartition};

/// Maximum number of errors queued for the next poll. Further errors are dropped.
const ERRORS_MAX: usize = 16;

/// An event for the owner of the consumer.
#[derive(Debug)]
pub enum ConsumerEvent {
    /// A poll may return something: records, an error or a rebalance.
    Changed,
    /// A commit that the application requested has succeeded or failed.
    Committed(CallId, Result<()>),
    /// Committed offsets that the application has requested.
    Offsets(CallId, Result<BTreeMap<TopicPartition, OffsetAndMetadata>>),
    /// Offsets that the application has looked up.
    Found(LookupId, BTreeMap<TopicPartition, Result<FoundOffset>>),
    /// The consumer has left its group.
    Left,
}

/// The result of a poll.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Polled {
    /// Records, at most the requested number.
    Records(Vec<ConsumerRecord>),
    /// The assignment changes. Call [`ConsumerCore::rebalanced`] when the application has handled the change.
    Rebalance(Rebalance),
    /// The poll has nothing to return yet.
    Nothing,
}

/// Totals since the consumer was created.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Counts {
    pub(crate) records: u64,
    pub(crate) bytes: u64,
    pub(crate) rebalances: u64,
    pub(crate) failed_commits: u64,
    pub(crate) stalls: u64,
}

/// The reason why the consumer itself looks up an offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LookupPurpose {
    Reset,
    Validate,
    /// The high watermark, for the lag.
    End,
}

/// How the consumer gets its partitions: by subscription or by manual assignment.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Selection {
    Nothing,
    Partitions,
    Topics(Vec<Arc<str>>),
}

#[cfg(test)]
mod tests;
