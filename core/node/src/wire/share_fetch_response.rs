//! Encodes a `ShareFetch` response without copying its record batches. The codec would copy them.

use bytes::{BufMut, Bytes};
use kafka_protocol::messages::ShareFetchResponse;
use kafka_protocol::messages::share_fetch_response::PartitionData;
use kafka_protocol::protocol::StrBytes;

use super::fetch_response::Writer;
use super::{Frame, Response, WireError};

/// Encodes the body of a `ShareFetch` response, which is the same in versions 1 and 2.
///
/// # Errors
/// When a part is too long.
pub fn encode_share_fetch(response: &ShareFetchResponse) -> Result<Frame, WireError> {
    let mut writer = Writer::new(1, true);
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
    writer.length(message.map(|text| text.len()))?;
    writer.buffer.put_slice(message.map_or(&[], |text| text.as_bytes()));
    Ok(())
}
