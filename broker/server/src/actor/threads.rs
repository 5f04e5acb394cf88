//! The arbiters: the threads that run actors. Each also runs a router, which passes on messages from other threads.

use std::io;
use std::sync::Arc;

use actix_rt::Arbiter;
use millrace_node::host::HostedMetadata;

use super::arbiter::ArbiterState;
use super::journal_thread::JournalThread;
use super::router::Router;
use super::sessions::SessionsParts;
use super::{metadata, sessions};
use crate::metrics::Recorder;
use crate::state::ServerState;
use crate::watchdog;

/// The arbiters of a broker.
#[derive(Debug)]
pub(crate) struct Arbiters(Vec<Arbiter>);

impl Arbiters {
    /// Starts one arbiter per inbox in `shared`. Also starts the metadata actor, the sessions actor if `sessions` is
    /// given, and the thread that detects hung arbiters.
    ///
    /// # Errors
    /// When a thread cannot be started.
    pub(crate) fn start(
        shared: &Arc<ServerState>,
        recorder: &Recorder,
        metadata: (HostedMetadata, JournalThread),
        mut sessions: Option<SessionsParts>,
    ) -> io::Result<Self> {
        let mut arbiters = Vec::new();
        let mut metadata = Some(metadata);
        for number in 0..shared.arbiters.placement.arbiters() {
            let arbiter = Arbiter::try_new()?;
            let shared = Arc::clone(shared);
            let hosted = if number == shared.arbiters.placement.metadata() { metadata.take() } else { None };
            let sessions = if number == shared.arbiters.placement.sessions() { sessions.take() } else { None };
            let begin = move || {
                shared.arbiters.watchdog.begin(number);
                let local = ArbiterState::new(number, shared);
                Router::start(std::rc::Rc::clone(&local));
                if let Some(sessions) = sessions {
                    sessions::start(&local, sessions);
                }
                if let Some((core, journal)) = hosted {
                    metadata::start(&local, core, journal);
                }
            };
            let recorder = recorder.clone();
            let alive = arbiter.spawn_fn(move || drop(actix_rt::spawn(recorder.keep(begin))));
            if !alive {
                return Err(io::Error::other("an arbiter ended at its start"));
            }
            arbiters.push(arbiter);
        }
        let server = Arc::clone(shared);
        let session_timeout = shared.node.settings.peer_session_timeout;
        watchdog::start(Arc::clone(&shared.arbiters.watchdog), shared.clock, session_timeout, move || {
            if server.leaves_clients() {
                server.clients.hang_ups.hang_up_all();
            }
        })?;
        Ok(Self(arbiters))
    }

    /// Runs a new `task` on each arbiter.
    pub(crate) fn spawn_on_each<F: Future<Output = ()> + Send + 'static>(&self, task: impl Fn() -> F) {
        for arbiter in &self.0 {
            arbiter.spawn(task());
        }
    }

    /// Stops the arbiters and waits for their threads.
    pub(crate) fn stop(self) {
        for arbiter in &self.0 {
            arbiter.stop();
        }
        for arbiter in self.0 {
            if arbiter.join().is_err() {
                tracing::error!("an arbiter thread panicked");
            }
        }
    }
}
