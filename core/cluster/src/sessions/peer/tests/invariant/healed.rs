//! After the faults end, the session is up, every channel is open, and all messages have arrived.

use std::time::Duration;

use crate::sessions::peer::tests::plan::Profile;
use crate::sessions::peer::tests::process::{CATCH_UP, CLASSES, SLOTS, channel};
use crate::sessions::peer::tests::world::World;

pub(crate) fn check(world: &mut World) {
    if world.plan.profile == Profile::Disks {
        return;
    }
    let living: Vec<usize> = (0..world.processes.len()).filter(|at| world.processes[*at].alive).collect();
    let [one, other] = living[..] else {
        return world.violate("healed", format!("{} processes live", living.len()));
    };
    for (from, to) in [(one, other), (other, one)] {
        let sender = &world.processes[from];
        let receiver = &world.processes[to];
        let status = sender.core.peer().status();
        if status.session.is_none() || status.open != sender.core.peer().links.len() {
            return world.violate("healed", format!("process {from}: {status:?}"));
        }
        let received = receiver.received.get(&from).copied().unwrap_or([0; SLOTS]);
        // Every message must have arrived, with two exceptions: the catch-up rate limit still delays it, or a full
        // queue dropped it and the loss was reported. `paid` means that the rate limit has delayed nothing for 200 ms.
        let paid = sender.core.peer().quota.ready().after(Duration::from_millis(200)) < world.instant();
        let late = |slot: usize| {
            let link = &sender.core.peer().links[usize::from(channel(slot, sender.core.peer().channels()))];
            let notified = sender.notified[slot] == sender.sent[slot] && receiver.excused[slot];
            let waits = slot % CLASSES == CATCH_UP && !(link.queue.is_empty() && paid);
            received[slot] != sender.sent[slot] && !notified && !waits
        };
        if let Some(slot) = (0..SLOTS).find(|slot| late(*slot)) {
            let text = format!("slot {slot}: {} of {} came from process {from}", received[slot], sender.sent[slot]);
            return world.violate("healed", text);
        }
        // Without injected faults, expect one session and no resets, unless a queue overflow has closed a connection.
        let overflows = status.overflows + receiver.core.peer().status().overflows;
        let calm = world.plan.profile != Profile::Faults && overflows == 0;
        if calm && (sender.sessions, status.resets) != (1, 0) {
            return world.violate("calm", format!("{status:?}"));
        }
    }
}
