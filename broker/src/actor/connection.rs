//! The actor of a client connection. It passes request frames from the socket to the connection's state machine (its
//! core), and writes the responses to the socket.

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use actix_rt::task::JoinHandle;
use millrace_node::api::asks_for_leaders;
use millrace_node::connection::{Connection, ConnectionEvent, Origin};
use millrace_node::host::{ClientSocket, HostedConnection};
use millrace_node::wire::Frame;
use millrace_replica::ConnectionId;
use millrace_types::Now;
use tokio::net::TcpStream;

use super::arbiter::Local;
use super::counted::Counted;
use super::host::ArbiterHost;
use super::mail::Mail;
use super::turn::{self, After, Behaviour};
use crate::inbox::parcel::Accepted;
use crate::metrics::Latencies;
use crate::net::arriving::Arrival;
use crate::net::hang_up::HangUp;
use crate::net::limits::Permit;
use crate::net::socket::{Incoming, Socket};

/// Serves a client on the calling thread's arbiter.
pub(super) fn serve(local: &Rc<Local>, accepted: Accepted) {
    let Accepted { stream, client, listener, permit, hang_up } = accepted;
    if local.connections.is_stopping() {
        return;
    }
    let stream = match TcpStream::from_std(stream) {
        Ok(stream) => stream,
        Err(error) => return tracing::warn!(%client, %error, "cannot set up a client connection"),
    };
    let id = local.next_connection();
    let arrival = Arrival::new(Arc::clone(&local.shared.arriving), hang_up.number());
    let max_frame = local.shared.node.settings.socket_request_max_bytes;
    let socket = Socket::new(stream, max_frame, arrival, local.shared.clock);
    let mail = Rc::new(Mail::new(local.timers.slot(), || ConnectionEvent::Timer));
    let waker = Rc::clone(&mail);
    let readiness = actix_rt::spawn(Rc::clone(&socket).wait_ready(move || waker.schedule()));
    local.connections.insert(id, Rc::clone(&mail), Some(Rc::clone(&socket)));
    local.shared.load(local.number).fetch_add(1, Ordering::Relaxed);
    tracing::debug!(%client, listener = &*listener, connection = id.0, "a client has connected");
    let origin = Origin::plaintext(listener, client.ip().to_canonical().to_string().into());
    let hosted = HostedConnection::new(id, origin, Arc::clone(&local.shared.node));
    let client = Client {
        id,
        local: Rc::clone(local),
        socket,
        readiness,
        latencies: Latencies::default(),
        counted: Counted::new(local),
        silent_for: 0,
        has_more: false,
        congested: false,
        end: End::Open,
        _permit: permit,
        _hang_up: hang_up,
    };
    turn::start(ConnectionActor { hosted, client }, Rc::clone(&mail), local);
    mail.schedule();
}

/// The states that a connection passes through as it closes.
///
/// ```text
/// Open -> Lost -> Closing        Open -> Ended -> Closing        Open -> Closing
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum End {
    /// The connection serves requests.
    Open,
    /// The client has closed its side, but the requests already received are still processed. A producer with acks=0
    /// may close right after sending records, and those must still be appended.
    Ended,
    /// The socket has failed or the broker is dropping the connection, and the core has not been told yet.
    Lost,
    /// The connection core has closed the connection. With `drain`, queued responses are written before the socket
    /// closes.
    Closing { drain: bool },
}

struct ConnectionActor {
    hosted: HostedConnection,
    client: Client,
}

impl Behaviour for ConnectionActor {
    type Event = ConnectionEvent;
    const IS_PACED: bool = true;

    fn pull(&mut self, _local: &Local) -> Option<ConnectionEvent> {
        self.client.pull(self.hosted.core())
    }

    fn step(&mut self, now: Now, event: ConnectionEvent, local: &Rc<Local>) {
        self.hosted.step(now, event, &mut self.client, &mut ArbiterHost(local));
    }

    fn end_turn(&mut self, _now: Now, _local: &Rc<Local>) -> After {
        self.client.end_turn(self.hosted.core())
    }
}

/// The socket of a client, with its state and metrics.
struct Client {
    id: ConnectionId,
    local: Rc<Local>,
    socket: Rc<Socket>,
    readiness: JoinHandle<()>,
    latencies: Latencies,
    counted: Counted,
    /// The number of consecutive idle checks (sweeps) without a byte read or written.
    silent_for: u32,
    /// Whether reading stopped at the byte limit of one turn, so that the socket may hold more bytes.
    has_more: bool,
    /// Whether the last read was skipped because the client has left too many response bytes unread.
    congested: bool,
    end: End,
    _permit: Permit,
    _hang_up: HangUp,
}

