//! Checks that votes, fetches and acknowledgements never share a connection with records, where they would have to
//! queue behind the records.

use crate::frame::Frame;
use crate::sessions::LinkId;
use crate::sessions::codec::{LENGTH_LEN, PeerFrame, decode};
use crate::sessions::peer::tests::network::of_name;
use crate::sessions::peer::tests::process::{CLASSES, CONTROL, read};
use crate::sessions::peer::tests::world::World;

pub(crate) fn check(world: &mut World, link: LinkId, frame: &Frame) {
    let Ok(PeerFrame::Messages(messages)) = decode(frame.to_bytes().slice(LENGTH_LEN..)) else { return };
    let channel = world.connections[of_name(link).0].channel;
    for message in &messages {
        let (slot, _, serial) = read(message);
        if (slot % CLASSES == CONTROL) != (channel == 0) {
            world.violate("urgent", format!("slot {slot} number {serial} goes by channel {channel}"));
        }
    }
}
