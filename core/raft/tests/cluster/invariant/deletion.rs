//! I21: once DeleteRecords is acknowledged, the records are durably deleted on every in-sync replica and on a majority
//! of the voters. A later leader must have deleted them too before it reports its latest offset.

use millrace_raft::{ReplicaKey, Status};

use super::Checked;
use crate::world::World;

pub(super) fn check(world: &mut World, at: usize, status: &Status) -> Checked {
    let Some(raft) = world.hosts[at].raft.as_ref() else { return Ok(()) };
    let before = world.ghost.deleted.range(..status.epoch).map(|(_, start)| *start).max().unwrap_or(0);
    if raft.latest().is_some() && status.log_start < before {
        let key = world.hosts[at].key;
        let start = status.log_start;
        return Err(format!("{key} leads from {start} on, and what is below {before} was deleted"));
    }
    let deleted = raft.deleted_everywhere().unwrap_or(0);
    if deleted <= world.ghost.deleted.get(&status.epoch).copied().unwrap_or(0) {
        return Ok(());
    }
    let has_deleted = |key: ReplicaKey| {
        let host = &world.hosts[world.index(key)];
        host.key != key || host.store.log_start >= deleted
    };
    if let Some(key) = status.in_sync.iter().find(|key| !has_deleted(**key)) {
        return Err(format!("{key} is in sync and holds what is below {deleted}"));
    }
    let members = raft.configuration();
    let count = members.voters.iter().filter(|voter| has_deleted(voter.key)).count();
    if count < members.majority() {
        return Err(format!("{count} voters have deleted what is below {deleted}"));
    }
    world.ghost.deleted.insert(status.epoch, deleted);
    Ok(())
}
