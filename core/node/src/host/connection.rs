//! Carries out the effects of a client connection.

use std::sync::Arc;

use millrace_replica::{Caller, ConnectionId, Core, ReplicaEvent, ReplyTo};
use millrace_types::Now;

use super::calls::send_call;
use super::message::warm;
use super::{Address, ClientSocket, Host, Message, Pool};
use crate::connection::{Connection, ConnectionEffect, ConnectionEvent, Origin};
use crate::front_state::FrontState;

/// Runs a client connection's state machine and carries out its effects.
#[derive(Debug)]
pub struct HostedConnection {
    id: ConnectionId,
    core: Connection,
    effects: Vec<ConnectionEffect>,
}

impl HostedConnection {
    /// A connection that has received nothing.
    #[must_use]
    pub fn new(id: ConnectionId, origin: Origin, front: Arc<FrontState>) -> Self {
        Self { id, core: Connection::new(id, origin, front), effects: Vec::new() }
    }

    /// Returns the connection's state machine, so that the host can ask whether it accepts more frames.
    #[must_use]
    pub const fn core(&self) -> &Connection {
        &self.core
    }

    /// Passes an event to the core and carries out its effects.
    pub fn step(&mut self, now: Now, event: ConnectionEvent, socket: &mut impl ClientSocket, host: &mut impl Host) {
        let (id, caller) = (self.id, Caller::Connection(self.id));
        let clock = host.context().front.directory.clock();
        let (now, doubt) = clock.read(now);
        self.core.set_lacks_time(doubt > 0 && clock.is_starting());
        self.core.step(now, event, &mut self.effects);
        for effect in self.effects.drain(..) {
            match effect {
                ConnectionEffect::Send(frame) => socket.respond(frame),
                ConnectionEffect::Close(why) => socket.close(why),
                ConnectionEffect::Call { token, call } => send_call(now, ReplyTo { caller, token }, call, host),
                ConnectionEffect::CancelWatch { token, partition } => {
                    host.send(Message::Replica(partition, ReplicaEvent::Cancel { from: ReplyTo { caller, token } }));
                }
                ConnectionEffect::Warm { token, job } => {
                    warm(job, Message::Connection(id, ConnectionEvent::Warmed { token }), host);
                }
                ConnectionEffect::Download(awaited) => {
                    let (reader, complete) = (host.context().front.remote.clone(), host.completer());
                    let done = move || Message::Connection(id, ConnectionEvent::Downloaded);
                    if !reader.wait(id.0, &awaited, move || complete(done())) {
                        host.send(done());
                    }
                    reader.calls(now.instant).into_iter().for_each(|call| host.call_store(call));
                }
                ConnectionEffect::Check { token, job } => {
                    host.compute(Pool::Checks, id, move || ConnectionEvent::Checked { token, checked: job.run() });
                }
                ConnectionEffect::Build { token, job } => {
                    host.compute(Pool::Responses, id, move || ConnectionEvent::Built { token, body: job.run() });
                }
                ConnectionEffect::Command { token, command } => host.run_command(id, token, *command),
                ConnectionEffect::Verify(job) => {
                    host.compute(Pool::Logins, id, move || ConnectionEvent::Verified(job.run()));
                }
                ConnectionEffect::LoginEnded(mechanism, result) => host.login_ended(mechanism, result),
                ConnectionEffect::Audit(event) => host.audit(*event),
                ConnectionEffect::Timer(at) => host.set_timer(Address::Connection(id), at),
            }
        }
    }
}
