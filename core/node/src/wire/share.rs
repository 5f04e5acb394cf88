//! The messages of share groups that the codec cannot handle alone.
//!
//! The codec ends at version 1 of `ShareFetch` and `ShareAcknowledge`, and at version 0 of `DescribeShareGroupOffsets`.
//! The next versions add fields of fixed size. They are cut out of a request before the codec reads it, and a response
//! is written around them. A `ShareFetch` response is also written here so that its record batches are not copied.

use bytes::{BufMut, Bytes};
use kafka_protocol::messages::describe_share_group_offsets_response::DescribeShareGroupOffsetsResponseGroup as Group;
use kafka_protocol::messages::share_fetch_response::PartitionData;
use kafka_protocol::messages::{
    ShareAcknowledgeRequest, ShareAcknowledgeResponse, ShareFetchRequest, ShareFetchResponse,
};
use kafka_protocol::protocol::{Request, StrBytes};
use millrace_protocol::take_unsigned;

use super::fetch_response::Writer;
use super::{Frame, Response, WireError, decode};

/// The codec's last version of `ShareFetch` and `ShareAcknowledge`.
const KNOWN: i16 = 1;

/// Decodes a `ShareFetch`. Also returns its acquire mode (KIP-1206), and whether it renews locks (KIP-1222).
pub(crate) fn decode_share_fetch(body: Bytes, version: i16) -> Result<(ShareFetchRequest, u8, bool), WireError> {
    // The session epoch, the wait and four limits come first.
    let (request, [mode, renews]) = decode_without(body, version, 24)?;
    Ok((request, mode, renews != 0))
}

/// Decodes a `ShareAcknowledge`. Also returns whether it renews locks.
pub(crate) fn decode_share_acknowledge(
    body: Bytes,
    version: i16,
) -> Result<(ShareAcknowledgeRequest, bool), WireError> {
    // The session epoch comes first.
    let (request, [renews]) = decode_without(body, version, 4)?;
    Ok((request, renews != 0))
}

/// Returns a request and the `N` bytes that version 2 adds, which are 0 in version 1. They follow the group id, the
/// member id and `skip` further bytes.
fn decode_without<T: Request, const N: usize>(
    body: Bytes,
    version: i16,
    skip: usize,
) -> Result<(T, [u8; N]), WireError> {
    if version <= KNOWN {
        return Ok((decode(body, version)?, [0; N]));
    }
    let from_added = after_string(&body).and_then(after_string).and_then(|rest| rest.get(skip..));
    let Some((added, tail)) = from_added.and_then(<[u8]>::split_first_chunk::<N>) else {
        return Err(WireError::Truncated { api: T::KEY, version, field: "the fields before the topics".to_owned() });
    };
    let (head, _) = body.split_at(body.len() - tail.len() - N);
    Ok((decode([head, tail].concat().into(), KNOWN)?, *added))
}

fn after_string(mut bytes: &[u8]) -> Option<&[u8]> {
    let length = usize::try_from(take_unsigned(&mut bytes)?).ok()?;
    bytes.get(length.saturating_sub(1)..)
}

/// Encodes the body of a `ShareAcknowledge` response. Version 2 has the duration of a lock.
pub(crate) fn encode_share_acknowledge(
    response: &ShareAcknowledgeResponse,
    lock_ms: i32,
    version: i16,
) -> Result<Frame, WireError> {
    let mut writer = Writer::new(KNOWN, true);
    writer.buffer.put_i32(response.throttle_time_ms);
    error(&mut writer, response.error_code, response.error_message.as_ref())?;
    if version > KNOWN {
        writer.buffer.put_i32(lock_ms);
    }
    writer.length(Some(response.responses.len()))?;
    response.responses.iter().try_for_each(|topic| writer.put(topic))?;
    writer.length(Some(response.node_endpoints.len()))?;
    response.node_endpoints.iter().try_for_each(|endpoint| writer.put(endpoint))?;
    writer.varint(0);
    Ok(writer.finish().with_error_code(response.first_error()))
}

