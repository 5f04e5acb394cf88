//! Puts the services together, and runs the work that no request starts.

use std::sync::Arc;

use futures_util::future::LocalBoxFuture;
use millrace_node::FrontState;

use crate::app::{Installed, Service};
use crate::caller::{Caller, Options, Question, Services, States};
use crate::capacity::Capacity;
use crate::host::ServiceHost;

/// Returns the handlers of all questions that brokers ask each other.
fn questions(apps: &[&dyn Service]) -> Vec<Question> {
    let modules = [
        crate::broker_details::questions(),
        crate::console_sessions::questions(),
        crate::history::questions(),
        crate::lag::leaders::questions(),
        crate::tiers::questions(),
        crate::undrain::questions(),
        crate::verdict::questions(),
    ];
    let of_apps = apps.iter().map(|app| app.questions());
    modules.into_iter().chain(of_apps).flatten().collect()
}

/// Creates the services of a broker with those of `apps`, and returns the broker as their caller.
pub fn create(
    host: Arc<dyn ServiceHost>,
    node: Arc<FrontState>,
    options: Options,
    apps: Vec<&'static dyn Service>,
) -> Caller {
    let records = Capacity::new(&host, &node, options.connections, options.record_threads);
    let questions = questions(&apps);
    let states = States::default();
    let broker = Caller::of_broker(Arc::new(Services { host, node, records, options, questions, states }));
    broker.state::<Installed>().0.get_or_init(|| apps);
    broker
}

/// Starts the tasks of the applications, which end with the calling thread, and waits for `stopped`.
pub fn run(broker: Caller, stopped: LocalBoxFuture<'static, ()>) -> LocalBoxFuture<'static, ()> {
    Box::pin(async move {
        for task in broker.apps().flat_map(|app| app.tasks(&broker)) {
            broker.host.spawn(task);
        }
        if let Some(faults) = broker.node.faults.get().cloned() {
            broker.host.spawn(Box::pin(crate::fault_causes::serve(broker.clone(), faults)));
        }
        stopped.await;
        for app in broker.apps() {
            app.stop(&broker);
        }
    })
}

/// The same for the history and the slow tasks. The calling thread must not answer other brokers.
pub fn run_slow(broker: Caller, stopped: LocalBoxFuture<'static, ()>) -> LocalBoxFuture<'static, ()> {
    for task in broker.apps().flat_map(|app| app.slow_tasks(&broker)) {
        broker.host.spawn(task);
    }
    Box::pin(crate::history::run(broker, stopped))
}
