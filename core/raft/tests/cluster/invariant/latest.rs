//! I6: the latest offset that a leader reports is not lower than any that earlier leaders have reported.

use millrace_raft::Status;

use super::Checked;
use crate::world::World;

pub(super) fn check(world: &World, at: usize, status: &Status) -> Checked {
    let Some(latest) = world.hosts[at].raft.as_ref().and_then(millrace_raft::Raft::latest) else { return Ok(()) };
    let before = world.ghost.high_watermarks.range(..status.epoch).map(|(_, reported)| *reported).max().unwrap_or(0);
    if latest >= before {
        return Ok(());
    }
    Err(format!("{} reports {latest} in epoch {}, {before} was reported before", world.hosts[at].key, status.epoch))
}
