//! The actor that runs a coordinator of groups or of transactions, and reports its metrics.

use std::rc::Rc;

use millrace_node::coordinator::CoordinatorEvent;
use millrace_node::group::GroupCoordinatorStats;
use millrace_node::host::{HostedCoordinator, Message, Undeliverable};
use millrace_node::transaction::TransactionCoordinatorStats;
use millrace_types::Now;

use super::arbiter::{ArbiterHost, ArbiterState};
use super::mailbox::Mailbox;
use super::turn::{self, Behaviour, TurnOutcome};
use crate::metrics::{MetricHandles, gauge_value};

/// Starts the coordinator's actor on the current arbiter, which also runs the replica that stores its state.
pub(super) fn start(local: &Rc<ArbiterState>, hosted: HostedCoordinator) {
    let mailbox = Rc::new(Mailbox::new(local.timers.slot(), || CoordinatorEvent::Timer));
    local.coordinators.borrow_mut().insert(hosted.id(), Rc::clone(&mailbox));
    let reported = GroupCoordinatorStats::default();
    let transactions = TransactionCoordinatorStats::default();
    turn::start(CoordinatorActor { hosted, reported, transactions }, mailbox, local);
}

struct CoordinatorActor {
    hosted: HostedCoordinator,
    /// This coordinator's current contribution to the group gauges, which are sums over all coordinators.
    reported: GroupCoordinatorStats,
    /// Its contribution to the metrics of transactions.
    transactions: TransactionCoordinatorStats,
}

impl CoordinatorActor {
    fn report(&mut self, meters: &MetricHandles) {
        let transactions = self.hosted.transaction_stats();
        if transactions != self.transactions {
            meters.transactions.report(&std::mem::replace(&mut self.transactions, transactions), &transactions);
        }
        let stats = self.hosted.group_stats();
        if stats == self.reported {
            return;
        }
        for (gauge, before, after) in [
            (&meters.groups, self.reported.groups, stats.groups),
            (&meters.consumer_groups, self.reported.consumer_groups, stats.consumer_groups),
            (&meters.share_groups, self.reported.share_groups, stats.share_groups),
            (&meters.streams_groups, self.reported.streams_groups, stats.streams_groups),
            (&meters.group_members, self.reported.members, stats.members),
            (&meters.group_offsets, self.reported.offsets, stats.offsets),
            (&meters.group_waiting, self.reported.waiting_requests, stats.waiting_requests),
            (&meters.group_queued_bytes, self.reported.queued_bytes, stats.queued_bytes),
        ] {
            gauge.increment(gauge_value(after) - gauge_value(before));
        }
        meters.queues.report(&self.reported, &stats);
        self.reported = stats;
    }
}

impl Behaviour for CoordinatorActor {
    type Event = CoordinatorEvent;

    fn step(&mut self, now: Now, event: CoordinatorEvent, local: &Rc<ArbiterState>) {
        self.hosted.step(now, event, &mut ArbiterHost(local));
    }

    fn end_turn(&mut self, _now: Now, local: &Rc<ArbiterState>) -> TurnOutcome {
        self.report(&local.shared.meters);
        if !self.hosted.is_stopped() {
            return TurnOutcome::Wait;
        }
        local.coordinators.borrow_mut().remove(&self.hosted.id());
        self.hosted.finish(&mut ArbiterHost(local));
        TurnOutcome::Stop
    }

    fn discard(&mut self, event: CoordinatorEvent, local: &Rc<ArbiterState>) {
        Message::Coordinator(self.hosted.id(), event).refuse(Undeliverable::Gone, &mut ArbiterHost(local));
    }
}
