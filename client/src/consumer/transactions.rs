//! The consumer's part in consume-transform-produce transactions.

use super::Consumer;
use crate::error::Result;
use crate::model::GroupOffsets;

impl Consumer {
    /// Returns the offsets after all records that the application has taken, for
    /// [`TransactionalProducer::send_offsets`](crate::TransactionalProducer::send_offsets).
    ///
    /// # Errors
    /// The consumer has no group. The error [`is_abortable`](crate::ClientError::is_abortable) if the offsets would not
    /// cover all records since the last call: their partition was revoked, their topic was deleted, the consumer has
    /// been removed from its group, or a [`Received`](crate::Received) record is not done. Abort the transaction then,
    /// and call [`Consumer::rewind`].
    ///
    /// [`ClientError::Config`](crate::ClientError::Config) names a setting that breaks exactly-once: `auto_commit`,
    /// `ReadUncommitted` if the input has transactions, or `Latest` in a partition without a committed offset.
    pub fn group_offsets(&self) -> Result<GroupOffsets> {
        self.host.peek(|front, _| front.core.cover_by_transaction())
    }

    /// Moves all partitions back to the group's committed offsets, so that the records of an aborted transaction are
    /// read again. `offset_reset` applies to a partition without a committed offset, so it should be `Earliest`.
    pub fn rewind(&self) {
        self.host.with(|front, _| front.core.rewind());
    }
}
