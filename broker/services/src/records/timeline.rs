//! Counts the records of a topic over time, from the time index of its partitions.

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_host::LATEST;
use millrace_types::Timestamp;
use serde::Serialize;
use utoipa::ToSchema;

use super::form::Start;
use super::reading::query::Query;
use super::reading::report::{Reasons, UnreachablePartition};
use super::reading::source::Source;
use super::topic::Topic;
use crate::caller::Caller;
use crate::capacity::Purpose;
use crate::error::{Reply, ServiceError, StatusCode};

/// The number of spans.
const SPANS: i64 = 60;

/// The special timestamp of `ListOffsets` for the record with the greatest timestamp.
const MAX_TIMESTAMP: i64 = -3;

/// The time of one request.
const TIME_LIMIT: Duration = Duration::from_secs(10);

/// The records of a topic over time.
#[derive(Debug, Serialize, ToSchema)]
pub struct Timeline {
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

/// Counts the records in 60 spans of time.
pub fn timeline(caller: Caller, name: String, pairs: Vec<(String, String)>) -> Reply<'static, Timeline> {
    Box::pin(async move {
        let query = Query::of(&pairs, caller.host.now().wall)?;
        let from = time(query.from, Start::Beginning)?;
        let to = time(query.to, Start::End)?;
        let source = Source::new(Topic::open(caller, &name)?, false);
        let partitions = query.partitions_of(&source.topic)?;
        let mut unreachable = Reasons::new();
        let _place = source.topic.take(Purpose::Timeline).await?;
        let counting = count(&source, partitions, from, to, &mut unreachable);
        let spans = source.topic.caller.host.within(TIME_LIMIT, counting).await.ok_or_else(|| {
            let message = format!("the timeline takes more than {} s; name fewer partitions", TIME_LIMIT.as_secs());
            ServiceError::new(StatusCode::GATEWAY_TIMEOUT, "REQUEST_TIMED_OUT", message)
        })??;
        Ok(Timeline { spans, unreachable: UnreachablePartition::list(unreachable) })
    })
}

fn time(position: Option<Start>, default: Start) -> Result<Option<Timestamp>, ServiceError> {
    match position.filter(|position| *position != default) {
        None => Ok(None),
        Some(Start::Time(time)) => Ok(Some(time)),
        Some(_) => Err(ServiceError::bad(&"`from` and `to` of a timeline are times, such as -2h or @1769860800000")),
    }
}

async fn count(
    source: &Source,
    partitions: Vec<i32>,
    from: Option<Timestamp>,
    to: Option<Timestamp>,
    unreachable: &mut Reasons,
) -> Result<Vec<TimelineSpan>, ServiceError> {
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
        let from_ms = edge(span);
        let to_ms = edge(span + 1);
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
