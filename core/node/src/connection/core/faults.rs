//! Applies the faults of a test to the requests of a connection.
//!
//! A request that a fault hits begins only after all earlier responses, so the client loses none of them. Later
//! requests wait until the fault is over.

use std::cell::LazyCell;

use kafka_protocol::messages::ApiKey;
use millrace_types::{Instant, Now};

use super::{CloseReason, Connection};
use crate::api;
use crate::connection::in_flight::RequestNumber;
use crate::connection::request::{Request, State};
use crate::fault::{Action, Fault, Faults, InjectedError};

const DISCONNECT: CloseReason = "a test has asked for this disconnect";

/// The faults of one connection.
pub(super) struct Injector {
    faults: Faults,
    /// The request that is hit, and its fault.
    hit: Option<(RequestNumber, Fault)>,
    /// The end of the running delay, or `Instant::NEVER`.
    pub(super) deadline: Instant,
    /// Whether the delay of the request that is hit has begun.
    is_delayed: bool,
}

impl Injector {
    pub(super) fn new(faults: &Faults) -> Box<Self> {
        Box::new(Self { faults: faults.clone(), hit: None, deadline: Instant::NEVER, is_delayed: false })
    }
}

impl Connection {
    /// Returns whether the held request `number` may begin.
    #[cold]
    pub(super) fn begin_fault(&mut self, now: Now, number: RequestNumber) -> Result<bool, CloseReason> {
        let found = self.find_fault(number).map(|fault| (number, fault));
        let Some(injector) = self.injector.as_deref_mut() else { return Ok(true) };
        injector.hit = injector.hit.take().or(found);
        let Some((_, fault)) = &injector.hit else { return Ok(true) };
        if number > self.requests.oldest() {
            return Ok(false);
        }
        match fault.action {
            Action::Error(code) => {
                self.state.injected = Some(Box::new(InjectedError { code, topic: fault.topic.clone() }));
            }
            Action::Delay(delay) if !injector.is_delayed => {
                injector.is_delayed = true;
                injector.deadline = now.instant.after(delay);
            }
            Action::DisconnectBefore => return Err(DISCONNECT),
            Action::Delay(_) | Action::DisconnectAfter => {}
        }
        Ok(injector.deadline == Instant::NEVER)
    }

    /// Ends a delay that is over, and the fault of a request that is done. It must run before responses are sent.
    #[cold]
    pub(super) fn end_fault(&mut self, now: Now) -> Result<(), CloseReason> {
        let Some(injector) = self.injector.as_deref_mut() else { return Ok(()) };
        if injector.deadline <= now.instant {
            injector.deadline = Instant::NEVER;
        }
        let oldest = self.requests.oldest();
        let Some(Request { state: State::Done(response), .. }) = self.requests.get_mut(oldest) else { return Ok(()) };
        let Some((_, fault)) = injector.hit.take_if(|(number, _)| *number == oldest) else { return Ok(()) };
        injector.is_delayed = false;
        self.state.injected = None;
        if fault.action == Action::DisconnectAfter {
            *response = None;
            return Err(DISCONNECT);
        }
        Ok(())
    }

    /// Counts a hit for the request `number`, unless a fault is already in progress.
    fn find_fault(&self, number: RequestNumber) -> Option<Fault> {
        let injector = self.injector.as_ref().filter(|injector| injector.hit.is_none())?;
        let request = self.requests.get(number)?;
        let State::Held(body) = &request.state else { return None };
        let key = request.api.key;
        let header = &request.header;
        let topics = LazyCell::new(|| {
            api::topics_of(&self.shared, &self.state, key, header.api_version, body.clone()).unwrap_or_default()
        });
        injector.faults.hit(|fault| {
            // Clients ask for the brokers alone, and that response has no place for an error.
            let needs_topic = key == ApiKey::Metadata && matches!(fault.action, Action::Error(_));
            fault.api.is_none_or(|api| api == key)
                && fault.broker.is_none_or(|id| id == self.shared.settings.broker_id.0)
                && fault.client.as_ref().is_none_or(|id| *id == header.client_id)
                && fault.topic.as_ref().is_none_or(|name| topics.contains(name))
                && !(needs_topic && topics.is_empty())
        })
    }
}
