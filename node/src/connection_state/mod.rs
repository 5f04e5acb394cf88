//! The state of a connection between its requests.

mod first_batches;
mod share_sessions;
mod watches;

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_replica::ConnectionId;

pub(crate) use first_batches::BatchId;
use first_batches::FirstBatches;
pub(crate) use share_sessions::{ShareSession, ShareSessionKey, SharedPartition};
use watches::Watches;

/// The origin of a connection.
#[derive(Debug, Clone)]
pub struct Origin {
    /// Name of the listener that accepted the connection; Metadata returns the addresses advertised for this listener.
    pub listener: Arc<str>,
    /// Address of the client without its port, as `127.0.0.1`.
    pub client_host: Arc<str>,
}

/// The state of a connection between its requests.
#[derive(Debug)]
pub struct ConnectionState {
    /// The connection's id.
    pub id: ConnectionId,
    /// The number of connections that this process had accepted before. Unlike the id, it shows which one is newer.
    pub serial: u64,
    /// The connection's listener and client address.
    pub origin: Origin,
    /// The connection's high watermark watches.
    pub(crate) watches: Watches,
    /// The first batches of transactions that their partitions have not acknowledged yet.
    pub(crate) first_batches: FirstBatches,
    /// The share sessions that were opened on this connection.
    pub(crate) share_sessions: BTreeMap<ShareSessionKey, ShareSession>,
}

impl ConnectionState {
    /// The state of a new connection.
    #[must_use]
    pub fn new(id: ConnectionId, origin: Origin) -> Self {
        Self {
            id,
            serial: 0,
            origin,
            watches: Watches::default(),
            first_batches: FirstBatches::default(),
            share_sessions: BTreeMap::new(),
        }
    }
}
