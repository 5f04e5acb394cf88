//! A log's part in transactions: it appends markers, and publishes which transactions are open and which are aborted.

use millrace_protocol::{BatchError, BatchHeader, BatchLimits, ValidBatches, marker_batch};
use millrace_types::{LeaderEpoch, Marker, Now, VerificationToken};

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
        match self.producers.check_marker(marker)? {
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
