//! Reads the offsets of all groups, restores those of one group, and fences the consumers of a replaced topic.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use kafka_protocol::messages::{ListGroupsRequest, RequestKind, ResponseKind};
use millrace_client::core::raw::Target;
use millrace_cluster::calls::RoutedCall;
use millrace_coordinator::Import;
use millrace_host::group_offsets::{self, Row};
use millrace_host::{Failure, Host, RetryBudget, deliveries, routed};
use millrace_metadata::membership::Feature;
use millrace_metadata::{CONSUMER_OFFSETS, Command, ConfigOperation, ConfigResource, ResourceChange, SetConfigs};
use millrace_types::{BrokerId, ErrorCode, TopicPartition};

use crate::error::{Error, Result};
use crate::format::SavedGroup;
use crate::host::HostExt;

/// The most groups in one request.
const GROUPS_PER_REQUEST: usize = 200;

/// How long a restore waits for a coordinator to be elected, to load, and to learn of the topics.
const COORDINATOR_TIMEOUT: Duration = Duration::from_secs(5);

/// How long an undo waits for the heartbeats of a replaced topic's consumers. The usual intervals are 3 and 5 s.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(20);

/// The codes with which a coordinator refuses restored offsets permanently.
const REFUSALS: [(ErrorCode, &str); 5] = [
    (ErrorCode::InconsistentGroupProtocol, "a group of another kind has its id"),
    (ErrorCode::GroupMaxSizeReached, "its coordinator is full"),
    (ErrorCode::PolicyViolation, "its coordinator is full"),
    (ErrorCode::OffsetMetadataTooLarge, "their metadata do not fit into a record of __consumer_offsets"),
    (ErrorCode::InvalidRequest, "its id is too long"),
];

pub(crate) type Groups = BTreeMap<String, SavedGroup>;

/// Returns the groups of `coordinators`, and the reason if some may be missing.
pub(crate) async fn gather(host: &dyn Host, coordinators: &BTreeSet<BrokerId>) -> (Groups, Result<()>) {
    let of_one = async |coordinator: &BrokerId| {
        let mut groups = Groups::new();
        let result = gather_from(host, *coordinator, &mut groups).await;
        (
            groups,
            result.map_err(|cause| format!("broker {coordinator} does not tell the offsets of its groups: {cause}")),
        )
    };
    let (groups, results): (Vec<_>, Vec<_>) = join_all(coordinators.iter().map(&of_one)).await.into_iter().unzip();
    (
        groups.into_iter().flatten().collect(),
        results.into_iter().try_for_each(|result| result.map_err(Error::Interrupted)),
    )
}

async fn gather_from(host: &dyn Host, coordinator: BrokerId, groups: &mut Groups) -> std::result::Result<(), String> {
    let ask = async |request: RequestKind| {
        host.ask(Target::Broker(coordinator.0), request).await.map_err(|error| error.to_string())
    };
    let check = |code| if code == 0 { Ok(()) } else { Err(ErrorCode::from_code(code).to_string()) };
    let other = || "it has sent another response".to_owned();
    let ResponseKind::ListGroups(listed) = ask(ListGroupsRequest::default().into()).await? else { return Err(other()) };
    let mut result = check(listed.error_code);
    let has_states = host.directory().image().membership().supports(Feature::SlowJobs);
    let (shares, others): (Vec<_>, Vec<_>) =
        listed.groups.iter().partition(|group| has_states && group.protocol_type.as_str() == "share");
    for listed in shares.chunks(GROUPS_PER_REQUEST) {
        let request = deliveries::describe(listed.iter().map(|group| group.group_id.as_str()));
        let ResponseKind::DescribeShareGroupOffsets(all) = ask(request.into()).await? else { return Err(other()) };
        for group in &all.groups {
            result = check(group.error_code).and(result);
            save(groups, group.group_id.as_str(), true, deliveries::rows(group));
        }
    }
    for listed in others.chunks(GROUPS_PER_REQUEST) {
        let request = group_offsets::fetch(listed.iter().map(|group| group.group_id.as_str()), None);
        let ResponseKind::OffsetFetch(all) = ask(request.into()).await? else { return Err(other()) };
        for (group, fetched) in listed.iter().zip(&all.groups) {
            result = check(fetched.error_code).and(result);
            let committed = group_offsets::rows(fetched).filter(|row| row.offset >= 0);
            save(groups, group.group_id.as_str(), group.protocol_type.as_str() == "share", committed);
        }
    }
    result
}

