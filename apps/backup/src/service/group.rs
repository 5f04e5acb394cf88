//! Moves one group to its offsets in a restore point.

use std::collections::BTreeSet;

use millrace_backup::{Error, SavedTopic, taken_at};
use millrace_metadata::Image;
use millrace_metadata::tiering::topic_of_folder;
use millrace_services::caller::Caller;
use millrace_services::error::{Reply, ServiceError};
use millrace_services::groups::{ResetResult, permit_reset, reset_near};
use millrace_services::lag::coordinators;
use millrace_services::time::Time;
use millrace_types::acl::{Operation, ResourceType};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use utoipa::ToSchema;

use super::broker::{Broker, missing, refusal};
use super::changelogs::changelogs;
use super::contents::is_same;

/// The request for a group's earlier offsets, with either `point` or `before`.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct GroupRestoreOrder {
    /// The id, name or path of the point.
    point: Option<String>,
    /// Takes the newest point up to this time: milliseconds since 1970, or a text such as `-2h`.
    #[schema(value_type = Option<serde_json::Value>)]
    before: Option<Time>,
    /// Moves only the offsets in this topic.
    topic: Option<String>,
    /// Only returns the offsets. This also works while the group has members.
    #[serde(default)]
    dry_run: bool,
}

/// The offsets of a group from a restore point. One that is outside its log by now moves to the nearest end.
#[derive(Debug, Serialize, ToSchema)]
pub struct GroupRestore {
    /// The path of the point.
    point: String,
    /// The topics that were deleted since the point. Another topic of the same name keeps its offsets.
    skipped: Vec<String>,
    /// The topics whose logs cannot be compared with the point, as without tiering. If one has lost records since the
    /// point, its offsets may skip newer records.
    unchecked: Vec<String>,
    /// The changelogs of Kafka Streams that belong to the group. They keep their present state.
    changelogs: Vec<String>,
    /// The offsets.
    #[serde(flatten)]
    reset: ResetResult,
}

/// Whether an undo has left the history of `point`, so that its offsets may have other records now.
fn is_undone(image: &Image, saved: &SavedTopic, point: &str) -> bool {
    let folder = image.topic(&saved.name).and_then(|topic| topic.tiering.folder.as_ref());
    let source = folder.filter(|own| Some(&own.path) != saved.folder.as_ref()).and_then(|own| own.source.as_ref());
    let Some(source) = source else { return false };
    let left = match saved.folder.as_deref().map(topic_of_folder) {
        Some(id) => source.history().find(|(folder, _)| topic_of_folder(folder) == id),
        None => source.history().last(),
    };
    left.is_none_or(|(_, at)| taken_at(&at) < taken_at(point))
}

/// Gives a share group the state of its deliveries above the start offsets.
async fn resume(caller: &Caller, id: &str, offsets: Vec<(String, i32, i64, String)>) -> Result<(), ServiceError> {
    for (topic, partition, start, state) in offsets {
        if !state.is_empty() {
            let request = millrace_host::deliveries::resume(id, &topic, partition, start, state);
            let response = caller.ask(coordinators::find(caller, id).await?, &request, 0).await?;
            ServiceError::check(response.error_code, response.error_message.as_deref())?;
        }
    }
    Ok(())
}

/// Resets the offsets of a group without members to those of a point, or shows them.
pub fn restore_group(caller: Caller, id: String, body: Box<RawValue>) -> Reply<'static, GroupRestore> {
    Box::pin(async move {
        permit_reset(&caller, &id, &body)?;
        let order: GroupRestoreOrder = millrace_services::input::read(body.get().as_bytes())?;
        let before = order.before.as_ref().map(|time| time.resolve("before", caller.host.now().wall)).transpose()?;
        if let Some(topic) = &order.topic {
            caller.require(Operation::Describe, ResourceType::Topic, topic)?;
        }
        let broker = Broker::of(&caller);
        let path = broker.find(order.point.as_deref(), before).await?;
        let mut point = broker.read(&path).await?;
        let image = caller.node.directory.image();
        let group = point.groups.remove(&id).unwrap_or_default();
        let kept =
            point.topics.iter().filter(|saved| image.topic(&saved.name).is_some_and(|topic| is_same(topic, saved)));
        let kept: BTreeSet<_> = kept.map(|saved| &saved.name).collect();
        let wanted = group.offsets.into_iter().filter(|(topic, ..)| {
            order.topic.as_ref().is_none_or(|only| only == topic)
                && caller.may(Operation::Describe, ResourceType::Topic, topic)
        });
        let (offsets, others): (Vec<_>, Vec<_>) = wanted.partition(|(topic, ..)| kept.contains(topic));
        if let Some(saved) = point
            .topics
            .iter()
            .find(|saved| is_undone(&image, saved, &path) && offsets.iter().any(|(topic, ..)| *topic == saved.name))
        {
            let name = &saved.name;
            return Err(refusal(Error::Refused(format!(
                "the topic {name} was restored from a point that does not continue this one, so these offsets may skip its new records. Choose another point"
            ))));
        }
        drop(kept);
        let unchecked = super::continuity::check(&caller, &point, &offsets, group.is_share).await?;
        drop(point);
        let skipped = Vec::from_iter(others.into_iter().map(|(topic, ..)| topic).collect::<BTreeSet<_>>());
        if offsets.is_empty() {
            return Err(if skipped.is_empty() {
                missing(format!("the point {path} has no such offsets of group {id}"))
            } else {
                refusal(Error::Refused(format!(
                    "the group's topics were deleted since the point: {}",
                    skipped.join(", ")
                )))
            });
        }
        let starts = offsets.iter().map(|(topic, partition, offset, _)| (topic.clone(), *partition, *offset));
        let reset = reset_near(caller.clone(), id.clone(), starts, group.is_share, order.dry_run).await?;
        if group.is_share && !order.dry_run {
            resume(&caller, &id, offsets).await?;
        }
        let changelogs = changelogs(&caller, &[id]);
        Ok(GroupRestore { point: path, skipped, unchecked, changelogs, reset })
    })
}
