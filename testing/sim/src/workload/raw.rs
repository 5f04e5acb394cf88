//! A minimal client for requests that the client library's cores do not offer.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::{ApiKey, ResponseHeader};
use kafka_protocol::protocol::{Decodable, Request};
use millrace_client::core::{ConnectionId, NetOutput};
use millrace_types::{Instant, Now, ScramMechanism};

use super::sasl::{Next, Sasl};
use super::wire::{Wire, request_frame};
use crate::accounts::Account;
use crate::options::Options;

/// How long a request may take, connecting included.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The delay before reconnecting.
const PAUSE: Duration = Duration::from_millis(20);

/// The outcome of a request.
#[derive(Debug)]
pub(super) enum Reply {
    /// The body of the response.
    Body(Bytes),
    /// The request may or may not have taken effect.
    Unknown,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Link {
    Down { retry: Instant },
    Connecting(ConnectionId),
    Up(ConnectionId),
}

/// The request in progress.
#[derive(Debug)]
struct Pending {
    key: ApiKey,
    version: i16,
    correlation: i32,
    /// The number of responses that come before the one to this request.
    copies: i32,
    /// `None` once the frames are sent.
    frames: Option<Vec<Bytes>>,
    deadline: Instant,
}

/// A client with one connection and one request at a time.
#[derive(Debug)]
pub(super) struct Raw {
    link: Link,
    connections: u64,
    brokers: u64,
    /// The index of the broker of the next connection. The brokers take turns.
    next_broker: u64,
    /// `None` if the client does not log in.
    pub(super) sasl: Option<Sasl>,
    correlation: i32,
    pending: Option<Pending>,
    reply: Option<Reply>,
    outputs: VecDeque<NetOutput>,
}

impl Raw {
    pub(super) fn new(brokers: usize) -> Self {
        Self {
            brokers: brokers as u64,
            next_broker: 0,
            sasl: None,
            link: Link::Down { retry: Instant::ZERO },
            connections: 0,
            correlation: 0,
            pending: None,
            reply: None,
            outputs: VecDeque::new(),
        }
    }

    /// Creates a client that logs in as `account` if the run is secured.
    pub(super) fn of(account: Account, options: &Options) -> Self {
        let sasl = options.security.map(|own| Sasl::new(account, own.mechanism));
        Self { sasl, ..Self::new(options.cluster.brokers) }
    }

    /// Whether another request can be made.
    pub(super) fn is_free(&self) -> bool {
        self.pending.is_none() && self.reply.is_none()
    }

    /// Whether the client has a connection.
    pub(super) const fn is_connected(&self) -> bool {
        matches!(self.link, Link::Up(_))
    }

    /// The number of connections that the client has opened.
    pub(super) const fn connections(&self) -> u64 {
        self.connections
    }

    /// The index of the broker of the latest connection.
    pub(super) const fn broker(&self) -> u64 {
        (self.next_broker + self.brokers - 1) % self.brokers
    }

    /// Closes the connection, and makes the next one go to the broker with this index. No request may be in progress.
    pub(super) fn move_to(&mut self, broker: u64) {
        self.hang_up();
        self.link = Link::Down { retry: Instant::ZERO };
        self.next_broker = broker % self.brokers;
    }

    /// Makes the client log in as `account`, and renew its sessions in time.
    pub(super) fn log_in(&mut self, account: Account, mechanism: ScramMechanism) {
        self.sasl = Some(Sasl::new(account, mechanism));
    }

    /// Starts a request.
    pub(super) fn ask<R: Request>(&mut self, now: Now, version: i16, request: &R) {
        self.ask_with_copies(now, version, request, 0);
    }

    /// Starts a request, and pipelines it behind `copies` equal ones. The responses to the copies are ignored.
    pub(super) fn ask_with_copies<R: Request>(&mut self, now: Now, version: i16, request: &R, copies: i32) {
        let Ok(key) = ApiKey::try_from(R::KEY) else { return };
        let correlations = self.correlation + 1..=self.correlation + 1 + copies;
        self.correlation = *correlations.end();
        let Some(frames) = correlations.map(|correlation| request_frame(correlation, version, request)).collect()
        else {
            self.reply = Some(Reply::Unknown);
            return;
        };
        let deadline = now.instant.after(TIMEOUT);
        let correlation = self.correlation;
        self.pending = Some(Pending { key, version, correlation, copies, frames: Some(frames), deadline });
    }

