//! The state machine of a client connection. It decides when each request starts and when each response is sent.
//!
//! Kafka handles a connection's requests one at a time, and clients rely on this: a request sees the effects of earlier
//! requests, and responses arrive in request order. So a pipelined request is held until the requests before it are
//! done, with two exceptions:
//!
//! - Produce requests overlap. Each partition handles its appends in the order they were sent. Without overlap, each
//!   connection could write only one batch per flush.
//! - A request that only waits for an election changes nothing. So later requests may begin while it waits. Their
//!   responses are still sent after its response.

mod faults;
mod quotas;

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::task::Poll;

use bytes::Bytes;
use kafka_protocol::messages::ApiKey;
use millrace_replica::{ConnectionId, Core, PartitionAnswer, PartitionOp};
use millrace_types::{Instant, Now};

use self::faults::Injector;
use super::gate::{Gate, GateContext};
use super::request::{Request, State};
use super::{ConnectionEffect, ConnectionEvent, ConnectionLoad};
use crate::api::{self, Api, Context, Event, Outbox, Step};
use crate::call::{Answer, Call};
use crate::connection_state::{ConnectionState, Origin};
use crate::front_state::FrontState;
use crate::wire::{self, Frame, RequestHeader, WireError};

/// The connection accepts no further frame while its requests in flight total at least this many bytes. A single frame
/// may exceed this size; frames are limited by `socket.request.max.bytes`.
const MAX_BYTES_IN_FLIGHT: usize = 32 << 20;

/// The core of one client connection.
pub struct Connection {
    shared: Arc<FrontState>,
    state: ConnectionState,
    gate: Gate,
    /// `None` unless the broker runs for a test. The broker's own requests get no faults.
    injector: Option<Box<Injector>>,
    /// Requests in the order of arrival. Invariant: the requests that have not begun (`State::Held`) come after all
    /// others.
    requests: VecDeque<Request>,
    /// The sequence number of the first entry in `requests`. Later entries are numbered consecutively.
    front: u64,
    /// Maps each token to the sequence number of the request that waits for its answer.
    tokens: HashMap<u64, u64>,
    outbox: Outbox,
    bytes: usize,
    /// The deadline of the most recently requested timer.
    timer: Instant,
    closed: bool,
}

impl std::fmt::Debug for Connection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Connection")
            .field("id", &self.state.id)
            .field("in_flight", &self.requests.len())
            .field("closed", &self.closed)
            .finish_non_exhaustive()
    }
}

/// The reason to close the connection.
type CloseReason = &'static str;

impl Connection {
    /// A connection without requests.
    #[must_use]
    pub fn new(id: ConnectionId, origin: Origin, shared: Arc<FrontState>) -> Self {
        Self {
            gate: Gate::new(&origin, &shared),
            injector: shared.faults.get().filter(|_| !origin.is_local).map(Injector::new),
            state: ConnectionState { serial: shared.count_connection(), ..ConnectionState::new(id, origin) },
            shared,
            requests: VecDeque::new(),
            front: 0,
            tokens: HashMap::new(),
            outbox: Outbox::default(),
            bytes: 0,
            timer: Instant::NEVER,
            closed: false,
        }
    }

    /// Returns the maximum number of requests in flight, at least 1.
    #[must_use]
    pub fn max_in_flight(&self) -> usize {
        self.shared.settings.max_in_flight_requests.max(1)
    }

    /// Whether the host may deliver another frame. The host asks before each frame, as the answer changes with each
    /// step.
    #[must_use]
    pub fn wants_frames(&self) -> bool {
        let has_capacity = self.requests.len() < self.max_in_flight() && self.bytes < MAX_BYTES_IN_FLIGHT;
        has_capacity && !self.closed && !self.is_muted() && !self.gate.is_busy()
    }

