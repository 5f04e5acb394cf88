//! Moves the last stable offset past the deleted batches of open transactions (transactions T12).
//!
//! A replica that begins its log at the log start offset never sees these batches. All replicas agree on the last stable
//! offset only if the others ignore them too.

use std::collections::BTreeMap;

use millrace_types::{Offset, ProducerId};

use super::Log;
use crate::producer_state::OpenTransaction;
use crate::segment::Walk;
use crate::view::LogView;

/// The size of each read of a search.
const READ_BYTES: usize = 1 << 20;

/// A job that finds the first remaining batch of open transactions. It may block on disk I/O.
#[derive(Debug)]
pub struct BatchSearch {
    view: LogView,
    from: Offset,
    wanted: BTreeMap<ProducerId, OpenTransaction>,
}

/// The result of a [`BatchSearch`]: for each transaction, an offset below which it has no batch left.
#[derive(Debug)]
pub struct FirstBatches(Vec<(OpenTransaction, Offset)>);

impl Log {
    /// Lets the last stable offset pass the open transactions of which all batches are deleted. Returns a search if
    /// others have lost only their first batches. Give its result to [`Log::found_first_batches`].
    ///
    /// There is no search while records are only in the store, so the offset stays unknown until those transactions
    /// end. A transaction whose marker a recovery has given up can have batches there (rule B7).
    pub fn pass_deleted_batches(&mut self) -> Option<BatchSearch> {
        let from = self.log_start();
        let mut wanted = BTreeMap::new();
        for transaction in self.published.unstable.open_below(from) {
            if self.producers.last_offset(transaction.producer.id) < Some(from) {
                self.published.unstable.move_to(transaction, None);
            } else if self.local_start() == from {
                wanted.insert(transaction.producer.id, transaction);
            }
        }
        (!wanted.is_empty()).then(|| BatchSearch { view: self.view(), from, wanted })
    }

    /// Applies the result of a search. The log must not have been truncated since the search began.
    pub fn found_first_batches(&mut self, found: FirstBatches) {
        for (transaction, offset) in found.0 {
            self.published.unstable.move_to(transaction, Some(offset));
        }
    }
}

impl BatchSearch {
    /// Reads the log from its start. If a read fails, the remaining transactions count as beginning there.
    #[must_use]
    pub fn run(mut self) -> FirstBatches {
        let mut next = self.from;
        let mut found = Vec::new();
        while !self.wanted.is_empty()
            && let Ok(slice) = self.view.read_blocking(next, Offset::MAX, READ_BYTES)
            && slice.next > next
        {
            for header in Walk::new(&slice.bytes).map(|walked| walked.header) {
                let offset = header.base_offset.max(self.from);
                found.extend(self.wanted.remove(&header.producer_id).map(|transaction| (transaction, offset)));
            }
            next = slice.next;
        }
        // If the records have left the disk meanwhile, an earlier leader may have reported more than `next`.
        if next >= self.view.local_start() {
            found.extend(self.wanted.into_values().map(|transaction| (transaction, next)));
        }
        FirstBatches(found)
    }
}
