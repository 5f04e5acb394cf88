//! A connection that has passed its handshake.

use millrace_cluster::sessions::{LinkId, SessionsEvent};
use millrace_types::BrokerId;
use tokio::sync::OwnedSemaphorePermit;

use super::stream::PeerStream;

/// A new connection, on its way to the thread that serves it.
#[derive(Debug)]
pub(crate) struct OpenedConnection {
    pub(super) id: LinkId,
    pub(super) broker: BrokerId,
    pub(super) stream: PeerStream,
    /// The event that tells the sessions actor of the connection.
    pub(super) event: SessionsEvent,
    /// Counts an accepted connection against the limit of those.
    pub(super) permit: Option<OwnedSemaphorePermit>,
}
