//! The planned moves of an operation that have not begun. They begin as the limits allow (membership P4).

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use millrace_metadata::Assignment;
use millrace_metadata::membership::{MembershipCommand, Move, Operation, StuckMove};
use millrace_metadata::moves::{MAX_MOVES_PER_COMMAND, MAX_OPEN_MOVES_PER_BROKER, PlannedMove, Traffic};
use millrace_types::{BrokerId, Instant, TopicPartition};

use super::blocker::MoveBlocker;
use super::context::OperationContext;
use super::event::OperationsEffect;
use super::survey::Survey;

/// How much earlier a move may begin than the byte rate allows, so that a late timer costs no throughput.
const BURST: Duration = Duration::from_millis(100);

/// The most bytes that finished moves can have copied in excess of the rate limit. The sessions throttle every fetch of
/// a move except the last one, so the excess comes only from that last fetch.
const UNLIMITED_BYTES: u64 = 8 << 20;

/// With this many stuck moves, none begins that would probably get stuck too. The other places stay free for the rest.
const MAX_STUCK: usize = MAX_OPEN_MOVES_PER_BROKER / 2;

/// The planned moves that wait for their turn, and those that are proposed but do not appear in the metadata yet.
#[derive(Debug, Default)]
pub(super) struct Queue {
    waiting: VecDeque<PlannedMove>,
    /// The proposed moves, each with the time at which it is proposed again.
    proposed: Vec<(PlannedMove, Instant)>,
    /// The bytes of all moves in `waiting` and `proposed`.
    bytes: u64,
    /// The time at which all moves proposed so far would finish if they copied at exactly `rate`.
    paid_until: Instant,
    /// The rate with which `paid_until` was computed.
    rate: u64,
    /// Whether a `dispatch` has delayed a move because of disk space.
    pub(super) lacks_space: bool,
    /// Whether the last `dispatch` has delayed a move because of the byte rate.
    pub(super) is_paced: bool,
}

impl Queue {
    pub(super) fn new(waiting: VecDeque<PlannedMove>) -> Self {
        let bytes = waiting.iter().map(|planned| planned.bytes).fold(0, u64::saturating_add);
        Self { waiting, bytes, ..Self::default() }
    }

    pub(super) fn len(&self) -> usize {
        self.waiting.len() + self.proposed.len()
    }

