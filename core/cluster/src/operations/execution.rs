//! The execution of one operation that moves replicas: plan, begin the moves, end (membership P1 to P4).
//!
//! The executor proposes a move to the metadata log, and proposes it again if it has not begun after half a second. Two
//! brokers that disagree about who is reachable may both act as executor, so the metadata log skips a move
//!
//! - whose partition no longer has the replicas of the plan,
//! - whose target names a leaving broker, or has fewer replicas than allowed,
//! - that would exceed a broker's limit of concurrent moves.
//!
//! A drained or leaving broker hands over its leaderships, 16 at a time, and does not ask for them back. If a leaving
//! broker is an acceptor of the metadata log, the command `Finish`, which ends the operation, is refused until the
//! acceptors have changed.
//!
//! A rebalance waits while any broker leaves, unless that broker's operation has stood still for 30 s. A decommission or
//! replacement waits while a heal is running, but not if the heal is stuck, so an operator can still use them to
//! unblock it.
//!
//! A plan omits a broker that has been unreachable for 30 s. Until then the moves to that broker wait, so that a
//! restart does not unbalance the cluster. After `broker.lost.timeout`, moves to it get another receiver, unless it is
//! the new broker of a replacement.
//!
//! An operation's executor begins no move that does not fit on the receiver's disk. It prefers brokers with room,
//! unless the partition would then span fewer racks. While moves wait for room, it plans again every 3 s, and replaces
//! a full receiver unless the operator has named that broker.
//!
//! While a new replica waits for room, further new replicas of the same partition wait too.

use std::sync::Arc;
use std::time::Duration;

use millrace_metadata::Assignment;
use millrace_metadata::membership::{MembershipCommand, Operation, OperationKind};
use millrace_metadata::moves::{Plan, Planner, Space, UnreachableBrokers, concerns, obstacle};
use millrace_types::{BrokerId, Instant, TopicPartition};

use super::blocker::{MoveBlocker, describe_all};
use super::context::OperationContext;
use super::estimate::{Estimate, WINDOW};
use super::event::OperationsEffect;
use super::queue::Queue;
use super::stuck::StuckMoves;
use super::survey::Survey;
use crate::directory::{Liveness, Progress};

/// The amount of work that `Planner::advance` may do in one step. It takes a few milliseconds, and must stay short
/// because the same thread serves the sessions with other brokers.
pub(super) const PLANNING_BUDGET: usize = 50_000;

/// If the metadata log commits nothing for this long after a proposal, the progress report says that the operation
/// waits for the metadata log.
const LOG_TIMEOUT: Duration = Duration::from_secs(3);

/// How often an operation that waits plans again. Another broker may have room by then, or the metadata have changed.
const REPLAN_INTERVAL: Duration = Duration::from_secs(3);

/// The inputs whose change makes a plan obsolete. Sizes and rates are not among them, since they change all the time.
#[derive(Debug, Default, PartialEq, Eq)]
struct PlanInputs {
    /// The operations that remove brokers, and the automatic rebalance, which an operator may take over.
    kinds: Vec<OperationKind>,
    receivers: Vec<BrokerId>,
    absent: UnreachableBrokers,
}

/// The state of planning.
#[derive(Debug, Default)]
enum Stage {
    /// A plan is needed.
    #[default]
    Unplanned,
    Planning(Box<Planner>),
    /// The plan is made. Its moves that have not begun yet are in `Execution::queue`.
    Planned {
        /// Whether the plan had any move.
        had_moves: bool,
        /// The first partition for which too few brokers are available, and the total number of such partitions.
        unplaced: Option<(TopicPartition, u64)>,
    },
}

/// A partition that is being reassigned.
type Moving<'a> = (TopicPartition, &'a Assignment);

/// The executor's state for one operation. Another broker can take over the operation without this state.
#[derive(Debug, Default)]
pub(super) struct Execution {
    basis: PlanInputs,
    stage: Stage,
    /// The epoch of the image from which the last plan was made.
    planned_epoch: u64,
    /// The time at which the last plan was finished.
    planned_at: Instant,
    /// Whether a rebalance has already carried out a plan that evens out the brokers' loads. Later plans no longer even
    /// out loads, because changing loads could otherwise keep the rebalance running for ever.
    is_level: bool,
    queue: Queue,
    stuck: StuckMoves,
    /// The time since which moves are left, but none advances or can begin.
    standstill: Option<Instant>,
    /// The time since which all operations that remove a broker have reported that they wait.
    removals_wait: Option<Instant>,
    /// The metadata epoch and the time at which a command was proposed. Cleared as soon as the epoch advances.
    undecided: Option<(u64, Instant)>,
    /// The cause that kept the operation from ending at the last attempt.
    unfinished: Option<String>,
    next_ending: Instant,
    estimate: Estimate,
    next_report: Instant,
}

