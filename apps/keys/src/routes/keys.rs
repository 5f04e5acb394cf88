//! Gets, puts and deletes one key. The body is the value, and the entity tag is the revision.

use std::time::Duration;

use actix_web::http::StatusCode;
use actix_web::http::header::{ContentType, ETAG, IF_MATCH, IF_NONE_MATCH};
use actix_web::web::Payload;
use actix_web::{HttpRequest, HttpResponse, HttpResponseBuilder, delete, get, put};
use bytes::Bytes;
use millrace_client::core::kv::Write;
use millrace_http::caller::Caller;
use millrace_http::error::ApiError;
use millrace_http::parameters::body;
use millrace_http::route::{BODY_MAX, Route, RouteAccess};
use millrace_protocol::conditional::{ABSENT, Fence};
use millrace_services::error::ErrorBody;
use millrace_types::Offset;
use millrace_types::acl::Operation;
use serde::Serialize;
use utoipa::ToSchema;

use super::parameters::{KeyInQuery, OfKey, OfPartition, open};

/// A committed change of a key.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct KeyWritten {
    /// The offset of its record.
    pub(super) revision: i64,
}

/// Returns the routes of this module.
pub(super) fn routes() -> Vec<Route> {
    let reads = RouteAccess::Topic(Operation::Read);
    let writes = RouteAccess::Topic(Operation::Write);
    vec![Route::new(get_key, reads), Route::new(put_key, writes), Route::new(delete_key, writes)]
}

/// The value of a key. The read is linearizable.
#[utoipa::path(tag = "keys", params(OfKey, KeyInQuery, OfPartition),
    responses((status = 200, description = "The value", content_type = "application/octet-stream",
            headers(("ETag" = String, description = "The revision"))),
        (status = "default", description = "An error; `KEY_NOT_FOUND` for an absent key", body = ErrorBody)))]
#[get("/api/v1/topics/{name}/keys/{key:.*}")]
async fn get_key(caller: Caller, request: HttpRequest) -> Result<HttpResponse, ApiError> {
    let (kv_store, parameters) = open(caller, &request)?;
    let absent = || ApiError::new(StatusCode::NOT_FOUND, "KEY_NOT_FOUND", "the store has no such key".to_owned());
    let entry = kv_store.get(parameters.key()?).await?.ok_or_else(absent)?;
    Ok(tagged(entry.revision).content_type(ContentType::octet_stream()).body(entry.value))
}

/// Sets the value of a key, if all conditions hold.
#[utoipa::path(tag = "keys",
    params(OfKey, KeyInQuery, OfPartition,
        ("fence" = Option<String>, Query, description = "`TOKEN:LOCK`, a lock that must be held"),
        ("If-Match" = Option<String>, Header, description = "The revision that the key must have"),
        ("If-None-Match" = Option<String>, Header, description = "`*`: the key must be absent")),
    request_body(content = String, description = "The value", content_type = "application/octet-stream"),
    responses((status = 200, description = "The value is committed", body = KeyWritten,
            headers(("ETag" = String, description = "The revision"))),
        (status = 412, description = "A condition does not hold", body = ErrorBody),
        (status = "default", description = "Nothing is written, unless it is `OUTCOME_UNKNOWN`", body = ErrorBody)))]
#[put("/api/v1/topics/{name}/keys/{key:.*}")]
async fn put_key(caller: Caller, request: HttpRequest, payload: Payload) -> Result<HttpResponse, ApiError> {
    let value = body::as_sent(payload.into_inner(), BODY_MAX).await?;
    change(caller, &request, |key| Write::put(key, value)).await
}

/// Deletes a key, if all conditions hold. An absent key is no error.
#[utoipa::path(tag = "keys",
    params(OfKey, KeyInQuery, OfPartition,
        ("fence" = Option<String>, Query, description = "`TOKEN:LOCK`, a lock that must be held"),
        ("If-Match" = Option<String>, Header, description = "The revision that the key must have"),
        ("If-None-Match" = Option<String>, Header, description = "`*`: the key must be absent")),
    responses((status = 200, description = "The deletion is committed", body = KeyWritten,
            headers(("ETag" = String, description = "The revision"))),
        (status = 412, description = "A condition does not hold", body = ErrorBody),
        (status = "default", description = "Nothing is written, unless it is `OUTCOME_UNKNOWN`", body = ErrorBody)))]
#[delete("/api/v1/topics/{name}/keys/{key:.*}")]
async fn delete_key(caller: Caller, request: HttpRequest) -> Result<HttpResponse, ApiError> {
    change(caller, &request, Write::delete).await
}

async fn change(
    caller: Caller,
    request: &HttpRequest,
    of_key: impl FnOnce(Bytes) -> Write,
) -> Result<HttpResponse, ApiError> {
    let (kv_store, parameters) = open(caller, request)?;
    let mut write = of_key(parameters.key()?);
    if let Some(revision) = expected(request)? {
        write = write.if_revision(revision);
    }
    if let Some(text) = parameters.bytes("fence") {
        let fence = Fence::parse(&text).map_err(|_| ApiError::bad(&"fence: write TOKEN:LOCK, such as 17:worker"))?;
        write = write.fenced(text.slice_ref(fence.key), fence.token);
    }
    let revision = kv_store.write(write, Duration::ZERO).await?;
    Ok(tagged(revision).json(KeyWritten { revision }))
}

/// Returns the revision that the headers demand. A form that the leader cannot check is refused, never ignored.
fn expected(request: &HttpRequest) -> Result<Option<Offset>, ApiError> {
    let values = |name| request.headers().get_all(name).map(|it| it.to_str().unwrap_or_default()).collect::<Vec<_>>();
    let revision = match (&values(IF_MATCH)[..], &values(IF_NONE_MATCH)[..]) {
        ([], []) => return Ok(None),
        ([], ["*"]) => Some(ABSENT),
        // A proxy that compresses a value marks its tag as weak.
        ([tag], []) => tag.trim_start_matches("W/").trim_matches('"').parse().ok().filter(|it| *it >= ABSENT),
        _ => None,
    };
    revision.map(Some).ok_or_else(|| ApiError::bad(&"send either `If-Match` with one revision, or `If-None-Match: *`"))
}

fn tagged(revision: Offset) -> HttpResponseBuilder {
    HttpResponse::Ok().insert_header((ETAG, format!("\"{revision}\""))).take()
}
