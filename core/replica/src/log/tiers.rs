//! Writes the tiered offset and the local start (rule B6).

use millrace_storage::wal::{self, TierState};
use millrace_types::Now;

use super::LogWriter;
use super::writes::Purpose;
use crate::event::ReplicaEffect;

impl LogWriter {
    /// The state of the tiers once the pending writes are durable.
    pub(crate) fn tier_state(&self) -> TierState {
        self.writes.last_tier_state().unwrap_or_else(|| self.log.tier_state())
    }

    pub(crate) fn write_tier_state(&mut self, state: TierState, out: &mut Vec<ReplicaEffect>) {
        self.write(vec![wal::Record::Tiered { tp: self.log.partition(), state }], Purpose::Tiered(state), out);
    }

    /// Applies `state`, which has just become durable.
    pub(crate) fn set_tier_state(&mut self, now: Now, state: TierState) {
        if state.local_start > self.log.local_start() {
            self.retention.check_now(now);
        }
        self.log.set_tier_state(state, now.instant);
    }

    /// Makes the next flush due, since only flushed records are uploaded.
    pub(crate) const fn want_flush(&mut self) {
        self.flushing.want();
    }

    /// Seals the active segment, which has records.
    pub(crate) fn seal(&mut self, now: Now, out: &mut Vec<ReplicaEffect>) {
        self.log.seal(now);
        self.allocate_ahead(out);
    }
}
