//! Invariant I27: no operation leaves a partition fewer in-sync replicas than it found, faults apart.
//!
//! Any replica may lag for a moment. So the checker notes the high watermark when a move begins, and counts the voters
//! that have the records below it. An operation also keeps a partition's number of replicas and of racks.

use std::collections::BTreeSet;

use millrace_metadata::membership::{Operation, OperationKind};
use millrace_metadata::{Assignment, Image, Topic};
use millrace_types::{BrokerId, Offset};

/// The state of a partition when an operation began to move it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Found {
    /// The metadata epoch that set the target.
    pub epoch: u64,
    /// The high watermark.
    pub high_watermark: Offset,
    /// The number of voters that had all records below the high watermark, at most the size of the target.
    pub copies: usize,
}

/// Counts the logs, given by their end offsets, that reach `high_watermark`.
#[must_use]
pub fn copies(ends: &[Offset], high_watermark: Offset) -> usize {
    ends.iter().filter(|end| **end >= high_watermark).count()
}

/// Checks the end offsets of the present data voters.
///
/// # Errors
/// Fewer voters have the records than when the move began.
pub fn check(found: Found, ends: &[Offset]) -> Result<(), String> {
    if copies(ends, found.high_watermark) >= found.copies {
        return Ok(());
    }
    Err(format!("the logs of the voters end at {ends:?}, but an operation began with {found:?}"))
}

/// Checks the target `to` that an operation of `kind` has set for the assignment `before` of a partition of `topic`.
///
/// # Errors
/// The target has fewer replicas although no operator has allowed that, or a rebalance loses a rack.
pub fn check_target(
    image: &Image,
    topic: &Topic,
    (before, to): (&Assignment, &[BrokerId]),
    kind: OperationKind,
) -> Result<(), String> {
    let from = before.target_replicas();
    // The permission of one decommission holds for all operations, since they share the remaining brokers. The offsets
    // of groups follow the size of the cluster by themselves.
    let permits = |one: &Operation| matches!(one.kind, OperationKind::Decommission { reduce_replicas: true, .. });
    let may_reduce = topic.internal || image.membership().operations.values().any(permits);
    let fewest = if may_reduce { from.len().min(image.data_brokers().count()) } else { from.len() };
    if to.len() < fewest {
        return Err(format!("{kind:?} reduces the replicas from {from:?} to {to:?}"));
    }
    // A broker that leaves may be the only one in its rack, and the operator chooses the rack of a replacement.
    let racks = |brokers: &[BrokerId]| {
        brokers.iter().filter_map(|id| image.broker(*id)?.rack.as_deref()).collect::<BTreeSet<_>>().len()
    };
    // The receiver of an unfinished move may be lost too, so only brokers that already have a replica count.
    let stays = |id: &BrokerId| before.replicas.contains(id) && !image.membership().is_leaving(*id);
    let staying: Vec<BrokerId> = from.iter().copied().filter(stays).collect();
    if matches!(kind, OperationKind::Rebalance { .. }) && racks(to) < racks(&staying) {
        return Err(format!("{kind:?} loses a rack by the move from {from:?} to {to:?}"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replacing_a_complete_voter_by_a_lagging_one_is_a_violation() {
        let found = Found { epoch: 1, high_watermark: 10, copies: copies(&[12, 10, 4], 10) };
        assert_eq!(check(found, &[20, 4, 11]), Ok(()));
        assert!(check(found, &[20, 4, 9]).is_err());
    }
}
