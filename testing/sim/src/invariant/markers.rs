//! Invariant I4: after a replica starts, no leader epoch begins above its log end offset, and the epochs and their
//! start offsets are in order.

use millrace_raft::Raft;
use millrace_types::Offset;

/// Checks a replica that has just started. `end` is its log end offset.
///
/// # Errors
/// Its epochs contradict its log.
pub fn check(raft: &Raft, end: Offset) -> Result<(), String> {
    let epochs: Vec<_> = raft.epochs().collect();
    let ordered = epochs.is_sorted_by(|a, b| a.epoch < b.epoch && a.start <= b.start);
    if ordered && epochs.iter().all(|known| known.start <= end) {
        return Ok(());
    }
    Err(format!("epochs {epochs:?} are out of order or begin after the log end offset {end}"))
}
