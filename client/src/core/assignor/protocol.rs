//! Encodes and decodes the subscriptions and assignments inside JoinGroup and SyncGroup (the consumer protocol).

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::error::{ClientError, Result};
use crate::model::TopicPartition;

/// The subscription format version that this client writes. Version 1 adds the owned partitions, and 2 their generation
/// (KIP-429, KIP-792). Readers of an older version ignore the additional fields.
const VERSION: i16 = 2;

/// Magic bytes that mark this client's own extension of the user data: the initial partition count of each topic.
///
/// The extension is in the user data because other clients ignore extra bytes there. Some clients would reject extra
/// bytes at the end of the whole message. Within the user data, the extension follows the generation, because Java's
/// cooperative-sticky assignor expects the generation first.
///
/// Millrace's coordinator knows these bytes. It converts a running group to the protocol of KIP-848 although its
/// assignments have this extension.
const SEEN: [u8; 4] = *b"seen";

/// Number of partitions that each topic had when a member of the group first subscribed to it.
pub(crate) type FirstPartitionCounts = BTreeMap<Arc<str>, usize>;

/// The subscription that a member sends to the leader of its group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Subscription {
    /// The subscribed topics, in order.
    pub topics: Vec<Arc<str>>,
    /// The partitions that the member currently reads.
    pub owned: Vec<TopicPartition>,
    /// Generation in which the member was assigned its `owned` partitions, or -1 if unknown.
    pub generation: i32,
}

/// Encodes a subscription. If `sticky` is set, the generation is also written to the user data, where Java's
/// cooperative-sticky assignor expects it.
#[must_use]
pub fn write_subscription(subscription: &Subscription, sticky: bool) -> Bytes {
    write_subscription_and_seen(subscription, sticky, &FirstPartitionCounts::new())
}

/// Like `write_subscription`, but also stores `seen` in the user data. `seen` holds each topic's partition count from
/// when the group first subscribed to the topic.
pub(crate) fn write_subscription_and_seen(
    subscription: &Subscription,
    sticky: bool,
    seen: &FirstPartitionCounts,
) -> Bytes {
    let mut out = BytesMut::new();
    out.put_i16(VERSION);
    put_count(&mut out, subscription.topics.len());
    for topic in &subscription.topics {
        put_text(&mut out, topic);
    }
    put_user_data(&mut out, sticky.then_some(subscription.generation), seen);
    put_partitions(&mut out, &subscription.owned);
    out.put_i32(subscription.generation);
    out.freeze()
}

/// Decodes a subscription of any version.
///
/// # Errors
/// The bytes are incomplete, or a name is not valid UTF-8.
pub fn read_subscription(bytes: Bytes) -> Result<Subscription> {
    Ok(read_subscription_and_seen(bytes)?.0)
}

/// Decodes a subscription. Also returns each topic's partition count from when the group first subscribed to the topic,
/// if the member stored these counts in the user data.
pub(crate) fn read_subscription_and_seen(mut bytes: Bytes) -> Result<(Subscription, FirstPartitionCounts)> {
    let bytes = &mut bytes;
    let version = get_i16(bytes)?;
    let count = get_count(bytes)?;
    let topics = (0..count).map(|_| get_text(bytes)).collect::<Result<_>>()?;
    let user_data = get_i32(bytes)?;
    let user_data = take(bytes, usize::try_from(user_data).unwrap_or(0))?;
    let mut generation = user_data.get(..4).map_or(-1, |mut data| data.get_i32());
    let owned = if version >= 1 { get_partitions(bytes)? } else { Vec::new() };
    if version >= 2 {
        generation = generation.max(get_i32(bytes)?);
    }
    Ok((Subscription { topics, owned, generation }, get_seen(user_data)))
}

/// Encodes an assignment.
#[must_use]
pub fn write_assignment(partitions: &[TopicPartition]) -> Bytes {
    write_assignment_and_seen(partitions, &FirstPartitionCounts::new())
}

