//! Invariant I7: a replica that may have lost acknowledged records does not lead (rule R11).

use millrace_raft::{RoleKind, Status};

/// Checks the status of a replica.
///
/// # Errors
/// The replica leads while it is recovering.
pub fn check(status: &Status) -> Result<(), String> {
    if status.role == RoleKind::Leader && status.recovering {
        return Err(format!("the replica leads epoch {} while it is recovering", status.epoch));
    }
    Ok(())
}
