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

use super::arbiter::{ArbiterHost, Local};
use super::mail::Mail;
use super::turn::{self, After, Behaviour};
use crate::inbox::parcel::OwnCall;

/// Sends the call, and starts the actor that passes its answer on.
pub(super) fn submit(local: &Rc<Local>, OwnCall { call, reply }: OwnCall) {
    let id = local.next_connection();
    let mail = Rc::new(Mail::new(local.timers.slot(), || ConnectionEvent::Timer));
    local.connections.insert(id, Rc::clone(&mail), None);
    turn::start(CallActor { id, reply: Some(reply) }, mail, local);
    let from = ReplyTo { caller: Caller::Connection(id), token: 0 };
    send_call(local.shared.clock.now(), from, call, &mut ArbiterHost(local));
}

struct CallActor {
    id: ConnectionId,
    reply: Option<oneshot::Sender<Answer>>,
}

impl Behaviour for CallActor {
    type Event = ConnectionEvent;

    fn step(&mut self, _now: Now, event: ConnectionEvent, _local: &Rc<Local>) {
        let ConnectionEvent::Answer { answer, .. } = event else { return };
        if let Some(reply) = self.reply.take() {
            let _timed_out = reply.send(answer);
        }
    }

    fn end_turn(&mut self, _now: Now, local: &Rc<Local>) -> After {
        if self.reply.as_ref().is_none_or(oneshot::Sender::is_closed) || local.connections.is_killed() {
            local.connections.remove(self.id);
            return After::Stop;
        }
        After::Wait
    }
}
