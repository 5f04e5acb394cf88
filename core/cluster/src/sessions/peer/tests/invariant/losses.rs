//! Messages arrive in order and at most once. If one is lost, the replicas on both sides are asked to fetch again.

use crate::sessions::codec::PeerMessage;
use crate::sessions::peer::tests::process::{SLOTS, read};
use crate::sessions::peer::tests::world::World;

pub(crate) fn check(world: &mut World, process: usize, message: &PeerMessage) {
    let (slot, sender, serial) = read(message);
    let notified = world.processes[sender].notified[slot];
    let receiver = &mut world.processes[process];
    let excused = std::mem::take(&mut receiver.excused[slot]);
    let received = &mut receiver.received.entry(sender).or_insert([0; SLOTS])[slot];
    let last = std::mem::replace(received, serial);
    if serial <= last {
        world.violate("order", format!("slot {slot}: {serial} arrived after {last}"));
    } else if serial > last + 1 && !(excused && notified >= serial - 1) {
        let text =
            format!("slot {slot}: {serial} follows {last}; notified: receiver {excused}, sender up to {notified}");
        world.violate("losses", text);
    }
}