/// Encodes an assignment and stores `seen` in its user data. `seen` holds each topic's partition count from when the
/// group first subscribed to the topic.
pub(crate) fn write_assignment_and_seen(partitions: &[TopicPartition], seen: &FirstPartitionCounts) -> Bytes {
    let mut out = BytesMut::new();
    out.put_i16(0);
    put_partitions(&mut out, partitions);
    put_user_data(&mut out, None, seen);
    out.freeze()
}

/// Decodes an assignment of any version.
///
/// # Errors
/// The bytes are incomplete, or a name is not valid UTF-8.
pub fn read_assignment(bytes: Bytes) -> Result<Vec<TopicPartition>> {
    Ok(read_assignment_and_seen(bytes)?.0)
}

/// Decodes an assignment into a sorted list of partitions. Also returns each topic's partition count from when the
/// group first subscribed to the topic, if the group leader stored these counts in the user data.
pub(crate) fn read_assignment_and_seen(mut bytes: Bytes) -> Result<(Vec<TopicPartition>, FirstPartitionCounts)> {
    get_i16(&mut bytes)?;
    let mut partitions = get_partitions(&mut bytes)?;
    partitions.sort();
    let user_data = get_i32(&mut bytes).ok().and_then(|length| usize::try_from(length).ok());
    let user_data = take(&mut bytes, user_data.unwrap_or(0));
    Ok((partitions, user_data.map(get_seen).unwrap_or_default()))
}

/// Writes the user data field: the generation (-1 for `None`), then the partition counts in `seen`, if any. Writes null
/// if there is neither a generation nor a count.
fn put_user_data(out: &mut BytesMut, generation: Option<i32>, seen: &FirstPartitionCounts) {
    if generation.is_none() && seen.is_empty() {
        return out.put_i32(-1);
    }
    let mut data = BytesMut::new();
    data.put_i32(generation.unwrap_or(-1));
    if !seen.is_empty() {
        data.put_slice(&SEEN);
        put_count(&mut data, seen.len());
        for (topic, count) in seen {
            put_text(&mut data, topic);
            put_count(&mut data, *count);
        }
    }
    put_count(out, data.len());
    out.put_slice(&data);
}

/// Parses the per-topic partition counts from the user data in `bytes`. Returns an empty map if the counts are
/// malformed or absent. Other client libraries do not write them.
fn get_seen(mut bytes: Bytes) -> FirstPartitionCounts {
    if !bytes.get(4..).is_some_and(|rest| rest.starts_with(&SEEN)) {
        return FirstPartitionCounts::new();
    }
    bytes.advance(4 + SEEN.len());
    let mut get = || -> Result<FirstPartitionCounts> {
        let count = get_count(&mut bytes)?;
        let row = |_| Ok((get_text(&mut bytes)?, usize::try_from(get_i32(&mut bytes)?).unwrap_or(0)));
        (0..count).map(row).collect()
    };
    get().unwrap_or_default()
}

fn put_count(out: &mut BytesMut, count: usize) {
    out.put_i32(i32::try_from(count).unwrap_or(i32::MAX));
}

fn put_text(out: &mut BytesMut, text: &str) {
    // Topic names have at most 249 characters.
    out.put_i16(i16::try_from(text.len()).unwrap_or(i16::MAX));
    out.put_slice(text.as_bytes());
}

fn put_partitions(out: &mut BytesMut, partitions: &[TopicPartition]) {
    let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
    for partition in partitions {
        topics.entry(&partition.topic).or_default().push(partition.partition);
    }
    put_count(out, topics.len());
    for (topic, numbers) in topics {
        put_text(out, topic);
        put_count(out, numbers.len());
        numbers.iter().for_each(|number| out.put_i32(*number));
    }
}

fn get_partitions(bytes: &mut Bytes) -> Result<Vec<TopicPartition>> {
    let mut partitions = Vec::new();
    for _ in 0..get_count(bytes)? {
        let topic = get_text(bytes)?;
        for _ in 0..get_count(bytes)? {
            partitions.push(TopicPartition::new(Arc::clone(&topic), get_i32(bytes)?));
        }
    }
    Ok(partitions)
}

