//! Sockets to other brokers, on a thread of their own that touches no disk and waits for no partition.
//!
//! ```text
//! arbiter: actor of the sessions <- Arrivals    <- | peer thread | <- sockets
//!                                -> SocketQueue -> |             | -> sockets, keepalives
//! ```
//!
//! `millrace_cluster::sessions` reads and writes the messages. This module splits the bytes into frames, writes frames
//! in their order, and sends keepalives between them. The thread does no work for partitions, so that their load does
//! not make the broker look dead (`docs/peer_protocol.md`, P5).

mod dial;
pub(crate) mod ends;
pub(crate) mod handoff;
mod link;
mod listen;
mod names;
pub(crate) mod thread;
