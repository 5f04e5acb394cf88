//! The metrics of job queues.

use metrics::{Counter, Gauge};
use millrace_node::group::GroupCoordinatorStats;

use super::gauge_value;

super::rows! {
    DEAD_LETTERS = "millrace_dead_letters_total", Counter, Count, "",
        "Dead letters that the share groups of this broker's coordinators have written.";
    QUEUE_DEAD = "millrace_queue_dead_jobs", Gauge, Count, "queue",
        "Dead jobs of a queue that were neither sent again nor discarded. Absent while unknown.";
    QUEUE_DELAYED = "millrace_queue_delayed_jobs", Gauge, Count, "queue",
        "Jobs of a queue that are not due.";
    QUEUE_LOST = "millrace_queue_lost_jobs", Gauge, Count, "queue",
        "Offsets that have left the log before a queue had finished them.";
    QUEUE_OLDEST_DUE = "millrace_queue_oldest_due_seconds", Gauge, Seconds, "queue",
        "Age of a queue's oldest waiting job, by its timestamp; 0 if there is none. Absent while unknown.";
    QUEUE_RETRYING = "millrace_queue_retrying_jobs", Gauge, Count, "queue",
        "Jobs of a queue that are in their back-off.";
    QUEUE_RUNNING = "millrace_queue_running_jobs", Gauge, Count, "queue",
        "Jobs that the workers of a queue hold.";
    QUEUE_WAITING = "millrace_queue_waiting_jobs", Gauge, Count, "queue",
        "Due jobs that wait for a worker or their key, for a thousand queues of this broker. Absent while unknown.";
    QUEUE_WORKERS = "millrace_queue_workers", Gauge, Count, "queue",
        "Workers of a queue. Absent while unknown.";
    AWAITING_DEAD_LETTER = "millrace_share_records_awaiting_letter", Gauge, Count, "",
        "Records that were given up, and whose dead letters are not written yet.";
    DELAYED = "millrace_share_records_delayed", Gauge, Count, "",
        "Records that share groups have seen, and that are not due.";
    DELAYED_BYTES = "millrace_share_records_delayed_bytes", Gauge, Bytes, "",
        "Memory for these records. Near a 32nd of memory.budget.bytes, new ones are refused.";
    GIVEN_UP = "millrace_share_records_given_up_total", Counter, Count, "",
        "Records that members of share groups have rejected, or that have reached the delivery limit.";
}

/// Handles of metrics that are sums over all group coordinators of the broker.
#[derive(Debug)]
pub(crate) struct QueueMeters {
    delayed: Gauge,
    delayed_bytes: Gauge,
    awaiting_dead_letters: Gauge,
    given_up: Counter,
    dead_letters: Counter,
}

impl QueueMeters {
    pub(super) fn new() -> Self {
        Self {
            delayed: metrics::gauge!(DELAYED),
            delayed_bytes: metrics::gauge!(DELAYED_BYTES),
            awaiting_dead_letters: metrics::gauge!(AWAITING_DEAD_LETTER),
            given_up: metrics::counter!(GIVEN_UP),
            dead_letters: metrics::counter!(DEAD_LETTERS),
        }
    }

    /// Adds the change in the statistics of one coordinator to the sums.
    pub(crate) fn report(&self, before: &GroupCoordinatorStats, after: &GroupCoordinatorStats) {
        let before = before.queues;
        let after = after.queues;
        for (gauge, before, after) in [
            (&self.delayed, before.delayed, after.delayed),
            (&self.delayed_bytes, before.delayed_bytes, after.delayed_bytes),
            (&self.awaiting_dead_letters, before.awaiting_dead_letters, after.awaiting_dead_letters),
        ] {
            gauge.increment(gauge_value(after) - gauge_value(before));
        }
        // A coordinator counts from 0 again after each load.
        self.given_up.increment(after.given_up.saturating_sub(before.given_up));
        self.dead_letters.increment(after.dead_letters.saturating_sub(before.dead_letters));
    }
}
