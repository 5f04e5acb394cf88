//! Moves the committed offsets of a group.
//!
//! A dry run turns a target into offsets. A second request commits exactly these, however the log has grown meanwhile.
//!
//! If the group does not exist, a reset with `topics` or `offsets` creates it. An empty list of `topics` is rejected.
//! For a position in `to` that lies outside a partition's log, the broker uses the log's start or end instead.

use std::collections::{BTreeMap, BTreeSet};

use millrace_client::OffsetSpec;
use millrace_host::group_offsets;
use millrace_types::ErrorCode;
use millrace_types::acl::{Operation, ResourceType};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use utoipa::ToSchema;

use super::summary::{self, no_group};
use super::target::{LogOffsets, MEMBERS, mistaken_time, obstacle};
use crate::caller::Caller;
use crate::error::{Reply, ServiceError, StatusCode};
use crate::lag::coordinators;
use crate::lag::positions::Group;
use crate::offsets::{Offsets, Partitions, offsets};
use crate::position::Target;
use crate::streams;

/// A reset, with either `to` or `offsets`.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Reset {
    /// `earliest`, `latest`, an offset such as `1000`, a shift such as `-100`, or a time such as `-2h`.
    #[serde(default, deserialize_with = "crate::input::position")]
    #[schema(value_type = Option<serde_json::Value>)]
    to: Option<String>,
    /// With `to`, moves all partitions of these topics. By default it moves the partitions that the group reads.
    #[serde(default, deserialize_with = "crate::input::present")]
    #[schema(nullable = false)]
    topics: Option<Vec<String>>,
    /// The exact offsets to commit, as a dry run has returned them.
    offsets: Option<Vec<MovedOffset>>,
    /// Only returns the offsets. This also works while the group has members.
    #[serde(default)]
    dry_run: bool,
    /// Creates a group that does not exist as a share group.
    #[serde(default)]
    share: bool,
}

/// The offset of a partition before and after a reset.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct MovedOffset {
    /// The topic.
    topic: String,
    /// The partition.
    partition: i32,
    /// The committed offset; `null` without one. It is ignored in a request.
    old: Option<i64>,
    /// The new offset.
    offset: i64,
}

/// The result of a reset.
#[derive(Debug, Serialize, ToSchema)]
pub struct ResetResult {
    /// Whether the offsets were committed.
    applied: bool,
    /// The reason why the offsets cannot be committed now.
    blocked_by: Option<String>,
    /// The offsets, by topic and partition.
    offsets: Vec<MovedOffset>,
}

/// The target of each partition, by topic and number.
type Plan = BTreeMap<(String, i32), Target>;

/// Moves the offsets of a group without members, or shows where they would go.
pub fn reset_offsets(caller: Caller, id: String, body: Box<RawValue>) -> Reply<'static, ResetResult> {
    Box::pin(async move {
        permit_reset(&caller, &id, &body)?;
        let reset: Reset = crate::input::read(body.get().as_bytes())?;
        let is_exact = reset.offsets.is_some();
        apply(caller, id, reset, is_exact).await
    })
}

/// Checks the permission on the group. It comes first, so that a refusal does not depend on the rest of the body.
pub fn permit_reset(caller: &Caller, id: &str, body: &RawValue) -> Result<(), ServiceError> {
    #[derive(Deserialize)]
    struct Intent {
        dry_run: bool,
    }
    let is_dry = serde_json::from_str(body.get()).is_ok_and(|intent: Intent| intent.dry_run);
    caller.require(operation(is_dry), ResourceType::Group, id)
}

const fn operation(is_dry: bool) -> Operation {
    if is_dry { Operation::Describe } else { Operation::Read }
}

/// Moves a group as near to `offsets` as the logs allow. The caller has passed [`permit_reset`].
pub fn reset_near(
    caller: Caller,
    id: String,
    offsets: impl Iterator<Item = (String, i32, i64)>,
    share: bool,
    dry_run: bool,
) -> Reply<'static, ResetResult> {
    let offsets = offsets.map(|(topic, partition, offset)| MovedOffset { topic, partition, old: None, offset });
    apply(caller, id, Reset { to: None, topics: None, offsets: Some(offsets.collect()), dry_run, share }, false)
}

