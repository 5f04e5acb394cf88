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

use std::sync::Arc;
use std::task::Poll;

use bytes::Bytes;
use kafka_protocol::messages::ApiKey;
use millrace_replica::{ConnectionId, Core, PartitionAnswer};
use millrace_types::{Instant, Now};

use self::faults::Injector;
use super::dispatch::Dispatcher;
use super::gate::{Gate, GateContext};
use super::in_flight::{InFlight, RequestNumber};
use super::request::{Request, State};
use super::{ConnectionEffect, ConnectionEvent, ConnectionLoad};
use crate::api::{self, Api, Context, Event, Outbox, Step};
use crate::call::Answer;
use crate::connection_state::{ConnectionState, Origin};
use crate::fetch_session::NO_SESSION;
use crate::front_state::FrontState;
use crate::wire::{self, Frame, RequestHeader, WireError};

/// The connection accepts no further frame while its requests in flight total at least this many bytes. A single frame
/// may exceed this size; frames are limited by `socket.request.max.bytes`.
const MAX_BYTES_IN_FLIGHT: usize = 32 << 20;

/// The most characters of a client id that a connection keeps.
const MAX_CLIENT_ID: usize = 255;

/// The most characters of a client id in a line of the broker's log.
const MAX_LOGGED_CLIENT_ID: usize = 200;

/// The core of one client connection.
pub struct Connection {
    shared: Arc<FrontState>,
    state: ConnectionState,
    gate: Gate,
    /// `None` unless the broker runs for a test. The broker's own requests get no faults.
    injector: Option<Box<Injector>>,
    requests: InFlight,
    calls: Dispatcher,
    /// The deadline of the most recently requested timer.
    timer: Instant,
    is_closed: bool,
}

impl std::fmt::Debug for Connection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Connection")
            .field("id", &self.state.id)
            .field("in_flight", &self.requests.len())
            .field("closed", &self.is_closed)
            .finish_non_exhaustive()
    }
}

/// The reason to close the connection.
type CloseReason = &'static str;

/// The questions of the host.
impl Connection {
    /// A connection without requests.
    #[must_use]
    pub fn new(id: ConnectionId, origin: Origin, shared: Arc<FrontState>) -> Self {
        let faults = if origin.is_local { None } else { shared.faults.get() };
        Self {
            gate: Gate::new(&origin, &shared),
            injector: faults.map(Injector::new),
            state: ConnectionState { serial: shared.count_connection(), ..ConnectionState::new(id, origin) },
            shared,
            requests: InFlight::default(),
            calls: Dispatcher::default(),
            timer: Instant::NEVER,
            is_closed: false,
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
        let has_capacity = self.requests.len() < self.max_in_flight() && self.requests.bytes() < MAX_BYTES_IN_FLIGHT;
        has_capacity && !self.is_closed && !self.is_muted() && !self.gate.is_busy()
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
        if !self.is_authenticated() {
            return None;
        }
        let client_id = self.state.client_id.clone()?;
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
        self.requests.begun().end
    }

    /// Returns statistics about the requests in flight.
    #[must_use]
    pub fn load(&self) -> ConnectionLoad {
        ConnectionLoad::of(self.requests.iter())
    }

    /// Sets [`ConnectionState::clock_doubt`] and [`ConnectionState::clock_lead`].
    pub(crate) const fn set_clock_doubt(&mut self, clock_doubt: i64, clock_lead: i64) {
        self.state.clock_doubt = clock_doubt;
        self.state.clock_lead = clock_lead;
    }
}

impl Core for Connection {
    type Event = ConnectionEvent;
    type Effect = ConnectionEffect;

