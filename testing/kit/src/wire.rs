//! The frames of the Kafka protocol.

use std::io::{self, Read};

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::messages::RequestHeader;
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Request, StrBytes};

/// Encodes a request as a frame: length, header and body.
pub fn encode<R: Request>(client_id: &str, request: &R, version: i16, correlation: i32) -> io::Result<BytesMut> {
    let header = RequestHeader::default()
        .with_request_api_key(R::KEY)
        .with_request_api_version(version)
        .with_correlation_id(correlation)
        .with_client_id(Some(StrBytes::from_string(client_id.to_owned())));
    let mut frame = BytesMut::new();
    frame.put_i32(0);
    header.encode(&mut frame, R::header_version(version)).map_err(io::Error::other)?;
    request.encode(&mut frame, version).map_err(io::Error::other)?;
    let length = i32::try_from(frame.len() - 4).map_err(|_| io::Error::other("it is longer than 2 GiB"))?;
    frame[..4].copy_from_slice(&length.to_be_bytes());
    Ok(frame)
}

/// Decodes a response from the bytes after its correlation id. Brokers send no tagged field in a header, so one is an
/// error.
pub fn decode<R: Request>(mut bytes: Bytes, version: i16) -> io::Result<R::Response> {
    if R::Response::header_version(version) > 0 && (bytes.is_empty() || bytes.split_to(1)[0] != 0) {
        return Err(io::Error::other("the header is missing or has tagged fields"));
    }
    R::Response::decode(&mut bytes, version).map_err(io::Error::other)
}

/// Reads a frame, and returns it without its length. Memory grows with the bytes that arrive, not with that length.
pub fn read_frame(stream: &mut impl Read) -> io::Result<Bytes> {
    let mut length = [0; 4];
    let mut frame = Vec::new();
    stream.read_exact(&mut length)?;
    let mut rest = stream.take(u32::from_be_bytes(length).into());
    rest.read_to_end(&mut frame)?;
    if rest.limit() == 0 { Ok(frame.into()) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
}
