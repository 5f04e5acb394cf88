//! Applies the faults of a test to the requests of a connection.
//!
//! A request that a fault hits begins only after all earlier responses, so the client loses none of them. Later
//! requests wait until the fault is over.
//!
//! A request whose error comes after its effect runs twice. The first run carries out the parts that the fault hits,
//! and its response is dropped. The second refuses these parts, and carries out the others.

use std::cell::LazyCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::ApiKey;
use millrace_types::{ErrorCode, Instant, Now};

use super::{CloseReason, Connection};
use crate::api;
use crate::connection::in_flight::RequestNumber;
use crate::connection::request::{Request, State};
use crate::fault::{Action, Aftermath, FaultStatus, Faults, InjectedError};

const DISCONNECT: CloseReason = "a test has asked for this disconnect";

/// How often a request looks whether the cause of its error has come about.
const CAUSE_INTERVAL: Duration = Duration::from_millis(2);

/// The faults of one connection.
pub(super) struct Injector {
    faults: Faults,
    /// The request that is hit, and its fault.
    hit: Option<(RequestNumber, FaultStatus)>,
    /// The end of the running wait, or `Instant::NEVER`.
    pub(super) deadline: Instant,
    stage: Stage,
}

/// The progress of the request that is hit.
enum Stage {
    Found,
    /// It waits for the cause of its error while this is true.
    AwaitsCause(Arc<AtomicBool>),
    /// Its first run is under way. This is the body for the second.
    FirstRun(Bytes),
    /// It may begin at the deadline.
    Last,
}

impl Injector {
    pub(super) fn new(faults: &Faults) -> Box<Self> {
        Box::new(Self { faults: faults.clone(), hit: None, deadline: Instant::NEVER, stage: Stage::Found })
    }

    /// Returns the first stage of a request to `broker` that gets `code`.
    fn prepare(&self, broker: i32, request: &Request, code: ErrorCode) -> Stage {
        let State::Held(body) = &request.state else { return Stage::Last };
        let key = request.api.key;
        match Aftermath::of(key, code) {
            Aftermath::Nothing | Aftermath::LocksLost => Stage::Last,
            Aftermath::CarriedOut => Stage::FirstRun(body.clone()),
            aftermath => {
                let sender = api::sender_of(key, request.header.api_version, body.clone()).unwrap_or_default();
                Stage::AwaitsCause(self.faults.ask_for(broker, aftermath, key, sender))
            }
        }
    }
}

impl Connection {
    /// Returns whether the held request `number` may begin.
    #[cold]
    pub(super) fn begin_fault(&mut self, now: Now, number: RequestNumber) -> Result<bool, CloseReason> {
        let found = self.find_fault(number).map(|fault| (number, fault));
        let Some(injector) = self.injector.as_deref_mut() else { return Ok(true) };
        injector.hit = injector.hit.take().or(found);
        let (Some((_, status)), Some(request)) = (&injector.hit, self.requests.get(number)) else { return Ok(true) };
        if number > self.requests.oldest() {
            return Ok(false);
        }
        match (status.fault.action, &injector.stage) {
            (Action::Error(code), Stage::Found) => {
                injector.stage = injector.prepare(self.shared.settings.broker_id.0, request, code);
            }
            (Action::Delay(delay), Stage::Found) => {
                injector.stage = Stage::Last;
                injector.deadline = now.instant.after(delay);
            }
            (Action::DisconnectBefore, _) => return Err(DISCONNECT),
            _ => {}
        }
        if let Stage::AwaitsCause(is_pending) = &injector.stage
            && is_pending.load(Ordering::Acquire)
        {
            injector.deadline = injector.deadline.min(now.instant.after(CAUSE_INTERVAL));
        }
        if let Action::Error(code) = status.fault.action {
            let is_inverted = matches!(injector.stage, Stage::FirstRun(_));
            self.state.injected = InjectedError::new(request.api.key, code, status, is_inverted).map(Box::new);
        }
        Ok(injector.deadline == Instant::NEVER)
    }

    /// Ends a wait that is over, and the fault of a request that is done. It must run before responses are sent.
    #[cold]
    pub(super) fn end_fault(&mut self, now: Now) -> Result<(), CloseReason> {
        let Some(injector) = self.injector.as_deref_mut() else { return Ok(()) };
        if injector.deadline <= now.instant {
            injector.deadline = Instant::NEVER;
        }
        let oldest = self.requests.oldest();
        let Some(Request { state: state @ State::Done(_), .. }) = self.requests.get_mut(oldest) else { return Ok(()) };
        let Some(hit) = injector.hit.take_if(|(number, _)| *number == oldest) else { return Ok(()) };
        self.state.injected = None;
        if let Stage::FirstRun(body) = std::mem::replace(&mut injector.stage, Stage::Found) {
            *state = State::Held(body);
            injector.hit = Some(hit);
            injector.stage = Stage::Last;
        } else if hit.1.fault.action == Action::DisconnectAfter {
            *state = State::Done(None);
            return Err(DISCONNECT);
        }
        Ok(())
    }

    /// Counts a hit for the request `number`, unless a fault is already in progress.
    fn find_fault(&self, number: RequestNumber) -> Option<FaultStatus> {
        let injector = self.injector.as_ref().filter(|injector| injector.hit.is_none())?;
        let request = self.requests.get(number)?;
        let State::Held(body) = &request.state else { return None };
        let key = request.api.key;
        let header = &request.header;
        let version = header.api_version;
        let topics =
            LazyCell::new(|| api::topics_of(&self.shared, &self.state, key, version, body.clone()).unwrap_or_default());
        let partitions =
            LazyCell::new(|| api::partitions_of(&self.shared, key, version, body.clone()).unwrap_or_default());
        let sender = LazyCell::new(|| api::sender_of(key, version, body.clone()).unwrap_or_default());
        injector.faults.hit(|FaultStatus { fault, selection, .. }| {
            // Clients ask for the brokers alone, and that response has no place for an error.
            let needs_topic = key == ApiKey::Metadata && matches!(fault.action, Action::Error(_));
            fault.api.is_none_or(|api| api == key)
                && fault.broker.is_none_or(|id| id == self.shared.settings.broker_id.0)
                && fault.client.as_ref().is_none_or(|id| *id == header.client_id)
                && fault.topic.as_ref().is_none_or(|name| topics.contains(name))
                && fault.topic.clone().zip(selection.partition).is_none_or(|wanted| partitions.contains(&wanted))
                && selection.group.as_ref().is_none_or(|id| sender.groups.contains(id))
                && selection.transactional_id.as_ref().is_none_or(|id| sender.transactional_ids.contains(id))
                && !(needs_topic && topics.is_empty())
        })
    }
}
