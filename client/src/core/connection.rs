//! The state of one connection: version negotiation, correlation ids, requests in flight and their timeouts.
//!
//! A broker responds to the requests of one connection in order. So the requests in flight are a queue, and a response
//! whose correlation id does not match the oldest request is an error.
//!
//! If a response has a `throttle_time_ms`, the client sends nothing on that connection for that time. The broker reads
//! nothing from it meanwhile, so the client extends the timeouts of the requests in flight by the same time. Otherwise
//! the client would reconnect and send the same records again.

mod session;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes};
use kafka_protocol::messages::{ApiKey, ApiVersionsRequest, MetadataRequest, RequestKind, ResponseKind};
use kafka_protocol::protocol::StrBytes;
use millrace_types::{ErrorCode, Instant, TransactionFlow};

use super::login::Exchange;
use crate::error::{ClientError, Result};
use crate::wire::{ApiVersions, COMMIT_BY_ID, api_of, decode_response, encode_request, text, throttle_time_ms};

/// Identity of a request within one client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct RequestId(pub(crate) u64);

/// State of a connection.
#[derive(Debug)]
enum State {
    /// The TCP connection is being established.
    Opening,
    /// An ApiVersions request was sent.
    Negotiating,
    /// The first login is in progress.
    LoggingIn(ApiVersions),
    /// A Metadata request for the cluster id was sent.
    Identifying(ApiVersions),
    /// Requests may be sent.
    Ready(ApiVersions),
}

#[derive(Debug)]
struct InFlight {
    correlation_id: i32,
    api: ApiKey,
    name: &'static str,
    version: i16,
    request: Option<RequestId>,
    sent: Instant,
    /// How long a healthy broker may hold this request before responding, for example the `max_wait_ms` of a fetch.
    waits: Duration,
    deadline: Instant,
    /// The time that the request had at first.
    timeout: Duration,
}

/// How long a JoinGroup or SyncGroup response may take before it counts as overdue. The coordinator holds these
/// requests while it waits for other members.
const REBALANCE_WAIT: Duration = Duration::from_secs(3);

/// The result of handling a received frame.
#[derive(Debug)]
pub(crate) enum FrameOutcome {
    /// The connection is ready.
    Ready,
    /// Send these bytes to continue the handshake: another ApiVersions, a login, or a request for the cluster id.
    Renegotiate(Bytes),
    /// The versions are known, and the login can begin.
    LoginDue,
    /// A response that belongs to a login.
    Login(Box<ResponseKind>),
    /// The caller has nothing to do.
    Nothing,
    /// The response to a request.
    Answer(RequestId, Box<Result<ResponseKind>>),
}

/// One connection to a broker.
#[derive(Debug)]
pub(crate) struct Connection {
    /// `host:port`, for error messages.
    pub(crate) address: Arc<str>,
    /// The cluster id that the broker must report before the connection is ready. `None` skips this check.
    pub(crate) expected_cluster: Option<Arc<str>>,
    /// The version of the transaction protocol. It limits the API versions of transactional requests.
    pub(crate) transaction_flow: TransactionFlow,
    /// Whether the connection must log in before it is ready.
    pub(crate) logs_in: bool,
    /// The login in progress, which is the first one or a renewal.
    pub(crate) exchange: Option<Exchange>,
    /// When the last message of a login was sent.
    login_sent: Instant,
    /// From this time on, the session must be renewed before the next request.
    renew_at: Instant,
    client_id: StrBytes,
    state: State,
    in_flight: VecDeque<InFlight>,
    /// Requests that expect no response (acks=0). They count as in flight until they have been written to the socket.
    unwritten: VecDeque<InFlight>,
    next_correlation_id: i32,
    /// Deadline for connecting, negotiating and logging in, or for renewing the session.
    setup_deadline: Instant,
    begun: Instant,
    last_used: Instant,
    last_heard: Instant,
    /// No request is sent before this time (KIP-219).
    throttled_until: Instant,
    /// How long the last answered Produce request was in flight.
    produce_time: Duration,
}

impl Connection {
    pub(crate) fn new(now: Instant, address: Arc<str>, client_id: StrBytes, setup: Duration) -> Self {
        Self {
            address,
            expected_cluster: None,
            transaction_flow: TransactionFlow::V1,
            logs_in: false,
            exchange: None,
            login_sent: now,
            renew_at: Instant::NEVER,
            client_id,
            state: State::Opening,
            in_flight: VecDeque::new(),
            unwritten: VecDeque::new(),
            next_correlation_id: 0,
            setup_deadline: now.after(setup),
            begun: now,
            last_used: now,
            last_heard: now,
            throttled_until: Instant::ZERO,
            produce_time: Duration::ZERO,
        }
    }

