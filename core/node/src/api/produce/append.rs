//! Where a batch of a produce request goes, and where its result goes.

use millrace_replica::Acks;
use millrace_types::{Instant, Offset, TopicPartition};

use crate::connection_state::BatchId;

/// The partition, acks and deadline for an append.
#[derive(Clone, Copy)]
pub(super) struct Append {
    pub(super) partition: TopicPartition,
    pub(super) acks: Acks,
    pub(super) deadline: Instant,
    /// The offset that the batch must get, if its producer has chosen one.
    pub(super) at: Option<Offset>,
    pub(super) id: Option<BatchId>,
    /// Whether the producer's previous batch is unacknowledged.
    pub(super) is_pipelined: bool,
    /// Whether the replica keeps the batch until its partition has a leader.
    pub(super) awaits_election: bool,
}

/// The topic index and partition index of an entry in the response.
pub(super) type ResponseIndex = (usize, usize);
