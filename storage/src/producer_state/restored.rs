//! Forgets the producers of restored records (rule B21).
//!
//! After a restore those producers may still run, with later sequences or again from 0. Their restored state would
//! refuse such batches, or take them for duplicates. Only an open transaction is kept, until its marker follows.

use bytes::Bytes;
use millrace_protocol::BatchHeader;
use millrace_types::{LeaderEpoch, Offset, Timestamp, TransactionFlow, VerificationToken};

use super::{ProducerState, Transition, decode_snapshot, encode_snapshot};

/// The settings that decide which producers a log keeps. Appends and replays must use the same.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ProducerLimits {
    pub(crate) count: usize,
    pub(crate) restored_below: LeaderEpoch,
    /// A replay keeps no producer whose last record is below this offset, unless its transaction is open.
    pub(crate) idle_below: Offset,
}

impl ProducerLimits {
    pub(crate) const NONE: Self = Self { count: usize::MAX, restored_below: 0, idle_below: 0 };
}

impl ProducerState {
    /// As [`Self::update`], but a restored or long idle batch leaves no producer without an open transaction.
    pub(crate) fn apply(&mut self, header: &BatchHeader, payload: &[u8], limits: ProducerLimits) -> Option<Transition> {
        let transition = self.update(header, payload, limits.count);
        if ((0..limits.restored_below).contains(&header.leader_epoch) || header.last_offset() < limits.idle_below)
            && self.entries.get(&header.producer_id).is_some_and(|entry| entry.transaction_start.is_none())
        {
            self.forget(header.producer_id);
        }
        transition
    }

    /// Whether a restored log cannot know the batch's sequence, because it has only the markers that the restore has
    /// written in the producer's epoch. With KIP-890 the sequence after a marker is always 0.
    pub(crate) fn has_forgotten_sequence(
        &self,
        header: &BatchHeader,
        token: Option<VerificationToken>,
        limits: ProducerLimits,
    ) -> bool {
        let entry = self.entries.get(&header.producer_id);
        limits.restored_below > 0
            && header.is_transactional()
            && token.is_some_and(|token| token.flow == TransactionFlow::V1)
            && entry.is_some_and(|entry| entry.epoch == header.producer_epoch && entry.window.is_empty())
    }
}

/// Reduces a `snapshot` of restored records to their open transactions. A corrupt snapshot is returned as it is.
#[must_use]
pub fn restored_snapshot(offset: Offset, snapshot: Bytes) -> Bytes {
    let Ok(mut state) = decode_snapshot(offset, &snapshot) else { return snapshot };
    state.expire(Timestamp::MAX, 0);
    encode_snapshot(offset, &state).into()
}
