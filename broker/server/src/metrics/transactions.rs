//! The metrics of the transaction coordinators.

use metrics::{Counter, Gauge};
use millrace_node::transaction::TransactionCoordinatorStats;

use super::gauge_value;

/// Handles of metrics that are sums over all transaction coordinators of the broker.
#[derive(Debug)]
pub(crate) struct TransactionMeters {
    ids: Gauge,
    open: Gauge,
    markers: Gauge,
    waiting: Gauge,
    queued_bytes: Gauge,
    timed_out: Counter,
}

impl TransactionMeters {
    pub(super) fn new() -> Self {
        Self {
            ids: metrics::gauge!(super::TRANSACTIONAL_IDS),
            open: metrics::gauge!(super::TRANSACTIONS_OPEN),
            markers: metrics::gauge!(super::TRANSACTION_MARKERS),
            waiting: metrics::gauge!(super::TRANSACTION_WAITING),
            queued_bytes: metrics::gauge!(super::TRANSACTION_QUEUED_BYTES),
            timed_out: metrics::counter!(super::TRANSACTIONS_TIMED_OUT),
        }
    }

    /// Adds the change in the statistics of one coordinator to the sums.
    pub(crate) fn report(&self, before: &TransactionCoordinatorStats, after: &TransactionCoordinatorStats) {
        for (gauge, before, after) in [
            (&self.ids, before.counts.ids, after.counts.ids),
            (&self.open, before.counts.open, after.counts.open),
            (&self.markers, before.counts.markers, after.counts.markers),
            (&self.waiting, before.backlog.waiting_requests, after.backlog.waiting_requests),
            (&self.queued_bytes, before.backlog.queued_bytes, after.backlog.queued_bytes),
        ] {
            gauge.increment(gauge_value(after) - gauge_value(before));
        }
        // A coordinator counts from 0 again after each load.
        self.timed_out.increment(after.counts.timed_out.saturating_sub(before.counts.timed_out));
    }
}
