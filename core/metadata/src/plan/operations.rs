//! Plans the commands that begin, advance, cancel and finish operations (`docs/design/membership.md#operations`).

mod begin;

use std::collections::{BTreeMap, BTreeSet};

use millrace_mutation::mutation;
use millrace_types::{BrokerId, ErrorCode, TopicId, TopicPartition};

pub(super) use self::begin::begin;
use super::CommandPlan;
use super::membership::{done, duty_of, removal};
use super::reassignments::witness;
use crate::entry::Change;
use crate::image::Image;
use crate::membership::{Ended, MembershipChange, MembershipResult, Move, Operation, OperationKind, StuckMove};
use crate::moves::{MAX_MOVES_PER_COMMAND, Traffic, capacity, may_lower, moving, obstacle, successor_of};
use crate::outcome::CommandResult;
use crate::placement::Witnesses;
use crate::reassignment::{PartitionTarget, TopicTargets};
use crate::topic::{Assignment, Topic};

/// New reassignment targets, by topic.
type Targets = BTreeMap<TopicId, Vec<PartitionTarget>>;

/// Ends the operation, and reassigns the partitions that it is still moving back to their previous replicas (membership
/// P8).
pub(super) fn cancel(image: &Image, number: u64) -> CommandPlan {
    break_off(image, number, Ended::Cancelled)
}

fn break_off(image: &Image, number: u64, ended: Ended) -> CommandPlan {
    let operations = &image.membership().operations;
    let Some(operation) = operations.get(&number) else {
        return not_in_progress(image, number, Some(Ended::Cancelled));
    };
    let witnesses = Witnesses::of(image);
    let mut targets = Targets::new();
    for (TopicPartition { topic, partition }, _, known) in moving(image) {
        let Some(owner) = known.reassignment.as_ref().and_then(|target| target.operation) else { continue };
        // This operation may have replaced an earlier one for the same broker. Moves that the earlier operation began
        // still carry its number. Cancel those moves too, if they involve the broker that this operation removes.
        let is_inherited =
            !operations.contains_key(&owner) && known.hosts().any(|id| Some(id) == operation.kind.leaving());
        if owner == number || is_inherited {
            let replicas = known.replicas.clone();
            let witness = witness(&witnesses, known, &known.replicas, partition);
            targets.entry(topic).or_default().push(PartitionTarget { partition, replicas, witness, operation: None });
        }
    }
    with_targets(Some(MembershipChange::EndOperation(number, ended)), targets)
}

/// Begins the moves that are still valid and within the limits, and skips the others.
///
/// The result does not list the skipped moves: the broker that runs the operation sees from the updated metadata which
/// ones have begun.
pub(super) fn start_moves(image: &Image, number: u64, moves: &[Move], stuck: &[StuckMove]) -> CommandPlan {
    let Some(operation) = image.membership().operations.get(&number) else {
        return not_in_progress(image, number, None);
    };
    if moves.len() > MAX_MOVES_PER_COMMAND || matches!(operation.kind, OperationKind::Drain { .. }) {
        let text = format!("Operation {number} cannot begin {} moves at once.", moves.len());
        return CommandPlan::refused(ErrorCode::InvalidRequest, &text);
    }
    let witnesses = Witnesses::of(image);
    let mut traffic = Traffic::of(image);
    traffic.release(image, stuck);
    let mut targets = Targets::new();
    let mut seen = BTreeSet::new();
    for step in moves {
        let partition = TopicPartition::new(step.topic, step.partition);
        if !seen.insert(partition) {
            continue;
        }
        let Some(topic) = image.topic_by_id(step.topic) else { continue };
        let Some(known) = topic.assignment(step.partition) else { continue };
        if !is_as_planned(known, step) || !is_valid(image, topic, step) {
            continue;
        }
        let witness = staying_witness(image, &witnesses, known, step);
        let is_new = step.to != known.target_replicas() || witness != known.target_witness();
        if is_new && traffic.admit(image, partition, known, &step.to) {
            let target = PartitionTarget {
                partition: step.partition,
                replicas: step.to.clone(),
                witness,
                operation: Some(number),
            };
            targets.entry(step.topic).or_default().push(target);
        }
    }
    with_targets(None, targets)
}

/// Whether the partition's target replicas are still what they were when the move was planned. Without this check, a
/// delayed command could undo a newer reassignment (membership P2).
#[mutation(MoveUnguarded => true)]
fn is_as_planned(known: &Assignment, step: &Move) -> bool {
    known.target_replicas() == step.from
}

