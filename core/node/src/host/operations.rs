//! Runs the executor of cluster operations (drain, rebalance and others), and carries out its effects.
//!
//! The executor runs on the same thread as the sessions with other brokers. It shares one timer with the table of
//! partition leaders.

use std::sync::Arc;

use millrace_cluster::operations::{Operations, OperationsEffect, OperationsEvent};
use millrace_cluster::sessions::SessionsEvent;
use millrace_metadata::Command;
use millrace_replica::{Core, ReplicaEvent};
use millrace_types::{Instant, Now};

use super::{Address, Host, Message};
use crate::metadata_core::MetadataEvent;

/// Runs the executor, which plans and starts the reassignments of cluster operations.
#[derive(Debug)]
pub(super) struct HostedOperations {
    /// The executor. `None` until the first event, because creating it needs the host's context.
    core: Option<Operations>,
    /// The deadline of the table of partition leaders, which shares its timer with the executor.
    leaders_due: Instant,
}

impl HostedOperations {
    pub(super) const fn new() -> Self {
        Self { core: None, leaders_due: Instant::NEVER }
    }

    /// Passes an event to the executor and carries out its effects.
    pub(super) fn step(&mut self, now: Now, event: OperationsEvent, host: &mut impl Host) {
        let core = self.core.get_or_insert_with(|| {
            let context = host.context();
            Operations::new(context.me.key.broker, Arc::clone(&context.front.directory))
        });
        let mut effects = Vec::new();
        core.step(now, event, &mut effects);
        for effect in effects {
            match effect {
                OperationsEffect::Send { to, message } => {
                    host.send(Message::Sessions(SessionsEvent::SendToSubsystem { to, message }));
                }
                OperationsEffect::Propose(command) => {
                    host.send(MetadataEvent::Propose(Command::Membership(command)).into());
                }
                OperationsEffect::Transfer { partition, to } => {
                    host.send(Message::Replica(partition, ReplicaEvent::Transfer { to }));
                }
                OperationsEffect::LimitCatchUp(limits) => {
                    host.send(Message::Sessions(SessionsEvent::LimitCatchUp(limits)));
                }
                OperationsEffect::Timer(_) => self.set_timer(host),
            }
        }
    }

    /// Records that the table of leaders needs a timer event at `at`. Sets the shared timer to `at` or to the
    /// executor's deadline, whichever is earlier.
    pub(super) fn wake_leaders_at(&mut self, at: Instant, host: &mut impl Host) {
        self.leaders_due = at;
        self.set_timer(host);
    }

    /// Called when the timer that the executor shares with the table of leaders fires. Runs the executor if it is due.
    ///
    /// This also clears the table's deadline. So the caller must next pass the timer event to the table, which then
    /// sets its deadline again.
    pub(super) fn timer_fired(&mut self, now: Now, host: &mut impl Host) {
        self.leaders_due = Instant::NEVER;
        match self.deadline() {
            Instant::NEVER => {}
            at if at <= now.instant => self.step(now, OperationsEvent::Timer, host),
            _ => self.set_timer(host),
        }
    }

    fn deadline(&self) -> Instant {
        self.core.as_ref().map_or(Instant::NEVER, Operations::deadline)
    }

    fn set_timer(&self, host: &mut impl Host) {
        host.set_timer(Address::Leaders, self.leaders_due.min(self.deadline()));
    }
}
