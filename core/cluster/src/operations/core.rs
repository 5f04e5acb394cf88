//! The core of the executor, which carries out operations such as drains and rebalances. It drives replica moves,
//! leadership handovers, and the detection of lost brokers.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use millrace_metadata::Image;
use millrace_metadata::membership::{Ended, Feature, Operation, OperationKind};
use millrace_metadata::moves::moving;
use millrace_replica::Core;
use millrace_types::{BrokerId, Instant, Now, Random, TopicPartition};

use super::automatic::Automatic;
use super::codec::Message;
use super::context::OperationContext;
use super::copies::{COPIES_TOKEN, Copies};
use super::event::{OperationsEffect, OperationsEvent};
use super::execution::Execution;
use super::handovers::{HandoverScope, Handovers};
use super::lost::LostBrokers;
use super::rates::{has_throttle, limits};
use super::settings::OperationSettings;
use super::survey::{Survey, measure};
use crate::directory::{Directory, Progress};

/// Executes operations, and starts the replacement of lost brokers. It sets no timer and sends nothing while there is
/// no operation, no broker is unreachable, this broker copies no partition, and `auto.rebalance.enable` is off.
#[derive(Debug)]
pub struct Operations {
    me: BrokerId,
    directory: Arc<Directory>,
    settings: OperationSettings,
    /// The metadata image that the last step has used.
    image: Arc<Image>,
    /// See [`OperationContext::reassigned`].
    reassigned: Vec<TopicPartition>,
    parts: Parts,
    timer: Instant,
}

/// The mutable state of the executor. It is a separate struct so that it can change while a `OperationContext` borrows
/// the rest.
#[derive(Debug, Default)]
struct Parts {
    lost: LostBrokers,
    automatic: Automatic,
    copies: Copies,
    handovers: Option<Handovers>,
    /// Whether a rebalance has just ended, so that leaderships must now go to the preferred leaders.
    is_rebalanced: bool,
    /// The operations that this broker executes, by number.
    executions: BTreeMap<u64, Execution>,
    survey: Survey,
    /// The catch-up rate limits last passed to the sessions, in bytes per second for each receiving broker.
    limits: BTreeMap<BrokerId, u64>,
}

impl Operations {
    /// Creates the executor of broker `me`.
    #[must_use]
    pub fn new(me: BrokerId, directory: Arc<Directory>) -> Self {
        let image = Arc::new(Image::new(directory.image().local().clone()));
        let settings = OperationSettings::of(&image);
        Self { me, directory, settings, image, reassigned: Vec::new(), parts: Parts::default(), timer: Instant::NEVER }
    }

    /// The time at which the core needs a `Timer` event.
    #[must_use]
    pub const fn deadline(&self) -> Instant {
        self.timer
    }

    fn follow_image(&mut self) {
        let image = self.directory.image();
        if Arc::ptr_eq(&image, &self.image) {
            return;
        }
        let before = &self.image.membership().operations;
        let membership = image.membership();
        for Operation { number, kind, .. } in
            membership.operations.values().filter(|one| !before.contains_key(&one.number))
        {
            tracing::info!(operation = number, aim = %kind, "an operation is in progress");
        }
        for one in membership.ended.iter().filter(|one| before.contains_key(&one.operation.number)) {
            let Operation { number, kind, .. } = one.operation;
            tracing::info!(operation = number, aim = %kind, outcome = ?one.ended, "an operation has ended");
            let is_rebalance = matches!(kind, OperationKind::Rebalance { .. }) && !kind.is_automatic_rebalance();
            self.parts.is_rebalanced |= is_rebalance && one.ended == Ended::Done && self.settings.prefers_leaders;
        }
        self.directory.observed().retain_progress(|number| membership.operations.contains_key(&number));
        self.reassigned.clear();
        if !membership.operations.is_empty() || has_throttle(&image) {
            self.reassigned.extend(moving(&image).map(|(partition, ..)| partition));
        }
        self.settings = OperationSettings::of(&image);
        self.image = image;
    }
}

impl Parts {
    /// Does all work that is due, and returns when to be called again.
    fn advance(&mut self, context: OperationContext<'_>, out: &mut Vec<OperationsEffect>) -> Instant {
        let membership = context.image.membership();
        self.lost.follow(context);
        let mut deadline =
            self.lost.advance(context, out).min(self.hand_over(context, out)).min(self.copies.advance(context, out));
        deadline = deadline.min(self.automatic.advance(context, out));
        let mut executed = Vec::new();
        for operation in membership.operations.values() {
            match operation.kind {
                OperationKind::Drain { broker }
                    if !context.is_reachable(broker) || context.directory.vitals().hidden() == Some(broker) =>
                {
                    // The drained broker is unreachable or hidden, so it cannot report its progress. It counts
                    // as leading nothing, so publish that the drain has no partitions left.
                    let none = Progress {
                        executor: broker,
                        partitions_left: 0,
                        bytes_left: 0,
                        time_left: None,
                        waits_for: None,
                    };
                    context.directory.observed().set_progress(operation.number, none);
                }
                OperationKind::Drain { .. } => {}
                OperationKind::AUTOMATIC_REBALANCE if self.automatic.is_halted() => {}
                _ => executed.extend((executor(context, operation) == Some(context.me)).then_some(operation)),
            }
        }
        deadline = deadline.min(self.execute(context, &executed, out));
        let limits = limits(context);
        if limits != self.limits {
            self.limits.clone_from(&limits);
            out.push(OperationsEffect::LimitCatchUp(limits));
        }
        if context.reassigned.is_empty() {
            return deadline;
        }
        // The rate limits depend on the leaders of the moving partitions. This core gets no event when those leaders
        // change, so it recomputes the limits periodically.
        deadline.min(context.now.after(context.settings.interval))
    }

