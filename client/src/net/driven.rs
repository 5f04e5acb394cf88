//! The view that a client's tasks have of it, and the task that keeps its time.

use std::sync::{Arc, Weak};

use bytes::Bytes;
use millrace_types::Instant;
use tokio::sync::Notify;
use tokio::task::JoinHandle;

use crate::core::{Cluster, ConnectionId};
use crate::error::ClientError;
use crate::wire::FrameReader;

/// The result of a login's task, as a call of the core.
pub(super) type Report = Box<dyn FnOnce(&mut Cluster, Instant)>;

/// A client without the type of its core, so that the tasks are compiled once for all kinds of clients.
pub(super) trait DynClient: Send + Sync {
    /// Tells the core that `connection` is established, and registers its writer task `writing`. Returns a frame
    /// reader, or `None` if the core has closed the connection in the meantime.
    fn connected(self: Arc<Self>, connection: ConnectionId, writing: &JoinHandle<()>) -> Option<FrameReader>;

    fn received(self: Arc<Self>, connection: ConnectionId, frame: Bytes);

    /// A part of a frame has arrived.
    fn receiving(self: Arc<Self>, connection: ConnectionId);

    fn written(self: Arc<Self>, connection: ConnectionId, frame: &Bytes);

    fn closed(self: Arc<Self>, connection: ConnectionId, reason: &ClientError);

    fn task_done(self: Arc<Self>, report: Report);

    /// Fails all work of a client that is not shut down.
    fn lose_runtime(self: Arc<Self>);

    /// Advances the core if its deadline has passed. Returns the next deadline, or `None` once the client is shut down.
    fn tick(self: Arc<Self>) -> Option<tokio::time::Instant>;
}

/// The timer task's reference to its client. A runtime that ends drops its tasks, and the client learns of it so.
struct Driven(Weak<dyn DynClient>);

impl Drop for Driven {
    fn drop(&mut self) {
        if let Some(client) = self.0.upgrade() {
            client.lose_runtime();
        }
    }
}

/// Advances the state machine at its deadlines, until `host` is dropped or shut down.
pub(super) fn keep_time(host: Weak<dyn DynClient>, timer: Arc<Notify>) -> impl Future<Output = ()> {
    let driven = Driven(host);
    async move {
        // `tick` consumes the strong reference, so this task does not keep the client alive while it sleeps.
        while let Some(at) = driven.0.upgrade().and_then(DynClient::tick) {
            tokio::select! {
                () = timer.notified() => {}
                () = tokio::time::sleep_until(at) => {}
            }
        }
    }
}
