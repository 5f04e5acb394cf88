//! Writes `throttle_time_ms` into an encoded response, so that no request handler has to know the field.

use bytes::Bytes;
use kafka_protocol::messages::{ApiKey, ApiVersionsResponse, ProduceResponse};
use kafka_protocol::protocol::Decodable;

use crate::wire::{self, Frame, Response};

/// The place of `throttle_time_ms` in the body of a response.
enum FieldPosition {
    /// The field begins at this byte.
    At(usize),
    /// The field is the last one.
    Last,
    /// Fields of variable length surround it. The function decodes the body, sets the field, and encodes it again.
    Inside(fn(Bytes, i16, i32) -> Option<Frame>),
}

/// Returns `None` if this version of the response does not have the field.
fn place(key: ApiKey, version: i16) -> Option<FieldPosition> {
    let first_version = match key {
        ApiKey::SaslHandshake | ApiKey::SaslAuthenticate | ApiKey::WriteTxnMarkers | ApiKey::DescribeQuorum => {
            return None;
        }
        // An unknown version of ApiVersions is answered with version 0.
        ApiKey::ApiVersions if version > key.valid_versions().max => return None,
        ApiKey::Produce | ApiKey::ApiVersions | ApiKey::FindCoordinator | ApiKey::Heartbeat => 1,
        ApiKey::LeaveGroup | ApiKey::SyncGroup | ApiKey::DescribeGroups | ApiKey::ListGroups => 1,
        ApiKey::ListOffsets | ApiKey::JoinGroup | ApiKey::OffsetForLeaderEpoch => 2,
        ApiKey::Metadata | ApiKey::OffsetCommit | ApiKey::OffsetFetch => 3,
        _ => 0,
    };
    (version >= first_version).then_some(match (key, version) {
        (ApiKey::Produce, ..=8) | (ApiKey::ApiVersions, ..=2) => FieldPosition::Last,
        (ApiKey::Produce, _) => FieldPosition::Inside(|body, version, millis| {
            recode(body, version, |response: ProduceResponse| response.with_throttle_time_ms(millis))
        }),
        (ApiKey::ApiVersions, _) => FieldPosition::Inside(|body, version, millis| {
            recode(body, version, |response: ApiVersionsResponse| response.with_throttle_time_ms(millis))
        }),
        (ApiKey::OffsetDelete, _) => FieldPosition::At(2),
        _ => FieldPosition::At(0),
    })
}

/// Sets `throttle_time_ms` in a response, if its version has the field. The first chunk of `response` must be its
/// length and header.
///
/// The chunks themselves are not changed, since they may belong to a cached response or to a mapped segment.
pub(super) fn stamp(key: ApiKey, version: i16, response: &mut Frame, millis: i32) {
    let (Some(place), Some(head)) = (place(key, version), response.chunks().first()) else { return };
    let field = || Bytes::copy_from_slice(&millis.to_be_bytes());
    let (at, bytes) = match place {
        FieldPosition::At(at) => (head.len() + at, field()),
        FieldPosition::Last => (response.len().saturating_sub(4), field()),
        FieldPosition::Inside(recode) => match recode(response.to_bytes().slice(head.len()..), version, millis) {
            Some(body) => (head.len(), body.to_bytes()),
            None => return,
        },
    };
    if at >= head.len() && at + bytes.len() <= response.len() {
        let mut stamped = Frame::new().with_error_code(response.error_code());
        let end = at + bytes.len();
        for chunk in slices(response, 0, at).chain([bytes]).chain(slices(response, end, response.len())) {
            stamped.push(chunk);
        }
        *response = stamped;
    }
}

/// Returns the bytes of `frame` from `from` up to `to`, without a copy.
fn slices(frame: &Frame, from: usize, to: usize) -> impl Iterator<Item = Bytes> {
    let mut next = 0;
    frame.chunks().iter().map(move |chunk| {
        let start = next;
        next += chunk.len();
        chunk.slice(from.clamp(start, next) - start..to.clamp(start, next) - start)
    })
}

fn recode<R: Decodable + Response>(mut body: Bytes, version: i16, change: impl FnOnce(R) -> R) -> Option<Frame> {
    wire::encode_body(&change(R::decode(&mut body, version).ok()?), version).ok()
}