    pub(super) const fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) const fn has_proposed(&self) -> bool {
        !self.proposed.is_empty()
    }

    /// When the byte rate allows the next move to begin; `NEVER` if the rate delays no move.
    pub(super) fn deadline(&self) -> Instant {
        if self.is_paced { earlier(self.paid_until, BURST) } else { Instant::NEVER }
    }

    fn cost(&self, bytes: u64) -> Duration {
        Duration::try_from_secs_f64(bytes as f64 / self.rate.max(1) as f64).unwrap_or(Duration::MAX)
    }

    /// Proposes the moves that can begin. `is_idle` tells that no move of the operation advances. `stuck` lists the
    /// moves of all operations that do not.
    pub(super) fn dispatch(
        &mut self,
        context: OperationContext<'_>,
        operation: &Operation,
        is_idle: bool,
        stuck: Vec<StuckMove>,
        survey: &mut Survey,
        out: &mut Vec<OperationsEffect>,
    ) {
        if std::mem::replace(&mut self.rate, context.rate_of(operation)) != self.rate {
            self.paid_until = context.now;
        }
        let mut traffic = Traffic::default();
        context.moving().for_each(|(partition, _, known)| traffic.note(partition, known));
        traffic.release(context.image, &stuck);
        self.settle(context, &mut traffic);
        if is_idle && self.proposed.is_empty() {
            self.paid_until = self.paid_until.min(context.now.after(self.cost(UNLIMITED_BYTES)));
        }
        self.is_paced = false;
        let mut moves = Vec::new();
        let mut without_room = Vec::new();
        let mut rooms = survey.space(context).rooms;
        for _ in 0..self.waiting.len().min(MAX_MOVES_PER_COMMAND.saturating_sub(self.proposed.len())) {
            let Some(planned) = self.waiting.pop_front() else { break };
            let Some((partition, known)) = still_due(context, &planned.step) else {
                self.bytes = self.bytes.saturating_sub(planned.bytes);
                continue;
            };
            let (receivers, bytes) = copies(&planned, known);
            let no_space = lack_of_space(&rooms, partition, &receivers, bytes);
            let is_in_vain = stuck.len() >= MAX_STUCK && MoveBlocker::suspected(context, partition, known).is_some();
            if is_in_vain
                || no_space.is_some()
                || MoveBlocker::of(context, partition, known, &planned.step.to).is_some()
            {
                self.lacks_space |= no_space.is_some();
                self.waiting.push_back(planned);
            } else if planned.bytes > 0 && self.paid_until > context.now.after(BURST) {
                self.is_paced = true;
                without_room.push(planned);
            } else if traffic.admit(context.image, partition, known, &planned.step.to) {
                self.paid_until = self.paid_until.max(context.now).after(self.cost(planned.bytes));
                for id in receivers.into_iter().filter(|_| bytes > 0) {
                    rooms.entry(id).and_modify(|room| *room -= bytes);
                    survey.promise(context.now, id, bytes);
                }
                moves.push(planned.step.clone());
                self.proposed.push((planned, context.now.after(context.settings.interval)));
            } else {
                without_room.push(planned);
            }
        }
        without_room.into_iter().rev().for_each(|planned| self.waiting.push_front(planned));
        if !moves.is_empty() {
            out.push(OperationsEffect::Propose(MembershipCommand::Move { operation: operation.number, moves, stuck }));
        }
    }

    /// The reasons why waiting moves cannot begin, other than the limits.
    pub(super) fn blockers(&self, context: OperationContext<'_>, rooms: &BTreeMap<BrokerId, u64>) -> Vec<MoveBlocker> {
        let blocker = |planned: &PlannedMove| {
            let (partition, known) = still_due(context, &planned.step)?;
            let (receivers, bytes) = copies(planned, known);
            MoveBlocker::of(context, partition, known, &planned.step.to)
                .or_else(|| lack_of_space(rooms, partition, &receivers, bytes))
                .or_else(|| MoveBlocker::suspected(context, partition, known))
        };
        self.waiting.iter().filter_map(blocker).collect()
    }

    /// Gives up the waiting moves of the partitions that have no leader.
    pub(super) fn drop_leaderless(&mut self, context: OperationContext<'_>) {
        self.waiting.retain(|PlannedMove { step, bytes }| {
            let has_leader = context.directory.leader(&TopicPartition::new(step.topic, step.partition)).is_some();
            if !has_leader {
                self.bytes = self.bytes.saturating_sub(*bytes);
            }
            has_leader
        });
    }

    /// Drops the proposed moves that have begun, and counts the others in `traffic`.
    ///
    /// A proposed move goes back to `waiting` if it has not begun in time. It also goes back if another executor has
    /// meanwhile begun so many moves that one of the brokers involved is at its limit of concurrent moves.
    fn settle(&mut self, context: OperationContext<'_>, traffic: &mut Traffic) {
        for (planned, until) in std::mem::take(&mut self.proposed) {
            match still_due(context, &planned.step) {
                None => self.bytes = self.bytes.saturating_sub(planned.bytes),
                Some((partition, known))
                    if until > context.now && traffic.admit(context.image, partition, known, &planned.step.to) =>
                {
                    self.proposed.push((planned, until));
                }
                Some(_) => {
                    self.paid_until = earlier(self.paid_until, self.cost(planned.bytes));
                    self.waiting.push_front(planned);
                }
            }
        }
    }
}

/// The brokers on which the move begins a copy, and the size of one copy.
fn copies(planned: &PlannedMove, known: &Assignment) -> (Vec<BrokerId>, u64) {
    let new = || planned.step.to.iter().copied().filter(|id| !known.replicas.contains(id));
    (new().filter(|id| !known.has_replica(*id)).collect(), planned.bytes / new().count().max(1) as u64)
}

/// Names the first of `receivers` that has no room for a copy of `bytes`.
fn lack_of_space(
    rooms: &BTreeMap<BrokerId, u64>,
    partition: TopicPartition,
    receivers: &[BrokerId],
    bytes: u64,
) -> Option<MoveBlocker> {
    let full = receivers.iter().find(|id| rooms.get(id).is_some_and(|room| *room < bytes))?;
    Some(MoveBlocker::NoSpace(partition, *full, bytes))
}

fn earlier(at: Instant, by: Duration) -> Instant {
    Instant::from_micros(at.as_micros().saturating_sub(u64::try_from(by.as_micros()).unwrap_or(u64::MAX)))
}

/// The partition and its assignment, unless the move has begun or another change has made it obsolete.
fn still_due<'a>(context: OperationContext<'a>, step: &Move) -> Option<(TopicPartition, &'a Assignment)> {
    let partition = TopicPartition::new(step.topic, step.partition);
    let (_, known) = context.find(partition)?;
    let moves_witness = known.target_witness().is_some_and(|id| context.image.membership().is_leaving(id))
        || millrace_metadata::moves::has_safer_witness(context.image, known, |id| context.is_reachable(id));
    (known.target_replicas() == step.from && (step.from != step.to || moves_witness)).then_some((partition, known))
}
