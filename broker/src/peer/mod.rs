//! Sockets to other brokers, on a thread of their own that touches no disk and waits for no partition.
//!
//! ```text
//! arbiter: actor of the sessions <- Arrivals    <- | peer thread | <- sockets
//!                                -> SocketQueue -> |             | -> sockets, keepalives
//! ```
//!
//! `millrace_cluster::sessions` encodes and decodes the messages. This module splits incoming bytes into frames, writes
//! outgoing frames in order, and sends keepalives. The thread does no partition work, so heavy load cannot delay
//! keepalives and make the broker look dead (`docs/peer_protocol.md`, P5). It also encrypts and decrypts
//! the frames, but leaves TLS handshakes to another thread.

mod datagrams;
mod dial;
pub(crate) mod ends;
pub(crate) mod handoff;
pub(crate) mod handshakes;
pub(crate) mod knock;
mod link;
mod listen;
mod names;
pub(crate) mod reception;
pub(crate) mod stream;
pub(crate) mod thread;
pub(crate) mod tls;
