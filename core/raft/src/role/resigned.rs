//! The resigned role: the replica has ended its leadership, and lets other replicas ask for votes first.

use millrace_types::Instant;

use crate::state::State;

/// The state of a resigned leader.
#[derive(Debug, Clone)]
pub(crate) struct Resigned {
    /// When the resigned leader may start an election again.
    pub(super) until: Instant,
}

impl Resigned {
    pub(crate) const fn new(until: Instant) -> Self {
        Self { until }
    }

    pub(crate) fn is_over(&self, now: Instant, state: &State) -> bool {
        self.until <= now && !state.is_ineligible()
    }

    /// Returns the end of the pause after resigning, or `NEVER` while the replica is ineligible to lead. No timer is
    /// needed then, because the host delivers an event when the replica is fit again.
    pub(crate) fn deadline(&self, state: &State) -> Instant {
        if state.is_ineligible() { Instant::NEVER } else { self.until }
    }
}
