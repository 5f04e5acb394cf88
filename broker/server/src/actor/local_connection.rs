//! The actor of an in-process connection: it serves one request from the broker itself, without a socket.

use std::rc::Rc;
use std::sync::Arc;

use millrace_node::connection::{ConnectionEvent, Origin};
use millrace_node::host::{ClientSocket, HostedConnection};
use millrace_node::wire::Frame;
use millrace_replica::ConnectionId;
use millrace_types::Now;
use tokio::sync::oneshot;

use super::arbiter::{ArbiterHost, Local};
use super::counted::Counted;
use super::mail::Mail;
use super::turn::{self, After, Behaviour};
use crate::inbox::parcel::{LocalRequest, Requester};

/// Serves one request that the broker sends to itself.
pub(super) fn serve(local: &Rc<Local>, request: LocalRequest) {
    let id = local.next_connection();
    let mail = Rc::new(Mail::new(local.timers.slot(), || ConnectionEvent::Timer));
    local.connections.insert(id, Rc::clone(&mail), None);
    let Requester { principal, host } = request.requester;
    let origin =
        Origin { principal, is_local: true, ..Origin::plaintext(Arc::clone(&local.shared.internal_listener), host) };
    let hosted = HostedConnection::new(id, origin, Arc::clone(&local.shared.node));
    let (reply, response) = oneshot::channel();
    actix_rt::spawn(forward(response, request.reply, Rc::clone(&mail)));
    let caller = LocalCaller { reply: Some(reply), ended: false };
    mail.push(ConnectionEvent::Frame(request.frame));
    turn::start(LocalActor { id, hosted, caller, counted: Counted::new(local) }, mail, local);
}

/// Passes the response on, or wakes the actor when the caller gives up. A batch that waits for a lock would otherwise
/// get it for nobody, and a long poll would outlive its place among the requests in progress.
async fn forward(
    response: oneshot::Receiver<Frame>,
    mut reply: oneshot::Sender<Frame>,
    mail: Rc<Mail<ConnectionEvent>>,
) {
    tokio::select! {
        frame = response => if let Ok(frame) = frame {
            let _timed_out = reply.send(frame);
        },
        () = reply.closed() => mail.schedule(),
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
    counted: Counted,
}

impl Behaviour for LocalActor {
    type Event = ConnectionEvent;
    const IS_PACED: bool = true;

    fn pull(&mut self, local: &Local) -> Option<ConnectionEvent> {
        // Once the response is sent or the caller has given up, tell the connection's state machine that the connection
        // has closed. It then cancels any wait for a partition's high watermark to advance.
        let is_over =
            self.caller.reply.as_ref().is_none_or(oneshot::Sender::is_closed) || local.connections.is_killed();
        (is_over && !std::mem::replace(&mut self.caller.ended, true)).then_some(ConnectionEvent::Closed)
    }

    fn step(&mut self, now: Now, event: ConnectionEvent, local: &Rc<Local>) {
        self.hosted.step(now, event, &mut self.caller, &mut ArbiterHost(local));
    }

    fn end_turn(&mut self, _now: Now, local: &Rc<Local>) -> After {
        self.counted.set(self.hosted.core().load());
        if self.caller.ended {
            local.connections.remove(self.id);
            After::Stop
        } else if self.caller.reply.is_none() {
            After::Again
        } else {
            After::Wait
        }
    }
}
