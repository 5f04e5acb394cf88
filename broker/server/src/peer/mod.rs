//! Sockets to other brokers, on threads of their own that touch no disk and wait for no partition.
//!
//! ```text
//! arbiter: actor of the sessions <- event queue <- | control thread | <-> control channels, dials, gossip
//!                                -> SocketQueue -> |                |
//! arbiters: replicas             <- deliveries  <- | record threads | <-> channels with records
//!                                -> outlets     -> |                |
//! ```
//!
//! `millrace_cluster::sessions` has the format of the frames. This module splits incoming bytes into frames and decodes
//! them, seals and writes outgoing frames in order, and sends keepalives. The threads do no partition work, so heavy load
//! cannot delay keepalives and make the broker look dead (`docs/peer_protocol.md`, N5). They also encrypt and decrypt the
//! frames, but leave TLS handshakes to another thread.

pub(crate) mod common;
pub(crate) mod control;
mod datagrams;
pub(crate) mod deliveries;
mod dial;
pub(crate) mod discovery;
pub(crate) mod ends;
pub mod handoff;
pub(crate) mod handshakes;
mod link;
mod links;
mod listen;
mod names;
mod opened;
pub(crate) mod outlet;
pub(crate) mod peer_acceptor;
pub(crate) mod stream;
pub(crate) mod thread;
pub(crate) mod tls;