    /// Called when the socket has connected. Returns the encoded ApiVersions request that starts the handshake.
    pub(crate) fn opened(&mut self, now: Instant) -> Result<Bytes> {
        self.state = State::Negotiating;
        self.request_versions(now, 3)
    }

    fn request_versions(&mut self, now: Instant, version: i16) -> Result<Bytes> {
        let mut request = ApiVersionsRequest::default();
        if version >= 3 {
            request.client_software_name = text("millrace-client");
            request.client_software_version = text(env!("CARGO_PKG_VERSION"));
        }
        let deadline = self.setup_deadline;
        self.encode(now, RequestKind::ApiVersions(request), version, None, deadline)
    }

    /// Whether another request can be sent: the connection is ready, is not throttled, needs no new login, and has
    /// fewer than `limit` requests in flight.
    pub(crate) fn has_capacity(&self, now: Instant, limit: usize) -> bool {
        self.is_ready() && self.in_flight() < limit && self.throttled_until <= now && !self.is_session_ending(now)
    }

    pub(crate) fn is_ready(&self) -> bool {
        matches!(self.state, State::Ready(_))
    }

    /// The epoch of the finalized features that the broker has reported, and their `transaction.version`.
    pub(crate) fn transaction_version(&self) -> Option<(i64, i16)> {
        let State::Ready(versions) = &self.state else { return None };
        Some(versions.transaction_version)
    }

    /// Whether the broker has `version` of `api`, once that is known.
    pub(crate) fn supports(&self, api: ApiKey, version: i16) -> Option<bool> {
        let State::Ready(versions) = &self.state else { return None };
        Some(versions.choose(api, version) == Some(version))
    }

    /// Whether the socket is connected, but the broker has not responded yet.
    pub(crate) fn is_negotiating(&self) -> bool {
        matches!(self.state, State::Negotiating)
    }

    /// Whether the TCP connection is still being established.
    pub(crate) fn is_opening(&self) -> bool {
        matches!(self.state, State::Opening)
    }

    pub(crate) fn in_flight(&self) -> usize {
        self.in_flight.len() + self.unwritten.len()
    }

    /// The oldest in-flight request.
    fn first(&self) -> Option<&InFlight> {
        self.in_flight.front().or_else(|| self.unwritten.front())
    }

    /// Delays further requests by `pause`, as the broker has demanded.
    ///
    /// The broker reads nothing from the connection during the pause, so the requests in flight get that much more time.
    fn throttle(&mut self, now: Instant, pause: Duration) {
        for sent in self.in_flight.iter_mut().chain(&mut self.unwritten) {
            sent.deadline = sent.deadline.after(pause);
        }
        self.throttled_until = self.throttled_until.max(now.after(pause));
    }

    /// Encodes `request`, records it as in flight, and returns the frame to write. If `expects_answer` is false, the
    /// request stays in flight only until [`Connection::written`] is called.
    ///
    /// # Errors
    /// The broker supports no version of the API that can express the request.
    pub(crate) fn send(
        &mut self,
        now: Instant,
        id: RequestId,
        request: RequestKind,
        timeout: Duration,
        expects_answer: bool,
    ) -> Result<Bytes> {
        let (api, name) = api_of(&request).ok_or(ClientError::UnsupportedVersion { api: "request" })?;
        let State::Ready(versions) = &self.state else {
            return Err(ClientError::Disconnected { address: Arc::clone(&self.address) });
        };
        let ceiling = ceiling(&request, self.transaction_flow);
        let version = versions.choose(api, ceiling).ok_or(ClientError::UnsupportedVersion { api: name })?;
        let bytes = self.encode(now, request, version, Some(id), now.after(timeout))?;
        if !expects_answer {
            self.unwritten.extend(self.in_flight.pop_back());
        }
        Ok(bytes)
    }

    /// Lets a healthy broker delay its response to the last request by `wait`.
    pub(crate) fn allow_wait(&mut self, wait: Duration) {
        if let Some(last) = self.in_flight.back_mut() {
            last.waits = last.waits.max(wait);
        }
    }

    /// Called when `frame` has been written to the socket. If its request expects no response (acks=0), the request is
    /// now complete and its id is returned.
    pub(crate) fn written(&mut self, frame: &[u8]) -> Option<RequestId> {
        // The correlation id follows the length of the frame, the API key and the version.
        let correlation_id = frame.get(8..12)?.get_i32();
        let at = self.unwritten.iter().position(|sent| sent.correlation_id == correlation_id)?;
        self.unwritten.remove(at)?.request
    }

