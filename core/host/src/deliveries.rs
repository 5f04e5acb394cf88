//! The requests that read and set the state of a share group's deliveries. Kafka and 0.1.3 ignore their tagged fields.

use bytes::Bytes;
use kafka_protocol::messages::describe_share_group_offsets_response::DescribeShareGroupOffsetsResponseGroup;
use kafka_protocol::messages::{AlterShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequest};
use millrace_protocol::CARRY_TAG;
use millrace_types::Offset;

use crate::group_offsets::{self, Row};

/// Asks for the start offsets and the states of all partitions of `groups`.
pub fn describe<'a>(groups: impl Iterator<Item = &'a str>) -> DescribeShareGroupOffsetsRequest {
    group_offsets::fetch_starts(groups, None).with_unknown_tagged_field(CARRY_TAG, Bytes::new())
}

/// The rows of one group in the response, with the states that the broker has sent.
pub fn rows(group: &DescribeShareGroupOffsetsResponseGroup) -> impl Iterator<Item = Row<'_>> {
    group.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(move |row| {
            let state = row.unknown_tagged_fields.get(&CARRY_TAG).and_then(|field| std::str::from_utf8(field).ok());
            Row {
                topic: topic.topic_name.as_str(),
                partition: row.partition_index,
                error_code: row.error_code,
                offset: row.start_offset,
                metadata: state.unwrap_or_default(),
            }
        })
    })
}

/// Sets the `state` of a partition whose `start` offset an earlier request has set.
#[must_use]
pub fn resume(group: &str, topic: &str, partition: i32, start: Offset, state: String) -> AlterShareGroupOffsetsRequest {
    let mut request = group_offsets::set_starts(group, &[(topic, partition, start)]);
    request.topics[0].partitions[0].unknown_tagged_fields.insert(CARRY_TAG, state.into());
    request.with_unknown_tagged_field(CARRY_TAG, Bytes::new())
}
