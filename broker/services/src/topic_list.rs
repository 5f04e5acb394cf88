//! The list of topics, with the figures by which an operator sorts it.

use futures_util::future::join;
use millrace_metadata::{SCHEMAS, Topic};
use millrace_types::acl::{Operation, ResourceType};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use uuid::Uuid;

use crate::caller::Caller;
use crate::error::Reply;
use crate::explain::Health;
use crate::history;
use crate::paging::{Order, Paging};
use crate::verdict::survey;

const SORTS: [&str; 6] = ["name", "health", "partitions", "bytes", "bytes_in_per_second", "lag"];

/// A topic in a list.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct TopicSummary {
    /// The topic's name.
    pub name: String,
    /// Its topic id.
    pub id: Uuid,
    /// Whether the cluster stores its own state in it.
    pub internal: bool,
    /// Number of partitions.
    pub partitions: usize,
    /// Number of replicas of each partition; the least, if the partitions differ.
    pub replication_factor: usize,
}

impl TopicSummary {
    fn of(topic: &Topic) -> Self {
        Self {
            name: topic.name.to_string(),
            id: topic.public_id().0,
            internal: topic.internal,
            partitions: topic.partitions.len(),
            replication_factor: topic.partitions.iter().map(|one| one.present_replicas().len()).min().unwrap_or(0),
        }
    }
}

/// A topic in the list. Its figures are from the last samples, and `null` for a topic that is newer.
#[derive(Debug, Serialize, ToSchema)]
pub struct TopicRow {
    #[serde(flatten)]
    summary: TopicSummary,
    /// The health of its worst partition.
    health: Health,
    /// The bytes of one copy of its records on the disks.
    bytes: Option<u64>,
    /// The number of offsets that can be read. Compaction and transactions leave offsets without a record.
    records: Option<u64>,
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
pub struct ListOptions {
    /// Include topics with the cluster's own state.
    #[serde(default)]
    internal: bool,
    /// Leave out `_schemas`, the topic of a schema registry, which Kafka does not count as internal.
    #[serde(default)]
    hide_schemas: bool,
}

/// Returns the number of topics that the user may describe, and one page of them.
pub fn list_topics(caller: Caller, options: ListOptions, paging: Paging) -> Reply<'static, (usize, Vec<TopicRow>)> {
    Box::pin(async move {
        let order = paging.order(&SORTS)?;
        let (survey, stats) = join(survey(&caller), history::topics(&caller)).await;
        let survey = survey?;
        // Read the metadata image directly: a Metadata request would encode and decode thousands of partitions.
        let image = caller.node.directory.image();
        let wanted =
            image.topics().filter(|topic| (options.internal || !topic.internal) && paging.matches(&topic.name));
        let wanted = wanted.filter(|topic| !options.hide_schemas || &*topic.name != SCHEMAS);
        let visible = wanted.filter(|topic| caller.may(Operation::Describe, ResourceType::Topic, &topic.name));
        let rows = visible.map(|topic| {
            let stats = stats.get(&topic.name).copied().unwrap_or_default();
            let lag = stats.lag.filter(|lag| *lag > 0 || !stats.lacks_lag);
            TopicRow {
                summary: TopicSummary::of(topic),
                health: survey.health(&topic.name),
                bytes: stats.bytes,
                records: stats.records,
                tiered: topic.is_tiered(),
                mirror: topic.is_mirror(),
                remote_bytes: stats.remote_bytes.filter(|_| topic.is_tiered()),
                bytes_in_per_second: stats.bytes_in_per_second,
                groups: stats.groups,
                lag,
                lag_at_least: stats.lacks_lag && lag.is_some(),
            }
        });
        let mut rows: Vec<TopicRow> = rows.collect();
        // The sort is stable, so equal rows stay in the order of their names.
        rows.sort_by(|a, b| compare(order, a, b));
        Ok((rows.len(), paging.page(rows)?))
    })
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