    /// Whether no request is in flight: an idle connection may be closed without harm.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.requests.is_empty() && !self.gate.is_busy()
    }

    /// Whether the client has finished its first SASL login. Always true on a listener without SASL.
    #[must_use]
    pub fn is_authenticated(&self) -> bool {
        self.gate.is_authenticated()
    }

    /// Whether the next frame is a bare SASL token, which has no request header.
    #[must_use]
    pub fn expects_bare_token(&self) -> bool {
        self.gate.expects_bare_token()
    }

    /// Returns the client id, the principal and the address of the client, once it has logged in and sent a request.
    #[must_use]
    pub fn client_name(&self) -> Option<[Arc<str>; 3]> {
        let client_id = self.state.client_id.clone().filter(|_| self.is_authenticated())?;
        Some([client_id, self.state.principal.as_str().into(), Arc::clone(&self.state.origin.client_host)])
    }

    /// Whether the oldest requests in flight are Produce requests that still hold some of their records. Records are
    /// held back from the replicas while a worker thread validates a batch, or a coordinator verifies a transaction.
    /// They are also held back while the connection is muted.
    #[must_use]
    pub fn holds_records(&self) -> bool {
        let holds = |request: &Request| request.is_held() || !request.lets_produce_follow();
        self.requests.iter().take_while(|request| request.is_produce()).any(holds)
    }

    /// Returns the number of requests that have begun, without the frames of logins. The simulator's checkers use it.
    #[must_use]
    pub fn begun(&self) -> u64 {
        self.front + self.requests.partition_point(|request| !request.is_held()) as u64
    }

    /// Returns statistics about the requests in flight.
    #[must_use]
    pub fn load(&self) -> ConnectionLoad {
        ConnectionLoad::of(&self.requests)
    }

    fn arrived(&mut self, frame: Bytes) -> Result<(), CloseReason> {
        let Some(mut frame) = self.gate.pass(frame) else { return Ok(()) };
        let size = frame.len();
        let header = RequestHeader::decode(&mut frame).map_err(|_| "the request header is malformed")?;
        let api = api::api(header.api_key);
        let is_served =
            |api: &&Api| (api.min..=api.max).contains(&header.api_version) || api.key == ApiKey::ApiVersions;
        let Some(api) = api.filter(is_served) else { return Err(self.refuse(&header, api)) };
        self.bytes += size;
        self.requests.push_back(Request { api, header, size, state: State::Held(frame) });
        Ok(())
    }

    /// Logs a request that is not served. The protocol has no answer for it, so the client sees only a closed connection.
    fn refuse(&self, header: &RequestHeader, known: Option<&Api>) -> CloseReason {
        let Ok(api) = ApiKey::try_from(header.api_key) else { return "the API key is not served" };
        let served = known.map_or_else(|| "none".to_owned(), |api| format!("{} to {}", api.min, api.max));
        let reason = format!("{api:?} version {} is not served; the broker's versions: {served}", header.api_version);
        let client_id: String = header.client_id.chars().take(200).collect();
        tracing::warn!(client = %self.state.origin.client_host, client_id, reason, "closed a client connection");
        if known.is_some() { "the version of the API is not served" } else { "the API key is not served" }
    }

    /// Sends finished responses and starts held requests until no more progress is possible.
    fn proceed(&mut self, now: Now, out: &mut Vec<ConnectionEffect>) -> Result<(), CloseReason> {
        loop {
            if self.injector.is_some() {
                self.end_fault(now)?;
            }
            self.send_done(now, out);
            let Some(next) = self.next_to_begin() else {
                self.hurry_first(now);
                let turn = GateContext { now, state: &mut self.state, out };
                return if self.requests.is_empty() { self.gate.proceed(turn) } else { Ok(()) };
            };
            if !self.gate.admits(next == 0, GateContext { now, state: &mut self.state, out })? {
                return Ok(());
            }
            if self.injector.is_some() && !self.begin_fault(now, next)? {
                return Ok(());
            }
            self.begin(now, next, out)?;
        }
    }

    fn send_done(&mut self, now: Now, out: &mut Vec<ConnectionEffect>) {
        while let Some(Request { state: State::Done(_), .. }) = self.requests.front() {
            let Some(request) = self.requests.pop_front() else { return };
            self.front += 1;
            self.bytes -= request.size;
            if let State::Done(mut response) = request.state {
                let key = request.api.key;
                let version = request.header.api_version;
                self.state.throttle.finish(&self.shared.quotas, now.instant, key, version, &mut response);
                out.extend(response.map(ConnectionEffect::Send));
            }
        }
    }

    /// Returns the position of the first request that has not begun, if the requests before it allow it to begin.
    fn next_to_begin(&self) -> Option<usize> {
        let next = self.requests.partition_point(|request| !request.is_held());
        let request = self.requests.get(next).filter(|_| !self.is_muted())?;
        self.requests.range(..next).all(|before| before.lets_follow(request)).then_some(next)
    }

    /// Tells the oldest request to shorten its wait if a finished response is queued behind it.
    fn hurry_first(&mut self, now: Now) {
        let mut requests = self.requests.iter_mut();
        if let Some(Request { state: State::Waiting(first), .. }) = requests.next()
            && requests.any(|behind| matches!(behind.state, State::Done(_)))
        {
            first.hurry(now.instant);
        }
    }

    /// Sets [`ConnectionState::clock_doubt`] and [`ConnectionState::clock_lead`].
    pub(crate) const fn set_clock_doubt(&mut self, clock_doubt: i64, clock_lead: i64) {
        self.state.clock_lead = clock_lead;
        self.state.clock_doubt = clock_doubt;
    }

    fn begin(&mut self, now: Now, at: usize, out: &mut Vec<ConnectionEffect>) -> Result<(), CloseReason> {
        let Some(request) = self.requests.get_mut(at) else { return Ok(()) };
        let State::Held(body) = &mut request.state else { return Ok(()) };
        let body = std::mem::take(body);
        let handle = request.api.handle;
        let is_injected = self.state.injected.is_some();
        // Before a login no quota applies, so unauthenticated clients cannot use up the rates of others.
        if self.gate.is_authenticated() {
            let ConnectionState { throttle, principal, .. } = &mut self.state;
            throttle.begin(&self.shared.quotas, now.instant, principal, &request.header, request.size);
        }
        let mut cx = context(&self.shared, &mut self.state, &mut self.outbox, &request.header, now);
        let step = if is_injected { api::handle_injected(request.api, &mut cx, body) } else { handle(&mut cx, body) };
        let step = step.map_err(|error| refused(&request.header, &error))?;
        take_step(request, step, &mut self.outbox)?;
        self.dispatch(self.front + at as u64, out);
        Ok(())
    }

    /// Passes `event` to the waiting request with sequence number `number`, and applies the result. Does nothing if that
    /// request is no longer waiting.
    fn resume(
        &mut self,
        now: Now,
        number: u64,
        out: &mut Vec<ConnectionEffect>,
        event: Event,
    ) -> Result<(), CloseReason> {
        let Some(at) = number.checked_sub(self.front).and_then(|at| usize::try_from(at).ok()) else { return Ok(()) };
        let Some(request) = self.requests.get_mut(at) else { return Ok(()) };
        let State::Waiting(waiting) = &mut request.state else { return Ok(()) };
        let calls = waiting.revocable_calls();
        let turn = GateContext { now, state: &mut self.state, out };
        let confirmed = self.gate.confirm(request.api.key, calls.is_some(), turn);
        confirmed.inspect_err(|_| self.outbox.cancelled.extend(calls.unwrap_or_default()))?;
        let mut cx = context(&self.shared, &mut self.state, &mut self.outbox, &request.header, now);
        if let Poll::Ready(step) = waiting.resume(&mut cx, event).map_err(|error| refused(&request.header, &error))? {
            take_step(request, step, &mut self.outbox)?;
        }
        self.dispatch(number, out);
        Ok(())
    }

    /// Turns the calls and jobs in the outbox into effects in `out`. Records that their answers belong to the request
    /// with sequence number `number`.
    fn dispatch(&mut self, number: u64, out: &mut Vec<ConnectionEffect>) {
        for (token, partition) in self.outbox.cancelled.drain(..) {
            out.push(ConnectionEffect::CancelWatch { token, partition });
        }
        out.extend(self.outbox.audits.drain(..).map(|event| ConnectionEffect::Audit(Box::new(event))));
        for token in self.outbox.given_up.drain(..) {
            self.tokens.remove(&token);
        }
        self.tokens.extend(self.outbox.expected.drain(..).map(|token| (token, number)));
        for (token, call) in self.outbox.calls.drain(..) {
            if !matches!(call, Call::Partition(_, PartitionOp::Watch { .. })) {
                self.tokens.insert(token, number);
            }
            out.push(ConnectionEffect::Call { token, call });
        }
        for (token, command) in self.outbox.commands.drain(..) {
            self.tokens.insert(token, number);
            out.push(ConnectionEffect::Command { token, command: Box::new(command) });
        }
        for (token, job) in self.outbox.warms.drain(..) {
            self.tokens.insert(token, number);
            out.push(ConnectionEffect::Warm { token, job });
        }
        out.extend(std::mem::take(&mut self.outbox.continues).then_some(ConnectionEffect::Continue(number)));
        out.extend(self.outbox.downloads.awaited.take().map(ConnectionEffect::Download));
        for (token, job) in self.outbox.checks.drain(..) {
            self.tokens.insert(token, number);
            out.push(ConnectionEffect::Check { token, job });
        }
        for (token, job) in self.outbox.builds.drain(..) {
            self.tokens.insert(token, number);
            out.push(ConnectionEffect::Build { token, job });
        }
    }

    fn answered(
        &mut self,
        now: Now,
        token: u64,
        answer: Answer,
        out: &mut Vec<ConnectionEffect>,
    ) -> Result<(), CloseReason> {
        let advanced = matches!(answer, Answer::Partition(PartitionAnswer::Advanced));
        if let Some(partition) = self.state.watches.fire(token, advanced) {
            // Deliver the fired watch to the waiting fetch, if any. Only fetches use watches, and at most one fetch
            // waits, because later requests do not begin until it is done.
            let Some(at) = self.requests.iter().position(Request::is_waiting_fetch) else { return Ok(()) };
            return self.resume(now, self.front + at as u64, out, Event::Advanced(partition));
        }
        match self.tokens.remove(&token) {
            Some(number) => self.resume(now, number, out, Event::Answer { token, answer }),
            None => Ok(()),
        }
    }

    /// Stores the response that was built for a request.
    fn built(&mut self, token: u64, body: Result<Frame, WireError>) -> Result<(), CloseReason> {
        let number = self.tokens.remove(&token).and_then(|number| number.checked_sub(self.front));
        let at = number.and_then(|at| usize::try_from(at).ok());
        let Some(request) = at.and_then(|at| self.requests.get_mut(at)) else { return Ok(()) };
        let body = body.map_err(|error| refused(&request.header, &error))?;
        request.state = State::Done(Some(respond(request, body)?));
        Ok(())
    }

    fn downloaded(&mut self, now: Now, out: &mut Vec<ConnectionEffect>) -> Result<(), CloseReason> {
        self.outbox.downloads.retry = None;
        let mut numbers = self.front..self.begun();
        numbers.try_for_each(|number| self.resume(now, number, out, Event::Downloaded))
    }

    fn expired(&mut self, now: Now, out: &mut Vec<ConnectionEffect>) -> Result<(), CloseReason> {
        self.timer = Instant::NEVER;
        self.state.throttle.wake(&self.shared.quotas, now.instant);
        if self.outbox.downloads.retry.is_some_and(|retry| retry <= now.instant) {
            self.downloaded(now, out)?;
        }
        for at in 0..self.requests.len() {
            if self.requests.get(at).is_some_and(|request| request.deadline() <= now.instant) {
                self.resume(now, self.front + at as u64, out, Event::Expired)?;
            }
        }
        Ok(())
    }

    /// Requests a new timer if the earliest request deadline is before the timer that is already set.
    fn schedule(&mut self, out: &mut Vec<ConnectionEffect>) {
        let earliest = self.requests.iter().map(Request::deadline).fold(self.gate.deadline(), Instant::min);
        let earliest = earliest.min(self.state.throttle.deadline());
        let earliest = earliest.min(self.outbox.downloads.retry.unwrap_or(Instant::NEVER));
        let earliest = self.injector.as_ref().map_or(earliest, |injector| earliest.min(injector.deadline));
        if earliest < self.timer {
            self.timer = earliest;
            out.push(ConnectionEffect::Timer(earliest));
        }
    }

    /// Abandons the waiting requests, cancels their watches, and ends the share sessions.
    fn shut(&mut self, now: Now, out: &mut Vec<ConnectionEffect>) {
        if std::mem::replace(&mut self.closed, true) {
            return;
        }
        for mut request in std::mem::take(&mut self.requests) {
            if let State::Waiting(waiting) = &mut request.state {
                let mut cx = context(&self.shared, &mut self.state, &mut self.outbox, &request.header, now);
                waiting.abandon(&mut cx);
            }
        }
        self.outbox.calls.clear();
        self.outbox.expected.clear();
        self.outbox.commands.clear();
        self.outbox.warms.clear();
        self.outbox.checks.clear();
        self.outbox.builds.clear();
        self.outbox.cancelled.extend(self.state.watches.assign(0));
        api::close_share_sessions(&self.shared, &mut self.state, &mut self.outbox);
        self.dispatch(self.front, out);
        self.tokens.clear();
        self.bytes = 0;
    }
}

