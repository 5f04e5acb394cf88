//! Carries out the effects of a coordinator of groups or of transactions.

use std::sync::Arc;

use millrace_replica::{Core, PartitionView, ReplyTo};
use millrace_types::{ErrorCode, Now, TopicPartition};

use super::calls::send_call;
use super::message::{reply, warm};
use super::{Address, Host, Message, SupervisorEvent};
use crate::call::Answer;
use crate::coordinator::{CoordinatorEffect, CoordinatorEvent, CoordinatorId, CoordinatorRequest};
use crate::group::{GroupCoordinator, GroupCoordinatorStats, GroupEffect};
use crate::transaction::{TransactionCoordinator, TransactionCoordinatorStats, TransactionEffect};

/// The core of a coordinator, with the buffer for its effects.
#[derive(Debug)]
enum Kind {
    Group(Box<GroupCoordinator>, Vec<GroupEffect>),
    Transaction(Box<TransactionCoordinator>, Vec<TransactionEffect>),
}

/// Runs a coordinator and carries out its effects.
#[derive(Debug)]
pub struct HostedCoordinator {
    id: CoordinatorId,
    partition: TopicPartition,
    kind: Kind,
    stopped: bool,
}

impl HostedCoordinator {
    /// Creates the coordinator that keeps its state in the partition of `view`.
    pub(super) fn new(id: CoordinatorId, view: Arc<PartitionView>, host: &mut impl Host) -> Self {
        let partition = view.partition;
        let seed = host.seed();
        let front = &host.context().front;
        let kind = match id {
            CoordinatorId::Group(_) => {
                let core = GroupCoordinator::new(view, &front.settings, seed).with_pools(front.group_pools.clone());
                Kind::Group(Box::new(core), Vec::new())
            }
            CoordinatorId::Transaction(_) => {
                Kind::Transaction(Box::new(TransactionCoordinator::for_transactions(view, front)), Vec::new())
            }
        };
        Self { id, partition, kind, stopped: false }
    }

    /// Returns the coordinator's id.
    #[must_use]
    pub const fn id(&self) -> CoordinatorId {
        self.id
    }

    /// Returns the statistics of a group coordinator, for metrics.
    #[must_use]
    pub fn group_stats(&self) -> GroupCoordinatorStats {
        match &self.kind {
            Kind::Group(core, _) => core.stats(),
            Kind::Transaction(..) => GroupCoordinatorStats::default(),
        }
    }

    /// Returns the statistics of a transaction coordinator, for metrics.
    #[must_use]
    pub fn transaction_stats(&self) -> TransactionCoordinatorStats {
        match &self.kind {
            Kind::Group(..) => TransactionCoordinatorStats::default(),
            Kind::Transaction(core, _) => core.stats(),
        }
    }

    /// Whether the core has stopped. The host then delivers no more messages to it, and calls
    /// [`HostedCoordinator::finish`].
    #[must_use]
    pub const fn is_stopped(&self) -> bool {
        self.stopped
    }

    /// Passes an event to the core and carries out its effects.
    pub fn step(&mut self, now: Now, event: CoordinatorEvent, host: &mut impl Host) {
        let directory = &host.context().front.directory;
        let image = directory.image();
        let (now, doubt) = directory.clock().read(now);
        match &mut self.kind {
            Kind::Group(core, _) => {
                core.set_image(image);
                core.set_clock_doubt(doubt);
            }
            Kind::Transaction(core, _) => {
                core.set_image(&image);
                core.set_clock_doubt(doubt);
            }
        }
        let stopped = match &mut self.kind {
            Kind::Group(core, effects) => event
                .convert(|request| if let CoordinatorRequest::Group(request) = request { Some(request) } else { None })
                .map(|event| core.step(now, event, effects))
                .map(|()| carry_out(now, self.id, effects, Answer::Group, host)),
            Kind::Transaction(core, effects) => event
                .convert(
                    |request| if let CoordinatorRequest::Transaction(request) = request { Some(request) } else { None },
                )
                .map(|event| core.step(now, event, effects))
                .map(|()| carry_out(now, self.id, effects, Answer::Transaction, host)),
        };
        match stopped {
            Ok(stopped) => self.stopped |= stopped,
            Err(caller) => reply(caller, Answer::Gone(ErrorCode::NotCoordinator), host),
        }
    }

    /// Reports the stop to the supervisor, which may start the next coordinator of the partition.
    pub fn finish(&self, host: &mut impl Host) {
        host.send(Message::Supervisor(self.partition, SupervisorEvent::CoordinatorStopped(self.id)));
    }
}

/// Carries out the effects of the coordinator `id`. Returns true if the coordinator has stopped.
fn carry_out<R>(
    now: Now,
    id: CoordinatorId,
    effects: &mut Vec<CoordinatorEffect<R>>,
    answer: impl Fn(R) -> Answer,
    host: &mut impl Host,
) -> bool {
    let caller = id.caller();
    let mut stopped = false;
    for effect in effects.drain(..) {
        match effect {
            CoordinatorEffect::Answer { to, response } => reply(to, answer(response), host),
            CoordinatorEffect::Call { token, call } => send_call(now, ReplyTo { caller, token }, call, host),
            CoordinatorEffect::Warm { token, job } => {
                warm(job, Message::Coordinator(id, CoordinatorEvent::Warmed { token }), host);
            }
            CoordinatorEffect::Timer(at) => host.set_timer(Address::Coordinator(id), at),
            CoordinatorEffect::Stopped => stopped = true,
        }
    }
    stopped
}
