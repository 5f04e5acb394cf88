//! Encodes the broker's own requests as frames, and decodes their responses.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kafka_protocol::messages::{ApiKey, TopicName};
use kafka_protocol::protocol::{Decodable, HeaderVersion, Request, StrBytes};
use millrace_protocol::lengths;
use thiserror::Error;

/// The client id of the services' requests. Quotas can name it.
pub(crate) const CLIENT_ID: &str = "millrace-admin";

/// A request that cannot be encoded, or a response that cannot be decoded.
#[derive(Debug, Error)]
#[error("{api} version {version}: {reason}")]
pub(crate) struct CodecError {
    api: String,
    version: i16,
    reason: String,
}

impl CodecError {
    fn of<R: Request>(version: i16, reason: &dyn std::fmt::Display) -> Self {
        let api = ApiKey::try_from(R::KEY).map_or_else(|()| R::KEY.to_string(), |key| format!("{key:?}"));
        Self { api, version, reason: reason.to_string() }
    }
}

/// Encodes header and body of a request, without the length prefix.
///
/// # Errors
/// When a field is set that the version does not have.
pub(crate) fn encode<R: Request>(request: &R, version: i16) -> Result<Bytes, CodecError> {
    let mut frame = BytesMut::new();
    frame.put_i16(R::KEY);
    frame.put_i16(version);
    frame.put_i32(0);
    let client = StrBytes::from_static_str(CLIENT_ID);
    frame.put_i16(i16::try_from(client.len()).unwrap_or(0));
    frame.put_slice(client.as_bytes());
    if R::header_version(version) >= 2 {
        frame.put_u8(0);
    }
    request.encode(&mut frame, version).map_err(|error| CodecError::of::<R>(version, &error))?;
    Ok(frame.freeze())
}

/// Decodes a response frame whose length prefix has been removed. Array and string lengths are validated first, since
/// the codec would allocate memory for any length that it reads.
///
/// # Errors
/// When the frame is malformed.
pub(crate) fn decode<R: Request>(mut frame: Bytes, version: i16) -> Result<R::Response, CodecError> {
    let failed = |reason: &dyn std::fmt::Display| CodecError::of::<R>(version, reason);
    let correlation_id = size_of::<i32>();
    if frame.remaining() < correlation_id {
        return Err(failed(&format!("a response of {} bytes", frame.remaining())));
    }
    frame.advance(correlation_id);
    if R::Response::header_version(version) >= 1 {
        lengths::skip_tagged_fields(&mut frame).ok_or_else(|| failed(&"the response header is malformed"))?;
    }
    lengths::check_response(R::KEY, version, &frame).map_err(|error| failed(&error))?;
    R::Response::decode(&mut frame, version).map_err(|error| failed(&error))
}

/// Converts a string to the protocol codec's `TopicName`.
pub fn topic_name(name: &str) -> TopicName {
    TopicName(StrBytes::from_string(name.to_owned()))
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::*;
    use kafka_protocol::protocol::Encodable;

    use super::*;

    /// Whether a response with default values survives an encode-decode round trip.
    fn is_decoded<R: Request>(version: i16) -> bool
    where
        R::Response: Default + PartialEq,
    {
        let response = R::Response::default();
        let mut frame = BytesMut::new();
        frame.put_i32(0);
        if R::Response::header_version(version) >= 1 {
            frame.put_u8(0);
        }
        response.encode(&mut frame, version).expect("the version has the default");
        decode::<R>(frame.freeze(), version).is_ok_and(|decoded| decoded == response)
    }

    #[test]
    fn the_responses_of_all_requests_of_the_http_interface_are_decoded() {
        assert!(is_decoded::<ListOffsetsRequest>(7));
        assert!(is_decoded::<MetadataRequest>(12));
        assert!(is_decoded::<OffsetFetchRequest>(8));
        assert!(is_decoded::<FindCoordinatorRequest>(4));
        assert!(is_decoded::<DescribeGroupsRequest>(5));
        assert!(is_decoded::<DescribeGroupsRequest>(6));
        assert!(is_decoded::<ListGroupsRequest>(5));
        assert!(is_decoded::<CreateTopicsRequest>(7));
        assert!(is_decoded::<DeleteTopicsRequest>(6));
        assert!(is_decoded::<DescribeConfigsRequest>(4));
        assert!(is_decoded::<DescribeLogDirsRequest>(4));
        assert!(is_decoded::<IncrementalAlterConfigsRequest>(1));
        assert!(is_decoded::<DescribeClusterRequest>(2));
        assert!(is_decoded::<DescribeProducersRequest>(0));
        assert!(is_decoded::<DescribeTransactionsRequest>(0));
        assert!(is_decoded::<ListTransactionsRequest>(2));
        assert!(is_decoded::<ConsumerGroupDescribeRequest>(1));
        assert!(is_decoded::<ShareGroupDescribeRequest>(1));
        assert!(is_decoded::<StreamsGroupDescribeRequest>(0));
        assert!(is_decoded::<DescribeShareGroupOffsetsRequest>(0));
    }

    /// The frame ends with a varint that announces two billion groups. Without the length check, the codec would
    /// allocate memory for all of them.
    #[test]
    fn a_length_beyond_the_end_of_a_response_is_an_error() {
        let frame = Bytes::from_static(b"\0\0\0\0\0\0\0\0\0\0\0\xff\xff\xff\xff\x07");
        let error = decode::<ListGroupsRequest>(frame, 4).expect_err("there are no groups");
        assert!(error.to_string().contains("impossible length"), "{error}");
    }

    #[test]
    fn a_truncated_response_is_an_error() {
        let whole = Bytes::from_static(b"\0\0\0\0\0\0\0\0\0\0\0\x01\0");
        assert!(decode::<ListGroupsRequest>(whole.clone(), 4).is_ok());
        for length in 0..whole.len() {
            assert!(decode::<ListGroupsRequest>(whole.slice(..length), 4).is_err(), "{length} bytes");
        }
    }
}