/// Encodes the body of a `DescribeShareGroupOffsets` response. Version 1 has the `lags`, one for each partition in the
/// order of the response.
pub(crate) fn encode_share_offsets(groups: &[Group], lags: &[i64], version: i16) -> Result<Frame, WireError> {
    let mut writer = Writer::new(version, true);
    let mut lags = lags.iter().copied();
    writer.buffer.put_i32(0); // throttle time
    writer.length(Some(groups.len()))?;
    for group in groups {
        string(&mut writer, Some(&group.group_id.0))?;
        writer.length(Some(group.topics.len()))?;
        for topic in &group.topics {
            string(&mut writer, Some(&topic.topic_name.0))?;
            writer.buffer.put_slice(topic.topic_id.as_bytes());
            writer.length(Some(topic.partitions.len()))?;
            for partition in &topic.partitions {
                writer.buffer.put_i32(partition.partition_index);
                writer.buffer.put_i64(partition.start_offset);
                writer.buffer.put_i32(partition.leader_epoch);
                if version >= 1 {
                    writer.buffer.put_i64(lags.next().unwrap_or(-1));
                }
                error(&mut writer, partition.error_code, partition.error_message.as_ref())?;
                writer.varint(0);
            }
            writer.varint(0);
        }
        error(&mut writer, group.error_code, group.error_message.as_ref())?;
        writer.varint(0);
    }
    writer.varint(0);
    let error_code = groups.iter().map(|group| group.error_code).find(|code| *code != 0);
    Ok(writer.finish().with_error_code(error_code.unwrap_or(0)))
}

/// Encodes the body of a `ShareFetch` response, which is the same in versions 1 and 2.
///
/// # Errors
/// When a part is too long.
pub fn encode_share_fetch(response: &ShareFetchResponse) -> Result<Frame, WireError> {
    let mut writer = Writer::new(KNOWN, true);
    writer.buffer.put_i32(response.throttle_time_ms);
    error(&mut writer, response.error_code, response.error_message.as_ref())?;
    writer.buffer.put_i32(response.acquisition_lock_timeout_ms);
    writer.length(Some(response.responses.len()))?;
    for topic in &response.responses {
        writer.buffer.put_slice(topic.topic_id.as_bytes());
        writer.length(Some(topic.partitions.len()))?;
        topic.partitions.iter().try_for_each(|data| partition(&mut writer, data))?;
        writer.varint(0);
    }
    writer.length(Some(response.node_endpoints.len()))?;
    response.node_endpoints.iter().try_for_each(|endpoint| writer.put(endpoint))?;
    writer.varint(0);
    Ok(writer.finish().with_error_code(response.first_error()))
}

fn partition(writer: &mut Writer, data: &PartitionData) -> Result<(), WireError> {
    writer.buffer.put_i32(data.partition_index);
    error(writer, data.error_code, data.error_message.as_ref())?;
    error(writer, data.acknowledge_error_code, data.acknowledge_error_message.as_ref())?;
    writer.put(&data.current_leader)?;
    writer.length(data.records.as_ref().map(Bytes::len))?;
    writer.records(data.records.as_ref());
    writer.length(Some(data.acquired_records.len()))?;
    data.acquired_records.iter().try_for_each(|acquired| writer.put(acquired))?;
    writer.varint(0);
    Ok(())
}

fn error(writer: &mut Writer, code: i16, message: Option<&StrBytes>) -> Result<(), WireError> {
    writer.buffer.put_i16(code);
    string(writer, message)
}

fn string(writer: &mut Writer, text: Option<&StrBytes>) -> Result<(), WireError> {
    writer.length(text.map(|text| text.len()))?;
    writer.buffer.put_slice(text.map_or(&[], |text| text.as_bytes()));
    Ok(())
}