fn apply(caller: Caller, id: String, reset: Reset, is_exact: bool) -> Reply<'static, ResetResult> {
    Box::pin(async move {
        let group = summary::load(&caller, &id).await?.map(|(_, group)| group);
        let plan = plan(&caller, &id, &reset, group.as_ref())?;
        let image = caller.node.directory.image();
        for topic in plan.keys().map(|(topic, _)| topic).collect::<BTreeSet<_>>() {
            caller.require(operation(reset.dry_run), ResourceType::Topic, topic)?;
        }
        let exists = |(name, number): &&(String, i32)| {
            image.topic(name).is_some_and(|topic| topic.assignment(*number).is_some())
        };
        if let Some((name, number)) = plan.keys().find(|key| !exists(key)) {
            let message = format!("there is no partition {number} of a topic {name}");
            return Err(ServiceError::missing(ErrorCode::UnknownTopicOrPartition, message));
        }
        let to = if reset.to.is_some() { plan.values().next().copied() } else { None };
        let offsets = resolve(&caller, plan, group.as_ref(), is_exact).await?;
        if let Some(number) = to.and_then(|to| mistaken_time(to, offsets.iter().map(|moved| moved.offset))) {
            let fault = "is outside the logs, and looks like a time";
            return Err(ServiceError::bad(&format!("to: the offset {number} {fault}; write a time as \"@{number}\"")));
        }
        let described = group.as_ref().map(|group| &group.described);
        match (described.and_then(|group| obstacle("the group", group.members.len())), reset.dry_run) {
            (blocked_by, true) => Ok(ResetResult { applied: false, blocked_by, offsets }),
            (Some(why), false) => Err(ServiceError::new(StatusCode::CONFLICT, "NON_EMPTY_GROUP", why)),
            (None, false) => {
                if reset.share || described.is_some_and(|group| &*group.protocol_type == "share") {
                    let starts = offsets.iter().map(|moved| (&*moved.topic, moved.partition, moved.offset));
                    set_starts(&caller, &id, &starts.collect::<Vec<_>>()).await?;
                } else {
                    commit(&caller, &id, &offsets).await?;
                }
                caller.changed(format!("reset {} offsets of group {id}", offsets.len()));
                Ok(ResetResult { applied: true, blocked_by: None, offsets })
            }
        }
    })
}

fn plan(caller: &Caller, id: &str, reset: &Reset, group: Option<&Group>) -> Result<Plan, ServiceError> {
    let mut plan = Plan::new();
    match (&reset.to, &reset.offsets) {
        (Some(_), None) if reset.topics.as_ref().is_some_and(Vec::is_empty) => {
            return Err(ServiceError::bad(&"`topics` is empty; name some, or leave it out to move all topics"));
        }
        (Some(to), None) => {
            let forms = "`to` takes earliest, latest, an offset such as 1000, a shift such as -100, or a time";
            let target = Target::parse(to, caller.host.now().wall)
                .map_err(|reason| ServiceError::bad(&format!("{forms}: {reason}")))?;
            let image = caller.node.directory.image();
            for name in reset.topics.iter().flatten().collect::<BTreeSet<_>>() {
                // A missing topic gets one partition, so that it is refused after the check of its permission.
                let count = image.topic(name).map_or(1, |topic| topic.partition_count());
                plan.extend((0..count).map(|number| ((name.clone(), number), target)));
            }
            if reset.topics.is_none() {
                let group = group.ok_or_else(|| no_group(id))?;
                let left_out = repartition_topics(group)?;
                let positions = group.positions.iter().filter(|at| !left_out.contains(&*at.topic));
                plan.extend(positions.map(|at| ((at.topic.to_string(), at.partition.partition), target)));
            }
        }
        (None, Some(offsets)) if reset.topics.as_ref().is_none_or(Vec::is_empty) => {
            for MovedOffset { topic, partition, offset, .. } in offsets {
                if plan.insert((topic.clone(), *partition), Target::Offset(*offset)).is_some() {
                    return Err(ServiceError::bad(&format!("`offsets` names {topic}-{partition} twice")));
                }
            }
        }
        _ => return Err(ServiceError::bad(&"give either `to`, optionally with `topics`, or `offsets`")),
    }
    if plan.is_empty() {
        return Err(ServiceError::bad(&"there is no partition to move; name the topics in `topics`"));
    }
    Ok(plan)
}

