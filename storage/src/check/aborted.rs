//! Compares the aborted transactions in a segment's index file with the markers in the segment.

use std::collections::BTreeMap;

use millrace_protocol::{BatchHeader, MarkerRecord};
use millrace_types::{Offset, ProducerId, TransactionOutcome};

use crate::aborted::AbortedList;

/// Collects the abort markers of one segment, one batch at a time.
#[derive(Debug, Default)]
pub(super) struct AbortMarkers {
    /// For each open transaction, the offset of its first batch in this segment.
    open: BTreeMap<ProducerId, Offset>,
    /// The abort markers by offset, each with its producer and the transaction's first batch in this segment.
    markers: BTreeMap<Offset, (ProducerId, Option<Offset>)>,
}

impl AbortMarkers {
    /// Takes the next batch. `payload` holds the bytes after its header.
    pub(super) fn add(&mut self, header: &BatchHeader, payload: &[u8]) {
        if !header.is_control() {
            if header.is_transactional() {
                self.open.entry(header.producer_id).or_insert(header.base_offset);
            }
        } else if let Some(marker) = MarkerRecord::parse(payload) {
            let first = self.open.remove(&header.producer_id);
            if marker.outcome == TransactionOutcome::Abort {
                self.markers.insert(header.base_offset, (header.producer_id, first));
            }
        }
    }

    /// Describes the first contradiction between `listed` and the segment. A transaction may have begun in an earlier
    /// segment, so its listed first offset may be lower than the one found here.
    pub(super) fn contradiction(mut self, listed: &AbortedList) -> Option<String> {
        for transaction in listed.iter() {
            let fits = self.markers.remove(&transaction.marker_offset).is_some_and(|(producer, first)| {
                producer == transaction.producer_id && first.is_none_or(|first| transaction.first_offset <= first)
            });
            if !fits {
                return Some(format!("no such transaction is aborted at offset {}", transaction.marker_offset));
            }
        }
        let (offset, _) = self.markers.into_iter().find(|(_, (_, first))| first.is_some())?;
        Some(format!("the index lacks the transaction that is aborted at offset {offset}"))
    }
}
