//! Acquires, renews, releases and shows one lock.

use std::rc::Rc;
use std::time::Duration;

use actix_web::web::{Json, Payload};
use actix_web::{HttpRequest, delete, get, put};
use millrace_client::core::kv::Write;
use millrace_http::caller::Caller;
use millrace_http::error::ApiError;
use millrace_http::parameters::body;
use millrace_http::route::{BODY_MAX, Route, RouteAccess};
use millrace_http::server::Connection;
use millrace_protocol::conditional::{LEASE_RANGE_MS, MAX_WAIT_MS};
use millrace_services::error::{ErrorBody, ServiceError, StatusCode};
use millrace_services::records::kv::{KvPartition, document};
use millrace_services::records::unknown;
use millrace_types::Offset;
use millrace_types::acl::Operation;
use serde::Serialize;
use serde_json::Value;
use utoipa::ToSchema;

use super::keys::KeyWritten;
use super::parameters::{KeyInQuery, OfKey, OfPartition, open};

/// A lock that is acquired or renewed.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct LockGrant {
    /// The fencing token. A renewal keeps it, and a later holder gets a greater one.
    token: i64,
    /// The time to live. The holder counts it from before its request.
    ttl_ms: u64,
}

/// Returns the routes of this module.
pub(super) fn routes() -> Vec<Route> {
    let reads = RouteAccess::Topic(Operation::Read);
    let writes = RouteAccess::Topic(Operation::Write);
    vec![Route::new(observe, reads), Route::new(hold, writes), Route::new(release, writes)]
}

/// The holder of a lock, its token, and the time that is left.
#[utoipa::path(tag = "keys", params(OfKey, KeyInQuery, OfPartition),
    responses((status = 200, description = "An entry as in the list; `value` names the holder", body = Object),
        (status = "default", description = "An error; `LOCK_NOT_HELD` for a free lock", body = ErrorBody)))]
#[get("/api/v1/topics/{name}/locks/{key:.*}")]
async fn observe(caller: Caller, request: HttpRequest) -> Result<Json<Value>, ApiError> {
    let (kv_store, parameters) = open(caller, &request)?;
    let message = match kv_store.get(parameters.key()?).await? {
        Some(entry) if entry.lease.is_some() => return Ok(Json(document(&entry))),
        Some(_) => "the key has a value without a lease, so nobody can acquire it until it is deleted",
        None => "nobody holds the lock",
    };
    Err(ServiceError::new(StatusCode::NOT_FOUND, "LOCK_NOT_HELD", message.to_owned()).into())
}

/// Acquires a lock, or with `token` renews it.
#[utoipa::path(tag = "keys",
    params(OfKey, KeyInQuery, OfPartition,
        ("ttl" = String, Query, description = "The time to live, from `100ms` to `1d`"),
        ("wait" = Option<String>, Query, description = "How long to wait for a lock that is held, up to `60s`"),
        ("token" = Option<i64>, Query, description = "The token of the grant to renew")),
    request_body(content = String, description = "The holder's name", content_type = "application/octet-stream"),
    responses((status = 200, description = "The caller holds the lock", body = LockGrant),
        (status = 409, description = "The lock is held already", body = ErrorBody),
        (status = 412, description = "The lease of that token has ended", body = ErrorBody),
        (status = "default", description = "Nothing is written, unless it is `OUTCOME_UNKNOWN`", body = ErrorBody)))]
#[put("/api/v1/topics/{name}/locks/{key:.*}")]
async fn hold(caller: Caller, request: HttpRequest, payload: Payload) -> Result<Json<LockGrant>, ApiError> {
    let holder = body::as_sent(payload.into_inner(), BODY_MAX).await?;
    let (kv_store, parameters) = open(caller, &request)?;
    let ttl = parameters.duration("ttl", LEASE_RANGE_MS)?;
    let ttl = ttl.ok_or_else(|| ApiError::bad(&"a lock needs a time to live, such as ?ttl=10s"))?;
    let key = parameters.key()?;
    let wait = parameters.duration("wait", 0..=MAX_WAIT_MS)?.unwrap_or_default();
    if holder.is_empty() {
        return Err(ApiError::bad(&"the body must name the holder, also in a renewal"));
    }
    let token = match parameters.number("token", 0..=i64::MAX)? {
        Some(token) => kv_store.write(Write::renew(key, holder, ttl, token), Duration::ZERO).await.map(|_| token),
        None if wait.is_zero() => kv_store.write(Write::acquire(key, holder, ttl), wait).await.map_err(held),
        None => contend(&kv_store, &request, Write::acquire(key, holder, ttl), wait).await.map_err(held),
    };
    Ok(Json(LockGrant { token: token?, ttl_ms: ttl.as_millis() as u64 }))
}

/// Waits for a lock until the client hangs up. The leader then forgets the batch, so the lock is not held for nobody.
async fn contend(
    kv_store: &KvPartition,
    request: &HttpRequest,
    write: Write,
    wait: Duration,
) -> Result<Offset, ServiceError> {
    let connection = request.conn_data::<Rc<Connection>>().ok_or_else(|| ApiError::unchecked().0)?;
    tokio::select! {
        biased;
        () = connection.hung_up.notified() => Err(unknown(&"the client has closed its side of the connection")),
        token = kv_store.write(write, wait) => token,
    }
}

fn held(error: ServiceError) -> ServiceError {
    if error.status() != StatusCode::PRECONDITION_FAILED {
        return error;
    }
    ServiceError::new(StatusCode::CONFLICT, "LOCK_HELD", "the lock is held; GET shows its holder".to_owned())
}

/// Releases a lock.
#[utoipa::path(tag = "keys", params(OfKey, KeyInQuery, OfPartition,
        ("token" = i64, Query, description = "The token of the grant")),
    responses((status = 200, description = "The lock is released", body = KeyWritten),
        (status = 412, description = "The lease of that token has ended", body = ErrorBody),
        (status = "default", description = "Nothing is written, unless it is `OUTCOME_UNKNOWN`", body = ErrorBody)))]
#[delete("/api/v1/topics/{name}/locks/{key:.*}")]
async fn release(caller: Caller, request: HttpRequest) -> Result<Json<KeyWritten>, ApiError> {
    let (kv_store, parameters) = open(caller, &request)?;
    let token = parameters.number("token", 0..=i64::MAX)?;
    let token = token.ok_or_else(|| ApiError::bad(&"a release needs the token of the grant, such as ?token=17"))?;
    let revision = kv_store.write(Write::release(parameters.key()?, token), Duration::ZERO).await?;
    Ok(Json(KeyWritten { revision }))
}