    fn hand_over(&mut self, context: OperationContext<'_>, out: &mut Vec<OperationsEffect>) -> Instant {
        let is_rebalanced = std::mem::take(&mut self.is_rebalanced);
        let present = self.handovers.take();
        self.handovers = if context.image.membership().operation_of(context.me).is_some() {
            present
                .filter(|present| present.goal == HandoverScope::All)
                .or_else(|| Some(Handovers::new(context, HandoverScope::All)))
        } else if is_rebalanced {
            Some(Handovers::new(context, HandoverScope::Preferred))
        } else {
            present.filter(Handovers::has_preferred_left)
        };
        self.handovers.as_mut().map_or(Instant::NEVER, |handovers| handovers.advance(context, out))
    }

    fn execute(
        &mut self,
        context: OperationContext<'_>,
        executed: &[&Operation],
        out: &mut Vec<OperationsEffect>,
    ) -> Instant {
        self.executions.retain(|number, _| executed.iter().any(|operation| operation.number == *number));
        if executed.is_empty() {
            self.survey = Survey::default();
            return Instant::NEVER;
        }
        self.survey.advance(context, out);
        let absent = self.lost.for_plans(context);
        let deadlines = executed.iter().map(|operation| {
            self.executions.entry(operation.number).or_default().advance(
                context,
                operation,
                &absent,
                &mut self.survey,
                out,
            )
        });
        deadlines.fold(Instant::NEVER, Instant::min).min(self.survey.deadline())
    }

    /// Handles a message. Returns when `advance` must be called because of it.
    fn receive(
        &mut self,
        context: OperationContext<'_>,
        from: BrokerId,
        body: Bytes,
        out: &mut Vec<OperationsEffect>,
    ) -> Instant {
        match Message::decode(body) {
            Ok(Message::Ask { token, partitions }) => {
                let sizes = measure(context.directory, &partitions);
                let space = context.directory.space().report();
                let message = Message::Sizes { token, sizes, space }.encode();
                out.push(OperationsEffect::Send { to: from, message });
            }
            Ok(Message::Sizes { token, sizes, space }) => {
                let expiry = space.map_or(Instant::NEVER, |report| self.copies.note_report(context, from, report));
                if token == COPIES_TOKEN {
                    sizes.iter().for_each(|size| context.directory.space().set_size(size.partition, size.tail()));
                } else if !self.executions.is_empty() {
                    self.survey.note_sizes(context, from, token, &sizes);
                } else {
                    return expiry.min(self.automatic.note_sizes(context, from, token, &sizes));
                }
                return expiry.min(self.survey.deadline());
            }
            Ok(Message::Progress { operation, progress })
                if context.image.membership().operations.contains_key(&operation) =>
            {
                context.directory.observed().set_progress(operation, progress);
            }
            Ok(Message::Unreachable(brokers)) => self.lost.note_report(context, from, &brokers),
            Ok(Message::Progress { .. }) => {}
            Err(error) => tracing::warn!(broker = %from, %error, "dropped an unreadable message about operations"),
        }
        Instant::NEVER
    }
}

/// Chooses the broker that executes `operation`: the reachable broker with the highest hash of operation number and
/// broker id (membership P2). A leaving broker is chosen only if no other is reachable.
///
/// Brokers that disagree about reachability may both execute. That is safe, because the metadata log checks each move
/// before it begins.
fn executor(context: OperationContext<'_>, operation: &Operation) -> Option<BrokerId> {
    let hash = |id: &BrokerId| Random::seed(&[operation.number, u64::from(id.0.cast_unsigned())]);
    let is_subject = |id: &BrokerId| operation.kind.subject() == Some(*id);
    // A stuck broker does not pass itself over, since no event would tell it of its recovery.
    let stuck = context.directory.vitals().stuck().filter(|id| *id != context.me);
    context
        .reachable()
        .filter(|id| Some(*id) != stuck)
        .max_by_key(|id| (!is_subject(id), !context.image.membership().is_leaving(*id), hash(id)))
}

impl Core for Operations {
    type Event = OperationsEvent;
    type Effect = OperationsEffect;

    fn step(&mut self, now: Now, event: OperationsEvent, out: &mut Vec<OperationsEffect>) {
        let is_copy = matches!(event, OperationsEvent::Leader(partition) if self.directory.space().is_copy(partition));
        match event {
            OperationsEvent::Leader(_) if self.parts.handovers.is_none() && !is_copy => return,
            OperationsEvent::Timer => self.timer = Instant::NEVER,
            _ => {}
        }
        self.follow_image();
        if !self.image.membership().supports(Feature::Operations) {
            return;
        }
        let Self { me, directory, settings, image, reassigned, parts, .. } = self;
        let context = OperationContext { now: now.instant, me: *me, image, directory, settings, reassigned };
        let deadline = match event {
            OperationsEvent::Leader(partition) if is_copy => {
                // The timer gathers the copies that begin together into one question for each leader.
                parts.copies.note_leader(partition);
                context.now
            }
            OperationsEvent::Leader(partition) => {
                parts.handovers.iter_mut().for_each(|handovers| handovers.note_leader(context, partition));
                parts.hand_over(context, out)
            }
            OperationsEvent::Subsystem { from, body } => match parts.receive(context, from, body, out) {
                due if due <= context.now => parts.advance(context, out),
                due => due,
            },
            OperationsEvent::Changed | OperationsEvent::Timer => parts.advance(context, out),
        };
        if deadline < self.timer {
            self.timer = deadline;
            out.push(OperationsEffect::Timer(deadline));
        }
    }
}
