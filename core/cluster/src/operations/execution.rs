//! The execution of one operation that moves replicas: plan, begin the moves, end (membership P1 to P4).

use std::sync::Arc;
use std::time::Duration;

use millrace_metadata::Assignment;
use millrace_metadata::membership::{MembershipCommand, Operation, OperationKind};
use millrace_metadata::moves::{Absent, Plan, Planner, Space, concerns, obstacle};
use millrace_types::{BrokerId, Instant, TopicPartition};

use super::estimate::{Estimate, WINDOW};
use super::event::OperationsEffect;
use super::queue::{Hindrance, Queue};
use super::scene::Scene;
use super::survey::Survey;
use crate::directory::{Liveness, Progress};

/// The amount of work that `Planner::advance` may do in one step. It takes a few milliseconds, and must stay short
/// because the same thread serves the sessions with other brokers.
const PLANNING_BUDGET: usize = 50_000;

/// If the metadata log commits nothing for this long after a proposal, the progress report says that the operation
/// waits for the metadata log.
const LOG_PATIENCE: Duration = Duration::from_secs(3);

/// How often an operation that waits for disk space plans again, since another broker may have room by then.
const SPACE_PATIENCE: Duration = Duration::from_secs(3);

/// The inputs whose change makes a plan obsolete. Sizes and rates are not among them, since they change all the time.
#[derive(Debug, Default, PartialEq, Eq)]
struct Basis {
    leaving: Vec<OperationKind>,
    receivers: Vec<BrokerId>,
    absent: Absent,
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
    basis: Basis,
    stage: Stage,
    /// The epoch of the image from which the last plan was made.
    planned_epoch: u64,
    /// The time at which the last plan was finished.
    planned_at: Instant,
    /// Whether a rebalance has already carried out a plan that evens out the brokers' loads. Later plans no longer even
    /// out loads, because changing loads could otherwise keep the rebalance running for ever.
    is_level: bool,
    queue: Queue,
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
        scene: Scene<'_>,
        operation: &Operation,
        absent: &Absent,
        survey: &mut Survey,
        out: &mut Vec<OperationsEffect>,
    ) -> Instant {
        self.follow(scene, absent);
        let own = scene.moving().filter(|(_, topic, known)| concerns(scene.image, operation, topic, known));
        let own: Vec<Moving<'_>> = own.map(|(partition, _, known)| (partition, known)).collect();
        let (first, effects) = (precedent(scene, operation), out.len());
        let mut deadline = Instant::NEVER;
        if has_returned(scene, operation.kind) {
            if self.next_ending <= scene.now {
                self.next_ending = scene.now.after(scene.settings.interval);
                out.push(OperationsEffect::Propose(MembershipCommand::Cancel(operation.number)));
            }
        } else if first.is_none() {
            self.follow_space(scene, operation, &own, survey);
            self.plan(scene, operation, survey);
            self.queue.dispatch(scene, operation, own.is_empty(), survey, out);
            if own.is_empty() && self.queue.len() == 0 && self.next_ending <= scene.now {
                self.end(scene, operation, out);
            }
            let has_planning = match self.stage {
                Stage::Unplanned => survey.prepare(scene),
                Stage::Planning(_) => true,
                Stage::Planned { .. } => false,
            };
            deadline = if has_planning { scene.now } else { self.queue.deadline() };
        }
        self.undecided = self.undecided.filter(|(epoch, _)| *epoch == scene.image.epoch());
        if out.len() > effects {
            self.undecided.get_or_insert_with(|| (scene.image.epoch(), scene.now));
        }
        if self.next_report <= scene.now {
            self.next_report = scene.now.after(scene.settings.interval);
            self.report(scene, operation, &own, first, survey, out);
        }
        deadline.min(self.next_report)
    }

    /// Drops the plan if the brokers have changed.
    fn follow(&mut self, scene: Scene<'_>, absent: &Absent) {
        let kinds = scene.image.membership().operations.values().map(|operation| operation.kind);
        let basis = Basis {
            leaving: kinds.filter(|kind| kind.leaving().is_some()).collect(),
            receivers: scene.image.data_brokers().map(|broker| broker.id).collect(),
            absent: absent.clone(),
        };
        if basis != self.basis {
            (self.basis, self.stage, self.is_level, self.queue) = (basis, Stage::Unplanned, false, Queue::default());
        }
    }

    /// Asks for another plan if moves wait for disk space (membership P10). A rebalance first lets its other moves end,
    /// because a plan does not level partitions that are moving.
    fn follow_space(&mut self, scene: Scene<'_>, operation: &Operation, own: &[Moving<'_>], survey: &Survey) {
        let is_old = matches!(self.stage, Stage::Planned { .. }) && self.planned_at.after(SPACE_PATIENCE) <= scene.now;
        if !is_old || self.queue.has_proposed() {
            return;
        }
        let space = survey.space(scene);
        let waiting = own.iter().filter_map(|(partition, known)| Hindrance::of_copies(&space, *partition, known));
        let waiting = waiting.count();
        if (self.queue.lacks_space || waiting > 0) && (operation.kind.leaving().is_some() || waiting == own.len()) {
            self.stage = Stage::Unplanned;
        }
    }

    fn plan(&mut self, scene: Scene<'_>, operation: &Operation, survey: &mut Survey) {
        if matches!(self.stage, Stage::Unplanned) && survey.prepare(scene) {
            let levels = operation.kind.leaving().is_none() && !self.is_level;
            let planner = Planner::new(Arc::clone(scene.image), operation.clone(), self.basis.absent.clone(), levels);
            let planner = planner.with_space(survey.space(scene));
            (self.stage, self.planned_epoch) = (Stage::Planning(Box::new(planner)), scene.image.epoch());
        }
        let Stage::Planning(planner) = &mut self.stage else { return };
        let Some(plan) = planner.advance(PLANNING_BUDGET, &|partition| survey.load(partition)) else { return };
        let Plan { mut moves, unplaced, first_unplaced } = plan;
        moves.iter_mut().for_each(|planned| survey.count_only_tails(planned));
        tracing::debug!(operation = operation.number, moves = moves.len(), unplaced, "planned an operation");
        if unplaced == 0 {
            self.next_ending = scene.now;
        }
        if !moves.is_empty() {
            self.estimate = Estimate::default();
        }
        self.stage =
            Stage::Planned { had_moves: !moves.is_empty(), unplaced: first_unplaced.map(|first| (first, unplaced)) };
        (self.queue, self.unfinished, self.planned_at) = (Queue::new(moves), None, scene.now);
    }

    /// Ends the operation if it has reached its aim, or asks for another plan. Call it only when none of the
    /// operation's moves is queued or in progress.
    fn end(&mut self, scene: Scene<'_>, operation: &Operation, out: &mut Vec<OperationsEffect>) {
        let subject = operation.kind.leaving();
        let planned = match self.stage {
            Stage::Planned { had_moves, unplaced } => Some((had_moves, unplaced.is_some())),
            _ if subject.is_some() => None,
            _ => return,
        };
        self.next_ending = scene.now.after(scene.settings.interval);
        self.unfinished = obstacle(scene.image, operation);
        self.is_level = planned.is_some();
        if self.unfinished.is_some() || (subject.is_none() && planned != Some((false, false))) {
            if planned.is_some_and(|(had_moves, _)| had_moves || self.planned_epoch != scene.image.epoch()) {
                self.stage = Stage::Unplanned;
            }
        } else if let Some(id) = subject.filter(|id| scene.image.acceptors().iter().any(|one| one.broker == *id)) {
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
        scene: Scene<'_>,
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
            _ => return self.next_report = scene.now.after(scene.settings.interval / 5),
        };
        let lacking = own.iter().map(|(partition, known)| survey.lacking(*partition, known));
        let bytes_left = lacking.fold(self.queue.bytes(), u64::saturating_add);
        let partitions_left = (self.queue.len() + own.len()) as u64 + unplaced.map_or(0, |(_, count)| count);
        let time_left = self.estimate.sample(scene.now, partitions_left, bytes_left, scene.rate_of(operation));
        let waits_for = match first {
            Some(first) => Some(format!("Operation {}, a {}, goes first.", first.number, first.kind.name())),
            None => self.waits_for(scene, own, &survey.space(scene), unplaced.map(|(partition, _)| partition)),
        };
        scene.report(
            operation.number,
            Progress { executor: scene.me, partitions_left, bytes_left, time_left, waits_for },
            out,
        );
    }

    /// Describes for the operator why the operation cannot advance; `None` if it can (L6).
    fn waits_for(
        &self,
        scene: Scene<'_>,
        own: &[Moving<'_>],
        space: &Space,
        unplaced: Option<TopicPartition>,
    ) -> Option<String> {
        if self.undecided.is_some_and(|(_, since)| since.after(LOG_PATIENCE) <= scene.now) {
            return Some("The metadata log decides nothing. It needs a majority of its acceptors.".to_owned());
        }
        let hindrance = |(partition, known): &Moving<'_>| {
            Hindrance::of(scene, *partition, known, known.target_replicas())
                .or_else(|| Hindrance::of_copies(space, *partition, known))
        };
        if let Some((partition, _)) = own.iter().find(|moving| hindrance(moving).is_none()) {
            return self.estimate.is_stalled().then(|| {
                format!(
                    "Partition {} has come no closer to its new replicas for {} s. It may be written faster than the \
                     operation's rate; `millrace explain` shows its replicas.",
                    scene.name(*partition),
                    WINDOW.as_secs()
                )
            });
        }
        if self.queue.has_proposed() || self.queue.is_paced {
            return None;
        }
        let hindered = own.iter().find_map(hindrance).or(self.queue.hindrance).map(|one| one.describe(scene));
        let crowded =
            || (self.queue.len() > 0).then(|| "Its brokers are busy with moves of other operations.".to_owned());
        let short = || {
            let name = scene.name(unplaced?);
            Some(format!("Too few reachable brokers can hold the replicas of partition {name}. Start or add a broker."))
        };
        hindered.or_else(crowded).or_else(short).or_else(|| self.unfinished.clone())
    }
}

