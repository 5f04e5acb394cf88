//! Carries out the effects of a client connection.

use std::sync::Arc;

use millrace_cluster::Directory;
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

    /// Frees the part of [`Connection::remembered_bytes`] that only saves work.
    pub fn clear_caches(&mut self) {
        self.core.clear_caches();
    }

    /// Passes an event to the core and carries out its effects.
    pub fn step(&mut self, raw: Now, event: ConnectionEvent, socket: &mut impl ClientSocket, host: &mut impl Host) {
        let id = self.id;
        let caller = Caller::Connection(self.id);
        let directory = &host.context().front.directory;
        let (now, doubt) = directory.clock().read(raw);
        self.core.set_clock_doubt(timestamp_doubt(directory, now, doubt), directory.clock().unrefuted_lead(raw, now));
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
                ConnectionEffect::Continue(number) => {
                    host.send(Message::Connection(id, ConnectionEvent::Continue(number)))
                }
                ConnectionEffect::Download(awaited) => {
                    let reader = host.context().front.remote.clone();
                    let complete = host.completer();
                    let done = move || Message::Connection(id, ConnectionEvent::Downloaded);
                    if !reader.wait(id.0, &awaited, move || complete(done())) {
                        host.send(done());
                    }
                    for call in reader.calls(now.instant) {
                        host.call_store(call);
                    }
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

/// The doubt for the limits of timestamps. A broker that has heard no other clock is about to, if it has just started or
/// reaches a peer. Otherwise it is really alone, and its own clock counts.
fn timestamp_doubt(directory: &Directory, now: Now, doubt: i64) -> i64 {
    if doubt == 0 || doubt < now.wall {
        return doubt;
    }
    let image = directory.image();
    let has_peer = image.brokers().keys().any(|id| Some(*id) != image.local().broker && directory.is_reachable(*id));
    if has_peer || directory.clock().is_starting() { i64::MAX } else { 0 }
}

#[cfg(test)]
mod tests {
    use super::timestamp_doubt;
    use crate::testing::{World, at_ms};

    #[test]
    fn an_unconfirmed_clock_judges_timestamps_only_once_its_broker_is_really_alone() {
        let mut world = World::new(1);
        world.neighbour(2, None);
        let directory = &world.shared.directory;
        directory.clock().start(false);
        for (millis, has_peer, expected) in [(0, false, i64::MAX), (11_000, true, i64::MAX), (12_000, false, 0)] {
            world.set_reachable(2, has_peer);
            let (now, doubt) = directory.clock().read(at_ms(millis));
            assert_eq!(timestamp_doubt(directory, now, doubt), expected, "{millis}");
            assert_eq!(timestamp_doubt(directory, now, 60_000), 60_000, "a dispute has a known size");
        }
    }
}
