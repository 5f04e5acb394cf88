//! Decodes strings that are not valid UTF-8: each invalid byte becomes U+FFFD, as in Java.
//!
//! Some clients send strings from their configuration unchanged, for example in Latin-1. Apache Kafka accepts such
//! strings, and Millrace must decode them to the same group ids, client ids and offset metadata as Kafka does. The
//! codec rejects invalid UTF-8, so the request is rewritten with valid strings and decoded again.

use bytes::{BufMut, Bytes, BytesMut};
use millrace_protocol::lengths::{InvalidText, invalid_texts};
use millrace_protocol::put_unsigned;

/// Decodes `bytes` as UTF-8, replacing invalid bytes with U+FFFD.
pub(super) fn read(bytes: &[u8]) -> std::borrow::Cow<'_, str> {
    String::from_utf8_lossy(bytes)
}

/// Returns a copy of the request `body` with invalid UTF-8 in its strings replaced. Returns `None` if all strings are
/// already valid, or if a repaired string is too long for its length prefix.
pub(super) fn in_utf8(api: i16, version: i16, body: &[u8]) -> Option<Bytes> {
    let invalid = invalid_texts(api, version, body);
    if invalid.is_empty() {
        return None;
    }
    let mut written = BytesMut::with_capacity(body.len() * 2);
    let mut at = 0;
    for InvalidText { length_at, start, end, is_compact } in invalid {
        written.put_slice(body.get(at..length_at)?);
        let text = read(body.get(start..end)?);
        if is_compact {
            put_unsigned(&mut written, u32::try_from(text.len() + 1).ok()?);
        } else {
            written.put_i16(i16::try_from(text.len()).ok()?);
        }
        written.put_slice(text.as_bytes());
        at = end;
    }
    written.put_slice(body.get(at..)?);
    Some(written.freeze())
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::{ApiKey, MetadataRequest, OffsetCommitRequest};

    use super::*;
    use crate::wire::{WireError, decode};

    #[test]
    fn a_string_in_another_encoding_is_decoded_as_in_java() {
        let old = Bytes::from_static(
            b"\0\x04caf\xe9\0\0\0\x01\0\x01m\xff\xff\xff\xff\xff\xff\xff\xff\0\0\0\x01\0\x01t\0\0\0\x01\
              \0\0\0\0\0\0\0\0\0\0\0\x07\0\x03\xe9t\xe9",
        );
        let request: OffsetCommitRequest = decode(old, 3).expect("is read");
        assert_eq!((&request.group_id[..], &request.member_id[..]), ("caf\u{fffd}", "m"));
        let partition = &request.topics[0].partitions[0];
        assert_eq!(partition.committed_metadata.as_deref(), Some("\u{fffd}t\u{fffd}"));
        assert_eq!(partition.committed_offset, 7);
        let mut flexible = b"\x02".to_vec();
        put_name(&mut flexible, &[0xe9; 100]);
        flexible.extend_from_slice(b"\0\0\0\0");
        let request: MetadataRequest = decode(flexible.into(), 9).expect("is read");
        let topics = request.topics.expect("one");
        assert_eq!(topics[0].name.as_deref().map(|name| name.to_string()), Some("\u{fffd}".repeat(100)));
    }

    fn put_name(out: &mut Vec<u8>, name: &[u8]) {
        out.push(u8::try_from(name.len() + 1).expect("short"));
        out.extend_from_slice(name);
        out.push(0);
    }

    #[test]
    fn a_string_too_long_for_utf8_is_rejected() {
        let mut long = b"\0\0\0\x01\x7f\xff".to_vec();
        long.resize(6 + 0x7fff, 0xe9);
        long.push(0);
        let refused = decode::<MetadataRequest>(long.into(), 4);
        assert!(matches!(refused, Err(WireError::Malformed { .. })), "{refused:?}");
        assert_eq!(in_utf8(ApiKey::Metadata as i16, 1, b"\0\0\0\x01\0\x01t"), None);
    }
}
