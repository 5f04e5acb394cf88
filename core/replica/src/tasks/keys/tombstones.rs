//! The records that a store's leader writes itself: the tombstones that end leases and announce removed keys, and the
//! filler over lost offsets (rules C7, C9, C10).

use std::time::Duration;

use millrace_protocol::conditional::EXPIRED;
use millrace_protocol::{BatchBuilder, BatchLimits, Codec, RecordFields, ValidBatches};
use millrace_storage::{AppendError, Log};
use millrace_types::{Instant, Now};

use super::KeyStore;
use super::lost_offsets::lost_offsets;
use crate::call::Acks;
use crate::lifecycle::Phase;
use crate::log::Entry;
use crate::requests::Next;
use crate::state::State;

/// The time after which a record that could not be appended is tried again.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

impl KeyStore {
    /// Appends a filler over the offsets that a lost end of the log may have had, if that is due.
    pub(super) fn skip_lost_offsets(&mut self, now: Now, state: &mut State) -> Next {
        if self.append_from > now.instant || state.lifecycle.phase() != Phase::Running {
            return Next::Nothing;
        }
        let Some(count) = lost_offsets(state) else { return Next::Nothing };
        let Ok(epoch) = state.raft.admission() else { return Next::Nothing };
        let upto = state.log.stored().log_end() + count;
        match state.log.append_as_leader(now, |log| log.append_copied(&[], upto, epoch, now)) {
            Ok(()) => Next::Appended,
            Err(error) => self.pause_after(&error, now, state).unwrap_or(Next::Nothing),
        }
    }

    /// The time at which this leader must append its next tombstone.
    pub(super) fn next_tombstone_at(&self, state: &State) -> Option<Instant> {
        // No lease ends while writes are paused, since its renewal may be among them.
        let is_paused = state.gate.paused_until.is_some();
        if is_paused || !state.leads() || !state.takes_writes() {
            return None;
        }
        let has_removal = self.removals.is_due(state) || self.keys.first_unannounced().is_some();
        let due = if has_removal && !self.is_behind(state) {
            Instant::ZERO
        } else {
            let (lease_end, _) = self.keys.first_lease(state.log.stored().log_end())?;
            lease_end
        };
        lost_offsets(state).is_none().then(|| due.max(self.append_from))
    }

    /// Appends the next tombstone that is due, if there is one.
    pub(super) fn append_tombstone(&mut self, now: Now, state: &mut State) -> Option<Next> {
        if state.lifecycle.phase() != Phase::Running || self.next_tombstone_at(state)? > now.instant {
            return None;
        }
        let key = self.next_dead_key(now.instant, state)?;
        // A holder cannot renew its lease while acks=all is refused, so the lease stays too.
        let epoch = state.append_epoch(Acks::All).ok();
        let Some((batches, epoch)) = tombstone(&key, state.log.stored(), now).zip(epoch) else {
            self.append_from = now.instant.after(RETRY_PAUSE);
            return None;
        };
        let records = batches.keyed().cloned();
        match state.log.append(Entry::Batches { batches, token: None, at: None }, epoch, now) {
            Ok(appended) => {
                if let Some(records) = records {
                    self.keys.appended(&records, &appended.offsets(), now.instant);
                }
                Some(Next::Appended)
            }
            Err(error) => self.pause_after(&error, now, state),
        }
    }

    /// The key whose lease is over, or else one whose record is removed, or about to be.
    fn next_dead_key(&mut self, now: Instant, state: &State) -> Option<Box<[u8]>> {
        if let Some((lease_end, key)) = self.keys.first_lease(state.log.stored().log_end())
            && lease_end <= now
        {
            return Some(key.into());
        }
        if let Some(key) = self.keys.first_unannounced() {
            return Some(key.into());
        }
        self.removals.next_key(&self.keys, state)
    }

    /// Pauses the leader's own records after `error`. Returns a follow-up if the log has failed.
    fn pause_after(&mut self, error: &AppendError, now: Now, state: &mut State) -> Option<Next> {
        self.append_from = now.instant.after(RETRY_PAUSE);
        state.log.append_failed(error).err().map(Next::GiveUp)
    }
}

fn tombstone(key: &[u8], log: &Log, now: Now) -> Option<ValidBatches> {
    let mut builder = BatchBuilder::new(now.wall, Codec::None);
    let headers = std::iter::once((EXPIRED.as_bytes(), None));
    builder.append(now.wall, &RecordFields { key: Some(key), value: None, headers });
    let batch = builder.build().ok()?;
    let limits =
        BatchLimits { is_conditional: true, timestamp_type: log.config().timestamp_type, ..BatchLimits::default() };
    ValidBatches::check(batch, &limits, now.wall).ok()
}
