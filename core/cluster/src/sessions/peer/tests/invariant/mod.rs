//! The invariants, one per file. They are checked at each effect, after each step, periodically, or at the end.

mod bounded;
mod durable;
mod fenced;
mod healed;
mod liveness;
mod losses;
mod shortcuts;
mod urgent;

use super::world::World;
use crate::sessions::{SessionNotice, SessionsEffect, SocketEffect};

/// Checks the invariants that apply before an effect is carried out.
pub(crate) fn at_effect(world: &mut World, process: usize, effect: &SessionsEffect) {
    match effect {
        SessionsEffect::Reachable(from) => {
            durable::check(world, process, *from);
            fenced::session(world, process, *from);
            liveness::alternates(world, process, true);
        }
        SessionsEffect::Notify { notice: SessionNotice::Down { last_received, .. }, .. } => {
            liveness::alternates(world, process, false);
            liveness::is_past(world, process, *last_received);
            shortcuts::at_notice(world, process);
        }
        SessionsEffect::Notify { notice: SessionNotice::Up(_), .. } => shortcuts::at_notice(world, process),
        SessionsEffect::Deliver { from, messages } => {
            for message in messages {
                fenced::message(world, process, *from, message);
                losses::check(world, process, message);
            }
        }
        SessionsEffect::Socket(SocketEffect::Write { connection, frame }) => {
            let frame = &frame.clone().seal();
            urgent::check(world, *connection, frame);
            bounded::frame(world, process, *connection, frame);
        }
        _ => {}
    }
}

pub(crate) fn after_step(world: &mut World, process: usize) {
    bounded::queues(world, process);
    if world.plan.takes_shortcuts {
        shortcuts::after_step(world, process);
    }
}

/// Runs the periodic invariant checks.
pub(crate) fn at_rest(world: &mut World) {
    liveness::silence(world);
}

/// Runs the final invariant checks, long after the last fault.
pub(crate) fn at_end(world: &mut World) {
    healed::check(world);
}
