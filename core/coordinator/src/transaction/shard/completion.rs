//! Carries out decided transactions: writes their markers, and completes them.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use millrace_mutation::mutation;
use millrace_types::TransactionOutcome::Commit;
use millrace_types::{ErrorCode, LeaderEpoch, Marker, MarkerSpan, Now, Offset, SKIPPED_EPOCHS};

use super::TransactionShard;
use super::due::Timer;
use crate::transaction::Out;
use crate::transaction::markers::MarkerToSend;
use crate::transaction::response::TransactionResponse;
use crate::transaction::state::TransactionState;

/// The longest pause of the markers, whatever the caller asks for.
const MAX_PAUSE: Duration = Duration::from_secs(30);

impl TransactionShard {
    /// Reports that records are committed, the first of them at `base_offset`. `records` has their serial numbers,
    /// which count the shard's records from 0.
    pub fn on_committed(&mut self, records: Range<u64>, base_offset: Offset) {
        self.committed = (records.end, base_offset.saturating_add_unsigned(records.end - records.start));
        self.begin_decided();
    }

    /// Returns the next marker to send. The host reports its result to [`TransactionShard::on_marker`].
    pub fn next_marker(&mut self) -> Option<MarkerToSend> {
        self.begin_decided();
        let send = self.markers.next()?;
        let after = self.histories.last_marker(&(send.marker.producer.id, send.partition.clone()));
        Some(MarkerToSend { after, ..send })
    }

    /// Begins or ends a pause, in which a restore point finds each transaction in all its partitions or in none
    /// (tiered storage B19).
    pub(super) fn pause(&mut self, now: Now, time: Duration) -> TransactionResponse {
        let until = self.paused_until.unwrap_or_else(|| now.instant.after(time.min(MAX_PAUSE)));
        self.paused_until = if time.is_zero() { None } else { Some(until) };
        let commits = |id| self.entries.get(id).is_some_and(|one| one.state == TransactionState::Prepare(Commit));
        let missing: BTreeSet<_> =
            self.completing.iter().filter(|(id, _)| commits(*id)).flat_map(|(_, missing)| missing).collect();
        let missing = missing.into_iter().cloned().collect();
        TransactionResponse::Paused { epoch: self.coordinator_epoch, stamp: self.stamp, missing }
    }

    /// Queues the markers of the transactions whose `Prepare` record is committed.
    fn begin_decided(&mut self) {
        while self.paused_until.is_none()
            && let Some(offset) = self.undecided.front().and_then(|(serial, _)| self.committed_offset(*serial))
        {
            if let Some((_, id)) = self.undecided.pop_front() {
                self.begin_markers(&id, offset, self.coordinator_epoch);
            }
        }
    }

    /// Returns the offset of a committed record; `None` for a later record.
    ///
    /// Markers must wait for their `Prepare` record. If that record were lost, the next coordinator could choose the
    /// other outcome (transactions T2).
    #[mutation(MarkersBeforeDecision => Some(self.committed.1))]
    fn committed_offset(&self, serial: u64) -> Option<Offset> {
        let (records, end) = self.committed;
        (serial < records).then(|| end.saturating_sub_unsigned(records - serial))
    }

    /// Queues a marker for each partition of the transaction whose `Prepare` record is at `decided_at`.
    pub(super) fn begin_markers(&mut self, id: &Arc<str>, decided_at: Offset, decided_in: LeaderEpoch) {
        let Some(stored) = self.entries.get(id) else { return };
        let TransactionState::Prepare(outcome) = stored.state else { return };
        let marker = Marker {
            producer: stored.producer,
            outcome,
            flow: stored.flow,
            coordinator_epoch: marker_epoch(self.coordinator_epoch, decided_in),
            decided_at: Some((Offset::from(stored.cluster) << Marker::OFFSET_BITS) | decided_at),
        };
        for partition in &stored.partitions {
            self.markers.push(Arc::clone(id), partition.clone(), marker);
        }
        self.stamp.1 += 1;
        self.completing.insert(Arc::clone(id), stored.partitions.clone());
    }

