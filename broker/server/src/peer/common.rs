//! The parts of the broker that the threads of the peer sockets share.

use std::sync::Arc;

use millrace_cluster::Directory;

use super::ends::Ends;
use super::handoff::Arrivals;
use super::tls::PeerTls;
use crate::clock::Clock;
use crate::metrics::PeerMeters;
use crate::pulse::Pulse;

/// The parts of the broker that every thread of the peer sockets uses.
#[derive(Clone)]
pub(crate) struct Common {
    /// Events for the sessions actor.
    pub(crate) arrivals: Arc<Arrivals>,
    pub(crate) meters: PeerMeters,
    /// Tells whether an arbiter hangs.
    pub(crate) pulse: Arc<Pulse>,
    pub(crate) clock: Clock,
    /// Lets other threads check whether a peer has closed its connections.
    pub(crate) ends: Arc<Ends>,
    /// This broker's view of the cluster.
    pub(crate) directory: Arc<Directory>,
    /// The cluster keys and certificates.
    pub(crate) tls: PeerTls,
}

impl Common {
    /// Whether an arbiter hangs. If so, this broker drops all peer connections so that its peers consider it dead.
    pub(super) fn is_mute(&self) -> bool {
        self.pulse.is_silent()
    }
}
