//! The actor that waits for the answer to one call that the broker itself has made.
//!
//! A core can send its answer only to an address that it knows how to reach, such as a client connection.
//! So this actor registers under a connection id, and receives the answer as a connection would.

use std::rc::Rc;

use millrace_node::Answer;
use millrace_node::connection::ConnectionEvent;
use millrace_node::host::send_call;
use millrace_replica::{Caller, ConnectionId, ReplyTo};
use millrace_types::Now;
use tokio::sync::oneshot;

use super::arbiter::{ArbiterHost, ArbiterState};
use super::mailbox::Mailbox;
use super::turn::{self, Behaviour, TurnOutcome};
use crate::inbox::message::OwnCall;

/// Sends the call, and starts the actor that passes its answer on.
pub(super) fn submit(local: &Rc<ArbiterState>, OwnCall { call, reply }: OwnCall) {
    let id = local.next_connection();
    let mailbox = Rc::new(Mailbox::new(local.timers.slot(), || ConnectionEvent::Timer));
    local.connections.insert(id, Rc::clone(&mailbox), None);
    turn::start(CallActor { id, reply: Some(reply) }, mailbox, local);
    let from = ReplyTo { caller: Caller::Connection(id), token: 0 };
    send_call(local.shared.clock.now(), from, call, &mut ArbiterHost(local));
}

struct CallActor {
    id: ConnectionId,
    reply: Option<oneshot::Sender<Answer>>,
}

impl Behaviour for CallActor {
    type Event = ConnectionEvent;

    fn step(&mut self, _now: Now, event: ConnectionEvent, _local: &Rc<ArbiterState>) {
        let ConnectionEvent::Answer { answer, .. } = event else { return };
        if let Some(reply) = self.reply.take() {
            let _timed_out = reply.send(answer);
        }
    }

    fn end_turn(&mut self, _now: Now, local: &Rc<ArbiterState>) -> TurnOutcome {
        if self.reply.as_ref().is_none_or(oneshot::Sender::is_closed) || local.connections.is_killed() {
            local.connections.remove(self.id);
            return TurnOutcome::Stop;
        }
        TurnOutcome::Wait
    }
}
