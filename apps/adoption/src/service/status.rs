//! The status of the adoption. Its size does not depend on the number of partitions.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Range;

use millrace_metadata::adoption::Link;
use millrace_metadata::{Image, Topic};
use millrace_mirror::executor::{Findings, Stray};
use millrace_services::caller::Caller;
use millrace_services::error::{Reply, ServiceError};
use millrace_services::mirrors::MirrorProgress;
use millrace_services::paging::Paging;
use millrace_types::acl::{Operation, ResourceType};
use millrace_types::{ErrorCode, Offset, Timestamp};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::documents::{LeftOut, OffsetRange};
use super::gather::{AdoptionQuery, BrokerReports, gather};
use super::progress::{Mirror, seconds_since};

/// The most rows of a list, unless `limit` asks for more topics.
const MAX_ROWS: usize = 100;

/// The link and its topics, as far as the user may describe them. Each list has at most 100 rows.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct AdoptionStatus {
    /// The link; `null` if there is none.
    pub link: Option<AdoptionLink>,
    /// The sums over all topics; `null` if there is no topic.
    pub progress: Option<MirrorProgress>,
    /// The number of topics that are mirrors.
    pub mirrors: usize,
    /// The number of promoted topics.
    pub promoted: usize,
    /// A page of the topics, by default the worst first.
    pub topics: Vec<AdoptedTopic>,
    /// The number of topics on all pages.
    pub total: usize,
    /// The partitions that have stopped.
    pub stopped: Vec<StoppedMirror>,
    /// Their number.
    pub stopped_count: usize,
    /// The records that were written to the source after a promotion, and are missing here.
    pub stray: Vec<OffsetRange>,
    /// The number of partitions with such records.
    pub stray_count: usize,
    /// The records that the source deleted before they were copied.
    #[serde(default)]
    pub gaps: Vec<OffsetRange>,
    /// The number of such ranges.
    #[serde(default)]
    pub gaps_count: usize,
    /// The permissions without which the source's ACLs and quotas are not copied.
    #[serde(default)]
    pub missing_permissions: Vec<String>,
    /// The source's topics that are not mirrored, since their names exist here.
    pub existing: Vec<String>,
    /// Their number.
    pub existing_count: usize,
    /// The settings that are not copied.
    pub left_out: Vec<LeftOut>,
    /// The current errors. The brokers try again by themselves.
    pub errors: Vec<String>,
    /// The time since the source's topics and settings were read; `null` before the first read.
    pub read_seconds_ago: Option<u64>,
    /// The number of groups whose offsets are copied.
    pub groups: usize,
    /// The groups that have committed offsets here. The source's offsets do not replace these.
    pub moved_groups: Vec<String>,
    /// The age of the groups' offsets here; `null` before the first import.
    pub offsets_age_seconds: Option<u64>,
    /// A partition, such as `orders-3`, for whose records newer offsets wait.
    pub offsets_wait_for: Option<String>,
}

/// The link to the source.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct AdoptionLink {
    /// Its name.
    pub name: String,
    /// The source's bootstrap addresses.
    pub addresses: Vec<String>,
    /// The regular expression for the topics.
    pub pattern: String,
    /// The regular expression for the topics to leave out, or an empty text.
    #[serde(default)]
    pub exclude: String,
    /// The source's cluster id.
    pub cluster_id: String,
}

/// A mirror, or a promoted topic.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct AdoptedTopic {
    /// Its name.
    pub name: String,
    /// Whether a promotion has denied writes to it at the source, or has begun to. If that promotion has failed and
    /// could not reach the source, the denial may be missing.
    pub fenced: bool,
    /// The sums over its partitions.
    #[serde(flatten)]
    pub progress: MirrorProgress,
}

/// A partition that has stopped copying.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct StoppedMirror {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// `diverged`, `gone`, `stale` or `unreadable`.
    pub state: String,
    /// The cause, for people.
    pub cause: String,
}

/// A partition of an adopted topic. Its offsets are `null` if no leader has answered.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct AdoptedPartition {
    /// Its number.
    pub partition: i32,
    /// Its state and its lag.
    #[serde(flatten)]
    pub progress: MirrorProgress,
    /// The high watermark here.
    pub end: Option<i64>,
    /// The source's high watermark, as the leader last saw it.
    pub source_end: Option<i64>,
    /// After a promotion, the offset after the last copied record.
    pub cut: Option<i64>,
    /// The cause of its stop, or the error of the last attempt to copy.
    pub cause: Option<String>,
}

/// The link, the progress of its topics, and everything that needs attention.
pub fn status(caller: Caller, paging: Paging) -> Reply<'static, AdoptionStatus> {
    Box::pin(async move {
        let paging = paging.with_default_limit(MAX_ROWS);
        let order = paging.order(&["state", "name", "partitions", "lag", "lag_seconds"])?;
        let image = caller.node.directory.image();
        let now = caller.host.now().wall;
        let gathered = gather(&caller, AdoptionQuery { topic: None, findings: true }).await;
        let is_visible = |name: &str| caller.may(Operation::Describe, ResourceType::Topic, name);
        let mut all = AdoptionStatus::of(&image, gathered, now, &is_visible);
        all.moved_groups.retain(|group| caller.may(Operation::Describe, ResourceType::Group, group));
        all.moved_groups.truncate(MAX_ROWS);
        all.topics.retain(|topic| paging.matches(&topic.name));
        all.topics.sort_by(|a, b| {
            let by = |key: fn(&MirrorProgress) -> u64| order.compare(Some(key(&a.progress)), Some(key(&b.progress)));
            match order.field {
                "name" => order.compare(Some(&a.name), Some(&b.name)),
                "partitions" => by(|one| one.partitions),
                "lag" => by(|one| one.lag),
                "lag_seconds" => by(|one| one.lag_seconds),
                _ => order.compare(Some(Reverse(a.progress.state)), Some(Reverse(b.progress.state))),
            }
        });
        Ok(AdoptionStatus { total: all.topics.len(), topics: paging.page(all.topics)?, ..all })
    })
}

