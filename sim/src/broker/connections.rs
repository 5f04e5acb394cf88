//! Client connections of a simulated broker: feeds request frames to each connection's core, and sends its responses to
//! the network.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use millrace_node::connection::{ConnectionEvent, Origin};
use millrace_node::host::{Address, ClientSocket, HostedConnection};
use millrace_node::wire::Frame;
use millrace_replica::ConnectionId;

use super::Sent;
use super::boot::LISTENER;
use super::port::Port;
use super::process::Process;
use crate::trace::hash_on;

/// A client connection, and the received frames that its core has not accepted yet.
#[derive(Debug)]
pub(super) struct Client {
    hosted: HostedConnection,
    frames: VecDeque<Bytes>,
}

impl Process {
    /// Accepts a client connection on `link`. Returns `false` if the broker is not listening.
    pub fn accept(&mut self, link: u64) -> bool {
        if !self.is_listening() {
            return false;
        }
        let id = ConnectionId(link);
        let origin = Origin::plaintext(Arc::from(LISTENER), Arc::from("10.0.0.1"));
        let hosted = HostedConnection::new(id, origin, Arc::clone(&self.services.context.front));
        self.connections.insert(id, Client { hosted, frames: VecDeque::new() });
        true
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
        }
    }

    /// Delivers an event to a connection's core, followed by as many buffered request frames as the core accepts.
    pub(super) fn connection(&mut self, port: &mut Port<'_>, id: ConnectionId, event: ConnectionEvent) {
        self.step_connection(port, id, event);
        self.pull(port, id);
    }

    fn step_connection(&mut self, port: &mut Port<'_>, id: ConnectionId, event: ConnectionEvent) {
        let Some(conn) = self.connections.get_mut(&id) else { return };
        let (now, mut socket) = (port.now, Socket::default());
        self.services.turn(port, Address::Connection(id), |host| conn.hosted.step(now, event, &mut socket, host));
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
