//! Describes a group, with its lag at this moment.

use futures_util::future::join4;
use kafka_protocol::messages::describe_groups_response::DescribedGroupMember;
use kafka_protocol::messages::streams_group_describe_response::DescribedGroup as StreamsGroup;
use kafka_protocol::messages::{DescribeGroupsRequest, DescribeGroupsResponse};
use millrace_metadata::membership::Feature;
use millrace_types::acl::{Operation, ResourceType};
use millrace_types::{ErrorCode, Timestamp};
use serde::Serialize;
use utoipa::ToSchema;

use super::summary::{self, GroupSummary, group_id, no_group};
use crate::caller::Caller;
use crate::error::{Reply, ServiceError};
use crate::history::{self, SLOT_MS};
use crate::lag::coordinators::read;
use crate::lag::jobs;
use crate::lag::positions::{self, Group, Lag, Position};
use crate::streams::{self, PartitionCounts, STREAMS, StreamsDetails};

/// The number of steps between samples over which the speed of a group is measured.
const CATCH_UP_STEPS: usize = 6;

/// A group.
#[derive(Debug, Serialize, ToSchema)]
pub struct GroupDescription {
    /// The fields that also appear in the list of groups.
    #[serde(flatten)]
    summary: GroupSummary,
    /// The assignor in use.
    assignor: String,
    /// The group's members.
    members: Vec<Member>,
    /// The topology and the tasks of a streams group; `null` for a group of another type.
    streams: Option<StreamsDetails>,
    /// The partitions that the group has committed an offset for, or that are assigned to a member.
    offsets: Vec<CommittedOffset>,
    /// The total lag in records; `null` while the lag of a partition is unknown.
    total_lag: Option<i64>,
    /// The lag in records of the partitions where it is known.
    lag: Option<i64>,
    /// Whether a partition has no commit, so that the lag is an upper bound.
    lag_at_most: bool,
    /// The greatest lag of a partition in seconds, among those where it is known.
    lag_seconds: Option<f64>,
    /// Whether `lag` leaves out a partition whose lag is unknown, so that it is a lower bound.
    lag_at_least: bool,
    /// Whether `lag_seconds` leaves out a partition whose age is unknown, so that it is a lower bound.
    lag_seconds_at_least: bool,
    /// The time until the lag is 0, at the speed of the last minute; `null` unless the lag has fallen.
    catch_up_seconds: Option<f64>,
    /// Whether the lag in records has grown in the last minute.
    lag_grows: bool,
}

/// A member of a group.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Member {
    /// Its member id.
    id: String,
    /// The instance id of a static member.
    instance_id: Option<String>,
    /// The client id.
    client_id: String,
    /// The client's host.
    client_host: String,
}

/// The position of a group in a partition.
#[derive(Debug, Serialize, ToSchema)]
pub struct CommittedOffset {
    /// The topic.
    topic: String,
    /// The partition.
    partition: i32,
    /// The committed offset, or -1 without one. For a share group, the lowest offset that it has not finished with.
    offset: i64,
    /// The metadata text of the commit.
    metadata: Option<String>,
    /// The id of the member that reads the partition. In a share group, it is one of possibly several.
    member: Option<String>,
    /// The high watermark; `null` while the partition has no leader, or it does not answer.
    high_watermark: Option<i64>,
    /// The offset of the first unread record, or the high watermark if there is none.
    next_offset: Option<i64>,
    /// The offsets from `next_offset` to the high watermark, or a queue's unfinished due jobs; `null` while unknown.
    lag: Option<i64>,
    /// Whether the partition is assigned but has no commit. The lag then counts from the start of the log.
    lag_at_most: bool,
    /// The age of the first unread record; 0 if there is none, `null` if it is unknown or has no timestamp.
    lag_seconds: Option<f64>,
}