/// Reads an array length. Every element takes at least two bytes, so a length that cannot fit in the remaining input is
/// rejected before memory is allocated.
fn get_count(bytes: &mut Bytes) -> Result<usize> {
    let count = usize::try_from(get_i32(bytes)?.max(0)).unwrap_or(0);
    if count > bytes.remaining() / 2 { Err(truncated()) } else { Ok(count) }
}

fn get_text(bytes: &mut Bytes) -> Result<Arc<str>> {
    let length = usize::try_from(get_i16(bytes)?).map_err(|_| truncated())?;
    let text = take(bytes, length)?;
    let text = std::str::from_utf8(&text)
        .map_err(|_| ClientError::protocol("consumer protocol", "a name is not valid UTF-8"))?;
    Ok(Arc::from(text))
}

fn take(bytes: &mut Bytes, length: usize) -> Result<Bytes> {
    if bytes.remaining() < length { Err(truncated()) } else { Ok(bytes.split_to(length)) }
}

fn get_i16(bytes: &mut Bytes) -> Result<i16> {
    if bytes.remaining() < 2 { Err(truncated()) } else { Ok(bytes.get_i16()) }
}

fn get_i32(bytes: &mut Bytes) -> Result<i32> {
    if bytes.remaining() < 4 { Err(truncated()) } else { Ok(bytes.get_i32()) }
}

fn truncated() -> ClientError {
    ClientError::protocol("consumer protocol", "the bytes are incomplete")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn subscription() -> Subscription {
        let owned = vec![TopicPartition::new("a", 0), TopicPartition::new("a", 2), TopicPartition::new("b", 1)];
        Subscription { topics: vec![Arc::from("a"), Arc::from("b")], owned, generation: 7 }
    }

    #[test]
    fn written_subscriptions_and_assignments_are_read_back() {
        let bytes = write_subscription(&subscription(), true);
        assert_eq!(read_subscription(bytes.clone()), Ok(subscription()));
        for length in 0..bytes.len() {
            assert!(read_subscription(bytes.slice(..length)).is_err(), "truncated to {length}");
        }
        let owned = subscription().owned;
        assert_eq!(read_assignment(write_assignment(&owned)), Ok(owned));
    }

    #[test]
    fn partition_counts_are_part_of_the_user_data() {
        let seen = FirstPartitionCounts::from([(Arc::from("a"), 3), (Arc::from("b"), 0)]);
        let bytes = write_subscription_and_seen(&subscription(), true, &seen);
        assert_eq!(read_subscription_and_seen(bytes.clone()), Ok((subscription(), seen.clone())));
        assert_eq!(read_subscription(bytes.clone()), Ok(subscription()));
        // The Go client sarama refuses a subscription with extra bytes after its last field, the generation. If there
        // are no extra bytes, removing the last byte truncates the generation, so decoding must fail.
        assert!(read_subscription(bytes.slice(..bytes.len() - 1)).is_err());
        let owned = subscription().owned;
        let bytes = write_assignment_and_seen(&owned, &seen);
        assert_eq!(read_assignment_and_seen(bytes), Ok((owned.clone(), seen)));
        assert_eq!(read_assignment_and_seen(write_assignment(&owned)), Ok((owned, FirstPartitionCounts::new())));
    }

    #[test]
    fn version_0_has_only_topics() {
        let bytes = Bytes::from_static(&[0, 0, 0, 0, 0, 1, 0, 1, b't', 0xff, 0xff, 0xff, 0xff]);
        let expected = Subscription { topics: vec![Arc::from("t")], owned: Vec::new(), generation: -1 };
        assert_eq!(read_subscription(bytes), Ok(expected));
    }

    #[test]
    fn a_count_beyond_the_bytes_is_refused() {
        assert!(read_assignment(Bytes::from_static(&[0, 0, 0x7f, 0xff, 0xff, 0xff])).is_err());
    }
}