/// The partitions of one adopted topic.
pub fn partitions(caller: Caller, name: String) -> Reply<'static, Vec<AdoptedPartition>> {
    Box::pin(async move {
        caller.require(Operation::Describe, ResourceType::Topic, &name)?;
        let image = caller.node.directory.image();
        let now = caller.host.now().wall;
        let Some(topic) = image.topic(&name).filter(|topic| topic.adopted.is_some()) else {
            return Err(ServiceError::missing(
                ErrorCode::UnknownTopicOrPartition,
                format!("there is no adopted topic {name}"),
            ));
        };
        let gathered = gather(&caller, AdoptionQuery { topic: Some(topic.id), findings: false }).await;
        let row = |mirror: Mirror<'_>| AdoptedPartition {
            partition: mirror.number,
            progress: mirror.progress(now),
            end: mirror.report.map(|report| report.end),
            source_end: mirror.report.and_then(|report| report.source_end),
            cut: mirror.report.and_then(|report| report.cut),
            cause: mirror.cause(),
        };
        Ok(gathered.mirrors(&image, topic).map(row).collect())
    })
}

impl AdoptionStatus {
    fn of(image: &Image, gathered: BrokerReports, now: Timestamp, is_visible: &dyn Fn(&str) -> bool) -> Self {
        let link = |Link { name, addresses, pattern, exclude, cluster_id }| AdoptionLink {
            name,
            addresses,
            pattern,
            exclude,
            cluster_id,
        };
        let mut all = Self { link: image.link().cloned().map(link), ..Self::default() };
        let adopted = image.topics().filter(|topic| topic.adopted.is_some());
        let (visible, hidden): (Vec<_>, Vec<_>) = adopted.partition(|topic| is_visible(&topic.name));
        let mut errors = BTreeMap::new();
        for topic in visible {
            all.add_topic(topic, gathered.mirrors(image, topic).map(|mirror| mirror.progress(now)).sum());
            for mirror in gathered.mirrors(image, topic) {
                all.add_stop(topic, &mirror);
                if let Some(error) = mirror.error() {
                    errors.entry(error.to_owned()).or_insert((&topic.name, mirror.number, 0)).2 += 1;
                }
            }
        }
        all.progress = (!all.topics.is_empty()).then(|| all.topics.iter().map(|topic| topic.progress).sum());
        all.add_findings(gathered.findings, now, is_visible);
        // These texts can name any topic.
        if !hidden.is_empty() {
            all.errors.fill("the cause is shown with DESCRIBE on all adopted topics".to_owned());
            all.errors.dedup();
            all.offsets_wait_for = None;
        }
        all.errors.extend(errors.into_iter().map(|(error, (topic, number, count))| match count {
            1 => format!("{topic}-{number}: {error}"),
            _ => format!("{topic}-{number} and {} more: {error}", count - 1),
        }));
        all.errors.truncate(MAX_ROWS);
        all
    }

    fn add_topic(&mut self, topic: &Topic, progress: MirrorProgress) {
        *if topic.is_mirror() { &mut self.mirrors } else { &mut self.promoted } += 1;
        let fenced = topic.adopted.as_ref().is_some_and(|adopted| !adopted.fence.is_empty());
        for (&partition, gaps) in topic.adopted.iter().flat_map(|adopted| &adopted.gaps) {
            let row = |gap: &Range<Offset>| OffsetRange {
                topic: topic.name.to_string(),
                partition,
                from: gap.start,
                to: gap.end,
            };
            self.gaps.extend(gaps.iter().map(row).take(MAX_ROWS - self.gaps.len()));
            self.gaps_count += gaps.len();
        }
        self.topics.push(AdoptedTopic { name: topic.name.to_string(), fenced, progress });
    }

    fn add_stop(&mut self, topic: &Topic, mirror: &Mirror<'_>) {
        let Some(stop) = mirror.stop() else { return };
        self.stopped_count += 1;
        if self.stopped.len() < MAX_ROWS {
            let topic = topic.name.to_string();
            let state = stop.state().to_owned();
            let cause = stop.to_string();
            self.stopped.push(StoppedMirror { topic, partition: mirror.number, state, cause });
        }
    }

    fn add_findings(&mut self, mut found: Findings, now: Timestamp, is_visible: &dyn Fn(&str) -> bool) {
        found.stray.retain(|stray| is_visible(&stray.topic));
        found.existing.retain(|name| is_visible(name));
        for setting in &mut found.left_out {
            setting.topics.retain(|name| is_visible(name));
        }
        self.stray_count = found.stray.len();
        self.existing_count = found.existing.len();
        let range = |Stray { topic, partition, from, to }| OffsetRange { topic, partition, from, to };
        self.stray = found.stray.into_iter().take(MAX_ROWS).map(range).collect();
        self.existing = found.existing.into_iter().take(MAX_ROWS).collect();
        self.left_out = found.left_out.into_iter().take(MAX_ROWS).map(LeftOut::from).collect();
        self.moved_groups = found.moved_groups;
        self.missing_permissions = found.hidden;
        self.read_seconds_ago = found.read_at.map(|at| seconds_since(at, now));
        self.offsets_age_seconds = found.imported_at.map(|at| seconds_since(at, now));
        self.groups = found.groups;
        self.offsets_wait_for = found.offsets_wait_for;
        self.errors = found.errors;
    }
}
