//! Lets a thread that is no arbiter call a core of this broker.

use millrace_node::{Answer, Call};
use millrace_types::ErrorCode;
use tokio::sync::oneshot;

use crate::inbox::message::{ArbiterMessage, OwnCall};
use crate::state::ServerState;

/// Sends `call` at once, so one thread's calls to a core stay in order. The caller bounds its pending calls.
pub fn call(shared: &ServerState, call: Call) -> impl Future<Output = Answer> + use<> {
    let (reply, answer) = oneshot::channel();
    let arbiter = match &call {
        Call::Partition(partition, _) => shared.arbiters.placement.partition(partition),
        _ => shared.arbiters.placement.metadata(),
    };
    shared.arbiters.inbox(arbiter).send(ArbiterMessage::Call(Box::new(OwnCall { call, reply })));
    async { answer.await.unwrap_or(Answer::Gone(ErrorCode::BrokerNotAvailable)) }
}
