//! How far a log is compacted, and the changes that a pass makes to that. It needs no segment.

use millrace_types::{Offset, Timestamp};

use crate::compaction::{Backlog, PassEnd};
use crate::wal::CompactionState;

/// The progress of one log's compaction.
#[derive(Debug)]
pub(super) struct CompactionProgress {
    /// The part that the write-ahead log keeps.
    pub(super) state: CompactionState,
    /// The work that the latest pass has left.
    pub(super) backlog: Backlog,
    pub(super) removals: Removals,
}

impl CompactionProgress {
    /// The progress of a log that was opened with `state`, and ends at `end`.
    pub(super) fn new(mut state: CompactionState, end: Offset) -> Self {
        state.truncate(end);
        Self { state, backlog: Backlog::of(&state), removals: Removals(0) }
    }

    /// Notes that a swap begins. Returns the state that must be durable before it.
    pub(super) fn begin_swap(&mut self, staged: &CompactionState) -> CompactionState {
        if staged.purged > 0 {
            self.removals.begin();
        }
        let known = self.state;
        CompactionState {
            cleaned: known.cleaned.max(staged.cleaned),
            compared: known.compared.max(staged.compared),
            purged: known.purged.max(staged.purged),
            horizon: earliest(known.horizon, staged.horizon),
            ..known
        }
    }

    /// Notes the work that a pass has left. Returns the state after it.
    pub(super) fn end_pass(&mut self, end: &PassEnd) -> CompactionState {
        self.backlog = end.backlog.unwrap_or(self.backlog);
        self.backlog.has_failed = end.backlog.is_none();
        let known = self.state;
        let horizon = match end.backlog {
            Some(backlog) => backlog.horizon,
            None => earliest(known.horizon, end.horizon),
        };
        CompactionState { cleaned: known.cleaned.max(end.cleaned), horizon, ..known }
    }
}

/// Counts the beginnings and the ends of removals of tombstones or markers. It is odd while one is under way.
#[derive(Debug, Clone, Copy)]
pub(super) struct Removals(u64);

impl Removals {
    pub(super) const fn count(self) -> u64 {
        self.0
    }

    /// Begins a removal, unless one is under way.
    pub(super) const fn begin(&mut self) {
        self.0 |= 1;
    }

    /// Ends the removal that is under way, if there is one.
    pub(super) const fn end(&mut self) {
        self.0 = self.0.next_multiple_of(2);
    }

    /// Counts a whole removal beside any that is under way.
    pub(super) const fn add_finished(&mut self) {
        self.0 += 2;
    }
}

fn earliest(one: Option<Timestamp>, other: Option<Timestamp>) -> Option<Timestamp> {
    one.into_iter().chain(other).min()
}
