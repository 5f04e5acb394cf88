//! The requests that read and set the offsets of groups. The caller sends them, and judges their error codes.

use kafka_protocol::messages::{
    self as m, alter_share_group_offsets_request as alter, describe_share_group_offsets_request as describe,
    offset_commit_request as commit, offset_fetch_request as fetch,
};
use millrace_metadata::Topic;
use millrace_types::Offset;

use crate::requests::text;

/// A group's offset in one partition, as a response has it.
#[derive(Debug, Clone, Copy)]
pub struct Row<'a> {
    /// The topic's name.
    pub topic: &'a str,
    /// The partition's index.
    pub partition: i32,
    /// The error of this partition, or 0.
    pub error_code: i16,
    /// The committed offset, or a share group's start offset. It is negative if the group has none.
    pub offset: Offset,
    /// The text of the commit, or the state of a share group's deliveries. It is empty if the broker has sent none.
    pub metadata: &'a str,
}

/// Asks for the committed offsets of `groups` in `topics`, or else in all topics that the user may describe.
pub fn fetch<'a>(groups: impl Iterator<Item = &'a str>, topics: Option<&[&Topic]>) -> m::OffsetFetchRequest {
    let topics = whole(topics, |name, all| {
        fetch::OffsetFetchRequestTopics::default().with_name(name).with_partition_indexes(all)
    });
    let row = fetch::OffsetFetchRequestGroup::default().with_topics(topics);
    m::OffsetFetchRequest::default().with_groups(groups.map(|id| row.clone().with_group_id(text(id).into())).collect())
}

/// Like [`fetch()`], for the start offsets of share groups.
pub fn fetch_starts<'a>(
    groups: impl Iterator<Item = &'a str>,
    topics: Option<&[&Topic]>,
) -> m::DescribeShareGroupOffsetsRequest {
    let topics = whole(topics, |name, all| {
        describe::DescribeShareGroupOffsetsRequestTopic::default().with_topic_name(name).with_partitions(all)
    });
    let row = describe::DescribeShareGroupOffsetsRequestGroup::default().with_topics(topics);
    let rows = groups.map(|id| row.clone().with_group_id(text(id).into()));
    m::DescribeShareGroupOffsetsRequest::default().with_groups(rows.collect())
}

/// Builds a request's row for each topic, with all its partitions.
fn whole<T>(topics: Option<&[&Topic]>, row: impl Fn(m::TopicName, Vec<i32>) -> T) -> Option<Vec<T>> {
    Some(topics?.iter().map(|topic| row(text(&topic.name).into(), (0..topic.partition_count()).collect())).collect())
}

/// OffsetFetch has the same rows in different types before and after version 8.
macro_rules! rows {
    ($topics:expr) => {
        $topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(move |row| Row {
                topic: topic.name.as_str(),
                partition: row.partition_index,
                error_code: row.error_code,
                offset: row.committed_offset,
                metadata: row.metadata.as_deref().unwrap_or_default(),
            })
        })
    };
}

/// The rows of one group in the response to [`fetch()`].
pub fn rows(group: &m::offset_fetch_response::OffsetFetchResponseGroup) -> impl Iterator<Item = Row<'_>> {
    rows!(group.topics)
}

/// The rows of a response before version 8, which has room for only one group.
pub fn rows_of_only_group(response: &m::OffsetFetchResponse) -> impl Iterator<Item = Row<'_>> {
    rows!(response.topics)
}

/// Commits offsets for a group without members. Each has its topic, partition and text, and those of a topic must be
/// adjacent. They have no leader epoch, since that of another cluster would make a consumer wait for ever (rule E4).
pub fn commit(group: &str, offsets: &[(&str, i32, Offset, &str)]) -> m::OffsetCommitRequest {
    let topics = offsets.chunk_by(|one, next| one.0 == next.0).map(|same| {
        let rows = same.iter().map(|&(_, partition, offset, metadata)| {
            let row = commit::OffsetCommitRequestPartition::default().with_partition_index(partition);
            row.with_committed_offset(offset).with_committed_metadata(Some(text(metadata)))
        });
        commit::OffsetCommitRequestTopic::default().with_name(text(same[0].0).into()).with_partitions(rows.collect())
    });
    m::OffsetCommitRequest::default().with_group_id(text(group).into()).with_topics(topics.collect())
}

/// Like [`commit()`], for the start offsets of a share group.
pub fn set_starts(group: &str, starts: &[(&str, i32, Offset)]) -> m::AlterShareGroupOffsetsRequest {
    let topics = starts.chunk_by(|one, next| one.0 == next.0).map(|same| {
        let rows = same.iter().map(|&(_, partition, start)| {
            let row = alter::AlterShareGroupOffsetsRequestPartition::default();
            row.with_partition_index(partition).with_start_offset(start)
        });
        let topic = alter::AlterShareGroupOffsetsRequestTopic::default().with_topic_name(text(same[0].0).into());
        topic.with_partitions(rows.collect())
    });
    m::AlterShareGroupOffsetsRequest::default().with_group_id(text(group).into()).with_topics(topics.collect())
}
