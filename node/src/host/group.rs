//! Carries out the effects of a group coordinator.

use std::sync::Arc;

use millrace_replica::{Caller, Core, PartitionView, ReplyTo};
use millrace_types::{Now, TopicPartition};

use super::message::{reply, warm};
use super::{Address, Host, Message, SupervisorEvent};
use crate::call::Answer;
use crate::group::{GroupCoordinator, GroupCoordinatorStats, GroupEffect, GroupEvent};

/// Runs a group coordinator and carries out its effects.
#[derive(Debug)]
pub struct HostedGroup {
    partition: TopicPartition,
    core: GroupCoordinator,
    effects: Vec<GroupEffect>,
    stopped: bool,
}

impl HostedGroup {
    /// Creates the coordinator that keeps its state in the partition of `view`.
    pub(super) fn new(view: Arc<PartitionView>, host: &mut impl Host) -> Self {
        let (partition, seed) = (view.partition, host.seed());
        let core = GroupCoordinator::new(view, &host.context().front.settings, seed);
        Self { partition, core, effects: Vec::new(), stopped: false }
    }

    /// Returns the index of the coordinator's partition of `__consumer_offsets`.
    #[must_use]
    pub const fn number(&self) -> i32 {
        self.partition.partition
    }

    /// Returns statistics for metrics.
    #[must_use]
    pub fn stats(&self) -> GroupCoordinatorStats {
        self.core.stats()
    }

    /// Whether the core has stopped. The host then delivers no more messages to it, and calls [`HostedGroup::finish`].
    #[must_use]
    pub const fn is_stopped(&self) -> bool {
        self.stopped
    }

    /// Passes an event to the core and carries out its effects.
    pub fn step(&mut self, now: Now, event: GroupEvent, host: &mut impl Host) {
        let (number, caller) = (self.number(), Caller::GroupCoordinator(self.number()));
        self.core.step(now, event, &mut self.effects);
        for effect in self.effects.drain(..) {
            match effect {
                GroupEffect::Answer { to, response } => reply(to, Answer::Group(response), host),
                GroupEffect::Call { token, call } => host.send(Message::call(ReplyTo { caller, token }, call)),
                GroupEffect::Warm { token, job } => {
                    warm(job, Message::Group(number, GroupEvent::Warmed { token }), host);
                }
                GroupEffect::Timer(at) => host.set_timer(Address::Group(number), at),
                GroupEffect::Stopped => self.stopped = true,
            }
        }
    }

    /// Reports the stop to the supervisor, which may start the next coordinator of the partition.
    pub fn finish(&self, host: &mut impl Host) {
        host.send(Message::Supervisor(self.partition, SupervisorEvent::CoordinatorStopped));
    }
}
