//! Deletes the keys of a store by tombstones before the log start offset passes their records (rule C9).
//!
//! A watch reads at the end of the log, and would not learn of the removal otherwise.

use millrace_types::{LeaderEpoch, Offset};

use super::follow::Keys;
use crate::state::State;

/// The progress of one leader.
#[derive(Debug, Default)]
pub(super) struct Removals {
    epoch: LeaderEpoch,
    /// No key has its last record below this offset, and the tombstones are committed.
    cleared: Offset,
    /// The keys below this offset are being deleted.
    wanted: Offset,
    step: Step,
}

#[derive(Debug, Default)]
enum Step {
    #[default]
    Idle,
    /// The search goes on at this key.
    Deleting(Box<[u8]>),
    /// The tombstones end at this offset.
    Committing(Offset),
}

impl Removals {
    /// Returns how far the log start offset may rise towards `start` now. Begins to delete the keys that hold it back.
    pub(super) fn allow(&mut self, start: Offset, state: &State) -> Offset {
        self.follow(state);
        if start > self.cleared && matches!(self.step, Step::Idle) {
            self.wanted = start;
            self.step = Step::Deleting(Box::default());
        }
        start.min(self.cleared)
    }

    /// Returns the next key to delete. `keys` must have reached the log end.
    pub(super) fn next_key(&mut self, keys: &Keys, state: &State) -> Option<Box<[u8]>> {
        self.follow(state);
        let Step::Deleting(from) = &self.step else { return None };
        let key: Option<Box<[u8]>> = keys.first_below(from, self.wanted).map(Box::from);
        self.step = key.clone().map_or_else(|| Step::Committing(state.log.stored().log_end()), Step::Deleting);
        key
    }

    /// Whether a step is due without another event.
    pub(super) fn is_due(&self, state: &State) -> bool {
        match self.step {
            Step::Idle => false,
            Step::Deleting(_) => true,
            Step::Committing(end) => end <= state.high_watermark(),
        }
    }

    fn follow(&mut self, state: &State) {
        if self.epoch != state.raft.epoch() {
            *self = Self { epoch: state.raft.epoch(), ..Self::default() };
        } else if matches!(self.step, Step::Committing(end) if end <= state.high_watermark()) {
            self.cleared = self.wanted;
            self.step = Step::Idle;
        }
    }
}