/// A group with its members, its offsets and its lag.
pub fn describe_group(caller: Caller, id: String) -> Reply<'static, GroupDescription> {
    Box::pin(async move {
        caller.require(Operation::Describe, ResourceType::Group, &id)?;
        let (coordinator, group) = summary::load(&caller, &id).await?.ok_or_else(|| no_group(&id))?;
        let is_queue = jobs::is_queue(&caller.node.directory.image(), &group);
        let Group { described: group, mut positions, streams } = group;
        let has_consumer_protocol = caller.node.directory.image().membership().supports(Feature::ConsumerProtocol);
        let request = DescribeGroupsRequest::default().with_groups(vec![group_id(&id)]);
        let (is_classic, (sampled, _), (), queue) = join4(
            is_classic(has_consumer_protocol, async |version| read(&caller, coordinator, &request, version).await),
            history::groups(&caller, |other| other == id.as_str()),
            positions::measure(&caller, positions.iter_mut().collect()),
            async { if is_queue { jobs::measure_one(&caller, &id).await.ok() } else { None } },
        )
        .await;
        let is_classic = is_classic?;
        let group_type = match group.protocol_type.as_str() {
            _ if is_classic => "classic",
            "share" => "share",
            STREAMS => STREAMS,
            _ => "consumer",
        };
        let (state, streams) = match group_type {
            "classic" => (group.group_state.to_string(), None),
            STREAMS => {
                let (state, details) = describe_streams(&caller, &streams.ok_or_else(|| no_group(&id))?)?;
                (state, Some(details))
            }
            _ => (consumer_state(&group.group_state).to_owned(), None),
        };
        let now = caller.host.now().wall;
        // The workers of the HTTP interface are no members of their queue's group.
        let workers = queue.as_ref().and_then(|queue| queue.workers(&caller.node.directory.image())).unwrap_or(0);
        if let Some(queue) = queue {
            queue.correct(&mut positions, now);
        }
        let lag = Lag::total(positions.iter().map(|position| position.lag(now)));
        let trend = sampled.values().next().map(|stats| stats.trend.as_slice()).unwrap_or_default();
        let member = |member: DescribedGroupMember| Member {
            id: member.member_id.to_string(),
            instance_id: member.group_instance_id.map(|id| id.to_string()),
            client_id: member.client_id.to_string(),
            client_host: member.client_host.to_string(),
        };
        // Without members, only a reset or retention lowers the lag.
        let has_members = !group.members.is_empty() || workers > 0;
        Ok(GroupDescription {
            summary: GroupSummary {
                id: group.group_id.to_string(),
                state,
                protocol_type: group.protocol_type.to_string(),
                group_type: group_type.to_owned(),
            },
            assignor: group.protocol_data.to_string(),
            members: group.members.into_iter().map(member).collect(),
            streams,
            offsets: positions.into_iter().map(|position| row(position, now)).collect(),
            total_lag: lag.all_records(),
            lag: lag.records,
            lag_at_least: lag.records_at_least,
            lag_seconds_at_least: lag.seconds_at_least,
            lag_at_most: lag.at_most,
            lag_seconds: lag.seconds,
            catch_up_seconds: lag.all_records().and_then(|records| catch_up_seconds(records, trend, has_members)),
            lag_grows: recent_fall(trend).is_some_and(|(records, _)| records < 0.0),
        })
    })
}

/// The offsets of a group with their lag, in all topics or in one.
pub async fn group_offsets(
    caller: Caller,
    id: String,
    topic: Option<String>,
) -> Result<Vec<CommittedOffset>, ServiceError> {
    let mut offsets = describe_group(caller, id).await?.offsets;
    offsets.retain(|row| topic.as_ref().is_none_or(|topic| *topic == row.topic));
    Ok(offsets)
}

/// Returns the state and the details of a streams group. The coordinator refuses a caller who may not describe all
/// topics of the topology, so the partition counts reveal nothing.
fn describe_streams(caller: &Caller, group: &StreamsGroup) -> Result<(String, StreamsDetails), ServiceError> {
    ServiceError::check(group.error_code, group.error_message.as_deref())?;
    let image = caller.node.directory.image();
    let count = |name: &str| Some((name.to_owned(), image.topic(name)?.partition_count()));
    let counts: PartitionCounts = streams::topics(group).into_iter().filter_map(count).collect();
    Ok((group.group_state.to_string(), StreamsDetails::new(group, &counts)))
}

