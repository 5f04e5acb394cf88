//! Client connections of a simulated broker: feeds request frames to each connection's core, and sends its responses to
//! the network.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use millrace_node::connection::{ConnectionEvent, Origin};
use millrace_node::host::{Address, ClientSocket, HostedConnection};
use millrace_node::wire::Frame;
use millrace_replica::ConnectionId;
use millrace_services::host::Requester;
use millrace_types::SecurityProtocol;

use super::boot::LISTENER;
use super::port::Port;
use super::process::{Client, Process};
use super::tap::{Step, Tap};
use super::{Notice, Sent};
use crate::observed::Guarded;
use crate::trace::hash_on;

/// The addresses of clients on a secured listener. The last one is another spelling of the first.
const HOSTS: [&str; 3] = ["10.0.0.1", "10.0.0.2", "::ffff:10.0.0.1"];

/// The most thread time that a request counts against `request_percentage`, in microseconds.
const WORK: u64 = 2_000;

impl Process {
    /// Accepts a client connection on `link`. Returns `false` if the broker is not listening.
    pub fn accept(&mut self, port: &mut Port<'_>, link: u64) -> bool {
        if !self.is_listening() {
            return false;
        }
        let id = ConnectionId(link);
        let mut origin = Origin::plaintext(Arc::from(LISTENER), Arc::from(HOSTS[0]));
        let mut tap = None;
        if let Some(own) = &self.services.security {
            let host = port.rng.pick(&HOSTS);
            let nonce = std::array::from_fn(|_| port.rng.number().to_be_bytes()[0]);
            origin = Origin { protocol: SecurityProtocol::SaslPlaintext, client_host: host.into(), nonce, ..origin };
            tap = Some(Box::new(Tap::new(host, own)));
        }
        let hosted = HostedConnection::new(id, origin, Arc::clone(&self.services.context.front));
        self.connections.insert(id, Client { hosted, frames: VecDeque::new(), tap });
        true
    }

    /// Serves one request of the broker's own services, as if it had arrived on `link`.
    pub fn serve_own(&mut self, port: &mut Port<'_>, link: u64, requester: Requester, frame: Bytes) {
        let id = ConnectionId(link);
        let Requester { principal, host } = requester;
        let origin = Origin { principal, is_local: true, ..Origin::plaintext(Arc::from(LISTENER), host) };
        let hosted = HostedConnection::new(id, origin, Arc::clone(self.front()));
        self.connections.insert(id, Client { hosted, frames: VecDeque::new(), tap: None });
        self.frame(port, link, frame);
    }

    /// Handles a request frame that has arrived on `link`.
    pub fn frame(&mut self, port: &mut Port<'_>, link: u64, frame: Bytes) {
        let id = ConnectionId(link);
        let Some(conn) = self.connections.get_mut(&id) else { return };
        conn.frames.push_back(frame);
        self.pull(port, id);
    }

    /// Handles the disconnect of the client on `link`.
    pub fn hung_up(&mut self, port: &mut Port<'_>, link: u64) {
        let id = ConnectionId(link);
        self.step_connection(port, id, ConnectionEvent::Closed);
        self.connections.remove(&id);
        self.services.timers.remove(&Address::Connection(id));
    }

    /// Closes all client connections without answering the requests in progress.
    pub(super) fn hang_up_all(&mut self, port: &mut Port<'_>) {
        let links: Vec<u64> = self.connections.keys().map(|id| id.0).collect();
        for link in links {
            self.hung_up(port, link);
            self.services.sent.push(Sent::Closed(link));
        }
    }

    /// Passes buffered frames to the connection's core for as long as it accepts them.
    fn pull(&mut self, port: &mut Port<'_>, id: ConnectionId) {
        while let Some(conn) = self.connections.get_mut(&id) {
            if !conn.hosted.core().wants_frames() {
                break;
            }
            let Some(frame) = conn.frames.pop_front() else { break };
            self.step_connection(port, id, ConnectionEvent::Frame(frame));
            if self.connections.get(&id).is_some_and(|conn| conn.hosted.core().is_timed()) {
                let time = Duration::from_micros(port.rng.below(WORK));
                self.step_connection(port, id, ConnectionEvent::Worked(time));
            }
        }
    }

    /// Delivers an event to a connection's core, followed by as many buffered request frames as the core accepts.
    pub(super) fn connection(&mut self, port: &mut Port<'_>, id: ConnectionId, event: ConnectionEvent) {
        self.step_connection(port, id, event);
        self.pull(port, id);
    }

    fn step_connection(&mut self, port: &mut Port<'_>, id: ConnectionId, event: ConnectionEvent) {
        let Some(conn) = self.connections.get_mut(&id) else { return };
        let now = port.now;
        let mut socket = Socket::default();
        let frame = match &event {
            ConnectionEvent::Frame(frame) if conn.tap.is_some() => Some(frame.clone()),
            _ => None,
        };
        self.services.turn(port, Address::Connection(id), |host| conn.hosted.step(now, event, &mut socket, host));
        if let Some(tap) = &mut conn.tap {
            self.services.keep_image();
            let checked = tap.check(&Step {
                now: now.instant,
                images: &self.services.images,
                frame,
                begun: conn.hosted.core().begun(),
                appends: &std::mem::take(&mut self.services.appends),
                responses: &socket.responses,
                is_closed: socket.closed.is_some(),
            });
            if checked != Ok(Guarded::default()) {
                port.notices.push(Notice::Tapped(checked));
            }
        }
        for bytes in socket.responses {
            port.note(format_args!("conn {} sends {} {:x}", id.0, bytes.len(), hash_on(0, &bytes)));
            self.services.sent.push(Sent::Frame(id.0, bytes));
        }
        if let Some(why) = socket.closed {
            port.note(format_args!("conn {} closed: {why}", id.0));
            self.services.sent.push(Sent::Closed(id.0));
            self.connections.remove(&id);
        }
    }
}

/// The output of one step of a connection.
#[derive(Default)]
struct Socket {
    /// Frames without their length prefix.
    responses: Vec<Bytes>,
    closed: Option<&'static str>,
}

impl ClientSocket for Socket {
    fn respond(&mut self, frame: Frame) {
        self.responses.push(frame.to_bytes().slice(4..));
    }

    fn close(&mut self, why: &'static str) {
        self.closed = Some(why);
    }
}
