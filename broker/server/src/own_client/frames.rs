//! Looks at the encoded requests of the broker itself, and at their responses.

use bytes::Bytes;
use kafka_protocol::messages::ListOffsetsRequest;
use kafka_protocol::protocol::Request;
use millrace_cluster::trust::is_describing_api;
use millrace_node::wire::{self, RequestHeader};
use millrace_protocol::conditional;

/// Whether an encoded request can carry records or changes (security S23). A read by key is a `ListOffsets` that does.
pub(crate) fn is_guarded(request: &Bytes) -> bool {
    let lists_only_offsets = |mut body: Bytes| {
        let version = RequestHeader::decode(&mut body).map(|header| header.api_version);
        let decoded = version.and_then(|version| wire::decode::<ListOffsetsRequest>(body, version));
        decoded.is_ok_and(|it| !it.unknown_tagged_fields.contains_key(&conditional::TAG))
    };
    let is_list_offsets = request.starts_with(&ListOffsetsRequest::KEY.to_be_bytes());
    !is_describing_api(request) || (is_list_offsets && !lists_only_offsets(request.clone()))
}

/// Removes the length prefix of a response.
pub(crate) fn without_prefix(frame: Bytes) -> Bytes {
    frame.slice(frame.len().min(4)..)
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::{self, FetchRequest};
    use kafka_protocol::protocol::Encodable;

    use super::*;

    fn encode<R: Request>(request: &R, version: i16) -> Option<Bytes> {
        let header = messages::RequestHeader::default().with_request_api_key(R::KEY).with_request_api_version(version);
        let mut frame = bytes::BytesMut::new();
        header.encode(&mut frame, 2).and_then(|()| request.encode(&mut frame, version)).ok()?;
        Some(frame.freeze())
    }

    #[test]
    fn a_read_by_key_is_guarded_like_a_fetch() {
        let offsets = ListOffsetsRequest::default();
        let by_key = offsets.clone().with_unknown_tagged_field(conditional::TAG, Bytes::new());
        let frames = [encode(&offsets, 7), encode(&by_key, 7), encode(&FetchRequest::default(), 13)];
        assert_eq!(frames.map(|frame| is_guarded(&frame.expect("encoded"))), [false, true, true]);
    }
}
