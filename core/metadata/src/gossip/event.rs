//! The events and effects of gossip.

use std::collections::BTreeSet;

use bytes::Bytes;
use foca::State;
use millrace_types::BrokerId;

use super::report::{Digest, Location, Report};

/// An input of gossip.
#[derive(Debug, Clone)]
pub enum GossipEvent {
    /// The registered brokers. Gossip forgets all others, and ignores datagrams and rumours about them.
    Brokers(BTreeSet<BrokerId>),
    /// The metadata log has registered this broker with the given start number, which counts its process starts. Gossip
    /// adopts the number if it is greater than the one in use.
    Registered(u64),
    /// A session (a live TCP link) with the broker has begun.
    SessionUp(BrokerId),
    /// The session with the broker has ended.
    SessionDown(BrokerId),
    /// This broker's current metadata epoch, load and address. The host measures them every few seconds.
    Measured(Digest, Option<Location>),
    /// The payload of a datagram that the host has authenticated and decrypted.
    Datagram(Bytes),
    /// The time of [`super::Gossip::deadline`] has come.
    Timer,
}

/// An action that gossip asks its caller (the host) to carry out.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GossipEffect {
    /// Send a datagram. It may be lost, delayed or duplicated.
    Send {
        /// The receiver.
        to: BrokerId,
        /// At most [`super::MAX_PAYLOAD`] bytes.
        payload: Bytes,
    },
    /// A newer report of another broker has arrived.
    Learned(Report),
    /// [`super::Gossip::statuses`] has changed.
    Changed,
    /// A datagram was dropped because it cannot be decoded.
    Malformed,
}

/// The liveness and load of one broker, as far as gossip knows them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GossipStatus {
    /// Whether the broker is alive.
    pub state: State,
    /// The broker's latest metadata epoch and load; `None` until a report arrives.
    pub digest: Option<Digest>,
}
