//! The actor of a client connection. It passes request frames from the socket to the connection's state machine (its
//! core), and writes the responses to the socket.

use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

use actix_rt::task::JoinHandle;
use millrace_node::api::asks_for_leaders;
use millrace_node::connection::{Connection, ConnectionEvent, ConnectionLoad, Origin};
use millrace_node::host::{ClientSocket, HostedConnection};
use millrace_node::wire::Frame;
use millrace_pools::{Charge, Full};
use millrace_replica::ConnectionId;
use millrace_types::Now;

use super::arbiter::{ArbiterHost, ArbiterState};
use super::counted::InFlightGuard;
use super::deleted_users;
use super::mailbox::Mailbox;
use super::slot::ConnectionSlot;
use super::turn::{self, Behaviour, TurnOutcome};
use crate::metrics::Latencies;
use crate::metrics::logins::AnonymousGuard;
use crate::net::client_counts::ClientCountGuard;
use crate::net::frame::FrameError;
use crate::net::in_flight::UserBytes;
use crate::net::presence::IdleClientState;
use crate::net::socket::{ReadOutcome, Socket};
use crate::net::unauthenticated_clients::UnauthenticatedGuard;

/// A connection's first place includes so much of [`Connection::remembered_bytes`].
const FREE_REMEMBERED: usize = 4 << 10;

/// A frame that is longer than Kafka's default limit is most likely of another protocol.
const PLAUSIBLE_FRAME: usize = 100 << 20;

/// Starts the actor of a connection whose TLS handshake, if it has one, is complete. Returns its event queue.
pub(super) fn start(
    local: &Rc<ArbiterState>,
    socket: Rc<Socket>,
    client: SocketAddr,
    origin: Origin,
    slot: ConnectionSlot,
    unauthenticated_client: Option<UnauthenticatedGuard>,
) -> Rc<Mailbox<ConnectionEvent>> {
    let id = local.next_connection();
    let mailbox = Rc::new(Mailbox::new(local.timers.slot(), || ConnectionEvent::Timer));
    let waker = Rc::clone(&mailbox);
    let readiness = actix_rt::spawn(Rc::clone(&socket).wait_ready(move || waker.schedule()));
    local.connections.insert(id, Rc::clone(&mailbox), Some(Rc::clone(&socket)));
    tracing::debug!(%client, listener = &*origin.listener, connection = id.0, "a client has connected");
    let anonymous = AnonymousGuard::of(&origin);
    let hosted = HostedConnection::new(id, origin, Arc::clone(&local.shared.node));
    let waker = Rc::clone(&mailbox);
    let client = Client {
        id,
        local: Rc::clone(local),
        socket,
        readiness,
        latencies: Latencies::default(),
        counted: InFlightGuard::new(local),
        user_bytes: UserBytes::new(&local.shared.clients.in_flight, move || waker.schedule()),
        silent_for: 0,
        has_more: false,
        congested: false,
        ends_fetch: false,
        end: CloseState::Open,
        unauthenticated_client,
        place: None,
        listed: None,
        _slot: slot,
        _anonymous: anonymous,
    };
    turn::start(ConnectionActor { hosted, client }, Rc::clone(&mailbox), local);
    mailbox.schedule();
    mailbox
}

/// The states that a connection passes through as it closes.
///
/// ```text
/// Open -> Lost -> Closing        Open -> Ended -> Closing        Open -> Closing
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CloseState {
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
    const IS_CONNECTION: bool = true;

    fn pull(&mut self, _local: &ArbiterState) -> Option<ConnectionEvent> {
        self.client.pull(self.hosted.core())
    }

    fn step(&mut self, now: Now, event: ConnectionEvent, local: &Rc<ArbiterState>) {
        self.hosted.step(now, event, &mut self.client, &mut ArbiterHost(local));
    }

    fn end_turn(&mut self, now: Now, local: &Rc<ArbiterState>) -> TurnOutcome {
        if self.client.resize_place(self.hosted.core()).is_err() {
            self.hosted.clear_caches();
            // If the connection forgot a refused batch instead, the next one could overtake it.
            if let Err(full) = self.client.resize_place(self.hosted.core()) {
                tracing::warn!(%full, "closed a client with too many refused batches; see memory.budget.bytes");
                local.shared.clients.memory.count_closed();
                self.client.socket.abandon();
            }
        }
        let after = self.client.end_turn(self.hosted.core());
        if self.hosted.core().is_timed() {
            // `now` is the start of the turn, so the time includes reading and writing the socket.
            self.step(now, ConnectionEvent::Worked(local.shared.clock.instant().since(now.instant)), local);
        }
        after
    }
}

