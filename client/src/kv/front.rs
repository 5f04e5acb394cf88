//! Turns the calls of the store's state machine into futures.

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_types::Now;
use tokio::sync::oneshot;

use crate::core::kv::{CallId, Reply, StoreCore, StoreEvent};
use crate::error::{ClientError, Result};
use crate::net::{Front, Host};

pub(super) const OTHER_REPLY: ClientError = ClientError::State { reason: "the reply belongs to another kind of call" };

/// The state machine, and the futures that wait for its calls.
pub(super) struct KvFront {
    pub(super) core: StoreCore,
    pub(super) waiting: BTreeMap<CallId, oneshot::Sender<Result<Reply>>>,
}

impl Front for KvFront {
    type Machine = StoreCore;

    fn machine(&mut self) -> &mut StoreCore {
        &mut self.core
    }

    fn deliver(&mut self, event: StoreEvent) {
        if let Some(waiting) = self.waiting.remove(&event.call) {
            let _ignored = waiting.send(event.result);
        }
    }
}

/// Cancels a call when its future is dropped.
struct Pending<'a>(&'a Host<KvFront>, CallId);

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        self.0.peek(|front, _| {
            front.waiting.remove(&self.1);
            front.core.cancel(self.1);
        });
    }
}

impl Host<KvFront> {
    pub(super) async fn call(
        self: &Arc<Self>,
        begin: impl FnOnce(&mut StoreCore, Now) -> Result<CallId>,
    ) -> Result<Reply> {
        let (send, receive) = oneshot::channel();
        let id =
            self.with(|front, now| begin(&mut front.core, now).inspect(|id| drop(front.waiting.insert(*id, send))));
        let _pending = Pending(self, id?);
        receive.await.unwrap_or(Err(ClientError::Closed))
    }
}
