//! Invariant I6: the latest offset that a leader reports is never below that of an earlier leader (KIP-207).

use millrace_types::{LeaderEpoch, Offset};

use crate::ghost::Ghost;

/// Checks the offset `latest` that the leader of `epoch` reports.
///
/// # Errors
/// An earlier leader had a higher high watermark.
pub fn check(ghost: &Ghost, epoch: LeaderEpoch, latest: Offset) -> Result<(), String> {
    let before = ghost.high_watermarks.range(..epoch).map(|(_, offset)| *offset).max().unwrap_or(0);
    if latest >= before {
        Ok(())
    } else {
        Err(format!("epoch {epoch} reports latest offset {latest}, but an earlier epoch reached {before}"))
    }
}