impl Execution {
    /// Takes the next steps, and returns when to be called again.
    pub(super) fn advance(
        &mut self,
        context: OperationContext<'_>,
        operation: &Operation,
        absent: &UnreachableBrokers,
        survey: &mut Survey,
        out: &mut Vec<OperationsEffect>,
    ) -> Instant {
        self.follow(context, absent);
        let own = context.moving().filter(|(_, topic, known)| concerns(context.image, operation, topic, known));
        let own: Vec<Moving<'_>> = own.map(|(partition, _, known)| (partition, known)).collect();
        let first = self.precedent(context, operation);
        let effects = out.len();
        let mut deadline = Instant::NEVER;
        if has_returned(context, operation.kind) {
            if self.next_ending <= context.now {
                self.next_ending = context.now.after(context.settings.interval);
                out.push(OperationsEffect::Propose(MembershipCommand::Cancel(operation.number)));
            }
        } else if first.is_none() {
            self.stuck.follow(context, survey);
            let is_idle = own.iter().all(|(partition, _)| self.stuck.contains(*partition));
            self.follow_space(context, operation, &own, survey);
            self.plan(context, operation, survey);
            self.queue.dispatch(context, operation, is_idle, self.stuck.of_operations(context), survey, out);
            self.follow_standstill(context, operation, is_idle && own.len() + self.queue.len() > 0);
            if own.is_empty() && self.queue.len() == 0 && self.next_ending <= context.now {
                self.end(context, operation, out);
            }
            let has_planning = match self.stage {
                Stage::Unplanned => survey.prepare(context),
                Stage::Planning(_) => true,
                Stage::Planned { .. } => false,
            };
            deadline = if has_planning { context.now } else { self.queue.deadline() };
        }
        self.undecided = self.undecided.filter(|(epoch, _)| *epoch == context.image.epoch());
        if out.len() > effects {
            self.undecided.get_or_insert_with(|| (context.image.epoch(), context.now));
        }
        if self.next_report <= context.now {
            self.next_report = context.now.after(context.settings.interval);
            self.report(context, operation, &own, first, survey, out);
        }
        deadline.min(self.next_report)
    }

    /// Drops the plan if the brokers have changed.
    fn follow(&mut self, context: OperationContext<'_>, absent: &UnreachableBrokers) {
        let kinds = context.image.membership().operations.values().map(|operation| operation.kind);
        let basis = PlanInputs {
            kinds: kinds.filter(|kind| kind.leaving().is_some() || kind.is_automatic_rebalance()).collect(),
            receivers: context.image.data_brokers().map(|broker| broker.id).collect(),
            absent: absent.clone(),
        };
        if basis != self.basis {
            self.basis = basis;
            self.stage = Stage::Unplanned;
            self.is_level = false;
            self.queue = Queue::default();
        }
    }

