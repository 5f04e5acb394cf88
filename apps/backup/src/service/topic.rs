//! Orders the restore of one topic into the running cluster, and tells its progress.
//!
//! If the restored topic has more partitions than the replaced one, a librdkafka producer finds them only with its next
//! metadata refresh, by default within 5 minutes.

use std::collections::BTreeMap;

use millrace_backup::Error;
use millrace_backup::undo::{self, Order, Preview, State};
use millrace_host::LATEST;
use millrace_metadata::stakes::{self, Place};
use millrace_services::caller::Caller;
use millrace_services::configs::plain;
use millrace_services::error::{Reply, ServiceError};
use millrace_services::lag::jobs::counts;
use millrace_services::offsets::{Partitions, offsets};
use millrace_services::partitions::metadata;
use millrace_services::time::Time;
use millrace_types::TopicPartition;
use millrace_types::acl::{CLUSTER, Operation, ResourceType};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::broker::{Broker, missing, refusal};
use super::changelogs::changelogs;
use super::contents::{PointRange, is_same};

/// The request for a topic as of a restore point. Without `point` and `before`, the newest one with the topic counts.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct TopicRestoreOrder {
    /// Another name for the new topic. Groups then get no offsets.
    pub new_name: Option<String>,
    /// The id, name or path of the point.
    pub point: Option<String>,
    /// Takes the newest point with the topic up to this time: milliseconds since 1970, or a text such as `-2h`.
    #[schema(value_type = Option<serde_json::Value>)]
    pub before: Option<Time>,
    /// Deletes a topic with the new name when the copy is complete.
    pub replace: bool,
    /// Accepts a point that lacks the newest records of some partitions, or jobs of the replaced topic.
    pub accept_loss: bool,
    /// Settings that replace those in the point.
    #[serde(deserialize_with = "millrace_services::input::settings")]
    #[schema(value_type = BTreeMap<String, serde_json::Value>)]
    pub configs: BTreeMap<String, String>,
    /// Another number of replicas.
    pub replication_factor: Option<i16>,
    /// Only checks the request.
    pub dry_run: bool,
}

/// All that the restore of a topic brings back.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct TopicRestore {
    /// The name of the new topic.
    pub name: String,
    /// The path of the point.
    pub point: String,
    /// Its time, in milliseconds since 1970.
    pub taken_at: i64,
    /// The offsets of each partition, in order.
    pub partitions: Vec<PointRange>,
    /// The groups that get their offsets, as far as the user may describe them.
    pub groups: Vec<String>,
    /// The changelogs of Kafka Streams that belong to these groups. They keep their present state.
    #[serde(default)]
    pub changelogs: Vec<String>,
    /// At least so many offsets are past the topic's retention, which deletes them again.
    pub expired: i64,
    /// Whether the request was only checked.
    pub dry_run: bool,
    /// A metadata epoch that has the order. Pass it when you ask for the progress.
    pub epoch: u64,
}

/// The stage of a topic's restore.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum RestoreState {
    /// The cluster copies the records, or puts the offsets back.
    Copying,
    /// The topic exists, but a partition has no leader.
    Starting,
    /// Each partition has a leader.
    Done,
    /// The cluster has given the restore up.
    Failed,
}

/// The progress of a topic's restore.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct RestoreProgress {
    /// The stage.
    pub state: RestoreState,
    /// The path of the point; `null` until this broker knows the order.
    pub point: Option<String>,
    /// The cause of a failure.
    pub failure: Option<String>,
}

fn may_create(caller: &Caller, name: &str) -> bool {
    caller.may(Operation::Create, ResourceType::Cluster, CLUSTER)
        || caller.may(Operation::Create, ResourceType::Topic, name)
}

/// Refuses to replace a topic that may have unfinished or dead jobs which the point lacks (queues Q15).
async fn check_jobs(caller: &Caller, broker: &Broker, order: &Order) -> Result<(), ServiceError> {
    let image = caller.node.directory.image();
    let name = &order.name;
    let Some(topic) = image.topic(name) else { return Ok(()) };
    let stakes = stakes::of_deletion(&image, topic, Place::Topic(topic.id));
    if stakes.is_empty() || matches!(undo::state(&image, name), Some((State::Running, _))) {
        return Ok(());
    }
    let turn = broker.turn().await;
    let preview = undo::order(broker.host(), &Order { dry_run: true, ..order.clone() }).await.map_err(refusal)?;
    drop(turn);
    let is_own =
        broker.read(&preview.point).await?.topics.iter().any(|it| it.name == order.topic && is_same(topic, it));
    let wanted = Partitions::from([(name.clone(), (0..topic.partition_count()).collect())]);
    let ends = offsets(caller, &wanted, LATEST).await;
    for stake in stakes {
        let read = counts(caller, &stake.reader()).await.ok().flatten().unwrap_or_default();
        let loses = |number: &i32| {
            let at = TopicPartition::new(topic.id, *number);
            let start = read.iter().find(|it| it.partition == at).map_or(0, |it| it.start);
            let saved = preview.partitions.get(number.unsigned_abs() as usize).filter(|_| is_own);
            ends.get(&(name.clone(), *number)).is_none_or(|end| *end > start.max(saved.map_or(0, |it| it.end)))
        };
        if let Some(number) = (0..topic.partition_count()).find(loses) {
            return Err(refusal(Error::Refused(format!(
                "{name}-{number} may have unfinished or dead jobs of a queue that the point lacks. To force their \
                 deletion, add --accept-loss"
            ))));
        }
    }
    Ok(())
}

