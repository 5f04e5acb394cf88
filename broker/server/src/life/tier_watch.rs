//! Tells the log why tiered storage does not advance: at once, then every minute, and when the problem is over.

use std::time::Duration;

use millrace_node::FrontState;
use millrace_node::tiers::TierTotals;
use millrace_types::Instant;

const REMINDER: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct TierWatch {
    next_warning: Instant,
    has_warned: bool,
}

impl TierWatch {
    pub(super) fn check(&mut self, front: &FrontState, now: Instant) {
        let TierTotals { problem, purge_failure, lag_bytes, stalled, .. } = TierTotals::of(front, now);
        if problem.is_none() && purge_failure.is_none() {
            if std::mem::take(&mut self.has_warned) {
                tracing::info!("tiered storage works again");
            }
        } else if self.next_warning <= now {
            self.next_warning = now.after(REMINDER);
            self.has_warned = true;
            if let Some(cause) = problem {
                tracing::warn!(cause, partitions = stalled.len(), lag_bytes, "uploads are stalled, so the disk grows");
            }
            if let Some(cause) = purge_failure {
                tracing::warn!(cause, "deleted records stay in the remote store");
            }
        }
    }
}
