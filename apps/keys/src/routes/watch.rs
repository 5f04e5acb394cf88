//! Sends the changes of keys.

use actix_web::{HttpRequest, HttpResponse, get};
use millrace_http::caller::Caller;
use millrace_http::error::ApiError;
use millrace_http::records::events::{last_event_id, stream};
use millrace_http::route::{Route, RouteAccess};
use millrace_services::error::ErrorBody;
use millrace_services::records::Subscription;
use millrace_services::records::form::Filter;
use millrace_types::acl::Operation;

use super::parameters::{OfPartition, open};

/// Returns the routes of this module.
pub(super) fn routes() -> Vec<Route> {
    vec![Route::new(watch, RouteAccess::Topic(Operation::Read))]
}

/// The changes of keys and locks: server-sent events `change`, `notice` and `end`. `Last-Event-ID` resumes.
#[utoipa::path(tag = "keys",
    params(("name" = String, Path, description = "The topic's name"), OfPartition,
        ("key" = Option<String>, Query, description = "The whole key"),
        ("prefix" = Option<String>, Query, description = "The start of the keys"),
        ("from" = Option<i64>, Query, description = "The first revision; by default the next one")),
    responses((status = 200, description = "The events", content_type = "text/event-stream", body = String),
        (status = 410, description = "Deletions after that revision may be gone; list again", body = ErrorBody),
        (status = "default", description = "An error", body = ErrorBody)))]
#[get("/api/v1/topics/{name}/watch")]
async fn watch(caller: Caller, request: HttpRequest) -> Result<HttpResponse, ApiError> {
    let (kv_store, parameters) = open(caller.clone(), &request)?;
    let [key, prefix] = ["key", "prefix"].map(|name| parameters.bytes(name).map(Vec::from));
    let filter = Filter { key, prefix, ..Filter::default() };
    let from = parameters.number("from", 0..=i64::MAX)?;
    let watch = Subscription::to_keys(kv_store, filter, from, last_event_id(&request)).await?;
    stream(caller, request, watch).await
}