/// The socket of a client, with its state and metrics.
struct Client {
    id: ConnectionId,
    local: Rc<ArbiterState>,
    socket: Rc<Socket>,
    readiness: JoinHandle<()>,
    latencies: Latencies,
    counted: InFlightGuard,
    user_bytes: UserBytes,
    /// The number of consecutive idle checks (sweeps) without a byte read or written.
    silent_for: u32,
    /// Whether reading stopped at the byte limit of one turn, so that the socket may hold more bytes.
    has_more: bool,
    /// Whether the last read was skipped because the client has left too many response bytes unread.
    congested: bool,
    /// Whether the core has yet to hear that the memory of its waiting fetch is needed.
    ends_fetch: bool,
    end: CloseState,
    /// Counts the connection against the limits of unauthenticated clients, until its SASL login is done.
    unauthenticated_client: Option<UnauthenticatedGuard>,
    /// Charges the connection to its owner, from its login on.
    place: Option<Charge>,
    /// Counts the connection in the list of clients, from its first request on.
    listed: Option<ClientCountGuard>,
    _slot: ConnectionSlot,
    _anonymous: Option<AnonymousGuard>,
}

impl Client {
    /// Closes the connection if it has exceeded the idle timeout, unless the client is waiting for a response, or for
    /// the end of a mute, or runs jobs of a queue.
    fn sweep(&mut self, core: &Connection) {
        let presence = core.is_muted().then(|| self.socket.presence());
        if self.end == CloseState::Open && presence == Some(IdleClientState::Left) {
            self.end = if core.holds_records() { CloseState::Ended } else { CloseState::Lost };
        }
        let Some(moved) = self.socket.take_sweep() else { return };
        let is_held_back = presence == Some(IdleClientState::Connected)
            || self.user_bytes.parked().is_some()
            || self.socket.waits_for_memory();
        let runs_jobs = self.end == CloseState::Open && core.runs_jobs(self.local.shared.clock.instant());
        let may_be_silent = (!core.is_idle() || is_held_back || runs_jobs) && self.socket.is_drained();
        self.silent_for = if moved > 0 || may_be_silent { 0 } else { self.silent_for + 1 };
        if self.end == CloseState::Open && self.local.connections.is_too_silent(self.silent_for) {
            tracing::debug!(connection = self.id.0, "closed a connection that was idle for connections.max.idle.ms");
            self.local.shared.meters.connections_idle.increment(1);
            self.end = CloseState::Lost;
        }
    }

    /// Once the client has logged in, charges it to its owner, and lifts the limits of an unauthenticated client.
    ///
    /// If the owner has no room, the login gets no answer. Clients retry after that, and give up after an error.
    fn note_login(&mut self, core: &Connection) {
        if self.place.is_some() || !core.is_authenticated() || self.socket.is_broken() {
            return;
        }
        let shared = &self.local.shared;
        let owner = core.owner();
        match shared.clients.take_place(&shared.node.settings, &owner) {
            Ok(place) => self.place = Some(place),
            Err(full) => {
                shared.meters.refused_in_all.increment(1);
                tracing::warn!(%full, "a connection is refused; see max.connections and memory.budget.bytes");
                return self.socket.abandon();
            }
        }
        self.socket.charge_to(&owner);
        self.local.connections.set_owner(self.id, owner);
        if self.unauthenticated_client.take().is_some() {
            self.socket.admit(shared.node.settings.socket_request_max_bytes);
            deleted_users::follow(&self.local, self.id, core.principal());
        }
    }

    /// Takes further places for a connection that remembers much, or returns them.
    fn resize_place(&mut self, core: &Connection) -> Result<(), Full> {
        let Some(place) = &mut self.place else { return Ok(()) };
        let more = core.remembered_bytes().saturating_sub(FREE_REMEMBERED);
        if (more == 0 && place.amount() == 1) || self.socket.is_broken() {
            return Ok(());
        }
        // The entries of batches in flight are counted already, as an eighth of the state of their requests.
        let more = more.saturating_sub(core.load().memory / 8);
        let places = self.local.shared.clients.memory.places_for(more, place.account().pool().size());
        if places > place.amount() {
            return place.grow(places - place.amount());
        }
        place.set(places);
        Ok(())
    }

    fn receive(&mut self, core: &Connection) -> Option<ConnectionEvent> {
        let meters = &self.local.shared.meters;
        self.has_more = false;
        match self.socket.receive(self.local.pace.turn_end()) {
            ReadOutcome::Frame(frame) => {
                if let Some(guard) = &mut self.unauthenticated_client {
                    guard.progress();
                }
                if !core.expects_bare_token() {
                    self.latencies.begin(&frame, self.local.shared.clock.instant());
                }
                meters.bytes_in.increment(frame.len() as u64 + 4);
                if asks_for_leaders(&frame) {
                    self.local.shared.look_for_lost_brokers();
                }
                return self.user_bytes.admit(frame, core.principal()).map(ConnectionEvent::Frame);
            }
            ReadOutcome::Nothing => return None,
            ReadOutcome::Enough => {
                self.has_more = true;
                return None;
            }
            ReadOutcome::Ended => {
                self.end = CloseState::Ended;
                return None;
            }
            ReadOutcome::Invalid(error) => {
                log_invalid(self.id, &self.socket, &error);
                meters.frames_invalid.increment(1);
            }
        }
        self.end = CloseState::Closing { drain: false };
        Some(ConnectionEvent::Closed)
    }

