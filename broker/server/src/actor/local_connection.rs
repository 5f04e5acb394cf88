//! The actor of an in-process connection: it serves one request from the broker itself, without a socket.

use std::rc::Rc;
use std::sync::Arc;

use millrace_node::connection::{ConnectionEvent, Origin};
use millrace_node::host::{ClientSocket, HostedConnection};
use millrace_node::wire::Frame;
use millrace_pools::Owner;
use millrace_replica::ConnectionId;
use millrace_types::Now;
use tokio::sync::oneshot;

use super::arbiter::{ArbiterHost, ArbiterState};
use super::counted::InFlightGuard;
use super::mailbox::Mailbox;
use super::turn::{self, Behaviour, TurnOutcome};
use crate::inbox::message::{LocalRequest, Requester};

/// Serves one request that the broker sends to itself.
pub(super) fn serve(local: &Rc<ArbiterState>, request: LocalRequest) {
    let id = local.next_connection();
    let mailbox = Rc::new(Mailbox::new(local.timers.slot(), || ConnectionEvent::Timer));
    local.connections.insert(id, Rc::clone(&mailbox), None);
    let Requester { principal, host } = request.requester;
    local.connections.set_owner(id, Owner::of_client(&principal, &host, false));
    let origin =
        Origin { principal, is_local: true, ..Origin::plaintext(Arc::clone(&local.shared.internal_listener), host) };
    let hosted = HostedConnection::new(id, origin, Arc::clone(&local.shared.node));
    let (reply, response) = oneshot::channel();
    actix_rt::spawn(forward(response, request.reply, Rc::clone(&mailbox)));
    let caller = LocalCaller { reply: Some(reply), ended: false };
    mailbox.push(ConnectionEvent::Frame(request.frame));
    turn::start(LocalActor { id, hosted, caller, counted: InFlightGuard::new(local) }, mailbox, local);
}

/// Passes the response on, or wakes the actor when the caller gives up. A batch that waits for a lock would otherwise
/// get it for nobody, and a long poll would outlive its place among the requests in progress.
async fn forward(
    response: oneshot::Receiver<Frame>,
    mut reply: oneshot::Sender<Frame>,
    mailbox: Rc<Mailbox<ConnectionEvent>>,
) {
    tokio::select! {
        frame = response => if let Ok(frame) = frame {
            let _timed_out = reply.send(frame);
        },
        () = reply.closed() => mailbox.schedule(),
    }
}

/// The task that waits for the response.
struct LocalCaller {
    reply: Option<oneshot::Sender<Frame>>,
    ended: bool,
}

impl ClientSocket for LocalCaller {
    fn respond(&mut self, frame: Frame) {
        if let Some(reply) = self.reply.take() {
            let _timed_out = reply.send(frame);
        }
    }

    fn close(&mut self, why: &'static str) {
        tracing::warn!(why, "the broker refused its own in-process request");
        self.reply = None;
        self.ended = true;
    }
}

struct LocalActor {
    id: ConnectionId,
    hosted: HostedConnection,
    caller: LocalCaller,
    counted: InFlightGuard,
}

impl Behaviour for LocalActor {
    type Event = ConnectionEvent;
    const IS_CONNECTION: bool = true;

    fn pull(&mut self, local: &ArbiterState) -> Option<ConnectionEvent> {
        // Once the response is sent or the caller has given up, tell the connection's state machine that the connection
        // has closed. It then cancels any wait for a partition's high watermark to advance.
        let is_over =
            self.caller.reply.as_ref().is_none_or(oneshot::Sender::is_closed) || local.connections.is_killed();
        (is_over && !std::mem::replace(&mut self.caller.ended, true)).then_some(ConnectionEvent::Closed)
    }

    fn step(&mut self, now: Now, event: ConnectionEvent, local: &Rc<ArbiterState>) {
        self.hosted.step(now, event, &mut self.caller, &mut ArbiterHost(local));
    }

    fn end_turn(&mut self, _now: Now, local: &Rc<ArbiterState>) -> TurnOutcome {
        self.counted.set(self.hosted.core().load());
        if self.caller.ended {
            local.connections.remove(self.id);
            TurnOutcome::Stop
        } else if self.caller.reply.is_none() {
            TurnOutcome::Again
        } else {
            TurnOutcome::Wait
        }
    }
}
