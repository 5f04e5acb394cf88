//! Invariant I28: operations, such as a decommission or a rebalance, stay within their limits.
//!
//! A broker has at most one operation and a few concurrent reassignments (membership rule P4). The cluster replaces
//! lost brokers by itself only if few are lost (rule P6).
//!
//! Heals, which replace lost brokers, run for less than a third of the brokers at once, and never in a run without
//! faults. A heal that has moved all that it can does not count.

use std::collections::{BTreeMap, BTreeSet};

use millrace_metadata::Image;
use millrace_metadata::membership::{Operation, OperationKind};
use millrace_metadata::moves::{is_remnant, moving};
use millrace_types::{BrokerId, TopicPartition};

use super::violation;
use crate::observed::Violation;
use crate::queue::Micros;

const NAME: &str = "limits";

/// Operations may move at most this many partitions to one broker at once, and at most this many away from it.
const MAX_MOVES: usize = 4;

/// The same limit with the moves that are old enough to be stuck.
const MAX_OPEN_MOVES: usize = 16;

/// No executor takes a younger move for stuck, even if its clock is fast.
const YOUNG: Micros = 4_000_000;

/// The time since which operations have been moving each partition.
#[derive(Debug, Default)]
pub struct MoveAges(BTreeMap<TopicPartition, Micros>);

impl MoveAges {
    /// Checks the moves of the newest `image` that are too young to be stuck.
    ///
    /// # Errors
    /// Too many of them go into or out of one broker.
    pub fn check(&mut self, image: &Image, now: Micros) -> Result<(), Violation> {
        self.0 = moving(image).map(|(at, ..)| (at, self.0.get(&at).copied().unwrap_or(now))).collect();
        check_moves(image, MAX_MOVES, |at| self.0.get(&at).is_some_and(|since| now < since + YOUNG))
    }
}

/// Checks the operations in one state of the metadata, and the reassignments that they have begun.
///
/// # Errors
/// Two operations are about the same broker, or too many partitions move into or out of one broker.
pub fn check(image: &Image) -> Result<(), Violation> {
    let operations = &image.membership().operations;
    let mut subjects = BTreeSet::new();
    if let Some(twice) = operations.values().filter_map(|one| one.kind.subject()).find(|id| !subjects.insert(*id)) {
        return violation(NAME, format!("broker {twice} is the subject of two operations: {operations:?}"));
    }
    check_moves(image, MAX_OPEN_MOVES, |_| true)
}

fn check_moves(image: &Image, limit: usize, counts: impl Fn(TopicPartition) -> bool) -> Result<(), Violation> {
    let operations = &image.membership().operations;
    let mut moves: BTreeMap<(&str, BrokerId), usize> = BTreeMap::new();
    for (_, _, assignment) in moving(image).filter(|(at, ..)| counts(*at)) {
        let number = assignment.reassignment.as_ref().and_then(|reassignment| reassignment.operation);
        if !number.is_some_and(|number| operations.contains_key(&number)) {
            continue;
        }
        let from = &assignment.replicas;
        let to = assignment.target_replicas();
        let into = to.iter().filter(|id| !from.contains(id)).map(|id| ("into", *id));
        let out_of = from.iter().filter(|id| !to.contains(id)).map(|id| ("out of", *id));
        into.chain(out_of).for_each(|end| *moves.entry(end).or_default() += 1);
    }
    match moves.into_iter().find(|(_, count)| *count > limit) {
        Some(((way, id), count)) => {
            violation(NAME, format!("{count} moves go {way} broker {id} at epoch {}", image.epoch()))
        }
        None => Ok(()),
    }
}

/// Checks a new `operation` if it is a heal, the automatic replacement of a lost broker. `was_disturbed` tells whether
/// the run has any faults.
///
/// # Errors
/// A broker is healed in a run without faults, or at least a third of the brokers are being healed at once.
pub fn check_heal(image: &Image, operation: &Operation, was_disturbed: bool) -> Result<(), Violation> {
    let OperationKind::Heal { broker, .. } = operation.kind else { return Ok(()) };
    if !was_disturbed {
        return violation(NAME, format!("broker {broker} counts as lost in a run without faults"));
    }
    let heals = image.membership().operations.values().filter(|one| matches!(one.kind, OperationKind::Heal { .. }));
    let lost: Vec<BrokerId> = heals.filter_map(|one| one.kind.subject()).collect();
    let remnants = lost.iter().filter(|id| **id != broker && is_remnant(image, **id)).count();
    let healed = lost.len() - remnants;
    let brokers = image.brokers().len() - remnants;
    if 3 * healed >= brokers {
        return violation(NAME, format!("{healed} of {brokers} brokers are healed at once, as in a cut network"));
    }
    Ok(())
}