    fn step(&mut self, now: Now, event: ConnectionEvent, out: &mut Vec<ConnectionEffect>) {
        if self.is_closed {
            return;
        }
        let handled = match event {
            ConnectionEvent::Frame(frame) => self.receive(frame),
            ConnectionEvent::Answer { token, answer } => self.answered(now, token, answer, out),
            ConnectionEvent::Warmed { token } => self.resume_caller(now, token, Event::Warmed(token), out),
            ConnectionEvent::Checked { token, checked } => self.resume_caller(now, token, Event::Checked(checked), out),
            ConnectionEvent::Continue(number) => self.resume(now, number, Event::Continued, out),
            ConnectionEvent::Downloaded => self.downloaded(now, out),
            ConnectionEvent::Built { token, body } => self.built(token, body),
            ConnectionEvent::Timer => self.timer_fired(now, out),
            ConnectionEvent::EndFetch => self.resume_fetch(now, Event::Expired, out),
            ConnectionEvent::Verified(decision) => {
                self.gate.verified(decision);
                Ok(())
            }
            ConnectionEvent::Worked(time) => return self.state.throttle.worked(now.instant, time),
            ConnectionEvent::Closed => return self.close(now, out),
        };
        match handled.and_then(|()| self.proceed(now, out)) {
            Ok(()) => self.set_timer(out),
            Err(why) => {
                self.send_responses(now, out);
                self.close(now, out);
                out.push(ConnectionEffect::Close(why));
            }
        }
        self.requests.debug_check();
    }
}

/// The way of a request, from its frame to its response.
impl Connection {
    /// Puts the request in `frame` behind the others, unless the frame belongs to a login.
    fn receive(&mut self, frame: Bytes) -> Result<(), CloseReason> {
        let Some(mut frame) = self.gate.pass(frame) else { return Ok(()) };
        let size = frame.len();
        let header = RequestHeader::decode(&mut frame).map_err(|_| "the request header is malformed")?;
        match api::api(header.api_key) {
            // ApiVersions answers an unknown version with the known ones.
            Some(api) if (api.min..=api.max).contains(&header.api_version) || api.key == ApiKey::ApiVersions => {
                self.requests.push(Request { api, header, size, state: State::Held(frame) });
                Ok(())
            }
            known => Err(self.report_unserved(&header, known)),
        }
    }

    /// Sends finished responses and begins held requests until no more progress is possible.
    fn proceed(&mut self, now: Now, out: &mut Vec<ConnectionEffect>) -> Result<(), CloseReason> {
        loop {
            if self.injector.is_some() {
                self.end_fault(now)?;
            }
            self.send_responses(now, out);
            let next = if self.is_muted() { None } else { self.requests.next_to_begin() };
            let Some(next) = next else { break };
            let is_oldest = next == self.requests.oldest();
            if !self.gate.admits(is_oldest, GateContext { now, state: &mut self.state, out })? {
                return Ok(());
            }
            if self.injector.is_some() && !self.begin_fault(now, next)? {
                return Ok(());
            }
            self.begin(now, next, out)?;
        }
        if self.requests.is_empty() {
            return self.gate.proceed(GateContext { now, state: &mut self.state, out });
        }
        self.hurry_oldest(now);
        Ok(())
    }

    /// Calls the handler of the held request `number`.
    fn begin(&mut self, now: Now, number: RequestNumber, out: &mut Vec<ConnectionEffect>) -> Result<(), CloseReason> {
        let Some(request) = self.requests.get_mut(number) else { unreachable!("request {number} is in flight") };
        let State::Held(body) = &mut request.state else { unreachable!("request {number} begins once") };
        let body = std::mem::take(body);
        // Before a login no quota applies, so unauthenticated clients cannot use up the rates of others.
        if self.gate.is_authenticated() {
            let ConnectionState { throttle, principal, .. } = &mut self.state;
            throttle.begin(&self.shared.quotas, now.instant, principal, &request.header, request.size);
        }
        let mut cx = context(&self.shared, &mut self.state, &mut self.calls.outbox, &request.header, now);
        let step = if cx.connection.injected.is_some() {
            api::handle_injected(request.api, &mut cx, body)
        } else {
            (request.api.handle)(&mut cx, body)
        };
        let step = step.map_err(|error| report_wire_error(&request.header, &error))?;
        take_step(request, step, &mut self.calls.outbox)?;
        self.calls.dispatch(number, out);
        Ok(())
    }

