//! The user of a service, and the state that all services share.

use std::any::Any;
use std::ops::Deref;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use kafka_protocol::protocol::Request;
use millrace_cluster::calls::CALL_TIMEOUT;
use millrace_cluster::trust::is_describing_api;
use millrace_node::FrontState;
use millrace_node::audit::{AuditEvent, Decision};
use millrace_types::BrokerId;
use millrace_types::acl::{CLUSTER, Operation, ResourceType};

use crate::capacity::Capacity;
use crate::error::{ServiceError, StatusCode};
use crate::host::{RequestContext, Requester, ServiceHost};

/// How long a user waits for another broker to describe something. The response then shows that part as unknown.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a request to this broker may take.
const LOCAL_TIMEOUT: Duration = Duration::from_secs(30);

/// The settings of the services.
#[derive(Debug, Default)]
pub struct Options {
    /// The most requests that can be open at a time.
    pub connections: usize,
    /// The number of threads for records.
    pub record_threads: usize,
    /// Whether all Kafka clients must log in, but the users of the services need not.
    pub is_way_around_logins: bool,
    /// The listener that the audit log names.
    pub audit_listener: Arc<str>,
    /// The listener whose addresses are shown.
    pub internal_listener: Arc<str>,
}

/// The services of one broker.
pub struct Services {
    /// The process around them.
    pub host: Arc<dyn ServiceHost>,
    /// The metadata, the leaders, the views of this broker's replicas, and its settings.
    pub node: Arc<FrontState>,
    /// The limits of the requests for records.
    pub records: Capacity,
    pub(crate) options: Options,
    pub(crate) questions: Vec<Question>,
    pub(crate) states: States,
}

/// A list with one value of each type. It only grows, so reading needs no lock.
#[derive(Default)]
pub(crate) struct States(OnceLock<(Box<dyn Any + Send + Sync>, Box<Self>)>);

type Handler = dyn Fn(Caller, Bytes) -> LocalBoxFuture<'static, Result<Bytes, ServiceError>> + Send + Sync;

/// A kind of question with its handler. The handler gets the asking user as its [`Caller`], and checks that user's
/// ACLs. It shares its thread with others, so it must not block. It is dropped if the asker gives up.
pub struct Question {
    pub(crate) kind: &'static str,
    pub(crate) is_guarded: bool,
    pub(crate) handler: Box<Handler>,
}

/// The sender of a request. Services reach the broker through it, so that this user's ACLs apply.
#[derive(Clone)]
pub struct Caller {
    /// The services.
    pub services: Arc<Services>,
    /// The user and its address.
    pub requester: Requester,
    /// Whether the sender has passed the interface's login. On an interface without one, every sender has.
    pub is_admitted: bool,
    /// The method and the path, for the audit log.
    pub request: String,
    /// The `User-Agent` header, which the audit log shows as the client id.
    pub agent: String,
}

impl Caller {
    /// The broker itself, to which no ACL applies.
    pub(crate) fn of_broker(services: Arc<Services>) -> Self {
        let requester = Requester::broker();
        Self { services, requester, is_admitted: true, request: String::new(), agent: String::new() }
    }

    /// The broker itself, to which no ACL applies.
    pub fn as_broker(&self) -> Self {
        Self::of_broker(Arc::clone(&self.services))
    }

    /// The id of this broker.
    pub fn me(&self) -> BrokerId {
        self.node.settings.broker_id
    }

    /// Returns the broker's one value of type `T`. So each service has its state, and this file knows no service.
    pub fn state<T: Any + Default + Send + Sync>(&self) -> &T {
        let mut link = &self.states;
        loop {
            let (state, next) = link.0.get_or_init(|| (Box::new(T::default()), Box::default()));
            match state.downcast_ref() {
                Some(state) => return state,
                None => link = next,
            }
        }
    }

