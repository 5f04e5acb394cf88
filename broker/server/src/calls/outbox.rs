//! Passes the messages of calls to the sessions, and bounds the memory of those that are not sent yet.

use std::sync::Arc;

use bytes::Bytes;
use millrace_cluster::calls::{BrokerMessage, CallRefusal};
use millrace_cluster::sessions::{MAX_FRAME, SessionsEvent, Subsystem, SubsystemMessage};
use millrace_node::wire::Frame;
use millrace_types::BrokerId;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::peer::handoff::SocketEventQueue;

/// A longer frame is copied on a worker thread.
const MAX_INLINE_COPY: usize = 512 << 10;

/// The way to the sessions.
#[derive(Debug)]
pub(super) struct Outbox {
    /// `None` if `peer.listener` is off.
    sessions: Option<Arc<SocketEventQueue>>,
    room: Arc<Semaphore>,
    /// The most bytes that wait in the sessions, for all peers together. A larger message waits there alone.
    size: usize,
}

/// A message that takes room until the sessions drop it.
struct UnsentMessage {
    bytes: Bytes,
    _room: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for UnsentMessage {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Outbox {
    pub(super) fn new(sessions: Option<Arc<SocketEventQueue>>, size: usize) -> Self {
        Self { sessions, room: Arc::new(Semaphore::new(size)), size }
    }

    /// Waits for room, and sends a call or an answer. Until then, the records of an answer stay in their segments.
    pub(super) async fn send(&self, to: BrokerId, token: u64, message: BrokerMessage) -> Result<(), CallRefusal> {
        let frame = message.encode(token);
        let length = u32::try_from(frame.len().min(self.size)).ok().filter(|_| frame.len() <= MAX_FRAME);
        let room = Arc::clone(&self.room).acquire_many_owned(length.ok_or(CallRefusal::TooLarge)?);
        let room = room.await.map_err(|_| CallRefusal::Busy)?;
        let bytes = joined(frame).await.ok_or(CallRefusal::Busy)?;
        self.push(to, Bytes::from_owner(UnsentMessage { bytes, _room: room }));
        Ok(())
    }

    /// Sends a message without a payload at once. Each call causes at most one of them in each direction.
    pub(super) fn tell(&self, to: BrokerId, token: u64, message: BrokerMessage) {
        self.push(to, message.encode(token).to_bytes());
    }

    fn push(&self, to: BrokerId, body: Bytes) {
        if let Some(sessions) = &self.sessions {
            sessions.push(SessionsEvent::SendToSubsystem {
                to,
                message: SubsystemMessage { subsystem: Subsystem::BrokerCalls, body },
            });
        }
    }
}

/// Copies a frame into one buffer without blocking the calling thread for long. Returns `None` if the process exits.
pub(crate) async fn joined(frame: Frame) -> Option<Bytes> {
    if frame.len() <= MAX_INLINE_COPY || frame.chunks().len() == 1 {
        return Some(frame.to_bytes());
    }
    actix_rt::task::spawn_blocking(move || frame.to_bytes()).await.ok()
}
