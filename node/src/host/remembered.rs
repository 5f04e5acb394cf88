//! The persisted state from which a replica or witness starts, as read from the write-ahead log.

use millrace_replica::HardState;
use millrace_storage::{Known, wal};

/// The state of a replica or a witness (a voter without a log) in the write-ahead log.
#[derive(Debug, Clone)]
pub struct Remembered {
    /// The stored state of the replica's log, from which recovery starts.
    pub known: Known,
    /// The replica's hard state: vote, epochs and membership.
    pub hard_state: HardState,
}

impl Default for Remembered {
    /// The state of a replica with no entry in the write-ahead log. Such a replica has never acknowledged a record, so
    /// it cannot have lost one, and `clean` is true.
    fn default() -> Self {
        Self { known: Known { clean: true, ..Known::default() }, hard_state: HardState::default() }
    }
}

impl Remembered {
    /// Converts a partition's state as read from the write-ahead log at startup. `clean` means that no written record
    /// was lost; see [`Known::from_state`].
    #[must_use]
    pub fn of(state: &wal::HardState, clean: bool) -> Self {
        Self { known: Known::from_state(state, clean), hard_state: HardState::from(state) }
    }

    /// Returns the state for a replica or witness that was removed from this broker and is now assigned to it again. It
    /// has no log, but must honour its earlier votes.
    #[must_use]
    pub fn of_retired(hard_state: &HardState) -> Self {
        Self { hard_state: hard_state.clone(), ..Self::default() }
    }
}