    fn pull(&mut self, core: &Connection) -> Option<ConnectionEvent> {
        self.note_login(core);
        if std::mem::take(&mut self.ends_fetch) {
            return Some(ConnectionEvent::EndFetch);
        }
        // An unauthenticated client has one request at a time. So a request that follows its login gets the limit of a
        // known client.
        let may_read = self.unauthenticated_client.is_none() || core.is_idle();
        // Records behind a waiting Fetch are outside their user's bound, so they must not pile up there.
        let may_read = may_read && !(self.user_bytes.is_bounded() && core.has_delayed_produce());
        self.congested = false;
        let connections = &self.local.connections;
        if matches!(self.end, CloseState::Open | CloseState::Ended)
            && (self.socket.is_broken() || connections.is_killed())
        {
            self.end = CloseState::Lost;
        }
        if self.end == CloseState::Open && self.user_bytes.parked().is_some() {
            return self.user_bytes.resume().map(ConnectionEvent::Frame);
        }
        if self.end == CloseState::Open && may_read && core.wants_frames() && !connections.is_stopping() {
            self.congested = self.socket.is_congested();
            if !self.congested
                && let Some(event) = self.receive(core)
            {
                return Some(event);
            }
        }
        let over = self.end == CloseState::Lost || (self.end == CloseState::Ended && !core.holds_records());
        if over {
            self.end = CloseState::Closing { drain: false };
        }
        over.then_some(ConnectionEvent::Closed)
    }

    fn end_turn(&mut self, core: &Connection) -> TurnOutcome {
        self.note_login(core);
        if self.listed.is_none() {
            self.listed = core.client_name().map(|name| self.local.shared.clients.client_counts.add(name));
        }
        self.socket.flush(self.local.pace.write_end());
        self.sweep(core);
        if core.is_muted() {
            self.socket.release_unused();
        }
        let load = core.load();
        let settled = self.socket.settle(&ConnectionLoad {
            requests: load.requests + usize::from(self.user_bytes.parked().is_some()),
            ..load
        });
        self.ends_fetch |= settled.ends_fetch;
        // The requests of an unauthenticated client do not count against the memory of requests, which known clients
        // need.
        match &mut self.unauthenticated_client {
            Some(unauthenticated_client) => unauthenticated_client.holds(self.socket.memory()),
            None => {
                self.counted.set(ConnectionLoad { bytes: load.bytes + self.user_bytes.parked().unwrap_or(0), ..load })
            }
        }
        self.user_bytes.release(|| core.produce_bytes());
        let drained = self.socket.is_drained();
        let has_more = std::mem::take(&mut self.has_more) || settled.may_read || settled.ends_fetch;
        // Reading may have stopped early, at the turn's byte limit or because the client left too many responses
        // unread. The bytes still in the socket cause no new wake-up, so the actor itself must ask for another turn:
        // see `has_more` and `uncongested`.
        let uncongested = self.congested && !self.socket.is_congested();
        let served = self.local.connections.is_stopping() && (core.is_idle() || core.is_only_muted()) && drained;
        if matches!(self.end, CloseState::Open | CloseState::Ended) && (served || self.socket.is_broken()) {
            self.end = CloseState::Lost;
        }
        match self.end {
            CloseState::Open if has_more || uncongested => TurnOutcome::Again,
            // A turn writes only a part of a large response.
            CloseState::Open | CloseState::Ended | CloseState::Closing { drain: true }
                if !drained && self.socket.can_write() =>
            {
                TurnOutcome::Again
            }
            CloseState::Open | CloseState::Ended => TurnOutcome::Wait,
            CloseState::Lost => TurnOutcome::Again,
            // Keep sending the queued responses, but give up if the client reads nothing between two idle checks.
            CloseState::Closing { drain: true } if !drained && !self.socket.is_broken() && self.silent_for == 0 => {
                TurnOutcome::Wait
            }
            CloseState::Closing { .. } => TurnOutcome::Stop,
        }
    }
}

/// Logs why the bytes of a client are no request. Only the causes that an operator can remove are warnings.
fn log_invalid(ConnectionId(connection): ConnectionId, socket: &Socket, error: &FrameError) {
    let client = socket.tcp().peer_addr().ok().map(tracing::field::display);
    if socket.has_unexpected_tls() {
        tracing::warn!(
            connection,
            client,
            "closed a client that speaks TLS on a listener without it: correct its port or its security.protocol"
        );
    } else if matches!(error, FrameError::TooLarge { .. }) && socket.is_restricted() {
        tracing::warn!(
            connection, client, %error,
            "closed a client whose request before its login exceeds sasl.server.max.receive.size"
        );
    } else if matches!(error, FrameError::TooLarge { length, .. } if *length <= PLAUSIBLE_FRAME) {
        tracing::warn!(connection, client, %error, "closed a client whose request exceeds socket.request.max.bytes");
    } else {
        tracing::debug!(connection, client, %error, "closed a client connection: its bytes are no request");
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
        self.end = CloseState::Closing { drain: true };
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.readiness.abort();
        self.socket.end_tls();
        self.local.connections.remove(self.id);
    }
}
