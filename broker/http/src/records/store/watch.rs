//! Sends the changes of keys. A watch is a tail that ends if it may have missed a deletion.

use actix_web::{HttpRequest, HttpResponse, get};
use millrace_client::core::kv;
use millrace_types::acl::Operation;

use super::gaps::{Watch, bounds, gone, position};
use super::parameters::OfStore;
use super::partition::Store;
use crate::caller::Caller;
use crate::error::{ApiError, ErrorBody};
use crate::records::form::{Filter, Start};
use crate::records::reading::query::Query;
use crate::records::tail;
use crate::route::{Need, Route};

/// Returns the routes of this module.
pub(super) fn routes() -> Vec<Route> {
    vec![Route::new(watch, Need::Topic(Operation::Read))]
}

/// The changes of keys and locks: server-sent events `change`, `notice` and `end`. `Last-Event-ID` resumes.
#[utoipa::path(tag = "keys",
    params(("name" = String, Path, description = "The topic's name"), OfStore,
        ("key" = Option<String>, Query, description = "The whole key"),
        ("prefix" = Option<String>, Query, description = "The start of the keys"),
        ("from" = Option<i64>, Query, description = "The first revision; by default the next one")),
    responses((status = 200, description = "The events", content_type = "text/event-stream", body = String),
        (status = 410, description = "Deletions after that revision may be gone; list again", body = ErrorBody),
        (status = "default", description = "An error", body = ErrorBody)))]
#[get("/api/v1/topics/{name}/watch")]
async fn watch(caller: Caller, request: HttpRequest) -> Result<HttpResponse, ApiError> {
    let (store, parameters) = Store::open(caller, &request, &["key", "prefix", "from"])?;
    let [key, prefix] = ["key", "prefix"].map(|name| parameters.bytes(name).map(Vec::from));
    let query = Query {
        partitions: vec![store.partition..=store.partition],
        from: Some(Start::Beginning),
        cursor: tail::last_event_id(&request),
        is_committed: true,
        filter: Filter { key, prefix, ..Filter::default() },
        ..Query::default()
    };
    let (mut cursor, named) = (query.cursor_in(&store.topic, None)?, parameters.number("from", 0..=i64::MAX)?);
    if !cursor.unread.keys().eq([&store.partition]) {
        return Err(ApiError::bad(&"Last-Event-ID belongs to other partitions"));
    }
    let page = bounds(&store).await?;
    let from = position(&cursor).or(named).unwrap_or(page.end);
    if from > page.end {
        return Err(ApiError::bad(&format!("from: revision {from} is beyond the next one, which is {}", page.end)));
    }
    kv::check_complete(from, &page).map_err(|error| gone(error.to_string()))?;
    cursor.unread.insert(store.partition, (from > 0).then_some(from..from));
    let topic = store.topic.clone();
    tail::stream(topic, request, query, cursor, Some(Watch { store, complete_from: page.complete_from })).await
}
