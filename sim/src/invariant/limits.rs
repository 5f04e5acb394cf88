//! Invariant I28: operations stay within their limits (membership P4 and P6).

use std::collections::{BTreeMap, BTreeSet};

use millrace_metadata::Image;
use millrace_metadata::membership::{Operation, OperationKind};
use millrace_types::BrokerId;

use super::violation;
use crate::observed::Violation;

const NAME: &str = "limits";

/// The most moves of operations into one broker, and out of one broker.
const MAX_MOVES: usize = 4;

/// Checks the operations and their moves in one image.
///
/// # Errors
/// A broker is the subject of two operations, or has too many moves.
pub fn check(image: &Image) -> Result<(), Violation> {
    let operations = &image.membership().operations;
    let mut subjects = BTreeSet::new();
    if let Some(twice) = operations.values().filter_map(|one| one.kind.subject()).find(|id| !subjects.insert(*id)) {
        return violation(NAME, format!("broker {twice} is the subject of two operations: {operations:?}"));
    }
    let mut moves: BTreeMap<(&str, BrokerId), usize> = BTreeMap::new();
    for assignment in image.topics().flat_map(|topic| &topic.partitions) {
        let number = assignment.reassignment.as_ref().and_then(|reassignment| reassignment.operation);
        if !number.is_some_and(|number| operations.contains_key(&number)) {
            continue;
        }
        let (from, to) = (&assignment.replicas, assignment.target_replicas());
        let into = to.iter().filter(|id| !from.contains(id)).map(|id| ("into", *id));
        let out_of = from.iter().filter(|id| !to.contains(id)).map(|id| ("out of", *id));
        into.chain(out_of).for_each(|end| *moves.entry(end).or_default() += 1);
    }
    match moves.into_iter().find(|(_, count)| *count > MAX_MOVES) {
        Some(((way, id), count)) => {
            violation(NAME, format!("{count} moves go {way} broker {id} at epoch {}", image.epoch()))
        }
        None => Ok(()),
    }
}

/// Checks an operation that has just begun. `was_disturbed` tells whether a fault has ever hit its subject.
///
/// # Errors
/// A broker is healed that was never away, or a third of the brokers is healed at once.
pub fn check_heal(image: &Image, operation: &Operation, was_disturbed: bool) -> Result<(), Violation> {
    let OperationKind::Heal { broker, .. } = operation.kind else { return Ok(()) };
    if !was_disturbed {
        return violation(NAME, format!("broker {broker} counts as lost in a run without faults"));
    }
    let is_heal = |one: &&Operation| matches!(one.kind, OperationKind::Heal { .. });
    let (healed, brokers) = (image.membership().operations.values().filter(is_heal).count(), image.brokers().len());
    if 3 * healed >= brokers {
        return violation(NAME, format!("{healed} of {brokers} brokers are healed at once, as in a cut network"));
    }
    Ok(())
}
