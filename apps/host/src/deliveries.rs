//! The requests that read and set the state of a share group's deliveries. Kafka and 0.1.3 ignore their tagged fields.

use bytes::Bytes;
use kafka_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition as Partition, AlterShareGroupOffsetsRequestTopic as Topic,
};
use kafka_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup as Group;
use kafka_protocol::messages::describe_share_group_offsets_response::DescribeShareGroupOffsetsResponsePartition;
use kafka_protocol::messages::{AlterShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequest};
use millrace_protocol::CARRY_TAG;
use millrace_types::Offset;

use crate::text;

/// Asks for the start offsets and the states of all partitions of `groups`.
pub fn describe<'a>(groups: impl Iterator<Item = &'a str>) -> DescribeShareGroupOffsetsRequest {
    let rows = groups.map(|id| Group::default().with_group_id(text(id).into()).with_topics(None)).collect();
    DescribeShareGroupOffsetsRequest::default().with_groups(rows).with_unknown_tagged_field(CARRY_TAG, Bytes::new())
}

/// The state in a row of the response, if the broker has sent one.
#[must_use]
pub fn state(row: &DescribeShareGroupOffsetsResponsePartition) -> Option<&str> {
    std::str::from_utf8(row.unknown_tagged_fields.get(&CARRY_TAG)?).ok()
}

/// Sets the `state` of a partition whose `start` offset an earlier request has set.
#[must_use]
pub fn resume(group: &str, topic: &str, partition: i32, start: Offset, state: String) -> AlterShareGroupOffsetsRequest {
    let row = Partition::default().with_partition_index(partition).with_start_offset(start);
    let rows = vec![row.with_unknown_tagged_field(CARRY_TAG, state.into())];
    AlterShareGroupOffsetsRequest::default()
        .with_group_id(text(group).into())
        .with_topics(vec![Topic::default().with_topic_name(text(topic).into()).with_partitions(rows)])
        .with_unknown_tagged_field(CARRY_TAG, Bytes::new())
}
