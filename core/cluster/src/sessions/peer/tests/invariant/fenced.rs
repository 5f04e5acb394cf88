//! Checks that a session is never established with an outdated process of the peer, or with a process that runs on a
//! copied or restored disk.

use millrace_raft::ReplicaInstance;

use crate::sessions::codec::PeerMessage;
use crate::sessions::peer::tests::process::{broker, read};
use crate::sessions::peer::tests::world::World;

/// Checks the peer `from`, with which `process` has just begun a session. The peer must be a process of the simulation,
/// and must not run on a rolled-back disk.
///
/// So if an earlier session used the same data directory, the peer's history of process starts must include the process
/// of that session.
pub(crate) fn session(world: &mut World, process: usize, from: ReplicaInstance) {
    let side = world.processes[process].side;
    let disk = world.processes[process].disk;
    let accepted = world.disks[disk].accepted.get(&from.key.directory).copied();
    let fits =
        |start: &crate::sessions::codec::StartId| accepted.is_none_or(|known| start.incarnation >= known.incarnation);
    let last = world.disks[disk].remembered.get(&from.key.directory).copied();
    let start = world.processes.iter().find(|other| {
        let is_it = other.directory == from.key.directory && other.start().incarnation == from.incarnation;
        is_it && last.is_none_or(|last| last == other.start())
    });
    let descends = |other: &super::super::process::Process| {
        accepted.is_none_or(|known| other.history.contains(&known)) && fits(&other.start())
    };
    let known = start.map(|other| (other.start(), descends(other)));
    match known {
        Some((start, true)) => drop(world.disks[disk].accepted.insert(from.key.directory, start)),
        Some((start, false)) => world.violate("fenced", format!("a session with {start:?} after {accepted:?}")),
        // The search above can also fail because the peer's process start is not stored durably yet. The `durable`
        // invariant is checked first and reports that case.
        None => world.violate("fenced", format!("a session with the unknown process {from:?}")),
    }
    if from.key.broker != broker(1 - side) {
        world.violate("fenced", format!("a session with {from:?}"));
    }
}

/// Checks that a message comes from the process of the current session.
pub(crate) fn message(world: &mut World, process: usize, from: ReplicaInstance, message: &PeerMessage) {
    let (_, sender, _) = read(message);
    let accepted = world.disks[world.processes[process].disk].accepted.get(&from.key.directory).copied();
    let source = &world.processes[sender];
    let same = source.directory == from.key.directory && source.start().incarnation == from.incarnation;
    if !same || accepted != Some(source.start()) || !world.processes[process].up {
        let text = format!("a message of {:?} as of {from:?}, the session is with {accepted:?}", source.start());
        world.violate("fenced", text);
    }
}
