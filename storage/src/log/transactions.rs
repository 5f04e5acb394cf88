//! A log's part in transactions: it appends markers, and publishes which transactions are open and which are aborted.

use millrace_protocol::{BatchError, BatchHeader, BatchLimits, ValidBatches, marker_batch};
use millrace_types::{
    LeaderEpoch, Marker, Now, Offset, ProducerId, SKIPPED_EPOCHS, TransactionFlow, TransactionOutcome,
    VerificationToken,
};

use super::{Appended, Log};
use crate::error::AppendError;
use crate::producer_state::{MarkerCheck, ProducerSummary, Transition};

impl Log {
    /// The known producers, in the order of their ids.
    pub fn producers(&self) -> impl Iterator<Item = ProducerSummary> + '_ {
        self.producers.summaries()
    }

    /// Appends the marker that ends a producer's transaction, as the leader of `epoch`.
    ///
    /// If the log has the marker already, nothing is written and the result is a duplicate. Its offsets are then those
    /// of the producer's latest record, which is the marker or follows it.
    ///
    /// # Errors
    /// See [`AppendError`].
    pub fn append_marker(&mut self, marker: Marker, epoch: LeaderEpoch, now: Now) -> Result<Appended, AppendError> {
        self.check_leads(epoch)?;
        let has_skipped_epochs_since = |offset| {
            // The epoch of a deleted record is forgotten, but it is not above the first one that is known.
            let epochs = self.published.epochs.read();
            let began = epochs.epoch_at(offset).or_else(|| Some(epochs.entries().first()?.0)).unwrap_or(epoch);
            i64::from(epoch) - i64::from(began) >= SKIPPED_EPOCHS
        };
        match self.producers.check_marker(marker, has_skipped_epochs_since)? {
            MarkerCheck::Written(offset) => {
                Ok(Appended { base_offset: offset, last_offset: offset, log_append_time: -1, duplicate: true })
            }
            MarkerCheck::Due(marker) => {
                let batch = marker_batch(&marker, now.wall).map_err(BatchError::from)?;
                let limits = BatchLimits { allow_control: true, ..BatchLimits::default() };
                self.append_checked(ValidBatches::check(batch, &limits, now.wall)?, epoch, now)
            }
        }
    }

    /// As [`Log::append_marker`], but only if the log has got no batch of the producer since `token` was taken.
    ///
    /// # Errors
    /// See [`AppendError`].
    pub fn append_verified_marker(
        &mut self,
        marker: Marker,
        token: VerificationToken,
        epoch: LeaderEpoch,
        now: Now,
    ) -> Result<Appended, AppendError> {
        if !self.producers.is_verified(marker.producer.id, Some(token).filter(|token| token.leader_epoch == epoch)) {
            return Err(AppendError::Unverified(marker.producer.id));
        }
        self.append_marker(marker, epoch, now)
    }

    /// Aborts the open transactions that began below `before`, while the log ends below `upto`. It is for copied
    /// transactions, which no coordinator of this cluster knows. Those of the producers `spared` stay open.
    ///
    /// # Errors
    /// See [`AppendError`]. The markers before a failed one stay in the log.
    pub fn abort_open(
        &mut self,
        before: Offset,
        upto: Offset,
        spared: &[ProducerId],
        epoch: LeaderEpoch,
        now: Now,
    ) -> Result<(), AppendError> {
        let open = self
            .producers
            .open_transactions()
            .filter(|open| open.first_offset < before && !spared.contains(&open.producer.id));
        let room = usize::try_from(upto - self.log_end()).unwrap_or(0);
        let outcome = TransactionOutcome::Abort;
        let flow = TransactionFlow::V1;
        for producer in open.take(room).map(|open| open.producer).collect::<Vec<_>>() {
            // As an operator's marker, it is stored with the producer's last coordinator epoch.
            let marker = Marker { producer, outcome, flow, coordinator_epoch: i32::MAX, decided_at: None };
            self.append_marker(marker, epoch, now)?;
        }
        Ok(())
    }

    /// Publishes that the batch with `header`, which is in the active segment, has begun or ended a transaction.
    pub(super) fn publish_transition(&mut self, header: &BatchHeader, transition: Transition) {
        match transition {
            Transition::Began(transaction) => return self.published.unstable.begin(transaction),
            Transition::Aborted(transaction) => {
                self.active.content().write().add_aborted(transaction);
                self.published.note_aborted(std::slice::from_ref(&self.active));
            }
            Transition::Committed => {}
        }
        if let Some(open) = self.published.unstable.open_of(header.producer_id) {
            self.flush.ended(open.first_offset..header.base_offset, self.active.base());
        }
        self.published.unstable.end(header.producer_id, header.base_offset);
    }

    /// Publishes the open transactions after the producer state was rebuilt.
    pub(super) fn restore_transactions(&self) {
        self.published.unstable.restore(self.producers.open_transactions(), self.log_end());
        self.published.unstable.commit(self.published.high_watermark());
    }
}
