//! Runs the registry's core on a worker. Parsing and comparing schemas is too slow for a thread that serves requests.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use millrace_metadata::config::Share;
use millrace_schemas::registry::Registry;
use millrace_types::{LeaderEpoch, TopicId};
use tokio::sync::Mutex;

use super::refusal::Refusal;
use crate::caller::Caller;
use crate::error::StatusCode;
use crate::host::{Host, Pool};

/// The registry of this broker.
#[derive(Default)]
pub(super) struct State {
    /// Only the worker takes this lock.
    core: Arc<parking_lot::Mutex<Registry>>,
    /// The last round of reading the log. Its lock is held during a round.
    pub(super) round: Mutex<Round>,
    /// The number of rounds that have begun.
    pub(super) rounds: AtomicU64,
    /// Held from planning a change until its commit. The log would refuse all but one of concurrent changes.
    pub(super) writer: Mutex<()>,
}

/// A round of reading the log up to its end.
#[derive(Default)]
pub(super) struct Round {
    pub(super) number: u64,
    pub(super) failure: Option<Refusal>,
    /// The topic that the core has read, and the epoch of the leader that has last confirmed the core's position.
    pub(super) source: Option<(TopicId, LeaderEpoch)>,
}

/// The way to the registry of this broker.
#[derive(Clone, Copy)]
pub(super) struct Worker<'a> {
    host: &'a Arc<dyn Host>,
    pub(super) state: &'a State,
    /// The registry's share of the memory budget.
    memory: usize,
}

impl<'a> Worker<'a> {
    /// Returns `None` if the registry is off.
    pub(super) fn of(caller: &'a Caller) -> Option<Self> {
        caller.options.has_registry.then(|| Self {
            host: &caller.host,
            state: caller.state(),
            memory: caller.node.settings.memory(Share::Schemas),
        })
    }

    /// Runs `job` on the worker, unless the future is dropped before its turn.
    pub(super) async fn run<T: Send + 'static>(
        self,
        job: impl FnOnce(&mut Registry) -> T + Send + 'static,
    ) -> Result<T, Refusal> {
        let core = Arc::clone(&self.state.core);
        let busy = |_| Refusal::of_status(StatusCode::TOO_MANY_REQUESTS, "The schema registry is busy; try again.");
        let memory = self.memory;
        self.host.work(Pool::Registry, move || job(core.lock().within(memory))).await.map_err(busy)
    }
}