    /// Fails with 403 if the caller would reach records without the login that every Kafka client needs.
    pub fn require_record_access(&self) -> Result<(), ServiceError> {
        if self.options.is_way_around_logins && self.requester.principal.is_anonymous() {
            let message = "Kafka clients must log in, but this interface has no login, so it serves no records. Set \
                `admin.security.protocol` to SASL_SSL";
            return Err(ServiceError::new(StatusCode::FORBIDDEN, "LOGIN_NOT_CONFIGURED", message.to_owned()));
        }
        Ok(())
    }

    /// Whether the ACLs allow the caller an operation. A refusal is not recorded, so lists can be filtered with this.
    pub fn may(&self, operation: Operation, kind: ResourceType, name: &str) -> bool {
        let image = self.node.directory.image();
        let Requester { principal, host } = &self.requester;
        self.is_admitted && image.authorizer().allows(image.security(), principal, host, operation, kind, name)
    }

    /// Whether no ACL binds the caller.
    pub fn may_do_everything(&self) -> bool {
        self.node.directory.image().authorizer().allows_everything(&self.requester.principal, &self.requester.host)
    }

    /// Whether the schema registry is on. The cluster can switch it while the broker runs.
    pub fn has_registry(&self) -> bool {
        self.node.directory.image().defaults().schema_registry
    }

    /// Fails with 403 unless the ACLs allow the operation. The error is the same whether the resource exists or not.
    ///
    /// The audit log records a refusal, and also each operation that is allowed to change something.
    pub fn require(&self, operation: Operation, kind: ResourceType, name: &str) -> Result<(), ServiceError> {
        let allowed = self.may(operation, kind, name);
        if !allowed || !matches!(operation, Operation::Describe | Operation::DescribeConfigs) {
            self.audit(Decision::Access { allowed, operation, resource_type: kind, resource_name: name.to_owned() });
        }
        if allowed { Ok(()) } else { Err(ServiceError::denied(&self.requester.principal, operation, kind, name)) }
    }

    /// Like [`Self::require`], for an operation on the cluster.
    pub fn require_on_cluster(&self, operation: Operation) -> Result<(), ServiceError> {
        self.require(operation, ResourceType::Cluster, CLUSTER)
    }

    /// Writes a decision about this request to the audit log.
    pub fn audit(&self, decision: Decision) {
        self.host.audit(AuditEvent {
            principal: self.requester.principal.clone(),
            host: Arc::clone(&self.requester.host),
            listener: Arc::clone(&self.options.audit_listener),
            client_id: self.agent.clone(),
            request: self.request.clone(),
            decision,
        });
    }

    /// Writes a change that this request has made to the audit log.
    pub fn changed(&self, change: String) {
        self.audit(Decision::Changed { change });
    }

    /// Sends a Kafka request to this broker, in the caller's name.
    pub async fn call<R: Request>(&self, request: &R, version: i16) -> Result<R::Response, ServiceError> {
        self.ask_within(self.me(), request, version, LOCAL_TIMEOUT).await
    }

    /// Sends a Kafka request to one of the cluster's brokers, which may be this one, in the caller's name.
    pub async fn ask<R: Request>(&self, to: BrokerId, request: &R, version: i16) -> Result<R::Response, ServiceError> {
        self.ask_within(to, request, version, self.timeout(to, R::KEY)).await
    }

    /// The usual time limit of a request.
    pub fn timeout(&self, to: BrokerId, api_key: i16) -> Duration {
        let is_awaited = to != self.me() && !self.requester.principal.is_broker();
        if is_awaited && is_describing_api(&api_key.to_be_bytes()) { DESCRIBE_TIMEOUT } else { CALL_TIMEOUT }
    }

    /// Like [`Self::ask`], with a time limit of the caller's choice. Dropping the future cancels the request.
    pub async fn ask_within<R: Request>(
        &self,
        to: BrokerId,
        request: &R,
        version: i16,
        timeout: Duration,
    ) -> Result<R::Response, ServiceError> {
        self.host.exchange(RequestContext { to, requester: &self.requester, timeout }, request, version).await
    }
}

impl Deref for Caller {
    type Target = Services;

    fn deref(&self) -> &Services {
        &self.services
    }
}
