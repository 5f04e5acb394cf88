//! Tells which batches of a read belong to aborted transactions.

use std::collections::BTreeMap;

use millrace_protocol::BatchHeader;
use millrace_storage::AbortedTransaction;
use millrace_types::{Offset, ProducerId};

/// The first offsets of aborted transactions, by their producers and the offsets of their markers.
pub(crate) struct AbortedBatches(BTreeMap<(ProducerId, Offset), Offset>);

impl AbortedBatches {
    pub(crate) fn new(aborted: &[AbortedTransaction]) -> Self {
        Self(aborted.iter().map(|one| ((one.producer_id, one.marker_offset), one.first_offset)).collect())
    }

    /// Whether the batch with this `header` belongs to one of the transactions.
    pub(crate) fn contains(&self, header: &BatchHeader) -> bool {
        let mut later = self.0.range((header.producer_id, header.base_offset)..=(header.producer_id, Offset::MAX));
        header.is_transactional() && later.next().is_some_and(|(_, first)| *first <= header.base_offset)
    }
}