    /// Passes `event` to the request `number`, if that still waits. It may have timed out, or have had enough before.
    fn resume(
        &mut self,
        now: Now,
        number: RequestNumber,
        event: Event,
        out: &mut Vec<ConnectionEffect>,
    ) -> Result<(), CloseReason> {
        let Some(request) = self.requests.get_mut(number) else { return Ok(()) };
        let State::Waiting(waiting) = &mut request.state else { return Ok(()) };
        let revocable = waiting.revocable_calls();
        let gate_cx = GateContext { now, state: &mut self.state, out };
        if let Err(why) = self.gate.confirm(request.api.key, revocable.is_some(), gate_cx) {
            self.calls.outbox.cancelled.extend(revocable.unwrap_or_default());
            return Err(why);
        }
        let mut cx = context(&self.shared, &mut self.state, &mut self.calls.outbox, &request.header, now);
        let progress = waiting.resume(&mut cx, event).map_err(|error| report_wire_error(&request.header, &error))?;
        if let Poll::Ready(step) = progress {
            take_step(request, step, &mut self.calls.outbox)?;
        }
        self.calls.dispatch(number, out);
        Ok(())
    }

    /// Sends the responses that wait for no earlier one.
    fn send_responses(&mut self, now: Now, out: &mut Vec<ConnectionEffect>) {
        while let Some(Request { api, header, state, .. }) = self.requests.pop_done() {
            let State::Done(mut response) = state else { unreachable!("the request is done") };
            self.state.throttle.finish(&self.shared.quotas, now.instant, api.key, header.api_version, &mut response);
            out.extend(response.map(ConnectionEffect::Send));
        }
    }

    /// Tells the oldest request to shorten its wait if a finished response is queued behind it.
    fn hurry_oldest(&mut self, now: Now) {
        let mut requests = self.requests.iter_mut();
        if let Some(Request { state: State::Waiting(oldest), .. }) = requests.next()
            && requests.any(|behind| matches!(behind.state, State::Done(_)))
        {
            oldest.hurry(now.instant);
        }
    }

    /// Logs a request that is not served. The protocol has no answer for it, so the client sees only a closed
    /// connection.
    fn report_unserved(&self, header: &RequestHeader, known: Option<&Api>) -> CloseReason {
        let Ok(api) = ApiKey::try_from(header.api_key) else { return "the API key is not served" };
        let served = known.map_or_else(|| "none".to_owned(), |api| format!("{} to {}", api.min, api.max));
        let reason = format!("{api:?} version {} is not served; the broker's versions: {served}", header.api_version);
        let client_id: String = header.client_id.chars().take(MAX_LOGGED_CLIENT_ID).collect();
        tracing::warn!(client = %self.state.origin.client_host, client_id, reason, "closed a client connection");
        if known.is_some() { "the version of the API is not served" } else { "the API key is not served" }
    }
}

/// The events that end a wait, each on its way to the request that waits for it.
impl Connection {
    fn answered(
        &mut self,
        now: Now,
        token: u64,
        answer: Answer,
        out: &mut Vec<ConnectionEffect>,
    ) -> Result<(), CloseReason> {
        let has_advanced = matches!(answer, Answer::Partition(PartitionAnswer::Advanced));
        match self.state.watches.fire(token, has_advanced) {
            Some(partition) => self.resume_fetch(now, Event::Advanced(partition), out),
            None => self.resume_caller(now, token, Event::Answer { token, answer }, out),
        }
    }

    /// Passes `event` to the request that waits for the call or job `token`, if one does.
    fn resume_caller(
        &mut self,
        now: Now,
        token: u64,
        event: Event,
        out: &mut Vec<ConnectionEffect>,
    ) -> Result<(), CloseReason> {
        match self.calls.take_caller(token) {
            Some(number) => self.resume(now, number, event, out),
            None => Ok(()),
        }
    }

    /// Passes `event` to the fetch that waits for records, if one does.
    fn resume_fetch(&mut self, now: Now, event: Event, out: &mut Vec<ConnectionEffect>) -> Result<(), CloseReason> {
        match self.requests.waiting_fetch() {
            Some(number) => self.resume(now, number, event, out),
            None => Ok(()),
        }
    }

