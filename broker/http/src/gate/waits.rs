//! Applies the quotas of an HTTP client, and checks its login and its permission again after it has waited.
//!
//! HTTP requests count against their user's `controller_mutation_rate`. The time of their handlers, and of the worker
//! threads that process their records, counts against `request_percentage`; over that quota, the user's next request
//! waits. The time that they take on the threads of connections and partitions is not measured.
//!
//! A user can lose a login or a permission while an HTTP request waits. So the broker repeats both checks. Each item is
//! a wait, and the time of the checks:
//!
//! - A wait for the login check, the quota `request_percentage`, the body, or the body's memory and quota: before the
//!   handler, if the metadata has changed or 50 ms have passed.
//! - A wait in a read, or in a write of records: for room in a pool, a quota, a worker thread, a leader or a lock:
//!   before the handler goes on, if the metadata has changed or a second has passed.
//! - A wait in a stream of records or key changes (a tail or a watch): before each round of reading, and before its
//!   events are sent.
//! - A wait in any other change: only the permission, by each of its Kafka requests.
//!
//! This module implements the first two items for all routes.
//!
//! If a check fails, the request gets 401 or 403. A write of records that has already begun gets `OUTCOME_UNKNOWN`
//! instead, since the records may have been stored. If the request was waiting for a lock, and the lock was granted
//! just then, it stays held until its `ttl` is over.
//!
//! Kafka's quotas also apply over HTTP, except to the health probes. If a user exceeds the quota `request_percentage`,
//! each of its requests waits up to a second. If an address exceeds the quota `connection_creation_rate`, its new
//! connection waits up to a second, and may then get 429. Requests for `/metrics` are exempt from the quota on
//! connections.

use std::cell::OnceCell;
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use actix_web::body::MessageBody;
use actix_web::dev::{ServiceRequest, ServiceResponse};
use actix_web::http::{Method, StatusCode};
use actix_web::middleware::Next;
use actix_web::{Error, HttpMessage, HttpRequest, ResponseError};
use millrace_services::records::unknown;
use millrace_types::Instant;
use millrace_types::acl::{CLUSTER, Operation, ResourceType};
use tokio::time::{sleep, timeout};

use crate::caller::{Caller, Routed};
use crate::error::ApiError;
use crate::login;
use crate::route::{self, RouteAccess};
use crate::server::Connection;

/// How often a waiting handler looks for new metadata. It is also the greatest age of the checks when a handler begins.
const TICK: Duration = Duration::from_millis(50);

/// How long the checks of a running handler hold without new metadata. Tokens and sessions also end by themselves.
const VALID: Duration = Duration::from_secs(1);

/// Applies `connection_creation_rate` at a connection's first request. Only the path tells a probe from a client.
pub(super) async fn count_connection(
    caller: &Caller,
    connection: &Connection,
    request: &HttpRequest,
) -> Result<(), ApiError> {
    if connection.is_counted.get() || matches!(request.path(), "/health/live" | "/health/ready" | "/metrics") {
        return Ok(());
    }
    let admit = || caller.node.quotas.admit_http(caller.host.instant(), connection.ip);
    if let Some(delay) = admit() {
        sleep(delay).await;
        if admit().is_some() {
            let message = format!("{} exceeds its connection_creation_rate; reuse connections", connection.ip);
            return Err(ApiError::new(StatusCode::TOO_MANY_REQUESTS, "THROTTLING_QUOTA_EXCEEDED", message));
        }
    }
    connection.is_counted.set(true);
    Ok(())
}

/// Whether a request produces in the format of REST Proxy.
pub(super) fn is_proxy(request: &HttpRequest) -> bool {
    request.method() == Method::POST && request.match_info().as_str().starts_with("/topics/")
}

/// Whether a request that is interrupted has changed nothing. A take gives its jobs back then.
fn is_read(request: &HttpRequest) -> bool {
    request.method() == Method::GET || route::matches("/api/v1/queues/{id}/take", request.match_info().as_str())
}

/// The checks that a request has passed.
pub(super) struct Permit<'a> {
    caller: &'a Caller,
    need: RouteAccess,
    /// Whether the request writes records, keys or locks.
    pub(super) writes_records: bool,
    /// The epoch of the metadata before the last check, and the time after it.
    epoch: u64,
    checked: Instant,
}

