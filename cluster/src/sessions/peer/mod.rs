//! The private part of the sessions core for one peer: connections, handshake, send queues and timeouts.

mod core;
mod event;
mod frames_out;
mod handshake;
mod known_starts;
mod link;
mod pace;
mod queue;
mod responses;
mod session;
mod shard;
#[cfg(test)]
mod tests;

pub use self::core::{Peer, PeerStatus};
pub use event::{LinkId, Outgoing, PeerEffect, PeerEvent, Remembered};
pub use responses::UNREPORTED_BYTES;
pub use shard::{Lost, MAX_SHARDS, shard_of};