    /// Stores the response that a worker thread has built.
    fn built(&mut self, token: u64, body: Result<Frame, WireError>) -> Result<(), CloseReason> {
        let request = self.calls.take_caller(token).and_then(|number| self.requests.get_mut(number));
        let Some(request @ Request { state: State::Building, .. }) = request else {
            unreachable!("only its response ends the request of job {token}")
        };
        let body = body.map_err(|error| report_wire_error(&request.header, &error))?;
        take_step(request, Step::Reply(body), &mut self.calls.outbox)
    }

    fn downloaded(&mut self, now: Now, out: &mut Vec<ConnectionEffect>) -> Result<(), CloseReason> {
        self.calls.outbox.downloads.retry = None;
        for number in self.requests.begun() {
            self.resume(now, number, Event::Downloaded, out)?;
        }
        Ok(())
    }

    fn timer_fired(&mut self, now: Now, out: &mut Vec<ConnectionEffect>) -> Result<(), CloseReason> {
        self.timer = Instant::NEVER;
        self.state.throttle.wake(&self.shared.quotas, now.instant);
        if self.calls.outbox.downloads.retry.is_some_and(|retry| retry <= now.instant) {
            self.downloaded(now, out)?;
        }
        for number in self.requests.begun() {
            if self.requests.get(number).is_some_and(|request| request.deadline() <= now.instant) {
                self.resume(now, number, Event::Expired, out)?;
            }
        }
        Ok(())
    }

    /// Requests a new timer if the earliest deadline is before the timer that is already set.
    fn set_timer(&mut self, out: &mut Vec<ConnectionEffect>) {
        let own_deadlines = [
            self.gate.deadline(),
            self.state.throttle.deadline(),
            self.calls.outbox.downloads.retry.unwrap_or(Instant::NEVER),
            self.injector.as_ref().map_or(Instant::NEVER, |injector| injector.deadline),
        ];
        let deadlines = self.requests.iter().map(Request::deadline).chain(own_deadlines);
        let earliest = deadlines.fold(Instant::NEVER, Instant::min);
        if earliest < self.timer {
            self.timer = earliest;
            out.push(ConnectionEffect::Timer(earliest));
        }
    }

    /// Abandons the waiting requests, cancels the watches, and ends the share sessions.
    fn close(&mut self, now: Now, out: &mut Vec<ConnectionEffect>) {
        assert!(!self.is_closed, "a closed connection handles no event");
        self.is_closed = true;
        for mut request in self.requests.take_all() {
            if let State::Waiting(waiting) = &mut request.state {
                let mut cx = context(&self.shared, &mut self.state, &mut self.calls.outbox, &request.header, now);
                waiting.abandon(&mut cx);
            }
        }
        self.calls.drop_queued_work();
        self.calls.outbox.cancelled.extend(self.state.watches.assign(NO_SESSION));
        api::close_share_sessions(&self.shared, &mut self.state, &mut self.calls.outbox);
        self.calls.dispatch(self.requests.oldest(), out);
        self.calls.forget_callers();
    }
}

/// Returns the context for one step of the request with this `header`.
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

/// Puts `request` into the state that follows from `step`.
fn take_step(request: &mut Request, step: Step, outbox: &mut Outbox) -> Result<(), CloseReason> {
    request.state = match step {
        Step::Reply(body) => {
            let header = &request.header;
            let response = wire::respond(request.api.key, header.api_version, header.correlation_id, body);
            State::Done(Some(response.map_err(|error| report_wire_error(header, &error))?))
        }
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

/// Logs a decode or encode error, and returns the reason for closing the connection. The connection cannot just skip
/// the response: clients expect one response per request, in order.
fn report_wire_error(header: &RequestHeader, error: &WireError) -> CloseReason {
    tracing::debug!(
        key = header.api_key, version = header.api_version, client = header.client_id, %error,
        "cannot decode a request or encode its response"
    );
    match error {
        WireError::Encode { .. } => "the response cannot be written",
        _ => "the request is malformed",
    }
}