    fn encode(
        &mut self,
        now: Instant,
        request: RequestKind,
        version: i16,
        id: Option<RequestId>,
        deadline: Instant,
    ) -> Result<Bytes> {
        let (api, name) = api_of(&request).ok_or(ClientError::UnsupportedVersion { api: "request" })?;
        let correlation_id = self.next_correlation_id;
        let waits = waits(&request);
        let bytes = encode_request(request, version, correlation_id, &self.client_id)?;
        self.next_correlation_id = correlation_id.wrapping_add(1) & i32::MAX;
        let request = id;
        let sent = now;
        let timeout = deadline.since(now);
        self.in_flight.push_back(InFlight {
            correlation_id,
            api,
            name,
            version,
            request,
            sent,
            waits,
            deadline,
            timeout,
        });
        // Renewals of the session must not keep an idle connection open.
        if id.is_some() || !self.is_ready() {
            self.last_used = now;
        }
        Ok(bytes)
    }

    /// Notes that a part of a frame has arrived. A large response on a slow line fails only if it stands still.
    pub(crate) fn receiving(&mut self, now: Instant) {
        self.last_heard = now;
        for sent in &mut self.in_flight {
            sent.deadline = sent.deadline.max(now.after(sent.timeout));
        }
    }

    /// Handles a received frame.
    ///
    /// # Errors
    /// The frame is invalid, and the connection must be closed.
    pub(crate) fn frame(&mut self, now: Instant, frame: Bytes) -> Result<FrameOutcome> {
        let mut head = frame.get(..4).ok_or_else(|| ClientError::protocol("response", "shorter than its header"))?;
        let correlation_id = head.get_i32();
        let expected = self.in_flight.pop_front();
        let Some(expected) = expected.filter(|expected| expected.correlation_id == correlation_id) else {
            return Err(ClientError::protocol("response", format!("unexpected correlation id {correlation_id}")));
        };
        self.last_heard = now;
        if expected.request.is_some() || !self.is_ready() {
            self.last_used = now;
        }
        if expected.api == ApiKey::Produce {
            self.produce_time = now.since(expected.sent);
        }
        let body = decode_response(expected.api, expected.name, expected.version, frame);
        if let Ok(millis @ 1..) = body.as_ref().map(throttle_time_ms) {
            self.throttle(now, Duration::from_millis(millis.unsigned_abs().into()));
        }
        match (expected.request, body) {
            (Some(request), body) => Ok(FrameOutcome::Answer(request, Box::new(body))),
            (None, Ok(ResponseKind::ApiVersions(versions))) => self.negotiated(now, expected.version, &versions),
            (None, Ok(ResponseKind::Metadata(metadata))) => self.identified(metadata.cluster_id.as_deref()),
            (None, Ok(response)) => Ok(FrameOutcome::Login(Box::new(response))),
            (None, Err(error)) => Err(error),
        }
    }

    fn negotiated(
        &mut self,
        now: Instant,
        requested: i16,
        versions: &kafka_protocol::messages::ApiVersionsResponse,
    ) -> Result<FrameOutcome> {
        match ErrorCode::from_code(versions.error_code) {
            ErrorCode::None if self.logs_in => {
                self.state = State::LoggingIn(ApiVersions::read(versions));
                Ok(FrameOutcome::LoginDue)
            }
            ErrorCode::None => self.identify(now, ApiVersions::read(versions)),
            ErrorCode::UnsupportedVersion if requested > 0 => {
                Ok(FrameOutcome::Renegotiate(self.request_versions(now, 0)?))
            }
            code => Err(ClientError::broker("ApiVersions", code)),
        }
    }

    /// Asks for the broker's cluster id if it must be checked, and otherwise makes the connection ready.
    fn identify(&mut self, now: Instant, versions: ApiVersions) -> Result<FrameOutcome> {
        if self.expected_cluster.is_some()
            && let Some(version) = versions.choose(ApiKey::Metadata, i16::MAX)
        {
            self.state = State::Identifying(versions);
            let request = RequestKind::Metadata(MetadataRequest::default().with_topics(Some(Vec::new())));
            return self.encode(now, request, version, None, self.setup_deadline).map(FrameOutcome::Renegotiate);
        }
        self.state = State::Ready(versions);
        Ok(FrameOutcome::Ready)
    }

    /// Makes the connection ready, unless the broker's cluster id `found` differs from the expected one. A missing or
    /// empty id is accepted.
    fn identified(&mut self, found: Option<&str>) -> Result<FrameOutcome> {
        if let (Some(expected), Some(found)) = (&self.expected_cluster, found)
            && !found.is_empty()
            && found != &**expected
        {
            let address = Arc::clone(&self.address);
            let expected = Arc::clone(expected);
            return Err(ClientError::OtherCluster { address, expected, found: Arc::from(found) });
        }
        if let State::Identifying(versions) = &mut self.state {
            self.state = State::Ready(std::mem::take(versions));
        }
        Ok(FrameOutcome::Ready)
    }

