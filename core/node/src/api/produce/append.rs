//! Where a batch of a produce request goes, and where its result goes.

use millrace_protocol::ValidBatches;
use millrace_replica::Acks;
use millrace_types::{Instant, Offset, TopicPartition};

use super::respond::EntryId;
use crate::connection_state::BatchId;

/// Everything about an append but its records.
#[derive(Clone, Copy)]
pub(super) struct Append {
    pub(super) partition: TopicPartition,
    pub(super) acks: Acks,
    pub(super) deadline: Instant,
    /// The offset that the batch must get, if its producer has chosen one.
    pub(super) base_offset: Option<Offset>,
    /// Whether the producer's previous batch is unacknowledged.
    pub(super) is_pipelined: bool,
    /// Whether the replica keeps the batch until its partition has a leader.
    pub(super) awaits_election: bool,
    pub(super) receipt: Receipt,
}

/// The two places that get the result of a batch.
#[derive(Clone, Copy)]
pub(super) struct Receipt {
    /// The partition's entry in the response.
    pub(super) entry: EntryId,
    /// The id under which the connection remembers the batch, if its producer is idempotent.
    pub(super) batch_id: Option<BatchId>,
}

/// A batch whose records have passed their check.
pub(super) struct CheckedBatch {
    pub(super) append: Append,
    pub(super) batches: ValidBatches,
}
