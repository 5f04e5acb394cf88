//! Invariant I12: the log position of a witness (a voter that stores no records) is never ahead of an in-sync
//! replica's.
//!
//! So if the leader fails, the witness can vote for any remaining in-sync replica (rule R14). Replicas that a new
//! leader counts as in sync before they have fetched from it are exempt.

use millrace_raft::{ReplicaKey, RoleKind, Status};

use crate::ghost::Ghost;

/// Compares the status of `witness` with the replicas that `leader` counts as in sync.
///
/// # Errors
/// An in-sync replica has not durably stored its log up to the witness's position.
pub fn check(
    ghost: &Ghost,
    witness: &Status,
    leads: ReplicaKey,
    leader: &Status,
    in_sync: &[(ReplicaKey, Status)],
) -> Result<(), String> {
    if witness.epoch != leader.epoch || witness.role != RoleKind::Follower {
        return Ok(());
    }
    for (key, held) in in_sync.iter().filter(|(_, held)| held.epoch == leader.epoch && !held.recovering) {
        // Skip a newly elected leader that has not yet acknowledged a position in its own epoch.
        if *key == leads && held.acknowledged.epoch < leader.epoch {
            continue;
        }
        let acknowledged = ghost.acks.get(&(leader.epoch, *key)).copied().unwrap_or(0);
        let is_durable = witness.position.epoch < leader.epoch || acknowledged >= witness.position.offset;
        if held.position < witness.position || !is_durable {
            let has = format!("holds {:?}, {acknowledged} of it durably", held.position);
            return Err(format!("{key} {has}, and is in sync; the witness is ahead at {:?}", witness.position));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_raft::{Acknowledged, Position};
    use millrace_types::{BrokerId, DirectoryId};

    fn status(role: RoleKind, epoch: i32, offset: i64) -> Status {
        Status {
            role,
            epoch,
            leader: None,
            position: Position { epoch, offset },
            acknowledged: Acknowledged { epoch, offset },
            high_watermark: 0,
            log_start: 0,
            commit: None,
            epoch_start: None,
            in_sync: Vec::new(),
            recovering: false,
            unanimous: false,
            is_busy: false,
        }
    }

    #[test]
    fn a_witness_ahead_of_an_in_sync_replica_is_a_violation() {
        let key = |broker| ReplicaKey { broker: BrokerId(broker), directory: DirectoryId::from_u128(1) };
        let leader = status(RoleKind::Leader, 3, 10);
        let follower = status(RoleKind::Follower, 3, 8);
        let in_sync = [(key(1), leader.clone()), (key(2), follower)];
        let mut ghost = Ghost::default();
        ghost.acks.extend([((3, key(1)), 10), ((3, key(2)), 7)]);
        let check = |witness: Status, ghost: &Ghost| check(ghost, &witness, key(1), &leader, &in_sync);
        assert_eq!(check(status(RoleKind::Follower, 3, 7), &ghost), Ok(()));
        assert!(check(status(RoleKind::Follower, 3, 8), &ghost).is_err(), "the follower has not flushed");
        ghost.acks.insert((3, key(2)), 8);
        assert_eq!(check(status(RoleKind::Follower, 3, 8), &ghost), Ok(()));
        assert!(check(status(RoleKind::Follower, 3, 9), &ghost).is_err(), "the follower is behind");
        assert_eq!(check(status(RoleKind::Unattached, 4, 9), &ghost), Ok(()), "the witness is in another epoch");
    }
}
