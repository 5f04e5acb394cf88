//! `AlterReassignments` and `FinishReassignment`: begins, cancels and completes reassignments (KIP-455).

use std::collections::BTreeMap;

use millrace_mutation::mutation;
use millrace_types::{BrokerId, DirectoryId, ErrorCode, TopicId};

use super::manual::check_replicas;
use super::{CommandPlan, MAX_PARTITIONS_PER_COMMAND};
use crate::command::{AlterReassignments, FinishReassignment, ReassignPartition};
use crate::entry::Change;
use crate::image::Image;
use crate::late_witness::late_witnesses;
use crate::membership::MembershipResult;
use crate::outcome::{CommandResult, ItemError, Outcome};
use crate::placement::Witnesses;
use crate::reassignment::{PartitionTarget, Reassignment, TargetReached, TopicTargets};
use crate::topic::{Assignment, Topic};

pub(super) fn alter(image: &Image, request: &AlterReassignments) -> CommandPlan {
    if request.partitions.len() > MAX_PARTITIONS_PER_COMMAND {
        let text = "Excessively large number of partitions per request.";
        return CommandPlan::refused(ErrorCode::PolicyViolation, text);
    }
    let witnesses = Witnesses::of(image);
    let mut targets: BTreeMap<TopicId, BTreeMap<i32, PartitionTarget>> = BTreeMap::new();
    let mut results = Vec::with_capacity(request.partitions.len());
    for wanted in &request.partitions {
        let outcome = target(image, &witnesses, wanted, request.allow_factor_change);
        results.push(outcome.map(|(topic, target)| {
            // If the request names a partition twice, its last target applies.
            targets.entry(topic).or_default().insert(wanted.partition, target);
        }));
    }
    let is_new = |id: &TopicId, target: &PartitionTarget| {
        let known = image.topic_by_id(*id).and_then(|topic| topic.assignment(target.partition));
        known.is_none_or(|known| known.target_replicas() != target.replicas || known.target_witness() != target.witness)
    };
    let changes = targets.into_iter().filter_map(|(id, targets)| {
        let targets: Vec<_> = targets.into_values().filter(|target| is_new(&id, target)).collect();
        (!targets.is_empty()).then_some(Change::SetTarget(TopicTargets { id, targets }))
    });
    CommandPlan::new(changes.collect(), CommandResult::AlteredReassignments(results))
}

fn target(
    image: &Image,
    witnesses: &Witnesses<'_>,
    wanted: &ReassignPartition,
    allow_factor_change: bool,
) -> Outcome<(TopicId, PartitionTarget)> {
    let (topic, known) = find(image, wanted)?;
    let replicas = match &wanted.replicas {
        None if known.reassignment.is_none() => {
            let code = ErrorCode::NoReassignmentInProgress;
            return Err(ItemError::new(code, code.message()));
        }
        None => known.replicas.clone(),
        Some(replicas) => {
            check_replicas(image, replicas, None)?;
            let present = known.target_replicas().len();
            if !allow_factor_change && present != replicas.len() {
                let text = format!("The replication factor is changed from {present} to {}", replicas.len());
                return Err(ItemError::new(ErrorCode::InvalidReplicationFactor, text));
            }
            if present != replicas.len() {
                super::limits::check_factor(image, &topic.name, replicas.len())?;
            }
            replicas.clone()
        }
    };
    let witness = witness(witnesses, known, &replicas, wanted.partition);
    Ok((topic.id, PartitionTarget { partition: wanted.partition, replicas, witness, operation: None }))
}

fn find<'a>(image: &'a Image, wanted: &ReassignPartition) -> Outcome<(&'a Topic, &'a Assignment)> {
    let unknown = |text: String| ItemError::new(ErrorCode::UnknownTopicOrPartition, text);
    let ReassignPartition { topic: name, partition, .. } = wanted;
    let topic = image.topic(name).ok_or_else(|| unknown(format!("Unable to find a topic named {name}.")))?;
    let known = topic.assignment(*partition);
    let known = known.ok_or_else(|| unknown(format!("Unable to find partition {name}:{partition}.")))?;
    Ok((topic, known))
}

/// Chooses the broker for the witness (the tie-breaking voter) of the target `replicas`. Keeps the current witness if
/// possible.
///
/// Brokers that might still have a replica are excluded. A witness stores no records, so such a broker would have to
/// drop records that it has acknowledged.
pub(super) fn witness(
    witnesses: &Witnesses<'_>,
    known: &Assignment,
    replicas: &[BrokerId],
    partition: i32,
) -> Option<BrokerId> {
    let mut taken = replicas.to_vec();
    taken.extend(known.involved().filter(|id| known.has_replica(*id)));
    let present = [known.witness, known.target_witness()].into_iter().flatten();
    let stays = present.filter(|id| !taken.contains(id)).find(|_| replicas.len().is_multiple_of(2));
    taken.extend(witnesses.postponed());
    stays.or_else(|| witnesses.choose(replicas, &taken, usize::try_from(partition).unwrap_or(0)))
}

/// Begins the reassignments that only add a witness (membership J17).
pub(super) fn add_witnesses(image: &Image) -> CommandPlan {
    let changes = late_witnesses(image, |id| !image.is_unreachable(id)).into_iter().map(Change::SetTarget).collect();
    CommandPlan::new(changes, CommandResult::Membership(MembershipResult::Done))
}

/// Completes a reassignment if the reported voters are the target brokers, each with its registered data directory.
pub(super) fn finish(image: &Image, request: &FinishReassignment) -> CommandPlan {
    let FinishReassignment { topic, partition, epoch, voters } = request;
    let known = image.topic_by_id(*topic).and_then(|topic| topic.assignment(*partition));
    let in_progress = known.and_then(|known| Some((known, known.reassignment.as_ref()?)));
    let Some((known, target)) = in_progress.filter(|(_, target)| is_current(target, *epoch)) else {
        let code = ErrorCode::NoReassignmentInProgress;
        return CommandPlan::refused(code, code.message());
    };
    let voters: BTreeMap<BrokerId, DirectoryId> = voters.iter().copied().collect();
    let registered = known.target_hosts().map(|id| image.broker(id).map(|broker| broker.directory));
    let Some(directories) = registered.collect::<Option<Vec<_>>>() else {
        return CommandPlan::refused(ErrorCode::InvalidRequest, "A broker of the target is not registered.");
    };
    if !is_reached(known, &directories, &voters) {
        return CommandPlan::refused(ErrorCode::InvalidRequest, "The voters are not the brokers of the target.");
    }
    let reached = TargetReached { id: *topic, partition: *partition, epoch: target.epoch, directories };
    CommandPlan::new(vec![Change::TargetDone(reached)], CommandResult::FinishedReassignment)
}

/// Whether a completion report for `epoch` refers to the current `target`. An earlier target may have had the same
/// brokers, so only the epoch tells them apart (R15).
#[mutation(BelieveLateTarget => true)]
fn is_current(target: &Reassignment, epoch: u64) -> bool {
    target.epoch == epoch
}

/// Whether `voters` are exactly the reassignment's target brokers, each with its registered data directory (R15).
/// `directories` lists the registered directories in the order of the target.
#[mutation(BelieveLateTarget => true)]
fn is_reached(known: &Assignment, directories: &[DirectoryId], voters: &BTreeMap<BrokerId, DirectoryId>) -> bool {
    let mut target = known.target_hosts().zip(directories);
    voters.len() == directories.len() && target.all(|(id, directory)| voters.get(&id) == Some(directory))
}
