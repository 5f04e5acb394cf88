//! I12: the witness (a voter without records) is never ahead of an in-sync replica, so it can vote for whichever
//! in-sync replica survives.

use millrace_raft::RoleKind;

use super::Checked;
use crate::world::World;

pub(super) fn check(world: &World) -> Checked {
    let Some(leader) = world.leaders().pop() else { return Ok(()) };
    let leads = world.hosts[leader].raft.as_ref().expect("it leads");
    let status = leads.status();
    let Some(witness) = world.hosts.iter().filter(|host| host.witness).find_map(|host| host.raft.as_ref()) else {
        return Ok(());
    };
    let reported = witness.status();
    if reported.epoch != status.epoch || reported.role != RoleKind::Follower {
        return Ok(());
    }
    for key in leads.in_sync_full() {
        let Some(host) = world.hosts[world.index(key)].raft.as_ref().filter(|raft| raft.me().key == key) else {
            continue;
        };
        let held = host.status();
        if key == leads.me().key && held.acknowledged.epoch < status.epoch {
            // Skip a new leader whose own epoch marker is not durable yet.
            continue;
        }
        let durable = world.hosts[world.index(key)].disk.durable.end() >= held.position.offset;
        let known = (held.acknowledged.epoch, held.acknowledged.offset);
        // If the whole log is on disk, use its end instead of the acknowledged position. Right after a restart that
        // position is too low: recovery has flushed the log, but Raft learns so only in the next step.
        let holds = if durable { (held.position.epoch, held.position.offset) } else { known };
        let behind = holds < (reported.position.epoch, reported.position.offset);
        if behind && held.epoch == status.epoch && !held.recovering {
            return Err(format!("{key} holds {} and is in sync, the witness {}", held.acknowledged, reported.position));
        }
    }
    Ok(())
}