/// Whether the move is valid. Its target brokers must be distinct, able to hold the replica, and not leaving. It may
/// reduce the number of replicas only if an operation in progress permits that.
fn is_valid(image: &Image, topic: &Topic, Move { from, to, .. }: &Move) -> bool {
    let membership = image.membership();
    let may_hold = |(rank, id): (usize, &BrokerId)| {
        let is_able = image.broker(*id).is_some_and(|broker| broker.holds_data() || from.contains(id));
        is_able && !membership.is_leaving(*id) && !to[..rank].contains(id)
    };
    let lowers = || membership.operations.values().any(|operation| may_lower(operation.kind, topic));
    let is_enough = to.len() >= from.len() || (lowers() && to.len() >= capacity(image, from));
    !to.is_empty() && is_enough && to.iter().enumerate().all(may_hold)
}

/// Chooses the broker for the partition's witness (its tie-breaking voter) after the move. Never picks a leaving
/// broker. If the witness needs a new broker, prefers a reachable one. It also leaves a rack whose loss would stop the
/// partition, unless the operator has named its broker.
fn staying_witness(image: &Image, witnesses: &Witnesses<'_>, known: &Assignment, step: &Move) -> Option<BrokerId> {
    let mut taken = step.to.clone();
    taken.extend(known.involved().filter(|id| known.has_replica(*id)));
    let present = || known.witness.into_iter().chain(known.target_witness());
    let staying = present().filter(|id| !image.membership().is_leaving(*id));
    let named = present().filter_map(|id| successor_of(image, id)).map(|broker| broker.id);
    let kept = staying.chain(named).find(|id| !taken.contains(id) && step.to.len().is_multiple_of(2));
    let turn = usize::try_from(step.partition).unwrap_or(0);
    let unreachable = image.brokers().keys().copied().filter(|id| image.is_unreachable(*id));
    let avoided: Vec<_> = taken.iter().copied().chain(unreachable).collect();
    let choose = |except: &[BrokerId]| witnesses.choose(&step.to, except, turn);
    let witness = kept.or_else(|| choose(&avoided)).or_else(|| choose(&taken))?;
    let is_named = present().filter_map(|id| successor_of(image, id)).any(|broker| broker.id == witness);
    if is_named { Some(witness) } else { witnesses.safer(&step.to, witness, &avoided, turn).or(Some(witness)) }
}

/// Ends an operation that has reached its goal. If the operation removes a broker (decommission, replace or heal), that
/// broker is removed now.
pub(super) fn finish(image: &Image, number: u64) -> CommandPlan {
    let Some(operation) = image.membership().operations.get(&number) else {
        return not_in_progress(image, number, Some(Ended::Done));
    };
    if operation.kind.is_automatic_rebalance() {
        // It may give way at any time. That does not count as a cancellation, which only an operator asks for.
        return break_off(image, number, Ended::Done);
    }
    if let Some(cause) = unfinished(image, operation) {
        return CommandPlan::refused(ErrorCode::InvalidRequest, &format!("Operation {number} cannot end. {cause}"));
    }
    match operation.kind.leaving() {
        Some(subject) => done(removal(image, subject)),
        None => done([MembershipChange::EndOperation(number, Ended::Done)]),
    }
}

fn unfinished(image: &Image, operation: &Operation) -> Option<String> {
    match operation.kind {
        OperationKind::Drain { .. } => Some("A drain lasts until it is cancelled or its broker restarts.".to_owned()),
        OperationKind::Heal { broker, start } if !is_still_lost(image, broker, start) => {
            Some(format!("Broker {broker} has returned."))
        }
        kind => {
            let duty = kind.leaving().and_then(|id| Some(format!("Broker {id} is needed: {}.", duty_of(image, id)?)));
            duty.or_else(|| obstacle(image, operation))
        }
    }
}

/// Whether the broker is unreachable, and has not restarted since it was declared lost. `start` is its count of process
/// starts at that time (membership P6).
fn is_still_lost(image: &Image, broker: BrokerId, start: u64) -> bool {
    image.is_unreachable(broker) && image.start_of(broker) == Some(start)
}

/// Answers a command for an operation that is not in progress. It succeeds if the operation has ended as `wanted`.
fn not_in_progress(image: &Image, number: u64, wanted: Option<Ended>) -> CommandPlan {
    let membership = image.membership();
    let text = match membership.ended.iter().find(|one| one.operation.number == number).map(|one| one.ended) {
        Some(ended) if Some(ended) == wanted => return done(None),
        Some(Ended::Done) => format!("Operation {number} has already finished."),
        Some(Ended::Cancelled) => format!("Operation {number} was cancelled."),
        None if (1..=membership.last_operation).contains(&number) => format!("Operation {number} has already ended."),
        None => format!("There is no operation {number}."),
    };
    CommandPlan::refused(ErrorCode::NoReassignmentInProgress, &text)
}

fn with_targets(change: Option<MembershipChange>, targets: Targets) -> CommandPlan {
    let targets = targets.into_iter().map(|(id, targets)| Change::SetTarget(TopicTargets { id, targets }));
    let changes = change.map(Change::Membership).into_iter().chain(targets).collect();
    CommandPlan::new(changes, CommandResult::Membership(MembershipResult::Done))
}