impl Client {
    /// Closes the connection if it has exceeded the idle timeout, unless the client is waiting for a response.
    fn sweep(&mut self, core: &Connection) {
        let Some(moved) = self.socket.take_sweep() else { return };
        let waits_for_broker = !core.is_idle() && self.socket.is_drained();
        self.silent_for = if moved > 0 || waits_for_broker { 0 } else { self.silent_for + 1 };
        if self.end == End::Open && self.local.connections.is_too_silent(self.silent_for) {
            tracing::debug!(connection = self.id.0, "closed a connection that was idle for connections.max.idle.ms");
            self.local.shared.meters.connections_idle.increment(1);
            self.end = End::Lost;
        }
    }

    fn receive(&mut self) -> Option<ConnectionEvent> {
        let meters = &self.local.shared.meters;
        self.has_more = false;
        match self.socket.receive() {
            Incoming::Frame(frame) => {
                self.latencies.begin(&frame, self.local.shared.clock.instant());
                meters.bytes_in.increment(frame.len() as u64 + 4);
                if asks_for_leaders(&frame) {
                    self.local.shared.look_for_lost_brokers();
                }
                return Some(ConnectionEvent::Frame(frame));
            }
            Incoming::Nothing => return None,
            Incoming::Enough => {
                self.has_more = true;
                return None;
            }
            Incoming::Ended => {
                self.end = End::Ended;
                return None;
            }
            Incoming::Invalid(error) => {
                tracing::debug!(connection = self.id.0, %error, "closed a client connection: invalid frame length");
                meters.frames_invalid.increment(1);
            }
        }
        self.end = End::Closing { drain: false };
        Some(ConnectionEvent::Closed)
    }

    fn pull(&mut self, core: &Connection) -> Option<ConnectionEvent> {
        let connections = &self.local.connections;
        if matches!(self.end, End::Open | End::Ended) && (self.socket.is_broken() || connections.is_killed()) {
            self.end = End::Lost;
        }
        if self.end == End::Open && core.wants_frames() && !connections.is_stopping() {
            self.congested = self.socket.is_congested();
            if !self.congested
                && let Some(event) = self.receive()
            {
                return Some(event);
            }
        }
        let over = self.end == End::Lost || (self.end == End::Ended && !core.holds_records());
        if over {
            self.end = End::Closing { drain: false };
        }
        over.then_some(ConnectionEvent::Closed)
    }

    fn end_turn(&mut self, core: &Connection) -> After {
        self.socket.flush();
        self.sweep(core);
        self.counted.set(core.load());
        let drained = self.socket.is_drained();
        let has_more = std::mem::take(&mut self.has_more);
        // Reading may have stopped early, at the turn's byte limit or because the client left too many responses
        // unread. The bytes still in the socket cause no new wake-up, so the actor itself must ask for another turn:
        // see `has_more` and `uncongested`.
        let uncongested = self.congested && !self.socket.is_congested();
        let served = self.local.connections.is_stopping() && core.is_idle() && drained;
        if self.end == End::Open && (served || self.socket.is_broken()) {
            self.end = End::Lost;
        }
        match self.end {
            End::Open if has_more || uncongested => After::Again,
            End::Open | End::Ended => After::Wait,
            End::Lost => After::Again,
            // Keep sending the queued responses, but give up if the client reads nothing between two idle checks.
            End::Closing { drain: true } if !drained && !self.socket.is_broken() && self.silent_for == 0 => After::Wait,
            End::Closing { .. } => After::Stop,
        }
    }
}

impl ClientSocket for Client {
    fn respond(&mut self, frame: Frame) {
        let meters = &self.local.shared.meters;
        meters.bytes_out.increment(frame.len() as u64);
        self.latencies.end(&frame, self.local.shared.clock.instant(), meters);
        self.socket.enqueue(frame);
    }

    fn close(&mut self, why: &'static str) {
        tracing::debug!(connection = self.id.0, why, "closing a client connection: a request was refused");
        self.local.shared.meters.requests_refused.increment(1);
        self.end = End::Closing { drain: true };
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.readiness.abort();
        self.local.connections.remove(self.id);
        self.local.shared.load(self.local.number).fetch_sub(1, Ordering::Relaxed);
    }
}
