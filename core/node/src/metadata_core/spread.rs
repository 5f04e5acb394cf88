//! Holds back the answer to a metadata command until every reachable broker has applied the change.
//!
//! A client may send its next request to any broker, and expects to see its change there. The wait is bounded, and a
//! slow broker does not fail the command.

use std::collections::VecDeque;

use millrace_metadata::CommandResult;
use millrace_replica::ReplyTo;
use millrace_types::{Instant, Now};

use super::SPREAD_WAIT;

/// Command results held back until the other brokers have applied their entries. They are in arrival order, which is
/// also deadline order.
#[derive(Debug, Default)]
pub(super) struct AwaitingPropagation {
    waiting: VecDeque<(Instant, u64, ReplyTo, CommandResult)>,
}

impl AwaitingPropagation {
    /// Holds an answer until all reachable brokers have applied metadata epoch `epoch`, or until the wait times out.
    pub(super) fn hold(&mut self, now: Now, epoch: u64, to: ReplyTo, result: CommandResult) {
        self.waiting.push_back((now.instant.after(SPREAD_WAIT), epoch, to, result));
    }

    /// Removes and returns the answers that are ready or have timed out.
    ///
    /// `everywhere` is the latest metadata epoch that all reachable brokers have applied. An answer is ready if its
    /// epoch is at most `everywhere`.
    pub(super) fn release(&mut self, now: Now, everywhere: u64) -> Vec<(ReplyTo, CommandResult)> {
        let (due, later): (VecDeque<_>, _) = std::mem::take(&mut self.waiting)
            .into_iter()
            .partition(|(deadline, epoch, ..)| *epoch <= everywhere || *deadline <= now.instant);
        self.waiting = later;
        due.into_iter().map(|(_, _, to, result)| (to, result)).collect()
    }

    /// Returns the deadline of the first answer.
    pub(super) fn deadline(&self) -> Instant {
        self.waiting.front().map_or(Instant::NEVER, |(deadline, ..)| *deadline)
    }
}
