//! The position of a group in each of its partitions, and the lag that follows from it.

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka_protocol::messages::describe_groups_response::DescribedGroup;
use kafka_protocol::messages::offset_fetch_response::OffsetFetchResponseGroup;
use kafka_protocol::messages::streams_group_describe_response::DescribedGroup as StreamsGroup;
use kafka_protocol::messages::{DescribeGroupsRequest, GroupId, StreamsGroupDescribeRequest};
use kafka_protocol::protocol::StrBytes;
use millrace_client::core::assignor::protocol::read_assignment;
use millrace_host::group_offsets;
use millrace_types::acl::{Operation, ResourceType};
use millrace_types::{BrokerId, Offset, Timestamp, TopicPartition};
use serde::{Deserialize, Serialize};

use super::coordinators::read;
use super::leaders::{self, FirstUnread};
use crate::caller::Caller;
use crate::error::ServiceError;
use crate::streams::{self, STREAMS};

/// A group as its coordinator knows it.
pub(crate) struct Group {
    pub(crate) described: DescribedGroup,
    /// The partitions with a commit or an owner, and the inputs of a streams group, by topic and number. Topics that
    /// the caller may not describe are left out.
    pub(crate) positions: Vec<Position>,
    /// The second description of a streams group. It has only an error unless the caller may describe all topics of the
    /// topology.
    pub(crate) streams: Option<StreamsGroup>,
}

/// The position of a group in one partition.
#[derive(Debug, Clone)]
pub struct Position {
    pub(crate) topic: Arc<str>,
    pub(crate) partition: TopicPartition,
    pub(crate) committed: Option<Offset>,
    pub(crate) metadata: Option<String>,
    /// The member that reads the partition. A share group can have several, of which this is one.
    pub(crate) member: Option<StrBytes>,
    /// `None` until [`measure`] has an answer of the leader.
    pub(crate) unread: Option<FirstUnread>,
    /// The lag of a queue, which does not follow from `committed`.
    pub(crate) jobs: Option<Lag>,
}

/// The lag in one or more partitions. `None` means unknown.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct Lag {
    /// The number of unread records.
    pub records: Option<i64>,
    /// The age of the oldest of them.
    pub seconds: Option<f64>,
    /// Whether a partition has no commit, so that its member may be anywhere in the log.
    pub at_most: bool,
    /// Whether `records` leaves out a partition whose lag is unknown.
    pub records_at_least: bool,
    /// Whether `seconds` leaves out a partition whose age is unknown.
    pub seconds_at_least: bool,
}

impl Lag {
    /// Adds up the records, and takes the greatest age. With an unknown part, the others give a lower bound, so that one
    /// partition cannot hide a group that is far behind. A bound of 0 says nothing, and is unknown.
    pub fn total(parts: impl Iterator<Item = Self>) -> Self {
        let mut records = 0_i64;
        let mut seconds = 0.0_f64;
        let mut at_most = false;
        let mut lacks_records = false;
        let mut lacks_seconds = false;
        for part in parts {
            records = records.saturating_add(part.records.unwrap_or(0));
            seconds = seconds.max(part.seconds.unwrap_or(0.0));
            at_most |= part.at_most;
            lacks_records |= part.records.is_none() || part.records_at_least;
            lacks_seconds |= part.seconds.is_none() || part.seconds_at_least;
        }
        Self {
            records: (records > 0 || !lacks_records).then_some(records),
            seconds: (seconds > 0.0 || !lacks_seconds).then_some(seconds),
            at_most,
            records_at_least: lacks_records && records > 0,
            seconds_at_least: lacks_seconds && seconds > 0.0,
        }
    }

    /// Returns the records if those of every partition are known.
    pub fn all_records(self) -> Option<i64> {
        self.records.filter(|_| !self.records_at_least)
    }
}

impl Position {
    pub(crate) fn lag(&self, now: Timestamp) -> Lag {
        if let Some(lag) = self.jobs {
            return lag;
        }
        let records = self.unread.map(|unread| unread.high_watermark.saturating_sub(unread.found.next).max(0));
        // Producers that set no timestamp write -1 or 0, which would be an age of decades.
        let written = self.unread.and_then(|unread| unread.found.timestamp).filter(|timestamp| *timestamp > 0);
        let seconds = if records == Some(0) { Some(0.0) } else { written.map(|written| age(written, now)) };
        Lag { records, seconds, at_most: self.committed.is_none(), ..Lag::default() }
    }

    fn place(&self) -> (TopicPartition, Offset) {
        (self.partition, self.committed.unwrap_or(0))
    }
}

/// Returns the seconds since `then`. A time from a clock that is ahead has the age 0.
pub(crate) fn age(then: Timestamp, now: Timestamp) -> f64 {
    now.saturating_sub(then).max(0) as f64 / 1_000.0
}

