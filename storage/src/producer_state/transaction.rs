//! The rules by which a partition's leader accepts transactional batches and markers.
//!
//! A coordinator can repeat an old decision, because corruption has taken the later records from its log. A partition
//! refuses such a marker by check 5 of rule T4 (`docs/design/transactions.md`). Check 5 compares decision offsets,
//! which is valid only while `__transaction_state` does not reuse offsets. A recovery that loses the end of that log,
//! such as a forced one or a restore, may reuse them. Every such recovery skips 1,024 leader epochs of that log, which
//! are the coordinator epochs. So the leader omits check 5 if a marker's coordinator epoch is 1,024 or more above that
//! of the producer's last marker. The check still applies after a recovery in two cases:
//!
//! - The partition's own log has also skipped epochs since the open transaction began. That transaction is then older
//!   than the recovery, so no reused offset can have decided it.
//! - The decision is from before the recovery. To keep the check in force, the coordinator sends such a marker with an
//!   epoch at most 1,023 above that of the deciding record. It uses its real epoch only if check 1 refuses the lower
//!   one.
//!
//! A marker from `WriteTxnMarkers` names no decision offset. It does not change the coordinator epoch that the
//! partition stores, since an operator's tool could name a high one and fence the real coordinator.

use millrace_mutation::mutation;
use millrace_protocol::BatchHeader;
use millrace_types::{Marker, Offset, Producer, ProducerId, SKIPPED_EPOCHS, TransactionFlow, VerificationToken};

use super::ProducerState;
use super::entry::Entry;
use crate::aborted::AbortedTransaction;
use crate::error::AppendError;

/// A transaction that has records in a log, but no marker yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OpenTransaction {
    /// The producer, with the epoch of the transaction's first batch.
    pub producer: Producer,
    /// The offset of the transaction's first record.
    pub first_offset: Offset,
}

/// The effect of a batch on its producer's transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Transition {
    Began(OpenTransaction),
    Committed,
    Aborted(AbortedTransaction),
}

/// The decision about a marker that is not refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MarkerCheck {
    /// This marker is to be appended.
    Due(Marker),
    /// The log has the marker already, at or below this offset.
    Written(Offset),
}

impl ProducerState {
    /// Checks that a transactional batch continues an open transaction, or may begin one with `token`. At most
    /// `max_open` transactions may be open.
    pub(super) fn check_transactional(
        &self,
        header: &BatchHeader,
        token: Option<VerificationToken>,
        max_open: usize,
    ) -> Result<(), AppendError> {
        let producer_id = header.producer_id;
        let epoch = header.producer_epoch;
        let entry = self.entries.get(&producer_id);
        match entry.filter(|entry| entry.transaction_start.is_some()) {
            Some(open) if open.epoch == epoch => return Ok(()),
            // The marker of an earlier epoch's transaction was lost, or went to a newer leader. If this batch joined
            // that transaction, the next commit would also commit records that may have been aborted.
            Some(_) if token.is_some() => return Err(AppendError::EarlierTransactionOpen(producer_id)),
            _ => {}
        }
        if !self.is_verified(producer_id, token) {
            return Err(AppendError::Unverified(producer_id));
        }
        // With KIP-890 every transaction has a new epoch, so its first batch has sequence 0. Another sequence means
        // that an earlier batch was refused and will be sent again.
        if entry.is_none() && header.base_sequence > 0 && token.is_some_and(|token| token.flow == TransactionFlow::V2) {
            let sequence = header.base_sequence;
            return Err(AppendError::OutOfOrderSequence { producer_id, epoch, sequence, expected: 0 });
        }
        if self.entries.len() - self.by_activity.len() >= max_open.max(1) {
            return Err(AppendError::TooManyTransactions(max_open));
        }
        Ok(())
    }

    /// Whether there is a token, and the log has got no batch of the producer since the token was taken. A producer
    /// that was forgotten in the meantime may have had one.
    #[mutation(NoVerificationToken => true)]
    pub(crate) fn is_verified(&self, producer: ProducerId, token: Option<VerificationToken>) -> bool {
        let last_offset = self.last_offset(producer).unwrap_or(self.forgotten_below - 1);
        token.is_some_and(|token| last_offset < token.log_end)
    }

