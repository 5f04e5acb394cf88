//! Puts the services together, and runs the work that no request starts.

use std::sync::Arc;

use futures_util::future::LocalBoxFuture;
use millrace_node::FrontState;

use crate::caller::{Caller, Options, Question, Services, States};
use crate::capacity::Capacity;
use crate::host::ServiceHost;

/// Returns the handlers of all questions that brokers ask each other.
fn questions() -> Vec<Question> {
    let modules = [
        crate::adoption::questions(),
        crate::backup::questions(),
        crate::backup::continuity::questions(),
        crate::broker_details::questions(),
        crate::console_sessions::questions(),
        crate::history::questions(),
        crate::lag::leaders::questions(),
        crate::tiers::questions(),
        crate::undrain::questions(),
        crate::verdict::questions(),
        crate::registry::questions(),
    ];
    modules.into_iter().flatten().collect()
}

/// Creates the services of a broker, and returns the broker as their caller.
pub fn create(host: Arc<dyn ServiceHost>, node: Arc<FrontState>, options: Options) -> Caller {
    let records = Capacity::new(&host, &node, options.connections, options.record_threads);
    Caller::of_broker(Arc::new(Services {
        host,
        node,
        records,
        options,
        questions: questions(),
        states: States::default(),
    }))
}

/// Starts the backups and the registry, which end with the calling thread, and waits for `stopped`.
pub fn run(broker: Caller, stopped: LocalBoxFuture<'static, ()>) -> LocalBoxFuture<'static, ()> {
    Box::pin(async move {
        broker.host.spawn(Box::pin(crate::backup::run(broker.clone())));
        broker.host.spawn(Box::pin(crate::registry::run(broker.clone())));
        stopped.await;
        crate::adoption::cancel_job(&broker);
    })
}

/// The same for the history, the topics of queues and the executor of adoption. A round over thousands of topics takes
/// long, so the calling thread must not answer other brokers.
pub fn run_slow(broker: Caller, stopped: LocalBoxFuture<'static, ()>) -> LocalBoxFuture<'static, ()> {
    broker.host.spawn(Box::pin(crate::queues::bind::run(broker.clone())));
    broker.host.spawn(Box::pin(crate::adoption::run(broker.clone())));
    Box::pin(crate::history::run(broker, stopped))
}
