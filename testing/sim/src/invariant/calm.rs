//! Invariant I13: without faults, the first leader that commits remains the leader. Split votes may happen before that.

use crate::ghost::Ghost;

/// Checks a partition in a run without faults.
///
/// # Errors
/// Leaders of more than one epoch have committed.
pub fn check(ghost: &Ghost) -> Result<(), String> {
    let epochs = ghost.commits.len();
    if epochs > 1 { Err(format!("leaders of {epochs} epochs committed in a run without faults")) } else { Ok(()) }
}
