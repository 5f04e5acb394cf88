//! Sends requests to the other brokers of the cluster, as any client does.
//!
//! Each broker knows the state only of its own partitions and groups, so a cluster-wide response needs requests to the
//! other brokers. Each request opens a new connection to the target's advertised client address. The timeout is short,
//! since a hung broker accepts connections but never answers.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::protocol::Request;
use millrace_client::FrameReader;
use millrace_types::BrokerId;
use thiserror::Error;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, ToSocketAddrs};
use tokio::sync::Semaphore;

use crate::own_client::codec::{self, CodecError};
use crate::server_state::ServerState;

/// The maximum number of concurrent requests. Further requests wait, and the wait counts toward their timeout.
const CONCURRENT: usize = 16;

/// How long to wait for a response, including the time to connect.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The maximum size of a response, in bytes.
const RESPONSE_MAX: usize = 64 << 20;

/// Why a request to another broker got no response.
#[derive(Debug, Error)]
#[non_exhaustive]
pub(crate) enum RemoteError {
    /// The request cannot be encoded, or the response not decoded.
    #[error("broker {0}: {1}")]
    Codec(BrokerId, CodecError),
    /// The broker is not registered, or has no listener with the name in the second field.
    #[error("broker {0} advertises no address for the listener {1}")]
    NoAddress(BrokerId, Arc<str>),
    /// The connection failed.
    #[error("broker {0} at {1}: {2}")]
    Unreachable(BrokerId, String, String),
    /// The broker or the network is hung or overloaded.
    #[error("broker {0} has not answered within {seconds} s", seconds = TIMEOUT.as_secs())]
    Timeout(BrokerId),
}

/// Sends requests to other brokers.
#[derive(Debug)]
pub(crate) struct RemoteClient {
    shared: Arc<ServerState>,
    permits: Semaphore,
}

impl RemoteClient {
    /// Creates a client that finds the other brokers' addresses in the metadata of `shared`.
    pub(crate) fn new(shared: Arc<ServerState>) -> Self {
        Self { shared, permits: Semaphore::new(CONCURRENT) }
    }

    /// Sends `broker` a request of API version `version` and waits for its response.
    ///
    /// # Errors
    /// When the broker cannot be reached, or does not answer in time.
    pub(crate) async fn call<R: Request>(
        &self,
        broker: BrokerId,
        request: &R,
        version: i16,
    ) -> Result<R::Response, RemoteError> {
        let frame = codec::encode(request, version).map_err(|error| RemoteError::Codec(broker, error))?;
        let image = self.shared.node.directory.image();
        let listener = &self.shared.internal_listener;
        let endpoint = image.broker(broker).and_then(|broker| broker.endpoint(listener));
        let endpoint = endpoint.ok_or_else(|| RemoteError::NoAddress(broker, Arc::clone(listener)))?;
        let lost = |error: &dyn fmt::Display| {
            let address = format!("{}:{}", endpoint.host, endpoint.port);
            RemoteError::Unreachable(broker, address, error.to_string())
        };
        let answered = async {
            let _permit = self.permits.acquire().await.map_err(|error| lost(&error))?;
            exchange((endpoint.host.as_str(), endpoint.port), &frame).await.map_err(|error| lost(&error))
        };
        let frame = tokio::time::timeout(TIMEOUT, answered).await.map_err(|_| RemoteError::Timeout(broker))??;
        codec::decode::<R>(frame, version).map_err(|error| RemoteError::Codec(broker, error))
    }
}

/// Sends a request to the broker at `address` (`host:port`). Returns `None` if it does not answer in time.
pub(crate) async fn call_at<R: Request>(address: &str, request: &R, version: i16) -> Option<R::Response> {
    let frame = codec::encode(request, version).ok()?;
    let frame = tokio::time::timeout(TIMEOUT, exchange(address, &frame)).await.ok()?.ok()?;
    codec::decode::<R>(frame, version).ok()
}

/// Sends `request` on a new connection and returns the response. Adds and strips the length prefixes.
async fn exchange(address: impl ToSocketAddrs, request: &Bytes) -> std::io::Result<Bytes> {
    let mut stream = TcpStream::connect(address).await?;
    let mut frame = BytesMut::with_capacity(4 + request.len());
    frame.put_i32(i32::try_from(request.len()).map_err(std::io::Error::other)?);
    frame.put_slice(request);
    stream.write_all(&frame).await?;
    let mut reader = FrameReader::new(RESPONSE_MAX);
    loop {
        if let Some(response) = reader.next_frame().map_err(std::io::Error::other)? {
            return Ok(response);
        }
        if stream.read_buf(reader.buffer()).await? == 0 {
            return Err(std::io::ErrorKind::UnexpectedEof.into());
        }
    }
}
