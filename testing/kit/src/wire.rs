//! The frames of the Kafka protocol.

use std::io::{self, Read, Write};

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::messages::RequestHeader;
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Request, StrBytes};

/// Position of the correlation id in a request frame, after the length, the API key and the version.
const CORRELATION_AT: usize = 8;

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

/// Writes the correlation id into a request frame.
pub fn set_correlation(frame: &mut [u8], correlation: i32) {
    if let Some(bytes) = frame.get_mut(CORRELATION_AT..CORRELATION_AT + 4) {
        bytes.copy_from_slice(&correlation.to_be_bytes());
    }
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
    let mut frame = Vec::new();
    copy_frame(stream, &mut frame)?;
    Ok(frame.into())
}

/// Reads a frame, and writes it to `out` without its length.
pub fn copy_frame(stream: &mut impl Read, out: &mut impl Write) -> io::Result<()> {
    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    let mut rest = stream.take(u32::from_be_bytes(length).into());
    io::copy(&mut rest, out)?;
    if rest.limit() == 0 { Ok(()) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::MetadataRequest;

    use super::*;

    #[test]
    fn a_frame_starts_with_its_length_key_version_and_correlation() {
        let mut frame = encode("test", &MetadataRequest::default(), 9, 0).unwrap();
        set_correlation(&mut frame, 77);
        let length = i32::from_be_bytes(frame[..4].try_into().unwrap());
        assert_eq!(usize::try_from(length).unwrap(), frame.len() - 4);
        assert_eq!(frame[4..12], [0, 3, 0, 9, 0, 0, 0, 77]);
    }
}