/// Reads the members and the commits of groups from their coordinator, in the order of `ids`, which must differ.
pub(crate) async fn load(
    caller: &Caller,
    coordinator: BrokerId,
    ids: &[GroupId],
) -> Result<Vec<Result<Group, ServiceError>>, ServiceError> {
    // Version 5 describes the groups of all types in classic terms.
    let described = read(caller, coordinator, &DescribeGroupsRequest::default().with_groups(ids.to_vec()), 5).await?;
    let request = group_offsets::fetch(ids.iter().map(|id| id.as_str()), None);
    let fetched = read(caller, coordinator, &request, 8).await?;
    let of_streams = described.groups.iter().filter(|group| group.protocol_type.as_str() == STREAMS);
    let request =
        StreamsGroupDescribeRequest::default().with_group_ids(of_streams.map(|group| group.group_id.clone()).collect());
    let topologies =
        if request.group_ids.is_empty() { Vec::new() } else { read(caller, coordinator, &request, 0).await?.groups };
    let mut topologies: BTreeMap<_, _> = topologies.into_iter().map(|group| (group.group_id.clone(), group)).collect();
    let group = |(described, fetched): (DescribedGroup, OffsetFetchResponseGroup)| {
        ServiceError::check(described.error_code, None)?;
        ServiceError::check(fetched.error_code, None)?;
        let streams = topologies.remove(&described.group_id);
        let inputs: Vec<&str> = streams.iter().flat_map(streams::input_topics).collect();
        Ok(Group { positions: positions(caller, &described, &fetched, &inputs), described, streams })
    };
    Ok(described.groups.into_iter().zip(fetched.groups).map(group).collect())
}

fn positions(
    caller: &Caller,
    described: &DescribedGroup,
    fetched: &OffsetFetchResponseGroup,
    inputs: &[&str],
) -> Vec<Position> {
    let image = caller.node.directory.image();
    let blank = |name: &str, number: i32| {
        let topic = image.topic(name).filter(|topic| topic.assignment(number).is_some())?;
        let partition = TopicPartition::new(topic.id, number);
        let topic = Arc::clone(&topic.name);
        let position =
            Position { topic, partition, committed: None, metadata: None, member: None, unread: None, jobs: None };
        Some(((Arc::clone(&position.topic), number), position))
    };
    let mut positions = BTreeMap::new();
    for name in inputs {
        positions.extend((0..i32::MAX).map_while(|number| blank(name, number)));
    }
    for commit in group_offsets::rows(fetched).filter(|row| row.offset >= 0) {
        let Some((key, position)) = blank(commit.topic, commit.partition) else { continue };
        let metadata = (!commit.metadata.is_empty()).then(|| commit.metadata.to_owned());
        positions.insert(key, Position { committed: Some(commit.offset), metadata, ..position });
    }
    // Other protocols, such as that of Kafka Connect, have assignments in formats of their own.
    if !matches!(described.protocol_type.as_str(), "consumer" | "share" | STREAMS) {
        return positions.into_values().collect();
    }
    for member in &described.members {
        for assigned in read_assignment(member.member_assignment.clone()).unwrap_or_default() {
            if caller.may(Operation::Describe, ResourceType::Topic, &assigned.topic)
                && let Some((key, position)) = blank(&assigned.topic, assigned.partition)
            {
                positions.entry(key).or_insert(position).member = Some(member.member_id.clone());
            }
        }
    }
    positions.into_values().collect()
}

/// Asks the leaders for the first unread record of each position.
pub(crate) async fn measure(caller: &Caller, mut positions: Vec<&mut Position>) {
    let unread = leaders::ask(caller, positions.iter().map(|position| position.place())).await;
    for position in &mut positions {
        position.unread = unread.get(&position.place()).copied();
    }
}

#[cfg(test)]
mod tests {
    use millrace_types::TopicId;

    use super::*;
    use crate::lag::unread::Found;

    fn lag(committed: Option<Offset>, found: Option<(Offset, Option<Timestamp>)>) -> Lag {
        let unread =
            found.map(|(next, timestamp)| FirstUnread { high_watermark: 10, found: Found { next, timestamp } });
        let partition = TopicPartition::new(TopicId(uuid::Uuid::nil()), 0);
        Position { topic: "t".into(), partition, committed, metadata: None, member: None, unread, jobs: None }
            .lag(100_000)
    }

    #[test]
    fn an_age_is_never_negative_and_never_counted_from_1970() {
        let seconds = |timestamp| lag(Some(3), Some((3, timestamp))).seconds;
        assert_eq!([Some(97_500), Some(200_000), Some(i64::MAX)].map(seconds), [Some(2.5), Some(0.0), Some(0.0)]);
        assert_eq!([Some(0), Some(-1), Some(i64::MIN), None].map(seconds), [None; 4]);
    }

    #[test]
    fn a_total_has_all_records_and_the_greatest_age_or_is_a_lower_bound() {
        let read = lag(Some(9), Some((10, None)));
        let behind = lag(Some(3), Some((3, Some(90_000))));
        let uncommitted = lag(None, Some((0, Some(40_000))));
        let total = Lag::total([read, behind, uncommitted].into_iter());
        assert_eq!(read, Lag { records: Some(0), seconds: Some(0.0), ..Lag::default() });
        assert_eq!(total, Lag { records: Some(17), seconds: Some(60.0), at_most: true, ..Lag::default() });
        let leaderless = lag(Some(3), None);
        let timeless = lag(Some(3), Some((3, Some(0))));
        let bound = Lag::total([behind, leaderless].into_iter());
        assert_eq!(bound, Lag { records_at_least: true, seconds_at_least: true, ..behind });
        assert_eq!((Lag::total([bound, read].into_iter()), bound.all_records()), (bound, None));
        let ageless = Lag::total([timeless, behind].into_iter());
        assert_eq!(ageless, Lag { records: Some(14), seconds_at_least: true, ..behind });
        assert_eq!(Lag::total([read, leaderless].into_iter()), Lag::default(), "at least 0 is unknown");
    }
}
