//! Begins a rebalance when the disks are unevenly full, and ends it when it would be in the way (membership P11).
//!
//! The broker with the lowest id plans a rebalance on trial, twice in each `auto.rebalance.delay.ms`. It begins one if
//! two trials in a row would change some broker by a tenth of its fair bytes. Two equal brokers then differ by 20 %,
//! and a rebalance brings them within 5 %. Sizes that merely waver do not cross that distance.
//!
//! All brokers follow the pauses, since any of them may become the lowest. The metadata have no times, so a restarted
//! broker forgets the growth of the pause, and counts the pause after a cancellation from its start.

use std::sync::Arc;
use std::time::Duration;

use millrace_metadata::membership::{Ended, MembershipCommand, Operation, OperationKind};
use millrace_metadata::moves::{Planner, moving};
use millrace_metadata::{Assignment, Topic};
use millrace_mutation::mutation;
use millrace_types::{BrokerId, Instant, TopicPartition};

use super::codec::Size;
use super::context::OperationContext;
use super::event::OperationsEffect;
use super::execution::PLANNING_BUDGET;
use super::survey::Survey;
use crate::directory::Progress;

/// The part of its fair bytes by which some broker must change, in percent.
const LEAST_SHIFT: u64 = 10;

/// The pause after an operator has cancelled a rebalance of any kind.
const AFTER_CANCEL: Duration = Duration::from_hours(24);

/// The longest pause between two automatic rebalances. After twice this time without one, the pauses start over.
const MAX_PAUSE: Duration = Duration::from_hours(12);

/// A rebalance ends if it has come no closer to its aim for this long.
const STALL_TIMEOUT: Duration = Duration::from_mins(10);

/// The state of automatic rebalancing on one broker.
#[derive(Debug, Default)]
pub(super) struct Automatic {
    /// The registered brokers, each with its count of starts.
    starts: Vec<(BrokerId, Option<u64>)>,
    running: Option<Running>,
    /// The number of the last ended rebalance that has been noted.
    noted: u64,
    cancelled_until: Instant,
    /// The pause after the last automatic rebalance, and its end.
    pause: (Duration, Instant),
    /// Since when nothing has disturbed the cluster; `None` while something does.
    calm_since: Option<Instant>,
    last_trial: Instant,
    /// Whether the last trial has found a rebalance worthwhile.
    is_uneven: bool,
    trial: Option<Trial>,
}

/// The automatic rebalance in progress.
#[derive(Debug)]
struct Running {
    number: u64,
    /// Whether it ends because something else has happened. It then does not lengthen the pause.
    gives_way: bool,
    unreachable_since: Option<Instant>,
    /// The finished moves, and the fewest bytes that were left since the last of them.
    progress: (u64, u64),
    advanced_at: Instant,
    next_ending: Instant,
    is_halted: bool,
}

/// A plan that is made only to learn its effect.
#[derive(Debug, Default)]
struct Trial {
    survey: Survey,
    planner: Option<Box<Planner>>,
}

impl Automatic {
    /// Whether the automatic rebalance in progress must begin no further move.
    pub(super) fn is_halted(&self) -> bool {
        self.running.as_ref().is_some_and(|running| running.is_halted)
    }

    /// Passes the answer of broker `from` to the trial. Returns when to call [`Self::advance`].
    pub(super) fn note_sizes(
        &mut self,
        context: OperationContext<'_>,
        from: BrokerId,
        token: u64,
        sizes: &[Size],
    ) -> Instant {
        let Some(trial) = &mut self.trial else { return Instant::NEVER };
        trial.survey.note_sizes(context, from, token, sizes);
        trial.survey.deadline()
    }

