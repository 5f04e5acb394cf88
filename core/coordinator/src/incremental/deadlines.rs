//! The timeouts of a group's members, and the pace of their heartbeats.
//!
//! If a member has stopped sending heartbeats, the coordinator asks the others to send theirs just after that member's
//! session will expire. They then get its work without delay.

use std::sync::Arc;
use std::time::Duration;

use millrace_types::Instant;

use crate::timers::Timers;
use crate::work::{GroupContext, Timer};

/// The heartbeat interval of a member that waits for an assignment or for other members. Members learn of progress only
/// from heartbeats, so the normal interval would add seconds to each step of a rebalance.
const WAITING_INTERVAL: Duration = Duration::from_millis(250);

/// How long after the end of a silent member's session the other members are asked to send their next heartbeat.
const EXPIRY_MARGIN: Duration = Duration::from_millis(50);

/// The deadlines of a group's members, by member id.
#[derive(Debug)]
pub(crate) struct Deadlines {
    /// When the session of each member ends.
    pub(crate) sessions: Timers<Arc<str>>,
    /// When a member is removed because it has not done its part of a rebalance.
    pub(crate) rebalances: Timers<Arc<str>>,
}

impl Deadlines {
    pub(crate) fn new() -> Self {
        Self { sessions: Timers::new(), rebalances: Timers::new() }
    }

    pub(crate) fn cancel(&mut self, id: &Arc<str>) {
        self.sessions.cancel(id);
        self.rebalances.cancel(id);
    }

    /// Returns the members of `group` whose session or rebalance timeout has expired. The caller removes them.
    pub(crate) fn take_expired(&mut self, group: &str, now: Instant) -> Vec<Arc<str>> {
        let expired: Vec<_> =
            std::iter::from_fn(|| self.sessions.pop(now).or_else(|| self.rebalances.pop(now))).collect();
        if !expired.is_empty() {
            tracing::info!(group, members = ?expired, "removing group members that have timed out");
        }
        expired
    }

    /// Sets the shard's timer for `group` to the next deadline.
    pub(crate) fn set_timer(&self, group: &Arc<str>, work: &mut GroupContext<'_>) {
        match self.sessions.next().min(self.rebalances.next()) {
            Instant::NEVER => work.cancel(&Timer::Members(group.clone())),
            at => work.timers.set(Timer::Members(group.clone()), at),
        }
    }

    /// The time until a member's next heartbeat, which is at most `normal`.
    pub(crate) fn interval(&self, is_waiting: bool, normal: Duration, now: Instant) -> Duration {
        let until_expiry = self.sessions.next().since(now).saturating_add(EXPIRY_MARGIN);
        let wanted = if is_waiting { WAITING_INTERVAL } else { until_expiry.max(WAITING_INTERVAL) };
        wanted.min(normal)
    }

    /// Frees the memory if no deadline is set.
    pub(crate) fn shrink(&mut self) {
        self.sessions.shrink();
        self.rebalances.shrink();
    }
}
