//! Runs the services of `broker/services/` and of the applications in each simulated process.
//!
//! | file | job |
//! | --- | --- |
//! | `host.rs` | implements their host |
//! | `calls.rs` | carries their requests, within a broker and between brokers |
//! | `registry.rs`, `observer.rs` | their users in runs with `--services` |

mod calls;
mod host;
mod observer;
mod registry;

pub(super) use host::enter;

use std::future::pending;
use std::pin::pin;
use std::sync::Arc;

use futures_util::future::{Either, select};
use millrace_services::app::Service;
use millrace_services::background;
use millrace_services::caller::{Caller, Options};

use self::host::SimulatedHost;
use super::World;
use super::tasks::{Handle, Owner};
use crate::broker::LISTENER;
use crate::queue::Micros;

/// The pause of a user whose broker is down.
const RECONNECT: Micros = 50_000;

impl World {
    /// Starts the services of the new process on machine `at`, with their background tasks.
    pub(super) fn start_services(&mut self, at: usize) {
        if !self.options.has_services() {
            return;
        }
        let machine = &mut self.brokers[at];
        let Some(process) = machine.process.as_deref_mut() else { return };
        let host = Arc::new(SimulatedHost::new(process, self.rng.split()));
        let options =
            Options { connections: 256, record_threads: 1, internal_listener: LISTENER.into(), ..Options::default() };
        let mut apps: Vec<&'static dyn Service> = vec![&millrace_app_queues::App];
        if self.options.services.is_some() {
            apps.push(&millrace_app_registry::App);
        }
        let broker = background::create(host, Arc::clone(process.front()), options, apps);
        process.caller = Some(broker.clone());
        let owner = Owner::Process(process.number());
        // A process ends without notice here, like a killed one.
        self.tasks.handle.spawn(owner, background::run(broker.clone(), Box::pin(pending())));
        self.tasks.handle.spawn(owner, async { background::run_slow(broker, Box::pin(pending())).await });
    }

    pub(super) fn start_service_users(&mut self) {
        let Some(own) = self.options.services else { return };
        let handle = &self.tasks.handle;
        for _ in 0..own.users {
            handle.spawn(Owner::Run("a user of the registry"), registry::run(handle.clone(), own, self.rng.split()));
        }
        handle.spawn(Owner::Run("the observer of the health"), observer::run(handle.clone(), self.rng.split()));
    }
}

/// Runs `job` on any broker, as an HTTP request would. Returns `None` if the broker is down or dies.
pub(super) async fn request<T: 'static>(handle: &Handle, job: impl AsyncFnOnce(Caller) -> T + 'static) -> Option<T> {
    let listening = |world: &mut World| {
        let at = world.any_machine();
        world.brokers[at].process.as_deref().filter(|process| process.is_listening()).map(|process| process.number())
    };
    let Some(process) = handle.with(listening).await else {
        handle.sleep(RECONNECT).await;
        return None;
    };
    calls::run_in(handle, process, job).await
}

/// Returns `None` if `work` takes longer than `time`, and then drops it.
pub(super) async fn within<T>(handle: &Handle, time: Micros, work: impl Future<Output = T>) -> Option<T> {
    match select(pin!(work), pin!(handle.sleep(time))).await {
        Either::Left((result, _)) => Some(result),
        Either::Right(_) => None,
    }
}
