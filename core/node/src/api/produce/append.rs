//! Where a batch of a produce request goes, and where its result goes.

use millrace_replica::Acks;
use millrace_types::{Instant, Offset, TopicPartition};

/// The partition, acks and deadline for an append.
#[derive(Clone, Copy)]
pub(super) struct Append {
    pub(super) partition: TopicPartition,
    pub(super) acks: Acks,
    pub(super) deadline: Instant,
    /// The offset that the batch must get, if it is one of the schema registry.
    pub(super) at: Option<Offset>,
}

/// The topic index and partition index of an entry in the response.
pub(super) type ResponseIndex = (usize, usize);
