//! Reads and searches the records of a topic.
//!
//! You can give the filters `header`, `contains` and `field` several times. For a record with a schema, `key`,
//! `contains` and `field` also match the decoded JSON, if the user may read that schema.
//!
//! A search merges the records of several partitions by timestamp. The resulting order can be wrong in two cases: if
//! timestamps do not grow with the offsets in a partition, or if the request reaches one of its limits before it has
//! read from every partition.
//!
//! The first request of a search fixes the end offset of each partition. The search therefore ends even while producers
//! keep writing, and does not return their newer records.
//!
//! One response is decoded with at most 100 schemas; the filters have no such limit.
//!
//! The decoded text of a record counts towards the limits on the size of a response.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use millrace_types::Offset;
use serde::Serialize;
use utoipa::ToSchema;

use super::form::Start;
use super::reading::cursor::{Cursor, Order};
use super::reading::query::Query;
use super::reading::report::{Reasons, SkippedOffsets, Stopped, UnreachablePartition};
use super::reading::scan::{ScanResult, SearchGoal, scan};
use super::reading::source::Source;
use super::topic::Topic;
use crate::caller::Caller;
use crate::capacity::{Purpose, RenderedBody};
use crate::error::Reply;

/// The records of an answer, unless the request has a `limit`.
const LIMIT: usize = 100;

/// The bytes of an answer's records.
const ANSWER_BYTES: usize = 4 << 20;

/// The bytes that one request unpacks.
const READ_BYTES: u64 = 256 << 20;

/// The time of one request.
const TIME_LIMIT: Duration = Duration::from_secs(5);

/// The records that were found, and how far the search has come.
#[derive(Debug, Serialize, ToSchema)]
pub struct SearchResult {
    /// The records, as `millrace consume --json` prints them. One that names a schema also has `value_decoded` or
    /// `value_decode_error`, and the same for its key.
    #[schema(value_type = Vec<Object>)]
    records: [(); 0],
    /// Why the search has stopped.
    stopped: Stopped,
    /// Continues the search; `null` when every partition is read.
    cursor: Option<String>,
    /// The work of this request.
    read: SearchWork,
    /// The offsets that are still to be read, in the partitions whose range is known.
    remaining: i64,
    /// The partitions that could not be read. The cursor tries them again.
    unreachable: Vec<UnreachablePartition>,
    /// Offsets that were passed over, since they are deleted or cannot be unpacked.
    skipped: Vec<SkippedOffsets>,
}

/// The work of one request.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct SearchWork {
    /// The records that were looked at.
    records: u64,
    /// The bytes of their batches, unpacked, and of the JSON that was decoded for the filter.
    bytes: u64,
    /// The offsets that were searched.
    partitions: Vec<SearchedOffsets>,
}

/// Offsets that were searched.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct SearchedOffsets {
    /// The partition index.
    partition: i32,
    /// The first offset.
    from: i64,
    /// The offset after the last.
    to: i64,
}

/// Finds the records that the parameters `pairs` describe, as a [`SearchResult`].
pub fn search(caller: Caller, name: String, pairs: Vec<(String, String)>) -> Reply<'static, RenderedBody> {
    Box::pin(async move {
        let query = Query::of(&pairs, caller.host.now().wall)?;
        let topic = Topic::open(caller, &name)?;
        let mut cursor = query.cursor_in(&topic, Some(query.order.unwrap_or(Order::Oldest)))?;
        let mut place = topic.take(Purpose::Search).await?;
        let goal = SearchGoal {
            as_changes: false,
            filter: Arc::new(query.filter),
            order: cursor.order.unwrap_or(Order::Oldest),
            records: query.limit.unwrap_or(LIMIT),
            answer_bytes: ANSWER_BYTES,
            read_bytes: READ_BYTES,
            deadline: topic.now().after(TIME_LIMIT),
        };
        let source = Source::new(topic, query.is_committed);
        let from = query.from.unwrap_or(Start::Beginning);
        let to = query.to.unwrap_or(Start::End);
        let unreachable = source.begin(&mut cursor, query.cursor.is_none(), from, to).await?;
        let ranges = cursor.unread.iter().filter_map(|(partition, range)| Some((*partition, range.clone()?))).collect();
        let found = scan(&source, &ranges, goal, &mut place).await?;
        RenderedBody::new(answer(found, cursor, &ranges, unreachable), place)
    })
}

/// Returns the JSON of a [`SearchResult`]. `cursor` and `ranges` are those from before the scan.
fn answer(
    found: ScanResult,
    mut cursor: Cursor,
    ranges: &BTreeMap<i32, Range<Offset>>,
    mut unreachable: Reasons,
) -> String {
    let searched = |((partition, before), after): ((&i32, &Range<Offset>), &Range<Offset>)| {
        let (from, to) = if after.start > before.start { (before.start, after.start) } else { (after.end, before.end) };
        (from < to).then_some(SearchedOffsets { partition: *partition, from, to })
    };
    let partitions = ranges.iter().zip(found.unread.values()).filter_map(searched).collect();
    let remaining = found.unread.values().fold(0, |sum: i64, range| sum.saturating_add(range.end - range.start));
    cursor.unread.retain(|_, range| range.is_none());
    cursor.unread.extend(found.unread.into_iter().filter(|it| !it.1.is_empty()).map(|it| (it.0, Some(it.1))));
    unreachable.extend(found.unreachable);
    let result = SearchResult {
        records: [],
        stopped: found.stopped,
        cursor: (!cursor.unread.is_empty()).then(|| cursor.text()),
        read: SearchWork { records: found.records, bytes: found.bytes, partitions },
        remaining,
        unreachable: UnreachablePartition::list(unreachable),
        skipped: found.skipped,
    };
    // A worker has written the records as JSON already. They go between the first brackets.
    let rest = serde_json::to_string(&result).unwrap_or_default();
    let (head, rest) = rest.split_at(rest.find(']').unwrap_or(0));
    let records = found.hits.iter().enumerate().flat_map(|(at, hit)| [if at == 0 { "" } else { "," }, hit.2.as_str()]);
    [head].into_iter().chain(records).chain([rest]).collect::<Vec<_>>().concat()
}
