//! Invariant I3: committed records never change, and every later leader has them (Raft 5.4).

use millrace_raft::Status;
use millrace_types::LeaderEpoch;

use crate::ghost::{Ghost, Mirror};

/// Checks that the new leader of `epoch` has every batch that an earlier leader committed, or moved its high watermark
/// past (I5). `mirror` is the checkers' copy of the leader's log.
///
/// # Errors
/// The leader lacks such a batch.
pub fn check_leader(ghost: &Ghost, mirror: &Mirror, epoch: LeaderEpoch) -> Result<(), String> {
    for (what, required) in [("committed", &ghost.committed), ("acknowledged", &ghost.passed)] {
        for (base, (batch, since)) in required {
            let gone = batch.last >= mirror.start && *base >= mirror.start && mirror.batches.get(base) != Some(batch);
            if *since < epoch && gone {
                return Err(format!("epoch {epoch} begins without {batch:?} at {base}, {what} in epoch {since}"));
            }
        }
    }
    Ok(())
}

/// Records the batches that a leader has newly committed.
///
/// # Errors
/// A different batch was already committed at the same offset.
pub fn check_commit(ghost: &mut Ghost, mirror: &Mirror, status: &Status) -> Result<(), String> {
    let Some(commit) = status.commit else { return Ok(()) };
    let known = ghost.commits.insert(status.epoch, commit).unwrap_or(0);
    ghost.commits.entry(status.epoch).and_modify(|now| *now = (*now).max(known));
    if commit <= known {
        return Ok(());
    }
    for (base, batch) in mirror.batches.range(..commit).rev().take_while(|(_, batch)| batch.last >= known) {
        if batch.last >= commit {
            continue;
        }
        let before = ghost.committed.entry(*base).or_insert((*batch, status.epoch));
        if before.0 != *batch {
            return Err(format!(
                "offset {base}: {:?} was committed in epoch {}, but now {batch:?} is",
                before.0, before.1
            ));
        }
    }
    Ok(())
}