    /// Does what is due, and returns when to be called again.
    pub(super) fn advance(&mut self, context: OperationContext<'_>, out: &mut Vec<OperationsEffect>) -> Instant {
        let has_start = self.follow_brokers(context);
        self.follow_endings(context);
        let mut operations = context.image.membership().operations.values();
        if let Some(operation) = operations.find(|one| one.kind.is_automatic_rebalance()) {
            self.disturb();
            let known = self.running.take().filter(|running| running.number == operation.number);
            let running = self.running.insert(known.unwrap_or_else(|| Running::new(context.now, operation.number)));
            running.watch(context, operation, has_start, out);
            return context.now.after(context.settings.interval);
        }
        self.running = None;
        let Some(delay) = context.settings.automatic_delay else {
            // An operator ends the pauses by switching the setting off and on.
            self.cancelled_until = Instant::ZERO;
            self.pause = (Duration::ZERO, Instant::ZERO);
            self.disturb();
            return Instant::NEVER;
        };
        let is_lowest = context.image.brokers().keys().next() == Some(&context.me);
        if has_start {
            self.disturb();
        }
        if !is_lowest || context.image.brokers().len() == 1 || is_busy(context) {
            self.disturb();
            return Instant::NEVER;
        }
        let since = *self.calm_since.get_or_insert(context.now);
        let due = since.max(self.last_trial).after(delay / 2).max(self.cancelled_until).max(self.pause.1);
        if due > context.now {
            return due;
        }
        self.try_out(context, out).unwrap_or_else(|| context.now.after(delay / 2))
    }

    fn disturb(&mut self) {
        self.calm_since = None;
        self.is_uneven = false;
        self.trial = None;
    }

    /// Returns whether a broker has started, joined or left. Other brokers need a rebalance of their own, so a join or a
    /// departure ends the pause.
    fn follow_brokers(&mut self, context: OperationContext<'_>) -> bool {
        let ids = || context.image.brokers().keys().copied();
        let starts = || ids().map(|id| (id, context.image.start_of(id)));
        if starts().eq(self.starts.iter().copied()) {
            return false;
        }
        if !ids().eq(self.starts.iter().map(|(id, _)| *id)) {
            self.pause = Default::default();
        }
        self.starts = starts().collect();
        true
    }

    /// Begins the pause after a rebalance that has ended.
    fn follow_endings(&mut self, context: OperationContext<'_>) {
        let mut ended = context.image.membership().ended.iter();
        let last = ended.rfind(|one| matches!(one.operation.kind, OperationKind::Rebalance { .. }));
        let Some(last) = last.filter(|last| last.operation.number != self.noted) else { return };
        self.noted = last.operation.number;
        self.cancelled_until = if is_veto(last.ended) { context.now.after(AFTER_CANCEL) } else { Instant::ZERO };
        if self.running.as_ref().is_some_and(|running| running.number == self.noted && !running.gives_way) {
            let before = if self.pause.1.after(2 * MAX_PAUSE) > context.now { self.pause.0 } else { Duration::ZERO };
            let pause = longer(before).max(context.settings.automatic_delay.unwrap_or_default()).min(MAX_PAUSE);
            self.pause = (pause, context.now.after(pause));
        }
    }

    /// Advances the trial. Returns when to go on, or `None` once it is over.
    fn try_out(&mut self, context: OperationContext<'_>, out: &mut Vec<OperationsEffect>) -> Option<Instant> {
        let is_uneven = if self.trial.is_none() && is_unsettled(context) {
            false
        } else {
            let trial = self.trial.get_or_insert_default();
            match trial.advance(context, out) {
                Some(is_uneven) => is_uneven && !is_unsettled(context),
                None if trial.planner.is_some() => return Some(context.now),
                None => return Some(trial.survey.deadline()),
            }
        };
        self.trial = None;
        self.last_trial = context.now;
        if std::mem::replace(&mut self.is_uneven, is_uneven) && is_uneven {
            let kind = OperationKind::AUTOMATIC_REBALANCE;
            let bytes_per_second = context.settings.automatic_rate;
            out.push(OperationsEffect::Propose(MembershipCommand::Begin { kind, bytes_per_second }));
        }
        None
    }
}

impl Trial {
    /// Returns whether a rebalance is worthwhile, or `None` while that is not known yet.
    fn advance(&mut self, context: OperationContext<'_>, out: &mut Vec<OperationsEffect>) -> Option<bool> {
        if self.planner.is_none() {
            if !self.survey.prepare(context) {
                self.survey.advance(context, out);
            }
            if !self.survey.prepare(context) {
                return None;
            }
            let space = self.survey.space(context);
            // A broker that has not told the size of its disk is slow, or runs an earlier release.
            if context.image.data_brokers().any(|broker| !space.capacities.contains_key(&broker.id)) {
                return Some(false);
            }
            let planner = Planner::trial(Arc::clone(context.image), context.settings.automatic_rate);
            self.planner = Some(Box::new(planner.with_space(space)));
        }
        let plan = self.planner.as_mut()?.advance(PLANNING_BUDGET, &|partition| self.survey.load(partition))?;
        Some(plan.shifts.iter().any(|shift| shift.reaches(LEAST_SHIFT)))
    }
}