impl Core for Connection {
    type Event = ConnectionEvent;
    type Effect = ConnectionEffect;

    fn step(&mut self, now: Now, event: ConnectionEvent, out: &mut Vec<ConnectionEffect>) {
        if self.closed {
            return;
        }
        let outcome = match event {
            ConnectionEvent::Frame(frame) => self.arrived(frame),
            ConnectionEvent::Answer { token, answer } => self.answered(now, token, answer, out),
            ConnectionEvent::Warmed { token } => match self.tokens.remove(&token) {
                Some(number) => self.resume(now, number, out, Event::Warmed(token)),
                None => Ok(()),
            },
            ConnectionEvent::Checked { token, checked } => match self.tokens.remove(&token) {
                Some(number) => self.resume(now, number, out, Event::Checked(checked)),
                None => Ok(()),
            },
            ConnectionEvent::Continue(number) => self.resume(now, number, out, Event::Continued),
            ConnectionEvent::Downloaded => self.downloaded(now, out),
            ConnectionEvent::Built { token, body } => self.built(token, body),
            ConnectionEvent::Verified(decision) => {
                self.gate.verified(decision);
                Ok(())
            }
            ConnectionEvent::Worked(time) => return self.state.throttle.worked(now.instant, time),
            ConnectionEvent::Timer => self.expired(now, out),
            ConnectionEvent::EndFetch => {
                let at = self.requests.iter().position(Request::is_waiting_fetch);
                at.map_or(Ok(()), |at| self.resume(now, self.front + at as u64, out, Event::Expired))
            }
            ConnectionEvent::Closed => return self.shut(now, out),
        };
        match outcome.and_then(|()| self.proceed(now, out)) {
            Ok(()) => self.schedule(out),
            Err(why) => {
                self.send_done(now, out);
                self.shut(now, out);
                out.push(ConnectionEffect::Close(why));
            }
        }
        debug_assert!(self.requests.iter().is_sorted_by_key(Request::is_held), "held requests are behind the others");
        debug_assert_eq!(self.bytes, self.requests.iter().map(|request| request.size).sum::<usize>());
    }
}

