//! The user behind an HTTP request. Handlers reach the broker through it, so that this user's ACLs apply.

use std::future::{Ready, ready};
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use actix_web::dev::Payload;
use actix_web::http::StatusCode;
use actix_web::web::Data;
use actix_web::{FromRequest, HttpMessage, HttpRequest};
use kafka_protocol::protocol::Request;
use millrace_cluster::calls::CALL_TIMEOUT;
use millrace_cluster::trust::only_describes;
use millrace_node::audit::{AuditEvent, Decision};
use millrace_server::config::ADMIN_LISTENER;
use millrace_server::inbox::parcel::Requester;
use millrace_server::own_client::local;
use millrace_server::own_client::remote::Errand;
use millrace_types::acl::{CLUSTER, Operation, ResourceType};
use millrace_types::{BrokerId, Principal};

use super::State;
use super::error::ApiError;

/// How long a user waits for another broker to describe something. The response then shows that part as unknown.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(2);

/// The sender of a request, with the state that all handlers share.
#[derive(Clone)]
pub(crate) struct Caller {
    pub(super) state: Data<State>,
    pub(super) requester: Requester,
    /// Whether the sender has passed the interface's login. On an interface without one, every sender has.
    pub(super) is_admitted: bool,
    /// The method and the path, for the audit log.
    pub(super) request: String,
    /// The `User-Agent` header, which the audit log shows as the client id.
    pub(super) agent: String,
}

impl Caller {
    /// The broker itself, to which no ACL applies.
    pub(super) fn of_broker(state: &Data<State>) -> Self {
        let requester = Requester { principal: Principal::broker(), host: "127.0.0.1".into() };
        Self { state: state.clone(), requester, is_admitted: true, request: String::new(), agent: String::new() }
    }

    /// Fails with 403 if the caller would reach records without the login that every Kafka client needs.
    pub(super) fn require_record_access(&self) -> Result<(), ApiError> {
        if self.is_way_around_logins && self.requester.principal.is_anonymous() {
            let message = "Kafka clients must log in, but this interface has no login, so it serves no records. Set \
                `admin.security.protocol` to SASL_SSL";
            return Err(ApiError::new(StatusCode::FORBIDDEN, "LOGIN_NOT_CONFIGURED", message.to_owned()));
        }
        Ok(())
    }

    /// Whether the ACLs allow the caller an operation. A refusal is not recorded, so lists can be filtered with this.
    pub(super) fn may(&self, operation: Operation, kind: ResourceType, name: &str) -> bool {
        let (node, Requester { principal, host }) = (&self.shared.node, &self.requester);
        let image = node.directory.image();
        self.is_admitted && node.settings.authorizer.allows(image.security(), principal, host, operation, kind, name)
    }

    /// Fails with 403 unless the ACLs allow the operation. The error is the same whether the resource exists or not.
    ///
    /// The audit log records a refusal, and also each operation that is allowed to change something.
    pub(super) fn require(&self, operation: Operation, kind: ResourceType, name: &str) -> Result<(), ApiError> {
        let allowed = self.may(operation, kind, name);
        if !allowed || !matches!(operation, Operation::Describe | Operation::DescribeConfigs) {
            self.audit(Decision::Access { allowed, operation, resource_type: kind, resource_name: name.to_owned() });
        }
        if allowed { Ok(()) } else { Err(ApiError::denied(&self.requester.principal, operation, kind, name)) }
    }

    /// Like [`Self::require`], for an operation on the cluster.
    pub(super) fn require_on_cluster(&self, operation: Operation) -> Result<(), ApiError> {
        self.require(operation, ResourceType::Cluster, CLUSTER)
    }

    /// Writes a decision about this request to the audit log.
    pub(super) fn audit(&self, decision: Decision) {
        self.shared.audit.record(AuditEvent {
            principal: self.requester.principal.clone(),
            host: Arc::clone(&self.requester.host),
            listener: ADMIN_LISTENER.into(),
            client_id: self.agent.clone(),
            request: self.request.clone(),
            decision,
        });
    }

    /// Writes a change that this request has made to the audit log.
    pub(super) fn changed(&self, change: String) {
        self.audit(Decision::Changed { change });
    }

    /// Writes to the audit log that this request has not proved its sender. The client may have claimed to be `user`.
    pub(super) fn login_failed(&self, user: Option<&str>, reason: &str) {
        self.audit(Decision::LoginFailed { mechanism: "HTTP", user: user.map(str::to_owned), reason: reason.into() });
    }

    /// Sends a Kafka request to this broker, in the caller's name.
    pub(super) async fn call<R: Request>(&self, request: &R, version: i16) -> Result<R::Response, ApiError> {
        Ok(self.client.call(&self.requester, request, version, local::TIMEOUT).await?)
    }

    /// Sends a Kafka request to one of the cluster's brokers, which may be this one, in the caller's name.
    pub(super) async fn ask<R: Request>(
        &self,
        to: BrokerId,
        request: &R,
        version: i16,
    ) -> Result<R::Response, ApiError> {
        let is_awaited = to != self.shared.node.settings.broker_id && !self.requester.principal.is_broker();
        let timeout = if is_awaited && only_describes(&R::KEY.to_be_bytes()) { DESCRIBE_TIMEOUT } else { CALL_TIMEOUT };
        self.ask_within(to, request, version, timeout).await
    }

    /// Like [`Self::ask`], with a time limit of the caller's choice. Dropping the future cancels the request.
    pub(super) async fn ask_within<R: Request>(
        &self,
        to: BrokerId,
        request: &R,
        version: i16,
        timeout: Duration,
    ) -> Result<R::Response, ApiError> {
        if to == self.shared.node.settings.broker_id {
            return Ok(self.client.call(&self.requester, request, version, timeout).await?);
        }
        Ok(self.others.call(Errand { to, requester: &self.requester, timeout }, request, version).await?)
    }
}

impl Deref for Caller {
    type Target = State;

    fn deref(&self) -> &State {
        &self.state
    }
}

impl FromRequest for Caller {
    type Error = ApiError;
    type Future = Ready<Result<Self, ApiError>>;

    fn from_request(request: &HttpRequest, _: &mut Payload) -> Self::Future {
        ready(request.extensions().get::<Self>().cloned().ok_or_else(ApiError::unchecked))
    }
}
