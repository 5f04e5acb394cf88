//! The intervals of the async jobs.

use std::time::Duration;

/// The intervals of the executor and of a promotion. An operator can change only `still`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timing {
    /// The time from the start of one round of the executor to the start of the next (rule E9).
    pub round: Duration,
    /// The time for which the source's ends must stand still before a promotion (rule E13).
    pub still: Duration,
    /// The time beyond `still` for which the check of a promotion waits for a condition.
    pub retry_budget: Duration,
    /// The pause before a promotion looks again.
    pub poll: Duration,
    /// The longest time between two notes that a compacted mirror is level (rule E8).
    pub note: Duration,
    /// The time in which the source is trusted to write the markers of a transaction that it has decided (rule E10).
    pub markers: Duration,
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            round: Duration::from_secs(5),
            still: Duration::from_secs(10),
            retry_budget: Duration::from_secs(4),
            poll: Duration::from_millis(100),
            note: Duration::from_secs(3600),
            markers: Duration::from_secs(8),
        }
    }
}
