//! Checks that queue sizes, frame sizes and the catch-up channel's rate stay within their limits.

use crate::frame::Frame;
use crate::sessions::LinkId;
use crate::sessions::codec::{LENGTH_LEN, PeerFrame, decode};
use crate::sessions::peer::tests::network::of_name;
use crate::sessions::peer::tests::world::World;

/// The size of the test's longest message in bytes, including its frame.
const LONGEST: usize = 3_300;
/// The memory overhead of a queued message.
const ENTRY: usize = 256;
/// The bytes of a frame in addition to its messages, rounded up.
const OVERHEAD: usize = 64;

pub(crate) fn queues(world: &mut World, process: usize) {
    let process = &world.processes[process];
    let status = process.core.peer().status();
    let settings = &process.settings;
    let links = process.core.peer().links.len();
    let memory = status.queued_bytes + status.queued_messages * ENTRY;
    let held = memory <= links * settings.queue_bytes.max(LONGEST + ENTRY);
    let unwritten = process
        .core
        .peer()
        .links
        .iter()
        .all(|link| link.unwritten <= settings.window + OVERHEAD + settings.frame_bytes.max(LONGEST));
    if !(held && unwritten) {
        world.violate("bounded", format!("{status:?}"));
    }
}

pub(crate) fn frame(world: &mut World, process: usize, link: LinkId, frame: &Frame) {
    let Ok(PeerFrame::Messages(messages)) = decode(frame.to_bytes().slice(LENGTH_LEN..)) else { return };
    let channel = world.connections[of_name(link).0].channel;
    let now = world.now;
    let source = &mut world.processes[process];
    let settings = &source.settings;
    let count = messages.len();
    let fits = count == 1 || (count <= settings.frame_messages && frame.len() <= settings.frame_bytes + OVERHEAD);
    if channel == source.core.peer().catch_up_channel() {
        source.caught_up += frame.len();
    }
    let micros = u64::try_from(LONGEST.max(settings.frame_bytes)).expect("small") * 1_000_000 / settings.catch_up_rate;
    let paid = u64::try_from(source.caught_up).expect("small") * 1_000_000 / settings.catch_up_rate;
    if !fits || paid > now - source.born + 100_000 + micros {
        let text = format!("a frame of {count} messages, {} bytes; {paid} us of the rate", frame.len());
        world.violate("bounded", text);
    }
}
