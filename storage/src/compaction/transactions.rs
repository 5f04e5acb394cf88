//! Tracks transactions through a pass: which ones were aborted, and which ones still have batches (compaction K7).

use std::collections::BTreeMap;

use millrace_mutation::mutation;
use millrace_protocol::BatchHeader;
use millrace_types::{Offset, ProducerId};

use crate::aborted::AbortedTransaction;
use crate::disk::DiskError;
use crate::segment::Segment;
use crate::view::LogView;

/// The aborted transactions that have records or their marker in one segment, by producer and marker offset.
#[derive(Debug, Default)]
pub(super) struct Aborted(BTreeMap<(ProducerId, Offset), AbortedTransaction>);

impl Aborted {
    pub(super) fn of(segment: &Segment, view: &LogView) -> Result<Self, DiskError> {
        let listed = view.load_aborted(segment.base()..segment.next())?.into_iter();
        Ok(Self(listed.map(|aborted| ((aborted.producer_id, aborted.marker_offset), aborted)).collect()))
    }

    /// Whether the data batch belongs to an aborted transaction. Its records must then replace no other record.
    #[mutation(CompactByAborted => false)]
    pub(super) fn holds(&self, header: &BatchHeader) -> bool {
        let later = (header.producer_id, header.base_offset)..=(header.producer_id, Offset::MAX);
        let next = || self.0.range(later).next();
        header.is_transactional() && next().is_some_and(|(_, aborted)| aborted.first_offset <= header.last_offset())
    }

    /// The transaction that the batch aborts, if it is an abort marker.
    pub(super) fn ended_by(&self, header: &BatchHeader) -> Option<AbortedTransaction> {
        self.0.get(&(header.producer_id, header.base_offset)).copied()
    }
}

/// The batches that a transaction has when the pass reaches its marker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum RemainingBatches {
    /// It had none when the pass began.
    Nothing,
    /// This pass has removed the last ones.
    JustRemoved,
    /// At least one stays, perhaps without its records.
    Batches,
}

/// The transactions of which the pass has seen a batch, but not yet the marker. A log limits its open transactions,
/// which bounds this map.
#[derive(Debug, Default)]
pub(super) struct Unfinished(BTreeMap<ProducerId, RemainingBatches>);

impl Unfinished {
    /// Notes a data batch, and whether it stays in the log.
    #[mutation(MarkerBeforeItsBatches)]
    pub(super) fn add(&mut self, header: &BatchHeader, stays: bool) {
        if header.is_transactional() {
            let remains = self.0.entry(header.producer_id).or_insert(RemainingBatches::JustRemoved);
            *remains = if stays { RemainingBatches::Batches } else { *remains };
        }
    }

    /// Ends the transaction of the marker's producer.
    pub(super) fn end(&mut self, marker: &BatchHeader) -> RemainingBatches {
        self.0.remove(&marker.producer_id).unwrap_or(RemainingBatches::Nothing)
    }
}
