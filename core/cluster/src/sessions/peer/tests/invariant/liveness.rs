//! Checks that session-up and session-down events alternate, and that a silent connection is closed in time.

use millrace_types::Instant;

use crate::sessions::peer::tests::world::World;

pub(crate) fn alternates(world: &mut World, process: usize, up: bool) {
    if world.processes[process].up == up {
        world.violate("alternates", format!("the session is up twice, or down twice: {up}"));
    }
}

pub(crate) fn is_past(world: &mut World, process: usize, last_received: Instant) {
    if last_received > world.instant() || last_received == Instant::ZERO {
        world.violate("liveness", format!("process {process} reports a last frame at {last_received:?}"));
    }
}

/// Checks that no open connection stays silent for longer than one and a half session timeouts. If the process has ever
/// lagged, the bound is four timeouts, plus the stalls that it has reported. A connection counts as open once it has received the hello and one more frame.
pub(crate) fn silence(world: &mut World) {
    let mut found = None;
    for (number, connection) in world.connections.iter().enumerate() {
        for end in 0..2 {
            let Some(process) = connection.ends[end].map(|process| &world.processes[process]) else { continue };
            let timeout = process.settings.session_timeout;
            let bound = process.lagged.map_or(timeout * 3 / 2, |stalls| 4 * timeout + stalls);
            let bound = bound + std::time::Duration::from_millis(2);
            let (frames, last) = connection.frames[end];
            if process.alive && !connection.closed[end] && frames > 1 && world.instant().since(last) > bound {
                found = Some(format!("connection {number}, end {end}: nothing since {last:?}"));
            }
        }
    }
    if let Some(text) = found {
        world.violate("silence", text);
    }
}
