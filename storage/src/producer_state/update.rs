//! Applies the batches of a log to its producer state, and keeps that state within its limit.

use millrace_protocol::{BatchHeader, MarkerRecord};
use millrace_types::{Producer, ProducerId, TransactionOutcome};

use super::{OpenTransaction, ProducerState, Transition};
use crate::aborted::AbortedTransaction;

impl ProducerState {
    /// Updates the state with a batch that is in the log. `payload` holds the bytes after the batch header, and is read
    /// only for a control batch. Returns the batch's effect if it begins or ends a transaction.
    pub(crate) fn update(&mut self, header: &BatchHeader, payload: &[u8], max_producers: usize) -> Option<Transition> {
        if !header.has_producer() {
            return None;
        }
        // A control batch without a marker record tells no outcome, so it changes nothing.
        let marker = if header.is_control() { Some(MarkerRecord::parse(payload)?) } else { None };
        let producer_id = header.producer_id;
        let offset = header.base_offset;
        let entry = self.entries.entry(producer_id).or_default();
        let was_open = entry.transaction_start.is_some();
        if entry.last_offset >= 0 && !was_open {
            self.by_activity.remove(&entry.last_offset);
        }
        let transition = if let Some(marker) = marker {
            entry.end_transaction(header, &marker).map(|first_offset| match marker.outcome {
                TransactionOutcome::Commit => Transition::Committed,
                TransactionOutcome::Abort => {
                    Transition::Aborted(AbortedTransaction { producer_id, first_offset, marker_offset: offset })
                }
            })
        } else {
            entry.add(header);
            let producer = Producer { id: producer_id, epoch: header.producer_epoch };
            let begins = header.is_transactional() && !was_open;
            begins.then_some(Transition::Began(OpenTransaction { producer, first_offset: offset }))
        };
        entry.last_offset = header.last_offset();
        // A producer with an open transaction is never evicted. Its abort marker would then be taken for one without
        // records, and consumers would read the aborted records (transactions T12).
        if entry.transaction_start.is_none() {
            self.by_activity.insert(entry.last_offset, producer_id);
        }
        while self.by_activity.len() > max_producers.max(1)
            && let Some((_, idlest)) = self.by_activity.pop_first()
        {
            self.forget(idlest);
        }
        transition
    }

    pub(super) fn forget(&mut self, id: ProducerId) {
        if let Some(entry) = self.entries.remove(&id) {
            self.by_activity.remove(&entry.last_offset);
            self.forgotten_below = self.forgotten_below.max(entry.last_offset.saturating_add(1));
        }
    }
}