fn save<'a>(groups: &mut Groups, id: &str, is_share: bool, rows: impl Iterator<Item = Row<'a>>) {
    let mut saved = SavedGroup { is_share, ..SavedGroup::default() };
    saved.offsets.extend(rows.map(|row| (row.topic.to_owned(), row.partition, row.offset, row.metadata.to_owned())));
    if !saved.offsets.is_empty() {
        groups.insert(id.to_owned(), saved);
    }
}

/// Gives the group `id` its saved offsets in restored topics, and creates the group if necessary.
///
/// The group may have members. It keeps each offset that it already has in those topics, so the call can be repeated.
pub(crate) async fn put_back(host: &dyn Host, id: &str, group: &SavedGroup) -> Result<()> {
    put_back_settings(host, id, group).await?;
    if group.offsets.is_empty() {
        return Ok(());
    }
    let refused = |cause: &str| Error::Refused(format!("the offsets of group {id} cannot be restored: {cause}"));
    let interrupted =
        |cause: String| Error::Interrupted(format!("the offsets of group {id} are not restored yet: {cause}"));
    // Stale metadata could lack a topic, or have the id of the deleted one.
    let image = host.latest_image().await.map_err(|error| interrupted(error.to_string()))?;
    // An older coordinator would ignore the offsets and report success.
    if !image.membership().supports(Feature::Undo) {
        return Err(refused("the cluster's upgrade is not finalized"));
    }
    let mut import =
        Import { epoch: image.epoch(), is_share: group.is_share, is_restore: true, offsets: BTreeMap::new() };
    for (name, partition, offset, metadata) in &group.offsets {
        let topic = image.topic(name).ok_or_else(|| refused(&format!("topic {name} does not exist")))?;
        import.offsets.insert(TopicPartition::new(topic.id, *partition), (*offset, metadata.as_str().into()));
    }
    if image.topic(CONSUMER_OFFSETS).is_none() {
        let create = Command::EnsureInternalTopic { name: CONSUMER_OFFSETS.to_owned() };
        host.commit(create).await.map_err(|error| interrupted(error.to_string()))?;
    }
    let call = RoutedCall::Import { group: id.into(), body: import.encode() };
    let retry_budget = RetryBudget::new(host, COORDINATOR_TIMEOUT);
    let codes = REFUSALS.map(|(code, _)| code);
    let answer = routed(&|call| host.call(call), retry_budget, call, &codes, |_| Some(())).await;
    answer.map_err(|(Failure::Refused(code) | Failure::Unknown(code))| {
        let refusal = REFUSALS.iter().find(|(known, _)| *known == code);
        refusal.map_or_else(|| interrupted(code.to_string()), |(_, cause)| refused(cause))
    })
}

/// Gives a share group its saved settings, unless it has some.
async fn put_back_settings(host: &dyn Host, id: &str, group: &SavedGroup) -> Result<()> {
    if group.settings.is_empty() || host.latest_image().await?.group_configs().contains_key(id) {
        return Ok(());
    }
    let values = group.settings.iter().map(|(key, value)| (key.clone(), Some(value.clone()))).collect();
    let resource = ConfigResource::Group(id.to_owned());
    let operation = ConfigOperation::Replace(values);
    let resources = vec![ResourceChange { resource, operation }];
    host.commit(Command::SetConfigs(SetConfigs { resources, validate_only: false })).await
}

/// Waits until the members of all groups have lost their positions in a replaced topic. This broker's metadata must
/// have the new topic. Silent members are removed in the end, so that they cannot commit those positions.
pub(crate) async fn fence(host: &dyn Host, retry_budget: RetryBudget<'_>) -> Result<()> {
    let image = host.directory().image();
    let heartbeats = RetryBudget::new(host, HEARTBEAT_TIMEOUT);
    let ask = async |coordinator: i32, is_forced: bool| {
        let call = RoutedCall::Fence { coordinator, epoch: image.epoch(), is_forced };
        let budget = if is_forced { retry_budget } else { heartbeats };
        routed(&|call| host.call(call), budget, call, &[], |_| Some(())).await
    };
    let fence_at = async |coordinator: i32| {
        if ask(coordinator, false).await.is_ok() { Ok(()) } else { ask(coordinator, true).await }
    };
    let coordinators = 0..image.topic(CONSUMER_OFFSETS).map_or(0, |topic| topic.partition_count());
    let answers = join_all(coordinators.map(&fence_at)).await;
    answers.into_iter().try_for_each(|answer| answer.map_err(Failure::into_cause)).map_err(|code| {
        Error::Refused(format!(
            "the records are back, but a group coordinator does not answer: {code}. Stop the topic's consumers, and \
             use `millrace group restore`"
        ))
    })
}
