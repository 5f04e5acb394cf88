//! No session begins before the peer's process start is stored durably.

use millrace_raft::ReplicaInstance;

use crate::sessions::peer::tests::world::World;

pub(crate) fn check(world: &mut World, process: usize, from: ReplicaInstance) {
    let disk = &world.disks[world.processes[process].disk];
    let durable = disk.remembered.get(&from.key.directory).map(|start| start.incarnation);
    if durable != Some(from.incarnation) {
        world.violate("durable", format!("a session with {from:?}, but the stored start is {durable:?}"));
    }
}
