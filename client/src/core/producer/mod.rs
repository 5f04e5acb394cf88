//! The producer as a state machine. It turns records into Produce requests, and reports an event for each batch.
//!
//! The producer has a queue of batches for each partition. A batch is sent when it is full, has lingered, is flushed or
//! retried, or when half of `buffer_memory` is used. `delivery_timeout` ends a batch in any state.
//!
//! If a topic is deleted and created again, batches in flight keep their sequence numbers, since they may have reached
//! the new topic. The new topic's leader does not know the producer, and so cannot check the order of its first
//! batches. The oldest batch is therefore sent again alone. If it turns out that this leader has some later batches but
//! not the oldest, the producer fails them all as possibly written, because a retry could duplicate them.
//!
//! The producer gives a record with a condition its own batch, and never splits the batch of `send_atomic`. A batch
//! whose condition fails leaves a gap in the sequence numbers, so the producer sends the later batches again with a new
//! epoch.

mod accumulator;
mod identity;
mod machine;
pub mod partitioner;
mod queue;
mod refusals;
mod schedule;
mod sender;
mod split;
mod transaction;
mod trouble;

use millrace_types::{Offset, Timestamp};

pub use self::accumulator::Appended;
pub(crate) use self::identity::identity_request;
pub use self::machine::ProducerCore;
pub use self::queue::BatchId;
pub(crate) use self::sender::may_follow_append;
pub(crate) use self::split::is_about_records;
pub use self::transaction::TransactionState;
use crate::error::Result;

/// Offset and timestamp of an acknowledged batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Written {
    /// Offset of its first record, or -1 if the broker does not report it.
    pub base_offset: Offset,
    /// Time of the append at the broker in milliseconds, or -1 if the records keep their own timestamps.
    pub log_append_time: Timestamp,
}

/// Outcome of one part of a batch. The producer splits a batch that is refused as too large or for invalid records.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Part {
    /// Index of the part's first record in the original batch.
    pub first: i32,
    /// Number of records.
    pub count: i32,
    /// The offset and timestamp at which the part was written, or the error.
    pub result: Result<Written>,
}

/// Totals since the producer was created.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Counts {
    pub(crate) records: u64,
    pub(crate) bytes: u64,
    pub(crate) failed_records: u64,
    pub(crate) retries: u64,
}

/// An event for the owner of the producer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ProducerEvent {
    /// A batch was acknowledged or has failed. A split batch counts as failed if any of its records has failed. Until
    /// the next event, [`ProducerCore::parts`] returns the outcomes of its parts.
    Batch(BatchId, Result<Written>),
    /// The flush with this id is complete: every record appended before it has been acknowledged or has failed.
    Flushed(u64),
    /// The metadata has changed, or memory was freed. An `append` that had to wait may now succeed. A transactional
    /// producer also emits this when [`ProducerCore::transaction_state`] may have changed.
    Changed,
}

#[cfg(test)]
mod tests;
