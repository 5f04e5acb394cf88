//! Frames may take a shortcut only on open connections, and only while the replicas know of their session.

use crate::sessions::LinkId;
use crate::sessions::codec::{Batch, IncomingFrame, LENGTH_LEN};
use crate::sessions::peer::tests::network::name;
use crate::sessions::peer::tests::world::World;

/// The connections of `process` whose frames would take a shortcut.
fn delivering(world: &World, process: usize) -> Vec<LinkId> {
    let frame = IncomingFrame::from(Batch::new().finish().to_bytes().slice(LENGTH_LEN..));
    let links = (0..world.connections.len()).flat_map(|connection| [name(connection, 0), name(connection, 1)]);
    links.filter(|link| world.processes[process].shortcuts.may_deliver(*link, &frame)).collect()
}

/// Checks a process whose replicas are about to learn that a session has begun or ended.
pub(crate) fn at_notice(world: &mut World, process: usize) {
    let links = delivering(world, process);
    if !links.is_empty() {
        world.violate("shortcuts", format!("{links:?} deliver outside of a session"));
    }
}

pub(crate) fn after_step(world: &mut World, process: usize) {
    let mut open: Vec<LinkId> =
        world.processes[process].core.peer().links.iter().filter_map(|link| link.open()).collect();
    open.sort_unstable();
    let links = delivering(world, process);
    if links != open {
        world.violate("shortcuts", format!("{links:?} deliver, and {open:?} are open"));
    }
}