impl Running {
    const fn new(now: Instant, number: u64) -> Self {
        Self {
            number,
            gives_way: false,
            unreachable_since: None,
            progress: (0, u64::MAX),
            advanced_at: now,
            next_ending: now,
            is_halted: false,
        }
    }

    /// Halts the rebalance while a broker is unreachable, so that a short gap wastes no copy. Ends it for any other
    /// disturbance, since its slow moves would hold up those of others, and replicas that catch up.
    fn watch(
        &mut self,
        context: OperationContext<'_>,
        operation: &Operation,
        has_start: bool,
        out: &mut Vec<OperationsEffect>,
    ) {
        let now = context.now;
        self.unreachable_since = misses_broker(context).then(|| self.unreachable_since.unwrap_or(now));
        let is_down = self.unreachable_since.is_some_and(|since| since.after(context.settings.avoid_timeout) <= now);
        self.gives_way |=
            is_down || context.settings.automatic_delay.is_none() || is_in_the_way(context, self.number, has_start);
        let left = context.directory.observed().progress(self.number).map_or(u64::MAX, |report| report.bytes_left);
        if operation.moved > self.progress.0 || left < self.progress.1 {
            self.progress = (operation.moved, left);
            self.advanced_at = now;
        }
        let ends = self.gives_way || self.advanced_at.after(STALL_TIMEOUT) <= now;
        self.is_halted = ends || self.unreachable_since.is_some();
        if self.is_halted {
            // No executor reports on a halted rebalance.
            let mut progress = context.directory.observed().progress(self.number).unwrap_or(Progress {
                executor: context.me,
                partitions_left: 0,
                bytes_left: 0,
                time_left: None,
                waits_for: None,
            });
            let cause = if ends { "It ends early." } else { "It pauses while a broker is unreachable." };
            progress.time_left = None;
            progress.waits_for = Some(cause.to_owned());
            context.directory.observed().set_progress(self.number, progress);
        }
        if ends && self.next_ending <= now {
            self.next_ending = now.after(4 * context.settings.interval);
            tracing::debug!(
                operation = self.number,
                is_stalled = !self.gives_way,
                "ending an automatic rebalance early"
            );
            out.push(OperationsEffect::Propose(MembershipCommand::Finish(self.number)));
        }
    }
}

#[mutation(ForgetCancel => false)]
fn is_veto(ended: Ended) -> bool {
    ended == Ended::Cancelled
}

/// The pause that follows one of this length. It grows, so that a load which no placement suits costs little.
#[mutation(RebalanceWithoutPause => Duration::ZERO)]
fn longer(pause: Duration) -> Duration {
    4 * pause
}

fn misses_broker(context: OperationContext<'_>) -> bool {
    context.reachable().count() < context.image.brokers().len()
}

/// Whether a disturbance keeps a rebalance from beginning, and an event will tell of its end.
#[mutation(RebalanceInTurmoil => false)]
fn is_busy(context: OperationContext<'_>) -> bool {
    misses_broker(context)
        || !context.image.membership().operations.is_empty()
        || context.image.has_upgrade_to_finalize()
}

/// Whether a broker is drained as degraded, or a partition moves, lacks its leader or has a replica out of sync.
#[mutation(RebalanceInTurmoil => false)]
fn is_unsettled(context: OperationContext<'_>) -> bool {
    let is_whole = |topic: &Arc<Topic>| {
        (0..).zip(&topic.partitions).all(|(number, known)| {
            let leader = context.directory.leader(&TopicPartition::new(topic.id, number));
            leader.is_some_and(|leader| known.replicas.iter().all(|id| leader.in_sync.contains(id)))
        })
    };
    context.directory.vitals().drained().is_some()
        || moving(context.image).next().is_some()
        || !context.image.unsorted_topics().all(is_whole)
}

/// Whether the rebalance `number` runs beside a start, a drain, another operation or another move of replicas.
#[mutation(RebalanceInTurmoil => false)]
fn is_in_the_way(context: OperationContext<'_>, number: u64, has_start: bool) -> bool {
    let is_foreign = |known: &Assignment| {
        known.moves_replicas() && known.reassignment.as_ref().is_some_and(|target| target.operation != Some(number))
    };
    has_start
        || context.directory.vitals().drained().is_some()
        || context.image.membership().operations.len() > 1
        || context.moving().any(|(_, _, known)| is_foreign(known))
}
