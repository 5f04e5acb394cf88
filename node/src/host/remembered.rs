//! The state of a replica or a witness in the write-ahead log, from which it starts.

use millrace_replica::HardState;
use millrace_storage::{Known, wal};

/// The state of a replica or a witness in the write-ahead log.
#[derive(Debug, Clone)]
pub struct Remembered {
    /// The stored state of the replica's log, from which recovery starts.
    pub known: Known,
    /// The replica's hard state: vote, epochs and membership.
    pub hard_state: HardState,
}

impl Default for Remembered {
    /// The state of a replica that the write-ahead log does not contain: it has never acknowledged anything.
    fn default() -> Self {
        Self { known: Known { clean: true, ..Known::default() }, hard_state: HardState::default() }
    }
}

impl Remembered {
    /// Reads the hard state at a start. `clean` states that no written record was lost, see [`Known::from_state`].
    #[must_use]
    pub fn of(state: &wal::HardState, clean: bool) -> Self {
        Self { known: Known::from_state(state, clean), hard_state: HardState::from(state) }
    }

    /// The state for a replica or a witness that starts again after it had retired: it has no log, but must honour its
    /// earlier votes.
    #[must_use]
    pub fn of_retired(hard_state: &HardState) -> Self {
        Self { hard_state: hard_state.clone(), ..Self::default() }
    }
}
