//! Lists the keys or the locks of a store, by prefix and in pages.

use actix_web::{HttpRequest, HttpResponse, get};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use millrace_protocol::conditional::{Entry, Page, Query};
use millrace_types::acl::Operation;
use serde::Serialize;
use serde_json::{Value, json};
use utoipa::{IntoParams, ToSchema};

use super::parameters::OfStore;
use super::partition::Store;
use crate::caller::Caller;
use crate::error::{ApiError, ErrorBody};
use crate::records::form::key_document;
use crate::records::outlet::Outlet;
use crate::route::{Need, Route};

const LIMIT: i64 = 100;
const LIMIT_MAX: i64 = 1_000;

/// Describes the parameters of a list.
#[derive(IntoParams)]
#[into_params(parameter_in = Query)]
#[expect(dead_code, reason = "only the OpenAPI document reads the fields")]
struct OfList {
    /// The start of the keys.
    prefix: Option<String>,
    /// The most entries, up to 1,000; by default 100.
    limit: Option<u32>,
    /// Continues an earlier request with the same prefix.
    cursor: Option<String>,
}

/// A page of keys or locks, in the order of their bytes.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct KeyPage {
    /// Each has `key` or `key_base64`, `value` or `value_base64`, and `revision`. A lock also has `token`, `ttl_ms` and
    /// `remaining_ms`.
    #[schema(value_type = Vec<Object>)]
    entries: Vec<Value>,
    /// Asks for the next page; `null` after the last.
    cursor: Option<String>,
    /// The page shows all changes below this revision. A watch goes on from that of the first page.
    next_revision: i64,
    /// The number of all keys of the store.
    keys: u64,
    /// Their memory.
    bytes: u64,
    /// The limit of that memory, `conditional.append.max.bytes`.
    max_bytes: u64,
}

/// Returns the routes of this module.
pub(super) fn routes() -> Vec<Route> {
    vec![Route::new(list_keys, Need::Topic(Operation::Read)), Route::new(list_locks, Need::Topic(Operation::Read))]
}

/// The keys of a store with their values.
#[utoipa::path(tag = "keys", params(("name" = String, Path, description = "The topic's name"), OfStore, OfList),
    responses((status = 200, description = "One page", body = KeyPage),
        (status = "default", description = "An error", body = ErrorBody)))]
#[get("/api/v1/topics/{name}/keys")]
async fn list_keys(caller: Caller, request: HttpRequest) -> Result<HttpResponse, ApiError> {
    list(caller, &request, false).await
}

/// The locks that are held. A page looks at no more than 10,000 keys, so it can be empty and still have a cursor.
#[utoipa::path(tag = "keys", params(("name" = String, Path, description = "The topic's name"), OfStore, OfList),
    responses((status = 200, description = "One page", body = KeyPage),
        (status = "default", description = "An error", body = ErrorBody)))]
#[get("/api/v1/topics/{name}/locks")]
async fn list_locks(caller: Caller, request: HttpRequest) -> Result<HttpResponse, ApiError> {
    list(caller, &request, true).await
}

async fn list(caller: Caller, request: &HttpRequest, only_locks: bool) -> Result<HttpResponse, ApiError> {
    let (store, parameters) = Store::open(caller, request, &["prefix", "limit", "cursor"])?;
    let limit = parameters.number("limit", 1..=LIMIT_MAX)?.unwrap_or(LIMIT) as usize;
    let from = parameters.parse("cursor", "cursor of a list", |text| BASE64_URL_SAFE_NO_PAD.decode(text).ok())?;
    let query = Query {
        from: from.unwrap_or_default().into(),
        prefix: Some(parameters.bytes("prefix").unwrap_or_default()),
        limit: if only_locks { Page::MAX_ENTRIES } else { limit } as u32,
    };
    let place = store.topic.caller.records.lists.take().await?;
    let Page { end, keys, bytes, has_more, entries, .. } = store.read(&query).await?;
    let max_bytes = store.max_bytes;
    let answer = store.topic.caller.records.work(move || {
        let mut wanted = entries.iter().filter(|entry| !only_locks || entry.lease.is_some());
        let shown = wanted.by_ref().take(limit).map(document).collect();
        let after_last = || entries.last().filter(|_| has_more).map(|last| [&last.key[..], &[0]].concat());
        let next = wanted.next().map(|entry| entry.key.to_vec()).or_else(after_last);
        let cursor = next.map(|key| BASE64_URL_SAFE_NO_PAD.encode(key));
        serde_json::to_string(&KeyPage { entries: shown, cursor, next_revision: end, keys, bytes, max_bytes })
    });
    Ok(Outlet::json(answer.await?.unwrap_or_default(), place))
}

pub(super) fn document(entry: &Entry) -> Value {
    let token = entry.lease.map(|lease| lease.token);
    let mut document = key_document(Some(&entry.key), Some(&entry.value), entry.revision, token);
    if let Some(lease) = entry.lease {
        document["ttl_ms"] = json!(lease.ttl.as_millis() as u64);
        document["remaining_ms"] = json!(lease.remaining.as_millis() as u64);
    }
    document
}
