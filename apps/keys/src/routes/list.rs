//! Lists the keys or the locks of a store, by prefix and in pages.

use actix_web::{HttpRequest, HttpResponse, get};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use millrace_http::caller::Caller;
use millrace_http::error::ApiError;
use millrace_http::records::outlet::BodySender;
use millrace_http::route::{Route, RouteAccess};
use millrace_protocol::conditional::{Page, Query};
use millrace_services::error::ErrorBody;
use millrace_services::records::kv::{KeyPage, page};
use millrace_types::acl::Operation;
use utoipa::IntoParams;

use super::parameters::{OfPartition, open};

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

/// Returns the routes of this module.
pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new(list_keys, RouteAccess::Topic(Operation::Read)),
        Route::new(list_locks, RouteAccess::Topic(Operation::Read)),
    ]
}

/// The keys of a store with their values.
#[utoipa::path(tag = "keys", params(("name" = String, Path, description = "The topic's name"), OfPartition, OfList),
    responses((status = 200, description = "One page", body = KeyPage),
        (status = "default", description = "An error", body = ErrorBody)))]
#[get("/api/v1/topics/{name}/keys")]
async fn list_keys(caller: Caller, request: HttpRequest) -> Result<HttpResponse, ApiError> {
    list(caller, &request, false).await
}

/// The locks that are held. A page looks at no more than 10,000 keys, so it can be empty and still have a cursor.
#[utoipa::path(tag = "keys", params(("name" = String, Path, description = "The topic's name"), OfPartition, OfList),
    responses((status = 200, description = "One page", body = KeyPage),
        (status = "default", description = "An error", body = ErrorBody)))]
#[get("/api/v1/topics/{name}/locks")]
async fn list_locks(caller: Caller, request: HttpRequest) -> Result<HttpResponse, ApiError> {
    list(caller, &request, true).await
}

async fn list(caller: Caller, request: &HttpRequest, only_locks: bool) -> Result<HttpResponse, ApiError> {
    let (kv_store, parameters) = open(caller, request)?;
    let limit = parameters.number("limit", 1..=LIMIT_MAX)?.unwrap_or(LIMIT) as usize;
    let from = parameters.parse("cursor", "cursor of a list", |text| BASE64_URL_SAFE_NO_PAD.decode(text).ok())?;
    let query = Query {
        from: from.unwrap_or_default().into(),
        prefix: Some(parameters.bytes("prefix").unwrap_or_default()),
        limit: if only_locks { Page::MAX_ENTRIES } else { limit } as u32,
    };
    Ok(BodySender::json(page(kv_store, query, limit, only_locks).await?))
}