    /// Decides whether `marker` is appended. A late marker must not end the producer's next transaction, and a retry of
    /// a marker must succeed (transactions T4). `has_skipped_epochs_since` answers for an offset of this log.
    ///
    /// # Errors
    /// The marker comes from a former coordinator, or has a former epoch of the producer.
    pub(crate) fn check_marker(
        &self,
        marker: Marker,
        has_skipped_epochs_since: impl FnOnce(Offset) -> bool,
    ) -> Result<MarkerCheck, AppendError> {
        let Producer { id: producer_id, epoch } = marker.producer;
        let unknown = Entry::default();
        let entry = self.entries.get(&producer_id).unwrap_or(&unknown);
        let adopted = follows_other_cluster(entry, &marker).then(|| Entry {
            coordinator_epoch: -1,
            decided_at: None,
            ..entry.clone()
        });
        let entry = adopted.as_ref().unwrap_or(entry);
        if is_of_former_coordinator(entry, &marker) {
            let epoch = marker.coordinator_epoch;
            let current = entry.coordinator_epoch;
            return Err(AppendError::CoordinatorFenced { producer_id, epoch, current });
        }
        let keeps_epoch = ends_earlier_epoch(entry, &marker);
        if is_repeated(entry, &marker) || (keeps_epoch && entry.transaction_start.is_none()) {
            return Ok(MarkerCheck::Written(entry.last_offset));
        }
        if epoch < entry.epoch || keeps_epoch || is_of_earlier_transaction(entry, &marker, has_skipped_epochs_since) {
            return Err(AppendError::InvalidProducerEpoch { producer_id, epoch, current: entry.epoch });
        }
        // An operator's tool may name any coordinator epoch. Storing a high one would fence the real coordinator.
        let coordinator_epoch =
            if marker.decided_at.is_some() { marker.coordinator_epoch } else { entry.coordinator_epoch };
        Ok(MarkerCheck::Due(Marker { coordinator_epoch: coordinator_epoch.max(0), ..marker }))
    }
}

/// Whether the producer's last marker was copied from another cluster. The epochs and offsets of that coordinator say
/// nothing about this one (adoption E17).
fn follows_other_cluster(entry: &Entry, marker: &Marker) -> bool {
    marker
        .decided_at
        .is_some_and(|at| at >> Marker::OFFSET_BITS != entry.decided_at.unwrap_or(0) >> Marker::OFFSET_BITS)
}

/// Whether a later coordinator has already written a marker of this producer.
#[mutation(TakeMarkerOfFormerCoordinator => false)]
fn is_of_former_coordinator(entry: &Entry, marker: &Marker) -> bool {
    marker.coordinator_epoch < entry.coordinator_epoch
}

/// Whether the same coordinator has already written this marker or a later one. The first marker of a new coordinator
/// is never late, because the producer cannot begin its next transaction before that marker is written.
#[mutation(TakeMarkerTwice => false)]
fn is_repeated(entry: &Entry, marker: &Marker) -> bool {
    marker.coordinator_epoch == entry.coordinator_epoch
        && marker.decided_at.is_some()
        && marker.decided_at <= entry.decided_at
}

/// Whether the marker's decision was carried out before the open transaction began. A coordinator sends such a marker
/// if its log has lost the later records to corruption. After skipped epochs, that log may use its offsets again, but
/// not for a transaction from before the restore or the repair.
#[mutation(TakeMarkerOfEarlierTransaction => false)]
fn is_of_earlier_transaction(
    entry: &Entry,
    marker: &Marker,
    has_skipped_epochs_since: impl FnOnce(Offset) -> bool,
) -> bool {
    let epochs_since = i64::from(marker.coordinator_epoch) - i64::from(entry.coordinator_epoch);
    let is_older = epochs_since > 0 && marker.decided_at.is_some() && marker.decided_at <= entry.decided_at;
    if !is_older || marker.producer.epoch != entry.epoch {
        return false;
    }
    entry.transaction_start.is_some_and(|start| epochs_since < SKIPPED_EPOCHS || has_skipped_epochs_since(start))
}

/// Whether the marker belongs to a transaction from before the producer's current epoch. With KIP-890, a marker has the
/// epoch after that of its transaction.
#[mutation(TakeMarkerOfSameEpoch => false)]
fn ends_earlier_epoch(entry: &Entry, marker: &Marker) -> bool {
    marker.flow == TransactionFlow::V2 && marker.producer.epoch == entry.epoch
}

#[cfg(test)]
mod tests {
    use millrace_types::TransactionOutcome::Commit;

    use super::*;

    #[test]
    fn only_a_marker_of_the_same_cluster_fences_a_coordinator_or_makes_a_repetition() {
        let producer = Producer { id: 7, epoch: 0 };
        let flow = TransactionFlow::V1;
        let at = |cluster: Offset, offset: Offset| Some((cluster << Marker::OFFSET_BITS) | offset);
        let marker = Marker { producer, outcome: Commit, flow, coordinator_epoch: 2, decided_at: at(1, 5) };
        for (decided_at, is_due) in [(None, true), (at(0, 9), true), (at(2, 9), true), (at(1, 9), false)] {
            for coordinator_epoch in 1..=3 {
                let entry =
                    Entry { epoch: 0, coordinator_epoch, decided_at, transaction_start: Some(4), ..Entry::default() };
                let state = ProducerState { entries: [(7, entry)].into(), ..ProducerState::default() };
                assert_eq!(state.check_marker(marker, |_| false).ok() == Some(MarkerCheck::Due(marker)), is_due);
            }
        }
    }
}
