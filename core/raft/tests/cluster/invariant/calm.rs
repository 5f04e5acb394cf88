//! I13: in a run without faults, only one leader ever commits records. Failed elections before that leader's are
//! allowed.

use super::Checked;
use crate::world::World;

pub(super) fn check(world: &World) -> Checked {
    let epochs = world.ghost.commits.len();
    if epochs > 1 { Err(format!("{epochs} epochs without a fault")) } else { Ok(()) }
}
