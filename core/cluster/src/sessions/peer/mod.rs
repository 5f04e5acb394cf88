//! The state and logic of the session with one peer: connections, handshake, send queues and timeouts.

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
mod shard;
mod state;
#[cfg(test)]
mod tests;

pub(super) use output::Output;
pub use responses::UNREPORTED_BYTES;
pub use shard::{MAX_SHARDS, shard_of};
pub(super) use state::Peer;
pub use state::PeerStatus;
