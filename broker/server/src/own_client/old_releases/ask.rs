//! Sends a Kafka request to a broker of an old release, on a new connection to its peer port.
//!
//! Brokers of release 0.1.0 serve no requests on their peer port. So until the upgrade is finalized, the requests go to
//! the target's first client listener, without a login.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use millrace_client::FrameReader;
use millrace_cluster::calls::CallRefusal;
use millrace_cluster::trust::Relay;
use millrace_metadata::membership::Feature;
use millrace_types::BrokerId;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, ToSocketAddrs};
use tokio::sync::Semaphore;

use crate::inbox::message::Requester;
use crate::own_client::error::RemoteError;
use crate::peer::control::address_of;
use crate::peer::stream::PeerStream;
use crate::peer::tls::PeerTls;
use crate::peer::tls::advice::{OTHER_BROKER, advice};
use crate::state::ServerState;

/// The maximum number of concurrent requests. Further requests wait, and the wait counts toward their timeout.
const MAX_CONCURRENCY: usize = 16;

/// How long to wait for a response, including the time to connect.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The maximum size of a response, in bytes.
const RESPONSE_MAX: usize = 64 << 20;

const CLOSED_BY_LISTENER: &str = "it has closed the connection. If that listener needs TLS or a login, upgrade that \
    broker";

/// The API keys that old brokers relay: ListOffsets, OffsetFetch, DescribeGroups, ListGroups and DescribeLogDirs.
const RELAYED_KEYS: [i16; 5] = [2, 9, 15, 16, 35];

/// Sends requests to brokers of old releases.
#[derive(Debug)]
pub(crate) struct OldBrokers {
    shared: Arc<ServerState>,
    permits: Semaphore,
}

impl OldBrokers {
    pub(crate) fn new(shared: Arc<ServerState>) -> Self {
        Self { shared, permits: Semaphore::new(MAX_CONCURRENCY) }
    }

    /// Sends `broker` an encoded request with the API key `key`. Neither it nor the response has a length prefix.
    pub(crate) async fn ask(
        &self,
        requester: &Requester,
        broker: BrokerId,
        key: i16,
        request: &Bytes,
    ) -> Result<Bytes, RemoteError> {
        if !RELAYED_KEYS.contains(&key) {
            return Err(RemoteError::Refused(broker, CallRefusal::Unsupported));
        }
        let may_relay = self.shared.node.directory.image().membership().supports(Feature::RelayedRequests);
        let answered = async {
            // The semaphore is never closed, so the result always holds a permit.
            let _permit = self.permits.acquire().await;
            match self.shared.peers.tls.as_ref().filter(|_| may_relay) {
                Some(tls) => self.ask_peer_port(tls, requester, broker, request).await,
                None => self.ask_listener(broker, request).await,
            }
        };
        tokio::time::timeout(TIMEOUT, answered).await.map_err(|_| RemoteError::Timeout(broker, TIMEOUT))?
    }

    async fn ask_peer_port(
        &self,
        tls: &PeerTls,
        requester: &Requester,
        broker: BrokerId,
        request: &Bytes,
    ) -> Result<Bytes, RemoteError> {
        let directory = &self.shared.node.directory;
        let address = address_of(self.shared.peers.members.as_deref(), directory, broker);
        let address = address.ok_or_else(|| RemoteError::Unreachable(broker, "its peer port is unknown".to_owned()))?;
        let relay = Relay {
            cluster_id: directory.image().cluster_id().to_owned(),
            from: self.shared.node.settings.broker_id,
            to: broker,
            principal: requester.principal.to_string(),
            host: requester.host.to_string(),
        };
        let answered = async {
            let stream = TcpStream::connect((address.host(), address.port())).await?;
            stream.set_nodelay(true)?;
            let mut stream = PeerStream::dialed(tls.clone(), stream).await?;
            if !stream.may_be(broker, &relay.cluster_id) {
                return Err(io::Error::other(OTHER_BROKER));
            }
            stream.send(&[relay.frame(), with_length(request)?].concat()).await?;
            stream.frame(RESPONSE_MAX).await
        };
        answered.await.map_err(|error| {
            let reason = match advice(&error) {
                Some(advice) => advice.to_owned(),
                None if is_close(&error) => "it has closed the connection; its log may have the reason".to_owned(),
                None => error.to_string(),
            };
            RemoteError::Unreachable(broker, format!("at {address}, {reason}"))
        })
    }

    async fn ask_listener(&self, broker: BrokerId, request: &Bytes) -> Result<Bytes, RemoteError> {
        let image = self.shared.node.directory.image();
        let listener = &self.shared.internal_listener;
        let endpoint = image.broker(broker).and_then(|broker| broker.endpoint(listener));
        let endpoint =
            endpoint.ok_or_else(|| RemoteError::Unreachable(broker, format!("it has no listener {listener}")))?;
        exchange((endpoint.host.as_str(), endpoint.port), request).await.map_err(|error| {
            let reason = if is_close(&error) { CLOSED_BY_LISTENER.to_owned() } else { error.to_string() };
            RemoteError::Unreachable(broker, format!("at {}:{}, {reason}", endpoint.host, endpoint.port))
        })
    }
}

fn is_close(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset)
}

fn with_length(request: &Bytes) -> io::Result<Bytes> {
    let mut frame = BytesMut::with_capacity(4 + request.len());
    frame.put_i32(i32::try_from(request.len()).map_err(io::Error::other)?);
    frame.put_slice(request);
    Ok(frame.freeze())
}

/// Sends `request` on a new connection and returns the response. Adds and strips the length prefixes.
async fn exchange(address: impl ToSocketAddrs, request: &Bytes) -> io::Result<Bytes> {
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(&with_length(request)?).await?;
    let mut reader = FrameReader::new(RESPONSE_MAX);
    loop {
        if let Some(response) = reader.next_frame().map_err(io::Error::other)? {
            return Ok(response);
        }
        if stream.read_buf(reader.buffer()).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
}