impl<'a> Permit<'a> {
    pub(super) fn new(caller: &'a Caller, need: RouteAccess, epoch: u64, request: &HttpRequest) -> Self {
        let writes_records = need == RouteAccess::Topic(Operation::Write) || is_proxy(request);
        Self { caller, need, writes_records, epoch, checked: caller.host.instant() }
    }

    /// Waits as long as `request_percentage` demands. Open routes, such as the probes, never wait.
    pub(super) async fn await_quota(&self) {
        if self.need != RouteAccess::Nothing {
            let wait = self.caller.records.request_wait(&self.caller.requester);
            if !wait.is_zero() {
                sleep(wait).await;
            }
        }
    }

    fn is_stale(&self, valid: Duration) -> bool {
        let is_old = self.caller.host.instant().since(self.checked) >= valid;
        is_old || self.caller.node.directory.image().epoch() != self.epoch
    }

    async fn renew(&mut self, request: &HttpRequest) -> Result<(), ApiError> {
        let caller = self.caller;
        self.epoch = caller.node.directory.image().epoch();
        // The login of a command belongs to its Kafka connection.
        if request.conn_data::<Rc<Connection>>().is_some() {
            login::confirm(caller, request).await?;
        }
        self.checked = caller.host.instant();
        let (operation, kind, name) = match self.need {
            RouteAccess::Cluster(operation) => (operation, ResourceType::Cluster, CLUSTER.to_owned()),
            RouteAccess::Topic(operation) => {
                (operation, ResourceType::Topic, route::topic(request.match_info().as_str()))
            }
            RouteAccess::Nothing | RouteAccess::Login => return Ok(()),
        };
        // The audit log has the first decision already, so only a refusal is recorded.
        if caller.may(operation, kind, &name) {
            Ok(())
        } else {
            caller.require(operation, kind, &name).map_err(ApiError)
        }
    }

    /// Runs the handler, and counts its time. A read or a write of records goes on after a wait only if the checks
    /// hold. Any other change is completed, since it may have several steps, or withdraw its sender's own rights.
    pub(super) async fn handle(
        &mut self,
        request: ServiceRequest,
        next: Next<impl MessageBody + 'static>,
    ) -> Result<ServiceResponse, Error> {
        if self.need == RouteAccess::Nothing {
            return Ok(next.call(request).await?.map_into_boxed_body());
        }
        if self.is_stale(TICK) {
            let renewed = self.renew(request.request()).await;
            if let Err(refusal) = renewed {
                return Ok(request.into_response(refusal.error_response()));
            }
        }
        let caller = self.caller;
        let routed = Rc::new(OnceCell::<HttpRequest>::new());
        if self.writes_records || is_read(request.request()) {
            request.extensions_mut().insert(Routed(Rc::downgrade(&routed)));
        }
        // The first step after a check is always made, so constant changes of the metadata starve no handler.
        let mut handler = pin!(next.call(request));
        let mut is_fresh = true;
        loop {
            let step = poll_fn(|context| {
                if !std::mem::take(&mut is_fresh) && routed.get().is_some() && self.is_stale(VALID) {
                    return Poll::Ready(None);
                }
                let began = caller.host.instant();
                let polled = handler.as_mut().poll(context);
                caller.records.worked(&caller.requester, caller.host.instant().since(began));
                polled.map(Some)
            });
            let stepped = timeout(TICK, step).await;
            match (stepped, routed.get()) {
                (Ok(Some(response)), _) => return Ok(response?.map_into_boxed_body()),
                (Ok(None), Some(request)) => match self.renew(request).await {
                    Ok(()) => is_fresh = true,
                    Err(refusal) => return Ok(interrupted(request, refusal)),
                },
                _ => {}
            }
        }
    }
}

/// An interrupted write may have reached its leader. That does not matter for a lock whose token nobody learns.
fn interrupted(request: &HttpRequest, refusal: ApiError) -> ServiceResponse {
    let is_acquire = route::matches("/api/v1/topics/{name}/locks/{key}", request.match_info().as_str())
        && !request.query_string().contains("token=");
    let error = if is_read(request) || is_acquire { refusal } else { ApiError(unknown(&refusal)) };
    ServiceResponse::new(request.clone(), error.error_response())
}
