//! The versions that the codec lacks: OffsetCommit by topic id (KIP-848), and share requests with a strict limit
//! (KIP-1206) and renewals (KIP-1222). Each is made from the version before it.

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::messages::{OffsetCommitRequest, RequestKind};
use kafka_protocol::protocol::Encodable;

use super::apis::encode_body;

/// The first version of OffsetCommit that names topics by their ids.
pub(crate) const COMMIT_BY_ID: i16 = 10;
/// The first version of ShareFetch and ShareAcknowledge with a strict limit and renewals.
pub(crate) const SHARE_RENEWS: i16 = 2;
/// The acknowledgement type that renews a lock.
pub(crate) const RENEW: i8 = 4;
/// A tagged field that asks the encoder of a ShareFetch for the strict limit. It is never sent.
pub(crate) const STRICT_LIMIT: i32 = -1;

/// Encodes the body of `request`.
pub(super) fn encode(mut request: RequestKind, out: &mut BytesMut, version: i16) -> Result<(), String> {
    let (after, added): (usize, &[u8]) = match &mut request {
        RequestKind::OffsetCommit(commit) if version >= COMMIT_BY_ID => return commit_by_id(commit, out),
        // The session epoch, the wait and four limits come before the acquire mode and the flag for renewals.
        RequestKind::ShareFetch(fetch) => match fetch.unknown_tagged_fields.remove(&STRICT_LIMIT) {
            Some(_) => (24, &[1, 0]),
            None => (24, &[0, 0]),
        },
        RequestKind::ShareAcknowledge(acknowledge) => {
            let partitions = acknowledge.topics.iter().flat_map(|topic| &topic.partitions);
            let mut batches = partitions.flat_map(|partition| &partition.acknowledgement_batches);
            (4, if batches.any(|batch| batch.acknowledge_types.contains(&RENEW)) { &[1] } else { &[0] })
        }
        _ => return encode_body(&request, out, version),
    };
    let mut body = BytesMut::new();
    encode_body(&request, &mut body, 1)?;
    // The group id and the member id come first.
    let tail = after_string(&body).and_then(after_string).and_then(|rest| rest.get(after..)).ok_or("too short")?;
    let (head, tail) = body.split_at(body.len() - tail.len());
    [head, if version >= SHARE_RENEWS { added } else { &[] }, tail].into_iter().for_each(|part| out.put_slice(part));
    Ok(())
}

fn commit_by_id(commit: &mut OffsetCommitRequest, out: &mut BytesMut) -> Result<(), String> {
    let topics = std::mem::take(&mut commit.topics);
    commit.encode(out, COMMIT_BY_ID - 1).map_err(|error| error.to_string())?;
    // The empty lists of topics and tagged fields are written anew.
    out.truncate(out.len() - 2);
    put_length(out, topics.len());
    for topic in topics {
        out.put_slice(topic.topic_id.as_bytes());
        put_length(out, topic.partitions.len());
        for partition in &topic.partitions {
            partition.encode(out, COMMIT_BY_ID - 1).map_err(|error| error.to_string())?;
        }
        out.put_u8(0);
    }
    out.put_u8(0);
    Ok(())
}

/// Turns the body of a ShareAcknowledge response into that of version 1, which lacks the duration of a lock.
pub(super) fn without_lock_duration(body: &[u8]) -> Option<Bytes> {
    // The throttle time, the error code and its message come first.
    let rest = after_string(body.get(6..)?)?;
    Some([body.get(..body.len() - rest.len())?, rest.get(4..)?].concat().into())
}

fn put_length(out: &mut BytesMut, length: usize) {
    let mut rest = length + 1;
    while rest >= 0x80 {
        out.put_u8(rest as u8 | 0x80);
        rest >>= 7;
    }
    out.put_u8(rest as u8);
}

fn after_string(bytes: &[u8]) -> Option<&[u8]> {
    let (length, rest) = bytes.split_at(bytes.iter().take(4).position(|byte| *byte < 0x80)? + 1);
    let length = length.iter().rev().fold(0, |length, byte| length << 7 | usize::from(byte & 0x7f));
    rest.get(length.saturating_sub(1)..)
}
