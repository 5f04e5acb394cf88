//! The work that no HTTP request starts. It has a thread of its own, also on a broker whose `admin.listener` is off.

use actix_web::web::Data;
use millrace_cluster::calls::{BrokerCall, CallRefusal};
use millrace_node::wire::Frame;
use millrace_server::inbox::parcel::Requester;

use super::State;
use super::caller::Caller;
use super::questions::Question;

/// Returns the handlers of all questions that brokers ask each other.
pub(super) fn questions() -> Vec<Question> {
    let modules = [
        crate::adoption::questions(),
        crate::broker_details::questions(),
        crate::history::questions(),
        crate::lag::leaders::questions(),
        crate::tiers::questions(),
        crate::verdict::questions(),
        crate::registry::questions(),
    ];
    modules.into_iter().flatten().collect()
}

/// Starts the tasks. They end with the calling thread's runtime.
pub(super) fn start(state: &Data<State>) {
    actix_rt::spawn(serve_calls(state.clone()));
    actix_rt::spawn(crate::commands::serve(state.clone(), crate::routes::configure_commands));
    actix_rt::spawn(crate::backup::run(Caller::of_broker(state)));
    actix_rt::spawn(crate::registry::run(Caller::of_broker(state)));
}

async fn serve_calls(state: Data<State>) {
    let Some(mut calls) = state.shared.peers.calls.take_incoming() else { return };
    while let Some(incoming) = calls.recv().await {
        let state = state.clone();
        actix_rt::spawn(async move {
            state.shared.peers.calls.serve(incoming, async |call| answer(&state, call).await).await;
        });
    }
}

async fn answer(state: &Data<State>, call: BrokerCall) -> Result<Frame, CallRefusal> {
    if state.shared.lacks_acls() {
        return Err(CallRefusal::Busy);
    }
    let requester = Requester { principal: call.principal, host: call.host };
    match call.question {
        None => state.client.answer(&requester, call.body).await,
        Some(kind) => {
            let caller = Caller { requester, request: format!("question {kind}"), ..Caller::of_broker(state) };
            caller.answer(&kind, call.body).await
        }
    }
}
