//! Backpressure on the send queue to each other broker. Without it, thousands of partitions that catch up at once would
//! fill the queue to a broker, and a full queue is dropped with all its messages.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use arc_swap::ArcSwap;
use millrace_types::BrokerId;

/// Once this many bytes are queued for a broker, fetch responses to its out-of-sync followers are delayed. Responses to
/// in-sync followers are delayed only at twice this limit.
///
/// Even at twice the limit, the connection's queue has room for one more response with the largest batch.
pub const SEND_BUDGET_BYTES: usize = 64 << 20;

/// The bytes that are queued for each other broker. The hosts of replicas and sessions update the counts, and replicas
/// read them.
#[derive(Debug)]
pub struct SendBudget {
    brokers: ArcSwap<BTreeMap<BrokerId, Arc<Queued>>>,
    bound: usize,
    /// The bytes that the streams to all brokers may have on their way.
    windows: usize,
}

#[derive(Debug, Default)]
struct Queued {
    /// Bytes on their way from this broker's replicas to the send queues of the sessions.
    leaving: AtomicUsize,
    /// Bytes in the send queues of the sessions.
    queued: AtomicUsize,
    /// Bytes of streams that the broker has not confirmed. They may wait in its memory.
    streamed: AtomicUsize,
}

impl SendBudget {
    /// Sets a limit of `bound` queued bytes for each broker.
    #[must_use]
    pub fn new(bound: usize) -> Self {
        Self { brokers: ArcSwap::default(), bound, windows: bound }
    }

    /// Limits the windows of all streams to `windows` bytes. Each broker has an equal part, so that one that stops
    /// reading slows no stream to another.
    #[must_use]
    pub fn with_windows(self, windows: usize) -> Self {
        Self { windows, ..self }
    }

    /// Whether the streams to `broker` have used up their part. Backlogs leave half of it to in-sync replicas.
    pub(crate) fn is_streamed_full(&self, broker: BrokerId, is_backlog: bool) -> bool {
        let streamed = self.with(broker, |found| found.streamed.load(Ordering::Relaxed));
        streamed >= self.windows / self.brokers.load().len().max(1) / (1 + usize::from(is_backlog))
    }

    /// Counts `bytes` that a stream has on their way to `broker`.
    pub(crate) fn charge(&self, broker: BrokerId, bytes: usize) {
        self.with(broker, |found| found.streamed.fetch_add(bytes, Ordering::Relaxed));
    }

    /// Subtracts bytes counted by [`SendBudget::charge`].
    pub(crate) fn refund(&self, broker: BrokerId, bytes: usize) {
        self.with(broker, |found| found.streamed.fetch_sub(bytes, Ordering::Relaxed));
    }

    /// Passes the byte counters of `broker` to `act`. They are created on first use, since brokers may join at any
    /// time.
    fn with<T>(&self, broker: BrokerId, act: impl FnOnce(&Queued) -> T) -> T {
        loop {
            if let Some(found) = self.brokers.load().get(&broker) {
                return act(found);
            }
            self.brokers.rcu(|known| {
                let mut all = BTreeMap::clone(known);
                all.entry(broker).or_default();
                all
            });
        }
    }

    /// Whether so much is queued for `broker` that a fetch response must wait. The limit is higher if the follower is
    /// `in_sync`.
    #[must_use]
    pub fn is_full(&self, broker: BrokerId, in_sync: bool) -> bool {
        let bound = if in_sync { self.bound.saturating_mul(2) } else { self.bound };
        self.with(broker, |found| found.leaving.load(Ordering::Relaxed) + found.queued.load(Ordering::Relaxed) >= bound)
    }

    /// Counts `bytes` that a replica has sent to `broker` and that have not reached a session's queue yet.
    pub fn leave(&self, broker: BrokerId, bytes: usize) {
        if bytes > 0 {
            self.with(broker, |found| found.leaving.fetch_add(bytes, Ordering::Relaxed));
        }
    }

    /// Subtracts bytes counted by [`SendBudget::leave`], once they have reached the session.
    pub fn arrive(&self, broker: BrokerId, bytes: usize) {
        if bytes > 0 {
            self.with(broker, |found| found.leaving.fetch_sub(bytes, Ordering::Relaxed));
        }
    }

    /// Records how many bytes are in the session's send queues for `broker`.
    pub fn set_queued(&self, broker: BrokerId, bytes: usize) {
        self.with(broker, |found| found.queued.store(bytes, Ordering::Relaxed));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_on_their_way_count_until_they_are_queued() {
        let near = BrokerId(1);
        let far = BrokerId(2);
        let send_budget = SendBudget::new(100);
        send_budget.leave(near, 60);
        send_budget.set_queued(near, 39);
        assert!(!send_budget.is_full(near, false));
        send_budget.leave(near, 1);
        assert!(send_budget.is_full(near, false) && !send_budget.is_full(far, false), "each broker has its own");
        send_budget.arrive(near, 61);
        assert!(!send_budget.is_full(near, false));
        send_budget.set_queued(near, 100);
        assert!(send_budget.is_full(near, false) && !send_budget.is_full(near, true), "followers in sync wait later");
        send_budget.set_queued(near, 200);
        assert!(send_budget.is_full(near, true));
        send_budget.leave(BrokerId(9), 100);
        assert!(send_budget.is_full(BrokerId(9), false), "a broker that joins later has the same limit");
    }
}
