//! Lets the broker send Kafka requests to itself, without a socket.
//!
//! The HTTP interface is built on Kafka requests, so that each operation has only one implementation. Each request is
//! encoded as a frame and sent to an arbiter, which serves it like a request on a new client connection.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use millrace_cluster::calls::CallRefusal;
use millrace_node::wire::Frame;
use thiserror::Error;
use tokio::sync::{Semaphore, oneshot};

use crate::calls::joined;
use crate::inbox::message::{ArbiterMessage, LocalRequest, Requester};
use crate::own_client::frames;
use crate::state::ServerState;

/// The maximum number of requests in progress at a time; further ones wait. Other brokers may have 768 of them, and
/// these may be long polls.
const MAX_CONCURRENCY: usize = 1_024;

/// Why an in-process request got no response.
#[derive(Debug, Error)]
pub enum LocalError {
    /// The broker refused the request: it closed the in-process connection instead of answering.
    #[error("the broker refused the request")]
    Refused,
    /// The broker is too busy, or stopping.
    #[error("no response within {0:?}")]
    Timeout(Duration),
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
        Self { shared, permits: Arc::new(Semaphore::new(MAX_CONCURRENCY)), next: Arc::default() }
    }

    /// Sends an encoded request in the name of `requester`, and waits for its response.
    ///
    /// # Errors
    /// When the broker refuses the request or does not answer in time.
    pub async fn call(&self, requester: &Requester, request: Bytes, timeout: Duration) -> Result<Bytes, LocalError> {
        let answered = tokio::time::timeout(timeout, self.exchange(requester, request));
        let frame = answered.await.map_err(|_| LocalError::Timeout(timeout))?.ok_or(LocalError::Refused)?;
        let frame = joined(frame).await.ok_or(LocalError::Refused)?;
        Ok(frames::without_prefix(frame))
    }

    /// Answers an encoded request that another broker has sent in the name of `requester`.
    ///
    /// # Errors
    /// When the other broker may not send this request, or this broker refuses it.
    pub async fn answer(&self, requester: &Requester, request: Bytes) -> Result<Frame, CallRefusal> {
        if !self.shared.relays_everything() && frames::is_guarded(&request) {
            return Err(CallRefusal::NotAuthenticated);
        }
        self.exchange(requester, request).await.ok_or(CallRefusal::Unsupported)
    }

    /// Sends an encoded request without a length prefix. Returns the encoded response with one, or `None` if the broker
    /// refuses the request.
    pub(super) async fn exchange(&self, requester: &Requester, frame: Bytes) -> Option<Frame> {
        let requester = requester.clone();
        let (reply, response) = oneshot::channel();
        let _permit = self.permits.acquire().await.ok()?;
        let arbiter = self.next.fetch_add(1, Ordering::Relaxed) % self.shared.arbiters.placement.arbiters();
        self.shared.arbiters.inbox(arbiter).send(ArbiterMessage::Local(LocalRequest { requester, frame, reply }));
        response.await.ok()
    }
}
