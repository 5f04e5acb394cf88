//! The state and logic of the session with one peer: connections, handshake, send queues and timeouts.
//!
//! Three measures keep fetch responses from filling a queue:
//!
//! - If a follower repeats a fetch, the leader's broker drops the second response while the first is queued, and for
//!   400 ms after it has written the first to the socket. In a stream (R25), the leader does not answer a
//!   repeated fetch at all.
//! - A leader delays its responses to an in-sync follower while 128 MiB are queued for the follower's broker. For other
//!   followers, it does so from 64 MiB on.
//! - The socket option `TCP_NOTSENT_LOWAT` keeps the kernel from buffering much unsent data, so the backlog stays in
//!   the queue, where these limits see it.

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

pub(super) use channel::channel_for;
pub use channel::{MAX_CHANNELS, channel_of};
pub(super) use output::Output;
pub use responses::UNREPORTED_BYTES;
pub(super) use responses::is_repeatable;
pub use state::PeerStatus;
pub(super) use state::{Peer, is_known_message};
