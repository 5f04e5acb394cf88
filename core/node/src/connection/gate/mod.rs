//! The gate of a connection on a SASL listener. It takes the frames of a login, and lets other requests pass only
//! during a session.
//!
//! The gate holds at most one frame, and handles it once all earlier requests are answered. The connection accepts no
//! further frame meanwhile. So a request that a client sends behind its password is not read until that password is
//! accepted.

mod after_wait;
mod asked;
mod phases;
mod report;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use bytes::Bytes;
use millrace_types::{Instant, Now};

use super::ConnectionEffect;
use crate::connection_state::{ConnectionState, Origin};
use crate::front_state::FrontState;
use crate::login::LoginDecision;
use phases::Login;

/// The login of a connection. It is empty on a listener without SASL, where every frame passes.
pub(super) struct Gate(Option<Box<Login>>);

/// The parts of a connection that its gate uses in one step.
pub(super) struct GateContext<'a> {
    pub(super) now: Now,
    pub(super) state: &'a mut ConnectionState,
    pub(super) out: &'a mut Vec<ConnectionEffect>,
}

impl Gate {
    pub(super) fn new(origin: &Origin, shared: &Arc<FrontState>) -> Self {
        Self(origin.protocol.has_sasl().then(|| Box::new(Login::new(&origin.listener, shared))))
    }

    /// Whether the client has logged in at least once, or need not log in.
    pub(super) fn is_authenticated(&self) -> bool {
        self.0.as_ref().is_none_or(|login| login.session.is_some())
    }

    /// Whether the client waits for an answer of the gate.
    pub(super) fn is_busy(&self) -> bool {
        self.0.as_ref().is_some_and(|login| login.is_busy())
    }

    /// Whether the next frame is a SASL token without a request header.
    pub(super) fn expects_bare_token(&self) -> bool {
        self.0.as_ref().is_some_and(|login| login.expects_bare_token())
    }

    /// Returns the moment at which [`Gate::proceed`] must be called.
    pub(super) fn deadline(&self) -> Instant {
        self.0.as_ref().map_or(Instant::NEVER, |login| login.deadline())
    }

    /// Returns `frame` if it is a request for the API handlers. Otherwise keeps it for [`Gate::proceed`].
    pub(super) fn pass(&mut self, frame: Bytes) -> Option<Bytes> {
        match &mut self.0 {
            Some(login) => login.pass(frame),
            None => Some(frame),
        }
    }

    /// Keeps the result of a worker thread for [`Gate::proceed`].
    pub(super) fn verified(&mut self, decision: LoginDecision) {
        if let Some(login) = &mut self.0 {
            login.verified(decision);
        }
    }

    /// Continues the login. The connection calls this whenever it has no request in flight. An error is the reason to
    /// close the connection.
    pub(super) fn proceed(&mut self, mut turn: GateContext<'_>) -> Result<(), &'static str> {
        self.0.as_mut().map_or(Ok(()), |login| login.proceed(&mut turn))
    }

    /// Returns whether a request may begin, which it may not once the session is over.
    ///
    /// The requests before it are still answered. When none of them is left (`is_first`), the result is an error with
    /// the reason to close the connection.
    pub(super) fn admits(&mut self, is_first: bool, mut turn: GateContext<'_>) -> Result<bool, &'static str> {
        if turn.has_expired_certificate() {
            return if is_first { Err(after_wait::CERTIFICATE_EXPIRED) } else { Ok(false) };
        }
        let Some(login) = &mut self.0 else { return Ok(true) };
        let end = login.session.as_mut().and_then(|session| session.end(turn.now.instant, &login.shared.directory));
        match end {
            Some(why) if is_first => {
                login.report_end_of_session(why, &mut turn);
                Err(why)
            }
            end => Ok(end.is_none()),
        }
    }
}
