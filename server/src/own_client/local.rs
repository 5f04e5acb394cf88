//! Lets the broker send Kafka requests to itself, without a socket.
//!
//! The HTTP interface is built on Kafka requests, so that each operation has only one implementation. Each request is
//! encoded as a frame and sent to an arbiter, which serves it like a request on a new client connection.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::{Buf, Bytes};
use kafka_protocol::protocol::Request;
use thiserror::Error;
use tokio::sync::{Semaphore, oneshot};

use crate::inbox::parcel::{LocalRequest, Parcel, Requester};
use crate::own_client::codec::{self, CodecError};
use crate::state::ServerState;

/// The maximum number of requests in progress at a time; further ones wait.
const CONCURRENT: usize = 64;

/// How long to wait for a response.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Why an in-process request got no response.
#[derive(Debug, Error)]
pub enum LocalError {
    /// The request cannot be encoded, or the response not decoded.
    #[error(transparent)]
    Codec(#[from] CodecError),
    /// The broker refused the request: it closed the in-process connection instead of answering.
    #[error("the broker refused the request")]
    Refused,
    /// The broker is too busy, or stopping.
    #[error("no response within {} s", TIMEOUT.as_secs())]
    Timeout,
}

/// An in-process client through which the broker sends requests to itself.
#[derive(Debug, Clone)]
pub struct LocalClient {
    shared: Arc<ServerState>,
    permits: Arc<Semaphore>,
    next: Arc<AtomicUsize>,
}

impl LocalClient {
    /// Creates an in-process client for this broker.
    pub fn new(shared: Arc<ServerState>) -> Self {
        Self { shared, permits: Arc::new(Semaphore::new(CONCURRENT)), next: Arc::default() }
    }

    /// Sends a request of API version `version` in the name of `requester`, and waits for its response.
    ///
    /// # Errors
    /// When the broker refuses the request or does not answer in time.
    pub async fn call<R: Request>(
        &self,
        requester: &Requester,
        request: &R,
        version: i16,
    ) -> Result<R::Response, LocalError> {
        let mut frame = self.exchange(requester, codec::encode(request, version)?).await?;
        // Skip the 4-byte length prefix, which in-process responses carry too.
        frame.advance(frame.remaining().min(4));
        Ok(codec::decode::<R>(frame, version)?)
    }

    /// Sends an encoded request without a length prefix, and returns the encoded response with one.
    ///
    /// # Errors
    /// When the broker refuses the request or does not answer in time.
    pub(crate) async fn exchange(&self, requester: &Requester, frame: Bytes) -> Result<Bytes, LocalError> {
        let (requester, (reply, response)) = (requester.clone(), oneshot::channel());
        let answered = async {
            let _permit = self.permits.acquire().await.map_err(|_| LocalError::Refused)?;
            let arbiter = self.next.fetch_add(1, Ordering::Relaxed) % self.shared.arbiters.placement.arbiters();
            self.shared.arbiters.inbox(arbiter).send(Parcel::Local(LocalRequest { requester, frame, reply }));
            response.await.map_err(|_| LocalError::Refused)
        };
        tokio::time::timeout(TIMEOUT, answered).await.map_err(|_| LocalError::Timeout)?
    }
}