    /// Removes all in-flight requests after the connection has ended. Returns their ids, so that the caller can fail
    /// them.
    pub(crate) fn abandon(&mut self) -> Vec<RequestId> {
        self.in_flight.drain(..).chain(self.unwritten.drain(..)).filter_map(|in_flight| in_flight.request).collect()
    }

    /// Returns when the broker will count as unresponsive, unless it sends something first.
    ///
    /// On a ready connection, that is `timeout` after the oldest request's response is due. Otherwise it is `timeout`
    /// after the connection attempt began. No response is due while the broker throttles the connection.
    pub(crate) fn silent_at(&self, timeout: Duration) -> Instant {
        match self.first() {
            _ if !self.is_ready() => self.begun.after(timeout),
            Some(first) => first.sent.max(self.last_heard).max(self.throttled_until).after(first.waits).after(timeout),
            None => Instant::NEVER,
        }
    }

    /// Whether a Produce request is in flight, and the last one took at least `timeout`.
    pub(crate) fn has_slow_writes(&self, timeout: Duration) -> bool {
        self.produce_time >= timeout && self.in_flight.iter().any(|sent| sent.api == ApiKey::Produce)
    }

    /// The requests that still wait for a response.
    pub(crate) fn unanswered(&self) -> impl Iterator<Item = RequestId> + '_ {
        self.in_flight.iter().filter_map(|in_flight| in_flight.request)
    }

    /// Returns the reason to close the connection now, if there is one.
    pub(crate) fn expired(&self, now: Instant, idle: Duration) -> Option<&'static str> {
        if !self.is_ready() && self.setup_deadline <= now {
            return Some("connecting took too long");
        }
        if self.exchange.is_some() && self.setup_deadline <= now {
            return Some("renewing the session");
        }
        if self.first().is_some_and(|first| first.deadline <= now) {
            return Some("a request was not answered in time");
        }
        (self.first().is_none() && self.is_ready() && self.last_used.after(idle) <= now).then_some("idle")
    }

    /// Returns the next time at which the result of [`Connection::expired`] or [`Connection::has_capacity`] can change.
    pub(crate) fn deadline(&self, now: Instant, idle: Duration) -> Instant {
        let expiry = match self.first() {
            _ if !self.is_ready() => self.setup_deadline,
            Some(first) => first.deadline,
            None if self.exchange.is_some() => self.setup_deadline.min(self.last_used.after(idle)),
            None => self.last_used.after(idle),
        };
        [self.throttled_until, self.renew_at].into_iter().filter(|at| *at > now).fold(expiry, Instant::min)
    }
}

/// Returns the time for which a healthy broker may delay its response to `request`.
fn waits(request: &RequestKind) -> Duration {
    match request {
        RequestKind::Fetch(fetch) => Duration::from_millis(u64::try_from(fetch.max_wait_ms).unwrap_or(0)),
        RequestKind::ShareFetch(fetch) => Duration::from_millis(u64::try_from(fetch.max_wait_ms).unwrap_or(0)),
        RequestKind::JoinGroup(_) | RequestKind::SyncGroup(_) => REBALANCE_WAIT,
        _ => Duration::ZERO,
    }
}

/// Returns an upper bound for the API version of `request`, or `i16::MAX` if there is none.
fn ceiling(request: &RequestKind, flow: TransactionFlow) -> i16 {
    let is_v1 = flow == TransactionFlow::V1;
    match request {
        // Brokers take higher versions of these requests as a sign that the client uses transactions v2 (KIP-890).
        RequestKind::Produce(produce) if is_v1 && produce.transactional_id.is_some() => 11,
        RequestKind::EndTxn(_) | RequestKind::TxnOffsetCommit(_) if is_v1 => 4,
        // From version 13 on, these requests identify topics only by id (KIP-516). Use 12 at most if an id is unknown.
        RequestKind::Fetch(fetch) if fetch.topics.iter().any(|topic| topic.topic_id.is_nil()) => 12,
        RequestKind::Produce(produce) if produce.topic_data.iter().any(|topic| topic.topic_id.is_nil()) => 12,
        RequestKind::OffsetCommit(commit) if commit.topics.iter().any(|it| it.topic_id.is_nil()) => COMMIT_BY_ID - 1,
        _ => i16::MAX,
    }
}

#[cfg(test)]
mod tests;