    /// Handles the result of a marker. `Ok` means that the marker is committed, or that its topic is deleted.
    pub fn on_marker(&mut self, now: Now, token: u64, result: Result<Option<MarkerSpan>, ErrorCode>, out: &mut Out) {
        let Some(mut delivery) = self.markers.answered(token) else { return };
        if matches!(result, Err(ErrorCode::TransactionCoordinatorFenced)) {
            // The partition would refuse a lowered epoch forever.
            delivery.marker.coordinator_epoch = self.coordinator_epoch;
        }
        if let Ok(span) = result {
            let key = (delivery.marker.producer.id, delivery.partition.clone());
            self.note_marker(now, &delivery.id, key, span, delivery.marker.outcome, out);
        }
        if let Err(error) = result {
            let id = &*delivery.id;
            let topic = &*delivery.partition.0;
            let partition = delivery.partition.1;
            if must_retry(error) {
                if delivery.has_become_slow() {
                    tracing::warn!(id, topic, partition, %error, "cannot write a transaction marker yet; retrying");
                }
                return self.markers.retry(now.instant, token, delivery);
            }
            tracing::warn!(
                id,
                topic,
                partition,
                "a transaction marker is obsolete: the partition has a newer producer epoch or transaction"
            );
        }
        if let Some(missing) = self.completing.get_mut(&delivery.id) {
            missing.remove(&delivery.partition);
        }
        self.complete(now, &delivery.id, out);
    }

    /// Whether every partition of the decided transaction has committed its marker.
    ///
    /// A new coordinator sends no markers for a complete transaction. A partition without its marker would therefore
    /// keep the transaction open forever (transactions T2).
    #[mutation(CompleteBeforeMarkers => self.completing.contains_key(id))]
    fn has_all_markers(&self, id: &str) -> bool {
        self.completing.get(id).is_some_and(|missing| missing.is_empty())
    }

    /// Completes the decided transaction of `id` if it has all its markers, and serves the requests that waited for it.
    pub(super) fn complete(&mut self, now: Now, id: &Arc<str>, out: &mut Out) {
        if !self.has_all_markers(id) {
            return;
        }
        let Some(stored) = self.entries.get(id) else { return };
        let TransactionState::Prepare(outcome) = stored.state else { return };
        let completed = stored.completed(outcome);
        let keys = stored.partitions.iter().map(|partition| (stored.producer.id, partition.clone())).collect();
        self.completing.remove(id);
        self.write_histories(keys, out);
        self.expire_histories(now, out);
        self.write(now, id, completed, out);
        self.timers.cancel(&Timer::Parked(Arc::clone(id)));
        for waiting in self.parked.remove(id).unwrap_or_default() {
            self.serve(now, waiting, out);
        }
    }
}

/// The coordinator epoch for the markers of a decision. Partitions compare no offsets across skipped epochs, but an
/// earlier decision must be compared: its marker could end a later transaction that this log has lost (transactions T4).
#[mutation(RepeatDecisionAfterLeap => own)]
fn marker_epoch(own: LeaderEpoch, decided_in: LeaderEpoch) -> LeaderEpoch {
    LeaderEpoch::try_from(i64::from(decided_in) + SKIPPED_EPOCHS - 1).map_or(own, |last| last.min(own))
}

/// Whether a marker that failed with `error` must be sent again. Without its marker, a partition's last stable offset
/// never advances (transactions T3).
///
/// The exception is a partition with a newer epoch or transaction of the producer. Those can exist only if this one was
/// completed before, and the partition would refuse the marker forever.
#[mutation(GiveUpMarkers => false)]
fn must_retry(error: ErrorCode) -> bool {
    error != ErrorCode::InvalidProducerEpoch
}
