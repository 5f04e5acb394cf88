//! Reports the end of a login or of a session to the metrics, the broker's log and the audit log.

use std::sync::Arc;

use kafka_protocol::messages::ApiKey;
use millrace_types::SaslMechanism;

use super::GateContext;
use super::phases::Login;
use crate::audit::{AuditEvent, Decision};
use crate::connection::ConnectionEffect;
use crate::login::{LoginResult, Refusal};

impl Login {
    pub(super) fn count(&self, result: LoginResult, turn: &mut GateContext<'_>) {
        turn.out.push(ConnectionEffect::LoginEnded(self.mechanism, result));
    }

    pub(super) fn report_refusal(&self, refusal: Refusal, turn: &mut GateContext<'_>) {
        self.report(LoginResult::Refused, refusal.reason, turn);
        let key = self.asked.served().map_or(ApiKey::SaslAuthenticate, |(key, _)| key);
        self.audit(key, refusal, turn);
    }

    pub(super) fn report_undecided(&self, reason: &'static str, turn: &mut GateContext<'_>) {
        self.report(LoginResult::Undecided, reason, turn);
    }

    pub(super) fn report_end_of_session(&self, reason: &'static str, turn: &mut GateContext<'_>) {
        self.report(LoginResult::SessionEnded, reason, turn);
        self.audit(ApiKey::SaslAuthenticate, Refusal::of(turn.state.principal.name(), reason), turn);
    }

    /// The claimed user is left out of the log, because a client that has mixed up its settings sends its password there.
    fn report(&self, result: LoginResult, reason: &'static str, turn: &mut GateContext<'_>) {
        self.count(result, turn);
        let connection = turn.state.id.0;
        let origin = &turn.state.origin;
        let client = &*origin.client_host;
        let listener = &*origin.listener;
        let mechanism = self.mechanism_name();
        tracing::info!(connection, client, listener, mechanism, reason, "closing a connection without a valid login");
    }

    fn audit(&self, request: ApiKey, Refusal { user, reason }: Refusal, turn: &mut GateContext<'_>) {
        let decision = Decision::LoginFailed { mechanism: self.mechanism_name(), user, reason: reason.to_owned() };
        self.record(request, decision, turn);
    }

    pub(super) fn record(&self, request: ApiKey, decision: Decision, turn: &mut GateContext<'_>) {
        turn.out.push(ConnectionEffect::Audit(Box::new(AuditEvent {
            principal: turn.state.principal.clone(),
            host: Arc::clone(&turn.state.origin.client_host),
            listener: Arc::clone(&turn.state.origin.listener),
            client_id: self.client_id.clone(),
            request: format!("{request:?}"),
            decision,
        })));
    }

    fn mechanism_name(&self) -> &'static str {
        self.mechanism.map_or("none", SaslMechanism::name)
    }
}
