//! OffsetCommit version 1, which clients of Kafka 0.8.2 to 0.10 use and the codec does not support.
//!
//! ```text
//! request   group: string, generation: i32, member: string,
//!           [topic: string, [partition: i32, offset: i64, timestamp: i64, metadata: string?]]
//! response  [topic: string, [partition: i32, error: i16]]
//! ```
//!
//! Version 2 has the same response, and one retention time for all partitions instead of a timestamp for each.

use std::borrow::Cow;

use bytes::Bytes;
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::{ApiKey, GroupId, OffsetCommitRequest, OffsetCommitResponse, TopicName};
use kafka_protocol::protocol::StrBytes;
use millrace_types::Timestamp;

use crate::wire::{self, Frame, Reader, WireError};

/// The version served here.
pub(super) const VERSION: i16 = 1;
/// The lowest version that the codec supports.
const CODEC_FROM: i16 = 2;

/// Decodes a version 1 request. `OffsetCommitRequest` has no field for the per-partition commit timestamps, so they are
/// returned separately, in request order. A timestamp of `-1` means the current time.
pub(super) fn decode(body: &Bytes) -> Result<(OffsetCommitRequest, Vec<Timestamp>), WireError> {
    let mut reader = Reader::new(body, ApiKey::OffsetCommit, VERSION);
    let text = |value: Cow<'_, str>| StrBytes::from_string(value.into_owned());
    let group_id = GroupId(text(reader.string("group")?));
    let generation = reader.int32("generation")?;
    let member_id = text(reader.string("member")?);
    let mut topics = Vec::new();
    let mut timestamps = Vec::new();
    for _ in 0..reader.count("topics")? {
        let name = TopicName(text(reader.string("topic")?));
        let mut partitions = Vec::new();
        for _ in 0..reader.count("partitions")? {
            let partition = OffsetCommitRequestPartition::default()
                .with_partition_index(reader.int32("partition")?)
                .with_committed_offset(reader.int64("offset")?);
            timestamps.push(reader.int64("timestamp")?);
            partitions.push(partition.with_committed_metadata(reader.nullable_string("metadata")?.map(text)));
        }
        topics.push(OffsetCommitRequestTopic::default().with_name(name).with_partitions(partitions));
    }
    let request = OffsetCommitRequest::default()
        .with_group_id(group_id)
        .with_member_id(member_id)
        .with_generation_id_or_member_epoch(generation)
        .with_topics(topics);
    Ok((request, timestamps))
}

/// Encodes a response of any supported version.
pub(super) fn encode(response: &OffsetCommitResponse, version: i16) -> Result<Frame, WireError> {
    wire::encode_body(response, version.max(CODEC_FROM))
}
