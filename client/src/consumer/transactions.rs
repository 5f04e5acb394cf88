//! The consumer's part in consume-transform-produce transactions.

use super::Consumer;
use crate::error::Result;
use crate::model::GroupOffsets;

impl Consumer {
    /// Returns the offsets after all records that `poll` has returned, for
    /// [`TransactionalProducer::send_offsets`](crate::TransactionalProducer::send_offsets).
    ///
    /// End the transaction before the next poll, because a poll may give partitions to other members. Switch
    /// `auto_commit` off, or the consumer commits offsets outside of transactions too.
    ///
    /// # Errors
    /// The consumer has no group. If it has been removed from its group, the error
    /// [`is_abortable`](crate::ClientError::is_abortable).
    pub fn group_offsets(&self) -> Result<GroupOffsets> {
        self.host.peek(|front, _| front.core.group_offsets())
    }

    /// Moves all partitions back to the group's committed offsets, so that the records of an aborted transaction are
    /// read again. `offset_reset` applies to a partition without a committed offset, so it should be `Earliest`.
    pub fn rewind(&self) {
        self.host.with(|front, _| front.core.rewind());
    }
}