/// Returns the topics that a reset leaves out by default. It fails if the topology of a streams group is unknown.
fn repartition_topics(group: &Group) -> Result<BTreeSet<String>, ServiceError> {
    let Some(found) = &group.streams else { return Ok(BTreeSet::new()) };
    ServiceError::check(
        found.error_code,
        Some(&format!("{}; name the topics in `topics`", streams::UNKNOWN_TOPOLOGY)),
    )?;
    Ok(streams::repartition_topics(found))
}

/// Asks the leaders for the offsets of the targets. If `is_exact`, an offset outside its log is an error.
async fn resolve(
    caller: &Caller,
    plan: Plan,
    group: Option<&Group>,
    is_exact: bool,
) -> Result<Vec<MovedOffset>, ServiceError> {
    let mut wanted = Partitions::new();
    for (topic, partition) in plan.keys() {
        wanted.entry(topic.clone()).or_default().push(*partition);
    }
    // A time is the target of all partitions or of none.
    let first = *plan.values().next().unwrap_or(&Target::Latest);
    let find = async |spec: OffsetSpec| Ok::<_, ServiceError>(offsets(caller, &wanted, spec.wire()).await);
    let logs = LogOffsets::look_up(first, find).await?;
    let positions = group.iter().flat_map(|group| &group.positions);
    let committed: Offsets =
        positions.filter_map(|at| Some(((at.topic.to_string(), at.partition.partition), at.committed?))).collect();
    let moved = |(key, target): ((String, i32), Target)| {
        let name = format!("{}-{}", key.0, key.1);
        let old = committed.get(&key).copied();
        let Some((offset, log)) = logs.resolve(&key, target, old) else {
            let message = format!("{name} has no leader, or its leader does not answer; nothing was changed");
            return Err(ServiceError::new(StatusCode::SERVICE_UNAVAILABLE, "LEADER_NOT_AVAILABLE", message));
        };
        // A consumer that finds its offset outside the log jumps to the end by default.
        if is_exact && target != Target::Offset(offset) {
            let (start, end) = log.into_inner();
            let message = format!("the offset of {name} must be from {start} to {end} now; nothing was changed");
            return Err(ServiceError::new(StatusCode::CONFLICT, "OFFSET_OUT_OF_RANGE", message));
        }
        Ok(MovedOffset { topic: key.0, partition: key.1, old, offset })
    };
    plan.into_iter().map(moved).collect()
}

/// Sets the start offsets of a share group, each given with its topic and its partition.
pub async fn set_starts(caller: &Caller, id: &str, offsets: &[(&str, i32, i64)]) -> Result<(), ServiceError> {
    let request = group_offsets::set_starts(id, offsets);
    let response = caller.ask(coordinators::find(caller, id).await?, &request, 0).await?;
    ServiceError::check(response.error_code, response.error_message.as_deref())?;
    let mut rows = response.responses.iter().flat_map(|topic| &topic.partitions);
    rows.try_for_each(|row| check_stored(id, row.error_code, row.error_message.as_deref()))
}

/// A coordinator without room answers with a bare code, so this adds the cause.
fn check_stored(id: &str, code: i16, message: Option<&str>) -> Result<(), ServiceError> {
    let full = (code == ErrorCode::PolicyViolation.code()).then(|| {
        format!("the owner of group {id} has no room for offsets; delete groups, or raise group.state.total.bytes")
    });
    ServiceError::check(code, full.as_deref().or(message))
}

async fn commit(caller: &Caller, id: &str, offsets: &[MovedOffset]) -> Result<(), ServiceError> {
    let offsets: Vec<_> = offsets.iter().map(|moved| (&*moved.topic, moved.partition, moved.offset, "")).collect();
    let request = group_offsets::commit(id, &offsets);
    let response = caller.ask(coordinators::find(caller, id).await?, &request, 8).await?;
    for code in response.topics.iter().flat_map(|topic| &topic.partitions).map(|partition| partition.error_code) {
        if code == ErrorCode::UnknownMemberId.code() {
            ServiceError::check(
                ErrorCode::NonEmptyGroup.code(),
                Some(&format!("members have just joined the group; {MEMBERS}")),
            )?;
        }
        check_stored(id, code, None)?;
    }
    Ok(())
}