/// Orders the restore of `topic`. The route has checked that the user may read it.
pub fn restore_topic(caller: Caller, topic: String, order: TopicRestoreOrder) -> Reply<'static, TopicRestore> {
    Box::pin(async move {
        let TopicRestoreOrder { new_name, point, before, replace, accept_loss, configs, replication_factor, dry_run } =
            order;
        let name = new_name.unwrap_or_else(|| topic.clone());
        let broker = Broker::of(&caller);
        if !may_create(&caller, &name) {
            caller.require(Operation::Create, ResourceType::Topic, &name)?;
        }
        if replace {
            caller.require(Operation::Delete, ResourceType::Topic, &name)?;
        }
        if !caller.node.directory.image().tiering().is_used() {
            return Err(missing(format!("no restore point has the records of topic {topic}")));
        }
        let before = before.map(|time| time.resolve("before", caller.host.now().wall)).transpose()?;
        if point.is_some() && before.is_some() {
            return Err(ServiceError::bad(&"give either `point` or `before`"));
        }
        let configs = configs.into_iter().map(|(key, value)| (key.clone(), plain(&key, value).to_string())).collect();
        let order = Order {
            topic,
            name,
            point,
            before,
            replaces: replace,
            accepts_loss: accept_loss,
            replication_factor,
            configs,
            dry_run,
        };
        if replace && !accept_loss {
            check_jobs(&caller, &broker, &order).await?;
        }
        let _turn = broker.turn().await;
        let Preview { point, taken_at, partitions, mut groups, expired } =
            undo::order(broker.host(), &order).await.map_err(refusal)?;
        let Order { topic, name, .. } = order;
        let epoch = caller.node.directory.image().epoch();
        if !dry_run {
            let place = if replace { "in place of" } else { "as" };
            caller.changed(format!("began to restore topic {topic} {place} {name} from {point}"));
        }
        groups.retain(|id| caller.may(Operation::Describe, ResourceType::Group, id));
        let changelogs = changelogs(&caller, &groups);
        let partitions =
            partitions.into_iter().map(|range| PointRange { start: range.start, end: range.end }).collect();
        Ok(TopicRestore { name, point, taken_at, partitions, groups, changelogs, expired, dry_run, epoch })
    })
}

/// Returns the progress of the last restore under the new `name`. Metadata before `epoch` could show an earlier one.
pub fn restore_progress(caller: Caller, name: String, epoch: u64) -> Reply<'static, RestoreProgress> {
    Box::pin(async move {
        if !may_create(&caller, &name) {
            caller.require(Operation::Describe, ResourceType::Topic, &name)?;
        }
        let image = caller.node.directory.image();
        if image.epoch() < epoch {
            return Ok(RestoreProgress { state: RestoreState::Copying, point: None, failure: None });
        }
        let (state, point) =
            undo::state(&image, &name).ok_or_else(|| missing(format!("there is no restored topic {name}")))?;
        let (state, failure) = match state {
            State::Running => (RestoreState::Copying, None),
            State::Failed(cause) => {
                let sees = |id: &str| caller.may(Operation::Describe, ResourceType::Group, id);
                (RestoreState::Failed, Some(without_hidden_group(&cause, sees)))
            }
            State::Done => {
                let topic = metadata(&caller.as_broker(), &name).await;
                let is_led = topic.is_ok_and(|topic| topic.partitions.iter().all(|one| one.leader_id.0 >= 0));
                (if is_led { RestoreState::Done } else { RestoreState::Starting }, None)
            }
        };
        Ok(RestoreProgress { state, point: Some(point), failure })
    })
}

/// A cause may go on with "of group ID: ". An id can contain a colon, so the user must see each candidate.
fn without_hidden_group(cause: &str, sees: impl Fn(&str) -> bool) -> String {
    match cause.split_once(" of group ") {
        Some((start, rest)) if !rest.match_indices(": ").all(|(end, _)| sees(&rest[..end])) => {
            format!("{start} of every group. Use `millrace group restore`")
        }
        _ => cause.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_names_only_a_visible_group() {
        for (id, is_named) in [("mine", true), ("other", false), ("mine: other", false)] {
            let cause = format!("the records are back, but not the offsets of group {id}: late");
            assert_eq!(without_hidden_group(&cause, |id| id == "mine").contains(id), is_named, "{id}");
        }
    }
}
