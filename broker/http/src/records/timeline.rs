//! Counts the records of a topic over time, from the time index of its partitions.

use std::collections::BTreeMap;
use std::time::Duration;

use actix_web::http::StatusCode;
use actix_web::web::{Json, Path};
use actix_web::{HttpRequest, get};
use millrace_types::Timestamp;
use millrace_types::acl::Operation;
use serde::Serialize;
use utoipa::ToSchema;

use super::form::Start;
use super::reading::query::Query;
use super::reading::report::{Reasons, UnreachablePartition};
use super::reading::source::Source;
use super::topic::Topic;
use crate::caller::Caller;
use crate::error::{ApiError, ErrorBody};
use crate::offsets::LATEST;
use crate::route::{Need, Route};

/// The number of spans.
const SPANS: i64 = 60;

/// The special timestamp of `ListOffsets` for the record with the greatest timestamp.
const MAX_TIMESTAMP: i64 = -3;

/// The time of one request.
const TIME: Duration = Duration::from_secs(10);

/// The records of a topic over time.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Timeline {
    /// Sixty spans of equal length, oldest first; none for a topic without records.
    spans: Vec<TimelineSpan>,
    /// The partitions that the counts lack.
    unreachable: Vec<UnreachablePartition>,
}

/// A span of time.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct TimelineSpan {
    /// Its first millisecond.
    from_ms: i64,
    /// The millisecond after its last.
    to_ms: i64,
    /// The offsets in it. They include markers of transactions, and records that compaction has removed.
    records: i64,
}

/// Returns the routes of this module.
pub(super) fn routes() -> Vec<Route> {
    vec![Route::new(show, Need::Topic(Operation::Describe))]
}

/// The number of records in 60 spans of time.
#[utoipa::path(tag = "records",
    params(("name" = String, Path, description = "The topic's name"),
        ("partition" = Option<String>, Query, description = "The partitions, as in `0,2,5-9`; by default all"),
        ("from" = Option<String>, Query, description = "The first time; by default that of the first record"),
        ("to" = Option<String>, Query, description = "The time after the last; by default after the latest record")),
    responses((status = 200, description = "The spans", body = Timeline),
        (status = "default", description = "An error", body = ErrorBody)))]
#[get("/api/v1/topics/{name}/timeline")]
async fn show(caller: Caller, name: Path<String>, request: HttpRequest) -> Result<Json<Timeline>, ApiError> {
    let query = Query::of(&request, &["partition", "from", "to"])?;
    let between = (time(query.from, Start::Beginning)?, time(query.to, Start::End)?);
    let source = Source::new(Topic::open(caller, &name)?, false);
    let (partitions, mut unreachable) = (query.partitions_of(&source.topic)?, Reasons::new());
    let _place = source.topic.caller.records.timelines.take().await?;
    let spans =
        tokio::time::timeout(TIME, count(&source, partitions, between, &mut unreachable)).await.map_err(|_| {
            let message = format!("the timeline takes more than {} s; name fewer partitions", TIME.as_secs());
            ApiError::new(StatusCode::GATEWAY_TIMEOUT, "REQUEST_TIMED_OUT", message)
        })??;
    Ok(Json(Timeline { spans, unreachable: UnreachablePartition::list(unreachable) }))
}

fn time(position: Option<Start>, default: Start) -> Result<Option<Timestamp>, ApiError> {
    match position.filter(|position| *position != default) {
        None => Ok(None),
        Some(Start::Time(time)) => Ok(Some(time)),
        Some(_) => Err(ApiError::bad(&"`from` and `to` of a timeline are times, such as -2h or @1769860800000")),
    }
}

async fn count(
    source: &Source,
    partitions: Vec<i32>,
    (from, to): (Option<Timestamp>, Option<Timestamp>),
    unreachable: &mut Reasons,
) -> Result<Vec<TimelineSpan>, ApiError> {
    // For each partition, this is the first record at or after the start of the present span.
    let mut firsts = source.list(partitions, from.unwrap_or(0), unreachable).await?;
    firsts.retain(|_, (offset, _)| *offset >= 0);
    let latest = source.list(firsts.keys().copied().collect(), MAX_TIMESTAMP, unreachable).await?;
    let ends = source.list(latest.keys().copied().collect(), LATEST, unreachable).await?;
    firsts.retain(|partition, _| ends.contains_key(partition));
    let from = from.or_else(|| firsts.values().map(|(_, time)| *time).min());
    let to = to.or_else(|| latest.values().map(|(_, time)| time.saturating_add(1)).max());
    let Some((from, to)) = from.zip(to).filter(|(from, to)| from < to) else { return Ok(Vec::new()) };
    let length = i128::from(to.saturating_sub(from).max(SPANS));
    let edge = |span: i64| from.saturating_add((length * i128::from(span) / i128::from(SPANS)) as i64);
    let mut spans = Vec::new();
    for span in 0..SPANS {
        let (from_ms, to_ms) = (edge(span), edge(span + 1));
        // A partition whose next record lies behind the span has none in it, and needs no lookup.
        let due: BTreeMap<_, _> = firsts.extract_if(.., |_, (_, time)| *time < to_ms.min(to)).collect();
        let mut records = 0;
        for (partition, next) in source.list(due.keys().copied().collect(), to_ms.min(to), unreachable).await? {
            let (Some((first, _)), Some((end, _))) = (due.get(&partition), ends.get(&partition)) else { continue };
            records += (if next.0 < 0 { *end } else { next.0 } - first).max(0);
            firsts.extend((next.0 >= 0).then_some((partition, next)));
        }
        spans.push(TimelineSpan { from_ms, to_ms, records });
    }
    Ok(spans)
}
