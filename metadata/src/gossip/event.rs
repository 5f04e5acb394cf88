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
    /// The metadata log has a greater start number for this broker.
    Registered(u64),
    /// A session with the broker has begun.
    SessionUp(BrokerId),
    /// The session with the broker has ended.
    SessionDown(BrokerId),
    /// The present figures and address of this broker. The host measures them every few seconds.
    Measured(Digest, Option<Location>),
    /// The payload of an authentic datagram.
    Datagram(Bytes),
    /// The time of [`super::Gossip::deadline`] has come.
    Timer,
}

/// A request of gossip to its host.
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
    /// [`super::Gossip::standings`] has changed.
    Changed,
    /// A datagram was dropped because it cannot be decoded.
    Malformed,
}

/// The knowledge that gossip has of one broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Standing {
    /// Whether the broker is alive.
    pub state: State,
    /// Its newest figures; `None` until a report arrives.
    pub digest: Option<Digest>,
}
