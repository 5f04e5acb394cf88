//! The state of a connection between its requests.

mod confirmed_transactions;
mod decisions;
mod last_batches;
mod share_sessions;
mod watches;

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_metadata::Image;
use millrace_pools::Owner;
use millrace_replica::ConnectionId;
use millrace_types::{Instant, Principal, SecurityProtocol};

use confirmed_transactions::ConfirmedTransactions;
use decisions::Decisions;
pub(crate) use decisions::Viewer;
pub(crate) use last_batches::BatchId;
use last_batches::LastBatches;
pub(crate) use share_sessions::{ParkedSessions, ShareSession, ShareSessionKey, SharedPartition};
use watches::Watches;

use crate::fault::InjectedError;
use crate::quota::Throttle;

/// The origin of a connection.
#[derive(Debug, Clone)]
pub struct Origin {
    /// Name of the listener that accepted the connection; Metadata returns the addresses advertised for this listener.
    pub listener: Arc<str>,
    /// Address of the client without its port, as `127.0.0.1`.
    pub client_host: Arc<str>,
    /// The protocol of the listener. With SASL, the client must log in before it is served.
    pub protocol: SecurityProtocol,
    /// The identity that the host has established: from a client certificate, or from the login of an HTTP request.
    /// Otherwise it is anonymous.
    pub principal: Principal,
    /// Random bytes from which the nonces of SCRAM logins are made. Only a SASL listener needs them.
    pub nonce: [u8; 24],
    /// Whether the client is a service of a broker, such as the HTTP interface.
    pub is_local: bool,
    /// Whether the client reaches this broker at `localhost` instead of its advertised host.
    pub uses_localhost: bool,
}

impl Origin {
    /// The origin of an anonymous client on a PLAINTEXT listener.
    #[must_use]
    pub fn plaintext(listener: Arc<str>, client_host: Arc<str>) -> Self {
        let protocol = SecurityProtocol::Plaintext;
        let principal = Principal::anonymous();
        Self { listener, client_host, protocol, principal, nonce: [0; 24], is_local: false, uses_localhost: false }
    }
}

/// A client library, as far as its responses differ from those for others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Library {
    Millrace,
    Java,
    Other,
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
    /// The identity whose permissions and quotas apply: that of the SASL login, or else that of `origin`.
    pub principal: Principal,
    /// When the SASL session expires. No fetch waits longer, since its client logs in again only between requests.
    pub(crate) session_end: Instant,
    /// The beginning of the client id of the first request.
    pub(crate) client_id: Option<Arc<str>>,
    /// The library that the client has named as its software.
    pub(crate) library: Library,
    /// The remembered ACL decisions for `principal`.
    pub(crate) decisions: Decisions,
    /// The client's quotas, and the wait that they have imposed.
    pub(crate) throttle: Throttle,
    /// The connection's high watermark watches.
    pub(crate) watches: Watches,
    /// The unacknowledged batches, which no later batch may overtake.
    pub(crate) last_batches: LastBatches,
    /// The transactions of earlier leaders that the connection may continue.
    pub(crate) confirmed: ConfirmedTransactions,
    /// When this broker first lacked a leader for the client that other brokers may know (rule V8).
    pub(crate) stranded_since: Option<Instant>,
    /// When the client has sent its first Metadata request.
    pub(crate) first_metadata_at: Option<Instant>,
    /// The topics that the client's last Metadata request has created under `--strict`, and until when they are missing.
    pub(crate) just_created: Option<Box<(Vec<String>, Instant)>>,
    /// The milliseconds by which the time may be ahead (rule V10), or `i64::MAX` while it may also be behind.
    pub(crate) clock_doubt: i64,
    /// The milliseconds by which the machine's clock is ahead of the time, while it may be right (rule V9).
    pub(crate) clock_lead: i64,
    /// The share sessions that were opened on this connection.
    pub(crate) share_sessions: BTreeMap<ShareSessionKey, ShareSession>,
    /// The injected error of the running request. No other request runs meanwhile.
    pub(crate) injected: Option<Box<InjectedError>>,
}

impl ConnectionState {
    /// The state of a new connection.
    #[must_use]
    pub fn new(id: ConnectionId, origin: Origin) -> Self {
        Self {
            id,
            serial: 0,
            principal: origin.principal.clone(),
            origin,
            session_end: Instant::NEVER,
            client_id: None,
            library: Library::Other,
            decisions: Decisions::default(),
            throttle: Throttle::default(),
            watches: Watches::default(),
            last_batches: LastBatches::default(),
            confirmed: ConfirmedTransactions::default(),
            stranded_since: None,
            first_metadata_at: None,
            just_created: None,
            clock_doubt: 0,
            clock_lead: 0,
            share_sessions: BTreeMap::new(),
            injected: None,
        }
    }

    /// The owner to which the pools charge this client.
    pub(crate) fn owner(&self, image: &Image) -> Owner {
        image.client_owner(&self.principal, &self.origin.client_host)
    }
}