    /// Asks for another plan if moves wait for disk space (membership P10). A rebalance first lets its other moves end,
    /// because a plan does not level partitions that are moving.
    fn follow_space(
        &mut self,
        context: OperationContext<'_>,
        operation: &Operation,
        own: &[Moving<'_>],
        survey: &Survey,
    ) {
        let is_old =
            matches!(self.stage, Stage::Planned { .. }) && self.planned_at.after(REPLAN_INTERVAL) <= context.now;
        if !is_old || self.queue.has_proposed() {
            return;
        }
        let space = survey.space(context);
        let waits = |(partition, known): &Moving<'_>| MoveBlocker::of_copies(&space, *partition, known).is_some();
        let is_idle = own.iter().all(|moving| waits(moving) || self.stuck.contains(moving.0));
        if (self.queue.lacks_space || own.iter().any(waits)) && (operation.kind.leaving().is_some() || is_idle) {
            self.stage = Stage::Unplanned;
        }
    }

    /// Keeps the moves that cannot advance from holding up later work. A partition may need a move that the plan lacks,
    /// as after a client has reassigned it. `is_idle` tells that moves are left, and that none of them advances.
    fn follow_standstill(&mut self, context: OperationContext<'_>, operation: &Operation, is_idle: bool) {
        if !is_idle || self.queue.has_proposed() || self.queue.is_paced {
            self.standstill = None;
            return;
        }
        let since = *self.standstill.get_or_insert(context.now);
        if !matches!(self.stage, Stage::Planned { .. }) {
            return;
        }
        if operation.kind.leaving().is_none() && !self.is_level {
            // A move that only evens out the load is not worth a long wait.
            if since.after(context.settings.avoid_timeout) <= context.now {
                self.queue.drop_leaderless(context);
            }
            self.is_level = self.queue.len() == 0;
        } else if self.planned_epoch != context.image.epoch() && self.planned_at.after(REPLAN_INTERVAL) <= context.now {
            self.stage = Stage::Unplanned;
        }
    }

    /// Returns an operation that must finish before this one continues (membership P4).
    ///
    /// A decommission or replacement does not wait for a heal that is stuck, because the operator may have started the
    /// new operation to unblock that heal. A rebalance is more patient, since it skips the partitions of leaving
    /// brokers.
    fn precedent<'a>(&mut self, context: OperationContext<'a>, operation: &Operation) -> Option<&'a Operation> {
        let mut removals = context.image.membership().operations.values().filter(|one| one.kind.leaving().is_some());
        let advances = |other: &Operation| {
            context.directory.observed().progress(other.number).is_none_or(|one| one.waits_for.is_none())
        };
        match operation.kind {
            OperationKind::Rebalance { .. } => {
                let first = removals.clone().next();
                let advancing = removals.find(|other| advances(other));
                let all_wait = first.is_some() && advancing.is_none();
                self.removals_wait = all_wait.then(|| self.removals_wait.unwrap_or(context.now));
                let patience = context.settings.avoid_timeout;
                let has_waited_enough = self.removals_wait.is_some_and(|at| at.after(patience) <= context.now);
                if has_waited_enough { None } else { advancing.or(first) }
            }
            OperationKind::Decommission { .. } | OperationKind::Replace { .. } => {
                removals.find(|other| matches!(other.kind, OperationKind::Heal { .. }) && advances(other))
            }
            OperationKind::Drain { .. } | OperationKind::Heal { .. } => None,
        }
    }

    fn plan(&mut self, context: OperationContext<'_>, operation: &Operation, survey: &mut Survey) {
        if matches!(self.stage, Stage::Unplanned) && survey.prepare(context) {
            let levels = operation.kind.leaving().is_none() && !self.is_level;
            let planner = Planner::new(Arc::clone(context.image), operation.clone(), self.basis.absent.clone(), levels);
            let planner = planner.with_space(survey.space(context));
            self.stage = Stage::Planning(Box::new(planner));
            self.planned_epoch = context.image.epoch();
        }
        let Stage::Planning(planner) = &mut self.stage else { return };
        let Some(plan) = planner.advance(PLANNING_BUDGET, &|partition| survey.load(partition)) else { return };
        let Plan { mut moves, unplaced, first_unplaced, .. } = plan;
        moves.iter_mut().for_each(|planned| survey.count_only_tails(planned));
        tracing::debug!(operation = operation.number, moves = moves.len(), unplaced, "planned an operation");
        if unplaced == 0 {
            self.next_ending = context.now;
        }
        if !moves.is_empty() {
            self.estimate = Estimate::default();
        }
        self.stage =
            Stage::Planned { had_moves: !moves.is_empty(), unplaced: first_unplaced.map(|first| (first, unplaced)) };
        self.queue = Queue::new(moves);
        self.unfinished = None;
        self.planned_at = context.now;
    }

    /// Ends the operation if it has reached its aim, or asks for another plan. Call it only when none of the
    /// operation's moves is queued or in progress.
    fn end(&mut self, context: OperationContext<'_>, operation: &Operation, out: &mut Vec<OperationsEffect>) {
        let subject = operation.kind.leaving();
        let planned = match self.stage {
            Stage::Planned { had_moves, unplaced } => Some((had_moves, unplaced.is_some())),
            _ if subject.is_some() => None,
            _ => return,
        };
        self.next_ending = context.now.after(context.settings.interval);
        self.unfinished = obstacle(context.image, operation);
        self.is_level = planned.is_some();
        if self.unfinished.is_some() || (subject.is_none() && planned != Some((false, false))) {
            if planned.is_some_and(|(had_moves, _)| had_moves || self.planned_epoch != context.image.epoch()) {
                self.stage = Stage::Unplanned;
            }
        } else if let Some(id) = subject.filter(|id| context.image.acceptors().iter().any(|one| one.broker == *id)) {
            self.unfinished = Some(format!(
                "Broker {id} is still an acceptor of the metadata log. The acceptors change a few seconds after most \
                 of the new ones are reachable."
            ));
        } else {
            out.push(OperationsEffect::Propose(MembershipCommand::Finish(operation.number)));
        }
    }

    /// Publishes the progress. `own` holds this operation's moves in progress. `first` is another operation that must
    /// finish before this one continues.
    fn report(
        &mut self,
        context: OperationContext<'_>,
        operation: &Operation,
        own: &[Moving<'_>],
        first: Option<&Operation>,
        survey: &Survey,
        out: &mut Vec<OperationsEffect>,
    ) {
        let unplaced = match self.stage {
            Stage::Planned { unplaced, .. } => unplaced,
            _ if first.is_some() => None,
            // There is no plan yet, so the remaining work is unknown. Report later, since zero would look finished.
            _ => return self.next_report = context.now.after(context.settings.interval / 5),
        };
        let lacking = own.iter().map(|(partition, known)| survey.lacking(*partition, known));
        let bytes_left = lacking.fold(self.queue.bytes(), u64::saturating_add);
        let partitions_left = (self.queue.len() + own.len()) as u64 + unplaced.map_or(0, |(_, count)| count);
        let time_left = self.estimate.sample(context.now, partitions_left, bytes_left, context.rate_of(operation));
        let waits_for = match first {
            Some(first) => Some(format!("Operation {}, a {}, goes first.", first.number, first.kind.name())),
            None => self.waits_for(context, own, &survey.space(context), unplaced),
        };
        context.report(
            operation.number,
            Progress { executor: context.me, partitions_left, bytes_left, time_left, waits_for },
            out,
        );
    }

    /// Describes for the operator why the operation cannot advance; `None` if it can (L6).
    fn waits_for(
        &self,
        context: OperationContext<'_>,
        own: &[Moving<'_>],
        space: &Space,
        unplaced: Option<(TopicPartition, u64)>,
    ) -> Option<String> {
        if self.undecided.is_some_and(|(_, since)| since.after(LOG_TIMEOUT) <= context.now) {
            return Some("The metadata log decides nothing. It needs a majority of its acceptors.".to_owned());
        }
        let blocker = |(partition, known): &Moving<'_>| {
            let suspected = || MoveBlocker::suspected(context, *partition, known);
            let certain = MoveBlocker::of_running(context, space, *partition, known);
            certain.or_else(|| self.stuck.contains(*partition).then(suspected)?)
        };
        let unexplained = own.iter().find(|moving| blocker(moving).is_none());
        let is_busy = self.queue.has_proposed() || self.queue.is_paced;
        let is_stalled = own.iter().all(|moving| blocker(moving).is_some() || self.stuck.contains(moving.0));
        if (is_busy || !is_stalled) && !(unexplained.is_some() && self.estimate.is_stalled()) {
            return None;
        }
        let blockers = own.iter().filter_map(blocker).chain(self.queue.blockers(context, &space.rooms));
        let mut causes = describe_all(context, blockers.collect());
        causes.extend(unexplained.map(|(partition, _)| {
            format!(
                "Partition {} has come no closer to its new replicas for {} s. It may be written faster than the \
                 operation's rate; `millrace explain` shows its replicas.",
                context.name(*partition),
                WINDOW.as_secs()
            )
        }));
        if causes.is_empty() && self.queue.len() > 0 {
            causes.push("Its brokers are busy with moves of other operations.".to_owned());
        }
        causes.extend(unplaced.map(|(partition, count)| {
            let more = if count > 1 { format!(" and of {} more", count - 1) } else { String::new() };
            let name = context.name(partition);
            format!("Too few reachable brokers can hold the replicas of partition {name}{more}. Start or add a broker.")
        }));
        if causes.is_empty() { self.unfinished.clone() } else { Some(causes.join(" ")) }
    }
}

/// Whether `kind` is a heal (the replacement of a lost broker), and that broker has turned out to be alive.
fn has_returned(context: OperationContext<'_>, kind: OperationKind) -> bool {
    let OperationKind::Heal { broker, start } = kind else { return false };
    let is_alive = context.directory.observed().gossip(broker).is_some_and(|gossip| gossip.liveness == Liveness::Alive);
    is_alive || context.is_reachable(broker) || context.image.start_of(broker) != Some(start)
}
