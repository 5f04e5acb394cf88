//! The parts of the broker that the threads of the peer sockets share.

use std::sync::Arc;

use millrace_cluster::Directory;
use millrace_cluster::sessions::Shortcuts;

use super::ends::SocketHandles;
use super::handoff::SocketEventQueue;
use super::outlet::Outlets;
use super::tls::PeerTls;
use crate::clock::Clock;
use crate::inbox::Inbox;
use crate::inbox::placement::Placement;
use crate::metrics::PeerMeters;
use crate::watchdog::Watchdog;

/// The parts of the broker that every thread of the peer sockets uses.
#[derive(Clone)]
pub(crate) struct PeerContext {
    /// Events for the sessions actor.
    pub(crate) arrivals: Arc<SocketEventQueue>,
    /// Tells which frames may bypass that actor.
    pub(crate) shortcuts: Arc<Shortcuts>,
    pub(crate) placement: Placement,
    /// The inbox of each arbiter.
    pub(crate) inboxes: Arc<[Arc<Inbox>]>,
    pub(crate) outlets: Arc<Outlets>,
    pub(crate) meters: PeerMeters,
    /// Tells whether an arbiter hangs.
    pub(crate) watchdog: Arc<Watchdog>,
    pub(crate) clock: Clock,
    /// Lets other threads check whether a peer has closed its connections.
    pub(crate) ends: Arc<SocketHandles>,
    /// This broker's view of the cluster.
    pub(crate) directory: Arc<Directory>,
    /// The cluster keys and certificates.
    pub(crate) tls: PeerTls,
}

impl PeerContext {
    /// Whether an arbiter hangs. If so, this broker drops all peer connections so that its peers consider it dead.
    pub(super) fn is_mute(&self) -> bool {
        self.watchdog.is_silent()
    }
}
