//! Simulated connections. Each direction delivers in order, and may fall silent permanently.

use millrace_types::Instant;

use crate::sessions::LinkId;

/// A connection between two processes.
#[derive(Debug)]
pub(crate) struct Connection {
    /// The dialing and the accepting process.
    pub(crate) ends: [Option<usize>; 2],
    pub(crate) channel: u8,
    /// For each end, whether it has closed the connection or seen it closed.
    pub(crate) closed: [bool; 2],
    /// For each end, whether frames to it are dropped.
    pub(crate) mute: [bool; 2],
    /// For each end, the arrival time of the last frame or reset sent to it.
    pub(crate) arrived: [Instant; 2],
    /// For each end, the number of frames received and the time of the last.
    pub(crate) frames: [(u64, Instant); 2],
    /// Whether the accepting end has read a hello.
    pub(crate) greeted: bool,
}

impl Connection {
    pub(crate) fn new(dialer: Option<usize>, acceptor: usize, channel: u8) -> Self {
        Self {
            ends: [dialer, Some(acceptor)],
            channel,
            closed: [false; 2],
            mute: [false; 2],
            arrived: [Instant::ZERO; 2],
            frames: [(0, Instant::ZERO); 2],
            greeted: false,
        }
    }
}

/// The id by which the process at `end` knows the connection.
pub(crate) fn name(connection: usize, end: usize) -> LinkId {
    LinkId::try_from(connection * 2 + end).expect("small")
}

/// The inverse of [`name`]: returns the connection and the end.
pub(crate) fn of_name(link: LinkId) -> (usize, usize) {
    let link = usize::try_from(link).expect("small");
    (link / 2, link % 2)
}
