//! Invariant I2 (log matching, Raft 5.3): if two logs have a batch with the same offset and epoch, the batches are
//! identical, and so are their predecessors. An epoch begins at the same offset in every log.

use millrace_raft::Raft;
use millrace_types::Offset;

use crate::ghost::{Ghost, Mirror};

/// Checks the new batches of a log, whose base offsets are in `added`.
///
/// # Errors
/// Another log has or had a different batch or predecessor for the same offset and epoch.
pub fn check(ghost: &mut Ghost, mirror: &Mirror, added: &[Offset]) -> Result<(), String> {
    for base in added {
        let Some(batch) = mirror.batches.get(base) else { continue };
        let before = mirror.batches.range(..base).next_back().filter(|(_, before)| before.last + 1 == *base);
        let before = before.map(|(_, before)| before.epoch);
        let known = ghost.batches.entry((*base, batch.epoch)).or_insert((*batch, before));
        if known.0 != *batch {
            return Err(format!("offset {base} has {batch:?}, but had {:?} before", known.0));
        }
        match (known.1, before) {
            (Some(known), Some(before)) if known != before => {
                return Err(format!(
                    "the batch at {base} of epoch {} follows epochs {known} and {before}",
                    batch.epoch
                ));
            }
            (None, Some(_)) => known.1 = before,
            _ => {}
        }
    }
    Ok(())
}

/// Whether the log has no gaps, and each of its batches was seen in some log before.
#[must_use]
pub fn knows(ghost: &Ghost, mirror: &Mirror) -> bool {
    let mut ends = mirror.batches.keys().copied().skip(1).chain([mirror.end]);
    mirror.batches.iter().all(|(base, batch)| {
        let known = ghost.batches.get(&(*base, batch.epoch)).is_some_and(|(one, _)| one == batch);
        known && ends.next() == Some(batch.last + 1)
    })
}

/// Checks the start offsets of a replica's last two epochs. A state that is rebuilt from the segments cannot tell
/// where its first epoch has begun, nor can its copies. So that epoch is skipped if the state `may_be_rebuilt`.
///
/// # Errors
/// An epoch begins at a different offset on another replica.
pub fn check_epochs(ghost: &mut Ghost, raft: &Raft, may_be_rebuilt: bool) -> Result<(), String> {
    let unsure = raft.epochs().next().filter(|_| may_be_rebuilt).map_or(0, |first| first.epoch);
    for marker in raft.epochs().rev().take(2).filter(|marker| marker.epoch > unsure) {
        let start = *ghost.starts.entry(marker.epoch).or_insert(marker.start);
        if start != marker.start {
            return Err(format!("epoch {} begins at {start} and at {}", marker.epoch, marker.start));
        }
    }
    Ok(())
}