    /// Takes the outcome of the request, if it has finished.
    pub(super) fn reply(&mut self) -> Option<Reply> {
        self.reply.take()
    }

    fn hang_up(&mut self) {
        if let Link::Up(connection) | Link::Connecting(connection) = self.link {
            self.outputs.push_back(NetOutput::Close { connection });
        }
    }

    /// Sends the request in progress, or else the login that has to come before it.
    fn send(&mut self, now: Now, connection: ConnectionId) {
        let Some(pending) = self.pending.as_mut().filter(|pending| pending.frames.is_some()) else { return };
        let write = |frame| NetOutput::Write { connection, frame };
        self.outputs.extend(self.sasl.as_mut().and_then(|sasl| sasl.begin(now.instant)).map(write));
        if !self.sasl.as_ref().is_some_and(Sasl::is_exchanging) {
            pending.deadline = now.instant.after(TIMEOUT);
            self.outputs.extend(pending.frames.take().into_iter().flatten().map(write));
        }
    }

    fn give_up(&mut self, now: Now) {
        if let Some(pending) = self.pending.take() {
            if pending.frames.is_some() {
                // The request was never sent, so keep it for the next connection.
                self.pending = Some(pending);
            } else {
                self.reply = Some(Reply::Unknown);
            }
        }
        self.link = Link::Down { retry: now.instant.after(PAUSE) };
    }
}

impl Wire for Raw {
    fn opened(&mut self, _now: Now, connection: ConnectionId) {
        if self.link == Link::Connecting(connection) {
            self.link = Link::Up(connection);
            self.sasl.iter_mut().for_each(Sasl::reset);
        }
    }

    fn frame(&mut self, now: Now, connection: ConnectionId, mut frame: Bytes) {
        if self.link != Link::Up(connection) {
            return;
        }
        if let Some(sasl) = self.sasl.as_mut().filter(|sasl| sasl.is_exchanging()) {
            match sasl.answered(now.instant, &frame) {
                Next::Send(frame) => self.outputs.push_back(NetOutput::Write { connection, frame }),
                Next::Done => {}
                Next::Failed => {
                    self.reply = self.pending.take().map(|_| Reply::Unknown);
                    self.hang_up();
                    self.give_up(now);
                }
            }
            return;
        }
        if let Some(pending) = self.pending.as_mut().filter(|pending| pending.copies > 0) {
            pending.copies -= 1;
            return;
        }
        let Some(pending) = self.pending.take_if(|pending| pending.frames.is_none()) else { return };
        let version = pending.key.response_header_version(pending.version);
        let header = ResponseHeader::decode(&mut frame, version);
        let right = header.is_ok_and(|header| header.correlation_id == pending.correlation);
        self.reply = Some(if right { Reply::Body(frame) } else { Reply::Unknown });
    }

    fn closed(&mut self, now: Now, connection: ConnectionId) {
        if matches!(self.link, Link::Up(known) | Link::Connecting(known) if known == connection) {
            self.give_up(now);
        }
    }

    fn advance(&mut self, now: Now) {
        if let Some(pending) = &self.pending
            && pending.deadline <= now.instant
            && pending.frames.is_none()
        {
            self.hang_up();
            self.give_up(now);
        }
        match self.link {
            Link::Down { retry } if retry <= now.instant && self.pending.is_some() => {
                let host = format!("b{}", self.next_broker + 1);
                self.next_broker = (self.next_broker + 1) % self.brokers;
                self.connections += 1;
                let connection = ConnectionId(self.connections);
                self.link = Link::Connecting(connection);
                self.outputs.push_back(NetOutput::Open { connection, host: host.into(), port: 9092 });
            }
            Link::Up(connection) => self.send(now, connection),
            Link::Down { .. } | Link::Connecting(_) => {}
        }
    }

    fn deadline(&self, _now: Now) -> Instant {
        let Some(pending) = &self.pending else { return Instant::NEVER };
        match self.link {
            Link::Down { retry } => retry,
            Link::Connecting(_) | Link::Up(_) if pending.frames.is_none() => pending.deadline,
            Link::Connecting(_) | Link::Up(_) => Instant::NEVER,
        }
    }

    fn output(&mut self) -> Option<NetOutput> {
        self.outputs.pop_front()
    }
}
