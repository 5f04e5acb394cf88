//! Requests and responses as frames, without the length in front.

use bytes::{Buf, Bytes, BytesMut};
use kafka_protocol::messages::{ApiKey, RequestHeader, RequestKind, ResponseHeader, ResponseKind};
use kafka_protocol::protocol::{Decodable, Encodable};

/// A request that came as a frame.
#[derive(Debug)]
pub struct Request {
    key: ApiKey,
    header: RequestHeader,
    /// The request without its header.
    pub body: RequestKind,
}

impl Request {
    /// Returns `None` for a malformed frame.
    pub fn decode(mut frame: Bytes) -> Option<Self> {
        let mut start = frame.get(..4)?;
        let key = ApiKey::try_from(start.get_i16()).ok()?;
        let version = start.get_i16();
        let header = RequestHeader::decode(&mut frame, key.request_header_version(version)).ok()?;
        Some(Self { key, header, body: RequestKind::decode(key, &mut frame, version).ok()? })
    }

    /// Encodes the response. It must fit the version of the request.
    pub fn respond(&self, response: &ResponseKind) -> Bytes {
        let mut frame = BytesMut::new();
        let version = self.header.request_api_version;
        let header = ResponseHeader::default().with_correlation_id(self.header.correlation_id);
        header.encode(&mut frame, self.key.response_header_version(version)).expect("a header");
        response.encode(&mut frame, version).unwrap_or_else(|why| panic!("{:?}: {why}", self.key));
        frame.freeze()
    }
}
