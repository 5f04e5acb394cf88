//! Shows the part of a restore point that the user may describe.

use std::collections::BTreeSet;

use millrace_backup::{Backup, LeftOut, SavedTopic};
use millrace_metadata::Topic;
use millrace_metadata::tiering::topic_of_folder;
use millrace_services::caller::Caller;
use millrace_services::error::Reply;
use millrace_types::acl::{Operation, ResourceType};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::broker::Broker;

/// The topics and groups of a restore point.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct PointContents {
    /// The path of the point.
    pub path: String,
    /// Its time, in milliseconds since 1970.
    pub taken_at: i64,
    /// The topics.
    pub topics: Vec<PointTopic>,
    /// The groups with offsets.
    pub groups: Vec<PointGroup>,
    /// The partitions whose newest records the point lacks, each with the cause.
    pub left_out: Vec<String>,
    /// The share groups of which it has only start offsets, so that finished jobs may run again.
    #[serde(default)]
    pub without_deliveries: Vec<String>,
}

/// A topic in a restore point.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct PointTopic {
    /// The name.
    pub name: String,
    /// Whether it was deleted since. Another topic may have its name now.
    pub deleted: bool,
    /// The offsets of each partition, in order. The list is empty if the point has only the topic's settings.
    pub partitions: Vec<PointRange>,
}

/// The offsets of a partition in a restore point.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct PointRange {
    /// The first offset.
    pub start: i64,
    /// The offset after the last record.
    pub end: i64,
}

/// A group in a restore point.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct PointGroup {
    /// The id.
    pub id: String,
    /// Whether it is a share group.
    pub share: bool,
    /// The topics in which it has offsets.
    pub topics: Vec<String>,
}

/// Whether `topic` is the `saved` one of that name, or both descend from one topic by restores. Without a folder, a point
/// has only the name.
pub(super) fn is_same(topic: &Topic, saved: &SavedTopic) -> bool {
    let first = topic.tiering.folder.as_ref().and_then(|own| topic_of_folder(own.copy_of()?));
    let mut ids = saved.folder.iter().chain(&saved.copy_of).map(String::as_str).filter_map(topic_of_folder);
    saved.folder.is_none() || ids.any(|id| id == topic.id || Some(id) == first)
}

/// The partitions that `point` leaves out. An incomplete point never looks complete, whatever the ACLs hide.
pub(super) fn left_out(caller: &Caller, point: &Backup) -> Vec<String> {
    let visible = point.left_out.iter().filter(|one| caller.may(Operation::Describe, ResourceType::Topic, &one.topic));
    let mut lines: Vec<_> = visible.map(LeftOut::to_string).collect();
    if lines.len() < point.left_out.len() {
        lines.push("partitions of topics that you may not describe".to_owned());
    }
    lines
}

/// The visible share groups of which `point` has only start offsets.
pub(super) fn without_deliveries(caller: &Caller, point: &Backup) -> Vec<String> {
    let all = point.groups.iter().filter(|(_, group)| group.lacks_deliveries()).map(|(id, _)| id);
    all.filter(|id| caller.may(Operation::Describe, ResourceType::Group, id)).cloned().collect()
}

/// Returns the contents of the point with the id, name or path `given`.
pub fn show_point(caller: Caller, given: String) -> Reply<'static, PointContents> {
    Box::pin(async move {
        let broker = Broker::of(&caller);
        let path = broker.find(Some(&given), None).await?;
        let point = broker.read(&path).await?;
        let image = caller.node.directory.image();
        let sees = |kind, name: &str| caller.may(Operation::Describe, kind, name);
        let topic = |saved: &SavedTopic| {
            let ends = saved.folder.as_ref().and_then(|folder| point.ends.get(folder));
            let range = |number: i32| {
                let found = ends.and_then(|ends| ends.get(&number));
                found.map(|one| PointRange { start: one.start.min(one.end), end: one.end }).unwrap_or_default()
            };
            let partitions = (0..saved.partitions).filter(|_| saved.folder.is_some()).map(range).collect();
            let deleted = image.topic(&saved.name).is_none_or(|topic| !is_same(topic, saved));
            PointTopic { name: saved.name.clone(), deleted, partitions }
        };
        let topics = point.topics.iter().filter(|saved| sees(ResourceType::Topic, &saved.name)).map(topic).collect();
        let mut groups = Vec::new();
        for (id, group) in point.groups.iter().filter(|(id, _)| sees(ResourceType::Group, id)) {
            let names: BTreeSet<_> = group.offsets.iter().map(|(name, ..)| name).collect();
            let topics = names.into_iter().filter(|name| sees(ResourceType::Topic, name)).cloned().collect();
            groups.push(PointGroup { id: id.clone(), share: group.is_share, topics });
        }
        let left_out = left_out(&caller, &point);
        let without_deliveries = without_deliveries(&caller, &point);
        Ok(PointContents { path, taken_at: point.taken_at, topics, groups, left_out, without_deliveries })
    })
}
