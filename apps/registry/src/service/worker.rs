//! Runs the registry's core on two workers. One replays the log and answers from it. The other one parses and compares
//! schemas, which can take seconds, on a view of the core.
//!
//! The `Library` is the cache of parsed schemas: it keeps each once, and drops the least recently used. Parsed schemas
//! that a record search is using count towards the cache's limit too.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use millrace_host::Pool;
use millrace_schemas::registry::{Registry, RegistryError, View};
use millrace_services::caller::Caller;
use millrace_services::error::{ServiceError, StatusCode};
use millrace_services::turns::Turns;
use millrace_types::{LeaderEpoch, TopicId};
use tokio::sync::Mutex;

use super::pages::max_bytes;
use super::refusal::Refusal;

/// The registry of this broker.
#[derive(Default)]
pub(super) struct State {
    /// Only threads that may block take this lock, and none parses while it has it.
    core: Arc<parking_lot::Mutex<Registry>>,
    /// The last round of reading the log. Its lock is held during a round.
    pub(super) round: Mutex<Round>,
    /// The number of rounds that have begun.
    pub(super) rounds: AtomicU64,
    /// Held from planning a change until its commit. The log would refuse all but one of concurrent changes.
    pub(super) writer: Mutex<()>,
    /// The turns in front of `writer`, and of the queues of the two workers.
    pub(super) writing: Turns<1>,
    reading: Turns<4>,
    parsing: Turns<1>,
}

/// A round of reading the log up to its end.
#[derive(Default)]
pub(super) struct Round {
    pub(super) number: u64,
    pub(super) certainty: Certainty,
    pub(super) failure: Option<Refusal>,
    /// The topic that the core has read, and the epoch of the leader that has last confirmed the core's position.
    pub(super) source: Option<(TopicId, LeaderEpoch)>,
}

/// How sure a round is that it has read to the end.
#[derive(Default, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Certainty {
    /// The leader has named the end. That is enough while no request waits, and sends nothing to the followers.
    #[default]
    LeadersWord,
    /// A majority has also confirmed the leader.
    Confirmed,
}

/// The way to the registry of this broker.
#[derive(Clone, Copy)]
pub(super) struct Worker<'a> {
    caller: &'a Caller,
    pub(super) state: &'a State,
    /// `schema.registry.max.bytes`.
    memory: usize,
}

fn busy(_: ServiceError) -> Refusal {
    Refusal::of_status(StatusCode::TOO_MANY_REQUESTS, "The schema registry is busy; try again.")
}

impl<'a> Worker<'a> {
    /// Returns `None` if the registry is off.
    pub(super) fn of(caller: &'a Caller) -> Option<Self> {
        caller.has_registry().then(|| Self { caller, state: caller.state(), memory: max_bytes(caller) })
    }

    /// Runs `job` on the worker, unless the future is dropped before its turn.
    pub(super) async fn run<T: Send + 'static>(
        self,
        job: impl FnOnce(&mut Registry) -> T + Send + 'static,
    ) -> Result<T, Refusal> {
        let core = Arc::clone(&self.state.core);
        let memory = self.memory;
        self.caller.host.work(Pool::Registry, move || job(core.lock().within(memory))).await.map_err(busy)
    }

    /// Like [`Self::run`], on the parser's thread.
    pub(super) async fn parse<T: Send + 'static>(
        self,
        job: impl FnOnce(&View) -> T + Send + 'static,
    ) -> Result<T, Refusal> {
        let view = self.viewer();
        let turn = self.state.parsing.take(self.caller).await;
        let work = move || {
            // The job stays in the queue if its client leaves, so the job holds the turn.
            let _turn = turn;
            job(&view())
        };
        self.caller.host.work(Pool::Parser, work).await.map_err(busy)
    }

    /// Returns a function that takes a view. It blocks during a replay.
    pub(super) fn viewer(self) -> impl FnOnce() -> View + Send + use<> {
        let core = Arc::clone(&self.state.core);
        let memory = self.memory;
        move || core.lock().within(memory).view()
    }

    /// Runs `job` without a parser, and only if it needs one, again with it.
    pub(super) async fn ask<T: Send + 'static>(
        self,
        job: impl Fn(&View) -> Result<T, RegistryError> + Send + 'static,
    ) -> Result<Result<T, RegistryError>, Refusal> {
        let turn = self.state.reading.take(self.caller).await;
        let work = move |registry: &mut Registry| {
            let _turn = turn;
            (job(&registry.view().without_parser()), job)
        };
        match self.run(work).await? {
            (Err(RegistryError::NeedsParser), job) => self.parse(job).await,
            (outcome, _) => Ok(outcome),
        }
    }
}
