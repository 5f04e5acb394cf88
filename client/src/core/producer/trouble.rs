//! Finds what holds a producer up.

use std::sync::Arc;
use std::time::Duration;

use millrace_types::Instant;

use super::{ProducerCore, TransactionState};
use crate::error::ClientError;

/// A record is late if it has no acknowledgement this long after its linger.
const USUAL_DELIVERY: Duration = Duration::from_secs(2);

impl ProducerCore {
    /// Returns the reason why records or a transaction wait at present. Calls of `send` wait for the topics `awaited`.
    pub(crate) fn trouble(&self, now: Instant, mut awaited: Vec<Arc<str>>) -> Option<ClientError> {
        let usual = self.config.linger.saturating_add(USUAL_DELIVERY);
        let late = self.accumulator.active.iter().copied().find(|queue_index| {
            let oldest = self.accumulator.peek(*queue_index).and_then(|queue| queue.oldest());
            oldest.is_some_and(|oldest| now.since(oldest) >= usual)
        });
        awaited.extend(late.map(|queue_index| self.accumulator.topic(queue_index)));
        let awaits_coordinator = self.has_pending_offsets()
            || matches!(
                self.transaction_state(),
                TransactionState::Initializing | TransactionState::Committing | TransactionState::Aborting
            );
        if awaited.is_empty() && !awaits_coordinator {
            return None;
        }
        let slow = late.map(|_| ClientError::State { reason: "the brokers take records more slowly than they come" });
        let cause = self.cluster.trouble(now, &awaited).or_else(|| self.obstacle());
        cause.or_else(|| self.cluster.coordinator_error()).or(slow)
    }
}
