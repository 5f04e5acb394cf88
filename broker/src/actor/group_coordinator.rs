//! The actor that runs a group coordinator and reports its metrics.

use std::rc::Rc;

use millrace_node::group::{GroupCoordinatorStats, GroupEvent};
use millrace_node::host::{HostedGroup, Message, Undeliverable};
use millrace_types::Now;

use super::arbiter::Local;
use super::host::ArbiterHost;
use super::mail::Mail;
use super::turn::{self, After, Behaviour};
use crate::metrics::{Meters, figure};

/// Starts the coordinator's actor on the current arbiter, which also runs its `__consumer_offsets` replica.
pub(super) fn start(local: &Rc<Local>, hosted: HostedGroup) {
    let mail = Rc::new(Mail::new(local.timers.slot(), || GroupEvent::Timer));
    local.groups.borrow_mut().insert(hosted.number(), Rc::clone(&mail));
    turn::start(GroupActor { hosted, reported: GroupCoordinatorStats::default() }, mail, local);
}

struct GroupActor {
    hosted: HostedGroup,
    /// This coordinator's current contribution to the group gauges, which are sums over all coordinators.
    reported: GroupCoordinatorStats,
}

impl GroupActor {
    fn report(&mut self, meters: &Meters) {
        let stats = self.hosted.stats();
        if stats == self.reported {
            return;
        }
        for (gauge, before, after) in [
            (&meters.groups, self.reported.groups, stats.groups),
            (&meters.group_members, self.reported.members, stats.members),
            (&meters.group_offsets, self.reported.offsets, stats.offsets),
            (&meters.group_waiting, self.reported.waiting_requests, stats.waiting_requests),
            (&meters.group_queued_bytes, self.reported.queued_bytes, stats.queued_bytes),
        ] {
            gauge.increment(figure(after) - figure(before));
        }
        self.reported = stats;
    }
}

impl Behaviour for GroupActor {
    type Event = GroupEvent;

    fn step(&mut self, now: Now, event: GroupEvent, local: &Rc<Local>) {
        self.hosted.step(now, event, &mut ArbiterHost(local));
    }

    fn end_turn(&mut self, _now: Now, local: &Rc<Local>) -> After {
        self.report(&local.shared.meters);
        if !self.hosted.is_stopped() {
            return After::Wait;
        }
        local.groups.borrow_mut().remove(&self.hosted.number());
        self.hosted.finish(&mut ArbiterHost(local));
        After::Stop
    }

    fn discard(&mut self, event: GroupEvent, local: &Rc<Local>) {
        Message::Group(self.hosted.number(), event).refuse(Undeliverable::Gone, &mut ArbiterHost(local));
    }
}
