//! The layer that all clients share: opens connections on demand, caches metadata and coordinators, and routes
//! requests.
//!
//! A broker handles the requests of a connection one at a time, so a waiting request blocks those behind it. The client
//! therefore uses two connections (lanes) per broker: one for data such as Fetch and Produce, and one for group
//! requests. A request that any broker can answer takes the connection with the fewest requests in flight. A request
//! that waits for a lock has a further connection to itself.

mod coordinators;
mod doubt;
mod identity;
mod lanes;
mod link;
mod login;
mod machine;
pub(crate) mod metadata;
mod reach;
mod refusal;
mod trouble;

use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::messages::{ApiKey, ResponseKind};

pub(crate) use self::lanes::Lane;
pub use self::machine::Cluster;
pub(crate) use self::metadata::Metadata;
pub(crate) use self::reach::{BootstrapGoal, BootstrapProgress};
pub(crate) use self::refusal::RefusalScope;
pub(crate) use crate::core::connection::RequestId;
use crate::error::{ClientError, Result};

/// Maximum number of requests queued for one connection.
const QUEUE_MAX: usize = 1024;

/// Identity of a connection within one client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnectionId(pub u64);

/// A network operation for the host (the code that owns the sockets) to perform.
#[derive(Clone, PartialEq, Eq)]
pub enum NetOutput {
    /// Connect, then call [`Machine::opened`](super::Machine::opened) or [`Machine::closed`](super::Machine::closed).
    Open {
        /// The new connection.
        connection: ConnectionId,
        /// Host name or IP address, without brackets.
        host: Arc<str>,
        /// Port.
        port: u16,
    },
    /// Send these bytes.
    Write {
        /// The connection.
        connection: ConnectionId,
        /// A complete frame.
        frame: Bytes,
    },
    /// Close the connection. The host must not report any further events for it.
    Close {
        /// The connection.
        connection: ConnectionId,
    },
}

impl std::fmt::Debug for NetOutput {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Open { connection, host, port } => {
                f.debug_struct("Open").field("connection", connection).field("host", host).field("port", port).finish()
            }
            Self::Write { connection, frame } => {
                // These requests contain passwords, tokens or keys. The API key follows the length of the frame.
                let secret = [ApiKey::SaslAuthenticate, ApiKey::AlterUserScramCredentials];
                let is_secret = secret.iter().any(|api| frame.get(4..6) == Some(&(*api as i16).to_be_bytes()));
                let frame: &dyn std::fmt::Debug = if is_secret { &"[hidden]" } else { frame };
                f.debug_struct("Write").field("connection", connection).field("frame", frame).finish()
            }
            Self::Close { connection } => f.debug_struct("Close").field("connection", connection).finish(),
        }
    }
}

/// The target of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
#[doc(hidden)]
pub enum Target {
    /// Any broker.
    Any,
    /// This broker, on its data connection.
    Broker(i32),
    /// The coordinator of this group, on the connection for group requests.
    Coordinator(Arc<str>),
    /// The coordinator of this transactional id, on the connection for group requests.
    TransactionCoordinator(Arc<str>),
}

/// A name that has a coordinator. A group and a transactional id with the same name may have different coordinators.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum CoordinatorKey {
    Group(Arc<str>),
    Transaction(Arc<str>),
}

impl CoordinatorKey {
    /// Adds this name to `error`, if the error denies access to it.
    fn explain(&self, error: ClientError) -> ClientError {
        match self {
            Self::Group(group) => error.on_group(group),
            Self::Transaction(id) => error.on_transactional_id(id),
        }
    }
}

/// The response to a request, or an error.
#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) id: RequestId,
    pub(crate) result: Result<ResponseKind>,
}

/// Internal requests, which `Cluster` sends for itself and not for a caller.
#[derive(Debug)]
enum InternalRequest {
    Metadata,
    FindCoordinator(CoordinatorKey),
    /// A FindCoordinator request that checks whether an unresponsive coordinator has been replaced.
    Probe(CoordinatorKey),
    /// A Metadata request that was repeated elsewhere, while the cache had this version.
    LateMetadata(u64),
    /// A FindCoordinator request that was repeated elsewhere.
    LateCoordinator(CoordinatorKey),
}

#[cfg(test)]
#[path = "cluster_tests.rs"]
mod tests;