/// Whether `kind` is a heal (the replacement of a lost broker), and that broker has turned out to be alive.
fn has_returned(scene: Scene<'_>, kind: OperationKind) -> bool {
    let OperationKind::Heal { broker, start } = kind else { return false };
    let is_alive = scene.directory.observed().gossip(broker).is_some_and(|gossip| gossip.liveness == Liveness::Alive);
    is_alive || scene.is_reachable(broker) || scene.image.start_of(broker) != Some(start)
}

/// Returns an operation that must finish before this one continues (membership P4). A rebalance waits until all leaving
/// brokers are gone.
///
/// A decommission or replacement waits for a heal (the automatic replacement of a lost broker). It does not wait for a
/// heal that is stuck, because the operator may have started the new operation to unblock that heal.
fn precedent<'a>(scene: Scene<'a>, operation: &Operation) -> Option<&'a Operation> {
    let mut others = scene.image.membership().operations.values();
    let advances =
        |heal: &Operation| scene.directory.observed().progress(heal.number).is_none_or(|one| one.waits_for.is_none());
    match operation.kind {
        OperationKind::Rebalance { .. } => others.find(|other| other.kind.leaving().is_some()),
        OperationKind::Decommission { .. } | OperationKind::Replace { .. } => {
            others.find(|other| matches!(other.kind, OperationKind::Heal { .. }) && advances(other))
        }
        OperationKind::Drain { .. } | OperationKind::Heal { .. } => None,
    }
}
