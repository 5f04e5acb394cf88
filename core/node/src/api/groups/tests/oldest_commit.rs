//! Tests of `OffsetCommit` version 1. The codec does not support this version, so requests are encoded by hand.

use bytes::BufMut;
use kafka_protocol::messages::ApiKey;

use super::*;

fn put_string(body: &mut BytesMut, text: &str) {
    body.put_i16(i16::try_from(text.len()).expect("short"));
    body.put_slice(text.as_bytes());
}

/// Encodes a commit by a consumer that is not a group member. `partitions` holds the offset, the commit timestamp and
/// the metadata for partitions 0, 1 and so on.
fn request(topic: &str, partitions: &[(i64, i64, Option<&str>)]) -> Bytes {
    let mut body = BytesMut::new();
    put_string(&mut body, "g");
    body.put_i32(-1);
    put_string(&mut body, "");
    body.put_i32(1);
    put_string(&mut body, topic);
    body.put_i32(i32::try_from(partitions.len()).expect("few"));
    for (number, (offset, timestamp, metadata)) in (0..).zip(partitions) {
        body.put_i32(number);
        body.put_i64(*offset);
        body.put_i64(*timestamp);
        match metadata {
            Some(text) => put_string(&mut body, text),
            None => body.put_i16(-1),
        }
    }
    body.freeze()
}

const KEY: i16 = ApiKey::OffsetCommit as i16;

#[test]
fn the_oldest_commit_is_served() {
    let mut apis = GroupApis::with_offsets_topic();
    let body = request("t", &[(42, -1, Some("note")), (43, -1, None), (44, -1, None)]);
    let response = apis.send(KEY, 1, body);
    let codes = "\0\0\0\0\0\0\0\0\0\x01\0\0\0\0\0\x02\0\x03";
    assert_eq!(&response[..], format!("\0\0\0\x01\0\x01t\0\0\0\x03{codes}").as_bytes(), "topic t has no partition 2");
    let fetched = apis.ask(1, &fetch_old(Some(&["t"])));
    let partitions = &fetched.topics[0].partitions;
    assert_eq!((partitions[0].committed_offset, partitions[0].metadata.as_deref()), (42, Some("note")));
    assert_eq!((partitions[1].committed_offset, partitions[1].metadata.as_deref()), (43, Some("")));
}

#[test]
fn a_missing_topic_is_answered_without_a_coordinator() {
    let mut apis = GroupApis::with_offsets_topic();
    let response = apis.send(KEY, 1, request("nowhere", &[(1, -1, None)]));
    assert_eq!(&response[..], b"\0\0\0\x01\0\x07nowhere\0\0\0\x01\0\0\0\0\0\x03");
    assert!(apis.shards.is_empty());
}

#[test]
fn offsets_expire_by_their_commit_timestamp() {
    let mut apis = GroupApis::with_offsets_topic();
    let long_ago = apis.world.now.wall - 8 * 24 * 3_600_000;
    apis.send(KEY, 1, request("t", &[(42, long_ago, None), (43, -1, None)]));
    let now = apis.world.now;
    let mut out = Outcome::default();
    let shard = apis.shards.values_mut().next().expect("a coordinator got the request");
    shard.loaded(now, &mut out);
    let later = millrace_types::Now { instant: shard.next_deadline(), ..now };
    shard.on_timer(later, &mut out);
    let fetched = apis.ask(1, &fetch_old(Some(&["t"])));
    let offsets: Vec<i64> = fetched.topics[0].partitions.iter().map(|partition| partition.committed_offset).collect();
    assert_eq!(offsets, [-1, 43], "offsets.retention.minutes is a week");
}

#[test]
fn a_truncated_request_is_rejected() {
    let mut apis = GroupApis::with_offsets_topic();
    let whole = request("t", &[(42, -1, Some("note"))]);
    for length in 0..whole.len() {
        let cx = &mut GroupApis::context(&apis.world, &mut apis.connection, &mut apis.out, 1);
        let handle = api(KEY).expect("served").handle;
        assert!(handle(cx, whole.slice(..length)).is_err(), "{length} bytes");
    }
}
