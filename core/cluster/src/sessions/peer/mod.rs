//! The state and logic of the session with one peer: connections, handshake, send queues and timeouts.

mod channel;
mod frames_out;
mod handshake;
mod known_starts;
mod link;
mod output;
mod pace;
mod pieces;
mod queue;
mod responses;
mod session;
mod state;
#[cfg(test)]
mod tests;

pub use channel::{MAX_CHANNELS, channel_of};
pub(super) use output::Output;
pub use responses::UNREPORTED_BYTES;
pub(super) use state::Peer;
pub use state::PeerStatus;
