//! The list of topics, with the figures by which an operator sorts it.

use std::collections::BTreeMap;

use actix_web::web::Query;
use actix_web::{HttpResponse, get};
use futures_util::future::join;
use millrace_types::acl::{Operation, ResourceType};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::caller::Caller;
use super::error::{ApiError, ErrorBody};
use super::explain::Health;
use super::history;
use super::paging::{Order, Paging};
use super::topics::TopicSummary;
use super::verdict::survey;
use crate::route::{Need, Route};

const PARAMETERS: [&str; 5] = ["internal", "q", "sort", "offset", "limit"];
const SORTS: [&str; 6] = ["name", "health", "partitions", "bytes", "bytes_in_per_second", "lag"];

/// A topic in the list. Its figures are from the last samples, and `null` for a topic that is newer.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct TopicRow {
    #[serde(flatten)]
    summary: TopicSummary,
    /// The health of its worst partition.
    health: Health,
    /// The bytes of one copy of its records on the disks.
    bytes: Option<u64>,
    /// Whether it has `remote.storage.enable`.
    tiered: bool,
    /// Whether it is a read-only mirror of another cluster's topic.
    mirror: bool,
    /// The bytes in the remote store; `null` if it is not tiered, or a leader does not know them yet.
    remote_bytes: Option<u64>,
    /// The bytes per second that clients write.
    bytes_in_per_second: Option<f64>,
    /// The number of groups that read it.
    groups: usize,
    /// The unread records of the group that is furthest behind.
    lag: Option<i64>,
    /// Whether `lag` leaves out a partition whose lag is unknown, so that it is a lower bound.
    lag_at_least: bool,
}

/// The options of a list of topics.
#[derive(Debug, Deserialize, IntoParams)]
pub(crate) struct ListOptions {
    /// Include topics with the cluster's own state.
    #[serde(default)]
    internal: bool,
}

/// Returns the routes of this module.
pub(crate) fn routes() -> Vec<Route> {
    vec![Route::new(list_topics, Need::Login).for_commands()]
}

/// The topics that the user may describe. The header `X-Total-Count` has the number of rows on all pages.
#[utoipa::path(tag = "topics", params(ListOptions, Paging),
    responses((status = 200, body = [TopicRow]), (status = "default", body = ErrorBody)))]
#[get("/api/v1/topics")]
async fn list_topics(
    caller: Caller,
    options: Query<ListOptions>,
    paging: Query<Paging>,
    all: Query<BTreeMap<String, String>>,
) -> Result<HttpResponse, ApiError> {
    if let Some(unknown) = all.keys().find(|key| !PARAMETERS.contains(&key.as_str())) {
        return Err(ApiError::bad(&format!("unknown field `{unknown}`; the fields are {}", PARAMETERS.join(", "))));
    }
    let order = paging.order(&SORTS)?;
    let (survey, figures) = join(survey(&caller), history::topics(&caller)).await;
    let survey = survey?;
    // Read the metadata image directly: a Metadata request would encode and decode thousands of partitions.
    let image = caller.shared.node.directory.image();
    let wanted = image.topics().filter(|topic| (options.internal || !topic.internal) && paging.matches(&topic.name));
    let visible = wanted.filter(|topic| caller.may(Operation::Describe, ResourceType::Topic, &topic.name));
    let rows = visible.map(|topic| {
        let figures = figures.get(&topic.name).copied().unwrap_or_default();
        let lag = figures.lag.filter(|lag| *lag > 0 || !figures.lacks_lag);
        TopicRow {
            summary: TopicSummary::of(topic),
            health: survey.health(&topic.name),
            bytes: figures.bytes,
            tiered: topic.settings.tier.is_some(),
            mirror: topic.is_mirror(),
            remote_bytes: figures.remote_bytes.filter(|_| topic.settings.tier.is_some()),
            bytes_in_per_second: figures.bytes_in_per_second,
            groups: figures.groups,
            lag,
            lag_at_least: figures.lacks_lag && lag.is_some(),
        }
    });
    let mut rows: Vec<TopicRow> = rows.collect();
    // The sort is stable, so equal rows stay in the order of their names.
    rows.sort_by(|a, b| compare(order, a, b));
    Ok(HttpResponse::Ok().insert_header(("X-Total-Count", rows.len())).json(paging.page(rows)?))
}

fn compare(order: Order, a: &TopicRow, b: &TopicRow) -> std::cmp::Ordering {
    match order.field {
        "health" => order.compare(Some(a.health), Some(b.health)),
        "partitions" => order.compare(Some(a.summary.partitions), Some(b.summary.partitions)),
        "bytes" => order.compare(a.bytes, b.bytes),
        "bytes_in_per_second" => order.compare(a.bytes_in_per_second, b.bytes_in_per_second),
        "lag" => order.compare(a.lag, b.lag),
        _ => order.compare(Some(&a.summary.name), Some(&b.summary.name)),
    }
}
