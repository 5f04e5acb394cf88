//! The subscriptions and assignments that classic consumers embed in `JoinGroup` and `SyncGroup`.
//!
//! The coordinator translates them for the classic members of a group that uses the consumer protocol (KIP-848).

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;

use super::FormatError;
use super::consumer_value::{read_names, write_names};
use super::reader::Reader;
use super::writer::Writer;

/// Topic names, each with partition numbers.
pub(crate) type NamedPartitions = Vec<(Arc<str>, Vec<i32>)>;

/// Kafka's `ConsumerProtocolSubscription`, without the fields that only assignors in clients use.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct ClassicSubscription {
    pub(crate) topics: BTreeSet<Arc<str>>,
    /// The partitions that the member keeps consuming during a rebalance (KIP-429).
    pub(crate) owned: NamedPartitions,
    pub(crate) rack: Option<Arc<str>>,
}

impl ClassicSubscription {
    /// Decodes any version. Later versions only append fields, so trailing bytes are ignored.
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, FormatError> {
        let mut reader = Reader::new(bytes);
        let version = reader.int16("version")?;
        let mut subscription = Self { topics: read_names(&mut reader)?, ..Self::default() };
        if version >= 1 {
            reader.nullable_bytes("userData")?;
            subscription.owned = read_partitions(&mut reader)?;
        }
        if version >= 3 {
            reader.int32("generationId")?;
            subscription.rack = reader.nullable_string("rackId")?.map(Arc::from);
        }
        Ok(subscription)
    }
}

/// Encodes a subscription of version 0.
pub(crate) fn encode_subscription(topics: &BTreeSet<Arc<str>>) -> Bytes {
    let mut writer = Writer::new(0, 64);
    write_names(&mut writer, topics);
    writer.int32(-1);
    writer.finish()
}

/// The start of the user data that Millrace's own client adds to every assignment. The data lists how many partitions
/// each topic had when the group first subscribed to it. The client also works without it.
const PARTITION_COUNTS: &[u8] = b"\xff\xff\xff\xffseen";

/// Decodes a `ConsumerProtocolAssignment` into its partitions, and whether the assignor has added data of its own.
pub(crate) fn decode_assignment(bytes: &[u8]) -> Result<(NamedPartitions, bool), FormatError> {
    if bytes.is_empty() {
        return Ok((Vec::new(), false));
    }
    let mut reader = Reader::new(bytes);
    reader.int16("version")?;
    let partitions = read_partitions(&mut reader)?;
    let user_data = reader.nullable_bytes("userData")?;
    Ok((partitions, user_data.is_some_and(|data| !data.is_empty() && !data.starts_with(PARTITION_COUNTS))))
}

/// The newest version of subscriptions and assignments. All versions of an assignment have the same fields.
const NEWEST_VERSION: i16 = 3;

/// Encodes a `ConsumerProtocolAssignment` of version 0, which every client reads.
pub(crate) fn encode_assignment(topics: &NamedPartitions) -> Bytes {
    encode_assignment_for(topics, &[])
}

/// Encodes a `ConsumerProtocolAssignment` in the version of the member's `subscription`, or in version 0 without one.
pub(crate) fn encode_assignment_for(topics: &NamedPartitions, subscription: &[u8]) -> Bytes {
    let version = Reader::new(subscription).int16("version").unwrap_or(0);
    let mut writer = Writer::new(version.clamp(0, NEWEST_VERSION), 64);
    writer.count(topics.len());
    for (name, partitions) in topics {
        writer.string(name);
        writer.int32s(partitions);
    }
    writer.int32(-1);
    writer.finish()
}

fn read_partitions(reader: &mut Reader<'_>) -> Result<NamedPartitions, FormatError> {
    (0..reader.count(6, "topics")?)
        .map(|_| Ok((reader.string("topic")?.into(), reader.int32s("partitions")?)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_partition_counts_of_our_client_are_not_data_of_a_custom_assignor() {
        let is_custom = |data: &[u8]| {
            let length = u32::try_from(data.len()).unwrap().to_be_bytes();
            decode_assignment(&[&[0, 2, 0, 0, 0, 0][..], &length, data].concat()).unwrap().1
        };
        assert!(!is_custom(b"") && !is_custom(b"\xff\xff\xff\xffseen\0\0\0\0"));
        assert!(is_custom(b"\0\0\0\x0btasks"));
    }
}
