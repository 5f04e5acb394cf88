//! One batch of a ledger, with its outcome.

use millrace_types::{Offset, TransactionOutcome};

use super::{Batch, Excuse};
use crate::queue::Micros;

/// A batch below the high watermark.
#[derive(Debug, Clone)]
pub struct Entry {
    /// The batch as it was appended.
    pub batch: Batch,
    /// The outcome of the batch's transaction, or `None` while that is open. Other batches count as committed.
    pub outcome: Option<TransactionOutcome>,
    /// The offset of the marker that has ended the batch's transaction.
    pub marker: Option<Offset>,
    /// The outcome that the transaction had when the partition first lost its marker.
    pub lost_outcome: Option<TransactionOutcome>,
    /// The time at which a high watermark first passed the batch.
    pub since: Micros,
    /// Set if the guarantees of transactions do not cover the batch's records.
    pub excuse: Option<Excuse>,
}

impl Entry {
    /// Whether the transaction has lost its marker, and has got the same outcome again.
    #[must_use]
    pub fn is_restored(&self) -> bool {
        self.outcome.is_some() && self.outcome == self.lost_outcome
    }
}
