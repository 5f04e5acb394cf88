//! Sessions with the other brokers, the *peers*. They carry the messages of replicas and metadata cores, and detect
//! which peers are reachable.
//!
//! [`Sessions`] is the core. For each peer, it dials or accepts connections, checks the peer's identity, and batches
//! the messages of all partitions into frames (`peer/`). It also notifies local replicas when a session begins or ends,
//! and grants them the permits for elections ([`Campaigns`](crate::Campaigns)).
//!
//! The frames and the rules N1 to N12 are in `docs/peer_protocol.md`. The reason for not using Kafka's Fetch is in
//! `docs/adr/0025-sessions-of-our-own-between-brokers.md`.
//!
//! # The host's duties
//!
//! The host keeps one core for the lifetime of the process, and carries out its effects in order. It has these duties
//! in addition to those of [`millrace_replica::Core`]:
//!
//! 1. *Connections.* Open, read and write the sockets, and give each a [`LinkId`] that is never reused. Read the first
//!    frame of an accepted connection, with a timeout and at most [`MAX_FIRST_FRAME`] bytes. Deliver it as
//!    [`SessionsEvent::Accepted`].
//! 2. *Frames.* Check each length prefix with [`frame_size`], and deliver the complete frame as an [`IncomingFrame`].
//!    A frame may arrive slowly, so report received bytes as [`PeerEvent::Progress`] before the next event; they need
//!    not wake the core. A keepalive ([`is_keepalive`]) may be reported as `Progress` too, except for a connection's
//!    first one. Deliver every other frame: under overload, stop reading instead of dropping frames.
//! 3. *Writes.* Seal and write the frames of a connection in order. Report written bytes as [`PeerEvent::Written`]; at
//!    most [`UNREPORTED_BYTES`] may stay unreported. Keep little unsent data in the kernel, because an urgent message
//!    waits behind it.
//! 4. *Keepalives.* After [`SocketEffect::Keepalives`], write a [`keepalive_frame`] at once and then at each interval,
//!    between two frames, until the connection closes. Use a thread that waits neither for a disk nor for the core.
//! 5. *Starts.* A start is the incarnation and nonce that identify one run of a broker. Append the peer's start from
//!    [`SessionsEffect::Remember`] to the write-ahead log, whose records become durable in order. At startup, pass the
//!    stored starts to [`Sessions::new`] as `seen`. Make this process's own start durable before the first hello.
//! 6. *Turns.* Deliver the messages that replicas send in one turn of the event loop as [`SessionsEvent::Send`],
//!    followed by [`SessionsEvent::TurnEnded`].
//! 7. *Replicas.* Send [`SessionsEvent::Hosted`] before a replica's first message, and [`SessionsEvent::Unhosted`] when
//!    it is removed. Send [`SessionsEvent::Leader`] after each change of the leader in its view. Pass
//!    [`SessionsEffect::Notify`] and [`SessionsEffect::Deliver`] to each replica in the order of the effects.
//! 8. *Time.* Send [`SessionsEvent::Timer`] at the requested time, after the frames that arrived before it. If the
//!    timer is late, first report the delay as [`SessionsEvent::Lag`].
//! 9. *WAL heartbeats.* Append [`SessionsEffect::WalHeartbeat`] to the write-ahead log, and report
//!    [`SessionsEvent::WalHeartbeatWritten`]. Pass the messages of [`Subsystem::WalHeartbeats`] to
//!    [`Sessions::hear_wal_heartbeat`], and those of [`Subsystem::Vitals`] as [`SessionsEvent::Vitals`].
//! 10. *Shortcuts.* A host may let messages and frames bypass the core where [`Shortcuts`] allows it. It then reports
//!     large ones as [`SessionsEvent::Carried`], and resets a connection for which more than [`QUEUE_BYTES`] wait.

mod codec;
mod core;
mod event;
mod peer;
mod replicas;
mod settings;
mod shortcuts;
#[cfg(test)]
mod tests;
mod wal_heartbeats;

pub use self::core::Sessions;
pub use codec::{
    Hello, IncomingFrame, LENGTH_LEN, MAX_FIRST_FRAME, MAX_FRAME, MAX_MESSAGES, MAX_STARTS, OLDEST_PROTOCOL,
    OutgoingFrame, PROTOCOL, PeerFrame, PeerMessage, PeerWireError, Refusal, StartId, Subsystem, SubsystemMessage,
    decode, frame_size, hello_frame, is_keepalive, keepalive_frame, refused_frame,
};
pub(crate) use codec::{PeerFormat, discovery_body, discovery_frame, relay_body, relay_frame};
pub use event::{
    LinkId, PeerEvent, SessionNotice, SessionsEffect, SessionsEvent, SocketEffect, StoredStart, replica_event,
};
pub use peer::{MAX_CHANNELS, PeerStatus, UNREPORTED_BYTES, channel_of};
pub use settings::{LocalBroker, PeerSettings, QUEUE_BYTES};
pub use shortcuts::{OutgoingFrames, Sent, ShortcutChange, Shortcuts};
