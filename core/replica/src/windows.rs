//! Charges the streams of one leader to the memory that the streams of its broker share (rule R25).
//!
//! Once the part of that memory for one other broker is used up, each partition can still have one response of
//! `replica.fetch.max.bytes` in flight to that broker, as without a stream. Up to 64 KiB for each partition are not
//! counted.

use std::sync::Arc;

use millrace_mutation::mutation;
use millrace_raft::Raft;
use millrace_types::BrokerId;

use crate::send_budget::SendBudget;

/// The bytes that are charged for each follower.
#[derive(Debug)]
pub(crate) struct Windows {
    pub(crate) send_budget: Arc<SendBudget>,
    charged: Vec<(BrokerId, usize)>,
}

impl Windows {
    pub(crate) const fn new(send_budget: Arc<SendBudget>) -> Self {
        Self { send_budget, charged: Vec::new() }
    }

    /// Lets the charges follow the streams of `raft`.
    pub(crate) fn follow(&mut self, raft: &Raft) {
        let streamed = || raft.streamed().filter(|(_, bytes)| *bytes > 0).map(|(key, bytes)| (key.broker, bytes));
        if !streamed().eq(self.charged.iter().copied()) {
            self.replace(streamed().collect());
        }
    }

    /// Whether the next response to `broker` must wait. The first of a stream never does, so a partition is at worst as
    /// slow as with one response for each fetch.
    #[mutation(StreamBeyondBudget => false)]
    pub(crate) fn is_closed(&self, broker: BrokerId, is_backlog: bool) -> bool {
        self.charged.iter().any(|(other, _)| *other == broker) && self.send_budget.is_streamed_full(broker, is_backlog)
    }

    fn replace(&mut self, charged: Vec<(BrokerId, usize)>) {
        for (broker, bytes) in charged.iter() {
            self.send_budget.charge(*broker, *bytes);
        }
        let before = std::mem::replace(&mut self.charged, charged);
        for (broker, bytes) in before {
            self.send_budget.refund(broker, bytes);
        }
    }
}

impl Drop for Windows {
    fn drop(&mut self) {
        self.replace(Vec::new());
    }
}