/// The most characters of a client id that a connection keeps.
const MAX_CLIENT_ID: usize = 255;

fn context<'a>(
    shared: &'a Arc<FrontState>,
    connection: &'a mut ConnectionState,
    out: &'a mut Outbox,
    header: &'a RequestHeader,
    now: Now,
) -> Context<'a> {
    connection.client_id.get_or_insert_with(|| header.client_id.chars().take(MAX_CLIENT_ID).collect::<String>().into());
    Context {
        now,
        directory: &shared.directory,
        settings: &shared.settings,
        connection,
        api_key: header.api_key,
        version: header.api_version,
        client_id: &header.client_id,
        shared,
        out,
        checks: api::Checks::default(),
    }
}

fn take_step(request: &mut Request, step: Step, outbox: &mut Outbox) -> Result<(), CloseReason> {
    request.state = match step {
        Step::Reply(body) => State::Done(Some(respond(request, body)?)),
        Step::Silent => State::Done(None),
        Step::Wait(waiting) => State::Waiting(waiting),
        Step::Build(job) => {
            outbox.build(job);
            State::Building
        }
        Step::Close(why) => return Err(why),
    };
    Ok(())
}

fn respond(request: &Request, body: Frame) -> Result<Frame, CloseReason> {
    let header = &request.header;
    wire::respond(request.api.key, header.api_version, header.correlation_id, body)
        .map_err(|error| refused(header, &error))
}

/// Logs a decode or encode error, and returns the reason for closing the connection. The connection cannot just skip
/// the response: clients expect one response per request, in order.
fn refused(header: &RequestHeader, error: &WireError) -> CloseReason {
    tracing::debug!(key = header.api_key, version = header.api_version, client = header.client_id, %error, "cannot decode a request or encode its response");
    match error {
        WireError::Encode { .. } => "the response cannot be written",
        _ => "the request is malformed",
    }
}