fn row(position: Position, now: Timestamp) -> CommittedOffset {
    let lag = position.lag(now);
    CommittedOffset {
        topic: position.topic.to_string(),
        partition: position.partition.partition,
        offset: position.committed.unwrap_or(-1),
        metadata: position.metadata,
        member: position.member.map(|id| id.to_string()),
        high_watermark: position.unread.map(|unread| unread.high_watermark),
        next_offset: position.unread.map(|unread| unread.found.next),
        lag: lag.records,
        lag_at_most: lag.at_most,
        lag_seconds: lag.seconds,
    }
}

/// Divides the lag by the speed at which it has fallen in the last samples of `trend`. Only members go on so.
fn catch_up_seconds(lag: i64, trend: &[Option<f64>], has_members: bool) -> Option<f64> {
    if lag == 0 {
        return Some(0.0);
    }
    let (records, seconds) = recent_fall(trend)?;
    (records > 0.0 && has_members).then(|| (lag as f64 * seconds / records).ceil())
}

/// Returns the records by which the lag has fallen in the last samples of `trend`, and the seconds that this took.
fn recent_fall(trend: &[Option<f64>]) -> Option<(f64, f64)> {
    let recent = trend.iter().rev().take(CATCH_UP_STEPS + 1).zip(0..);
    let mut known = recent.filter_map(|(lag, steps_ago)| Some(((*lag)?, f64::from(steps_ago))));
    let (newest, end) = known.next()?;
    let (oldest, start) = known.last()?;
    Some((oldest - newest, (start - end) * SLOT_MS as f64 / 1_000.0))
}

/// Whether a group uses the classic protocol. `ask` sends `DescribeGroups` in the given version to its coordinator.
///
/// Version 5 describes every group in classic terms, while version 6 refuses the groups of other types. Until
/// an upgrade is finalized all groups are classic, and the coordinator may be too old for version 6.
async fn is_classic(
    has_consumer_protocol: bool,
    ask: impl AsyncFnOnce(i16) -> Result<DescribeGroupsResponse, ServiceError>,
) -> Result<bool, ServiceError> {
    Ok(!has_consumer_protocol
        || ask(6).await?.groups.iter().all(|group| group.error_code != ErrorCode::GroupIdNotFound.code()))
}

/// Translates the state that `DescribeGroups` reports for a group with the consumer protocol into that protocol's term.
fn consumer_state(classic: &str) -> &str {
    match classic {
        "PreparingRebalance" => "Assigning",
        "CompletingRebalance" => "Reconciling",
        same => same,
    }
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::describe_groups_response::DescribedGroup;

    use super::*;

    #[test]
    fn a_coordinator_is_asked_for_version_6_only_after_the_upgrade_is_finalized() {
        let ask = |has_consumer_protocol, max_version: i16, error: ErrorCode| {
            let coordinator = async |version: i16| {
                let group = DescribedGroup::default().with_error_code(if version >= 6 { error.code() } else { 0 });
                let response = DescribeGroupsResponse::default().with_groups(vec![group]);
                if version <= max_version { Ok(response) } else { Err(ServiceError::bad(&"unsupported version")) }
            };
            futures_util::FutureExt::now_or_never(is_classic(has_consumer_protocol, coordinator))?.ok()
        };
        assert_eq!(ask(false, 5, ErrorCode::None), Some(true), "a coordinator of release 0.1.0");
        assert_eq!(ask(true, 6, ErrorCode::None), Some(true));
        assert_eq!(ask(true, 6, ErrorCode::GroupIdNotFound), Some(false));
    }

    #[test]
    fn only_a_falling_lag_has_a_time_to_catch_up() {
        let falling = [Some(5.0), Some(1_600.0), None, None, None, None, Some(1_100.0), None];
        assert_eq!(
            catch_up_seconds(1_000, &falling, true),
            Some(100.0),
            "500 records in 50 s, and the first point is too old"
        );
        assert_eq!(catch_up_seconds(1_000, &falling, false), None);
        assert_eq!(recent_fall(&[Some(1.0), Some(9.0)]), Some((-8.0, 10.0)));
        for trend in [&[][..], &[Some(9.0)], &[Some(9.0), Some(9.0)], &[Some(1.0), Some(9.0)]] {
            assert_eq!(
                (catch_up_seconds(9, trend, true), catch_up_seconds(0, trend, false)),
                (None, Some(0.0)),
                "{trend:?}"
            );
        }
    }
}
