//! The records of `__consumer_offsets`, in Apache Kafka's binary format so that Kafka's tools can read them.
//!
//! The key of a record begins with an `int16` that identifies the kind of record. The value begins with an `int16`, the
//! version of its schema. All integers are big-endian.
//!
//! ```text
//! key 0, 1  group: string, topic: string, partition: int32           value: OffsetValue  versions 0 to 4
//! key 2     group: string                                            value: GroupValue   versions 0 to 4
//! key 3..8, 16  groups of the consumer protocol (KIP-848)            see `consumer_key.rs`
//! key 10, 11, 1000, 1001, 1003  share groups (KIP-932)               see `share/record.rs`
//! key 17, 19..23  streams groups (KIP-1071)                          see `streams_group/record.rs`
//! key 1002  topic: string                                            see `shard/topic_ids.rs`
//! key 1004  the import floor                                         see `shard/import.rs`
//! ```
//!
//! Key types 1 and 2 are written with values of version 3. An offset with its own expiry time is written as version 1,
//! the only version that has that field. An offset of an adopted topic needs the tagged fields of version 4.
//!
//! A null value deletes its key. The coordinator skips unknown key types and undecodable records.

mod assignment;
mod consumer_key;
mod consumer_value;
mod embedded;
pub(crate) mod flexible;
mod group;
mod import;
mod key;
mod offset;
mod reader;
mod subscription;
#[cfg(test)]
mod tests;
mod writer;

pub(crate) use assignment::{CurrentValue, Partitions, by_topic, decode_target, encode_target, group_by_topic};
pub(crate) use consumer_key::ConsumerKey;
pub(crate) use consumer_value::{ClassicSettings, ConsumerMember, EpochValue, PatternValue, Subscription};
pub(crate) use embedded::{
    ClassicSubscription, NamedPartitions, decode_assignment, encode_assignment, encode_assignment_for,
    encode_subscription,
};
pub use group::{GroupValue, MemberValue};
pub use key::Key;
pub(crate) use key::{RecordKey, group_key, offset_key};
pub use offset::{OffsetMark, OffsetValue};
pub(crate) use reader::Reader;
pub use subscription::visit_topics;
pub(crate) use writer::{MAX_STRING_BYTES, Writer};

/// An upper bound on the bytes that the batch header and record framing add to a record's key and value.
pub const FRAME_BYTES: usize = 128;

/// Why bytes cannot be decoded as a record of a coordinator.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum FormatError {
    /// The input ends in the middle of a field, or the field's length prefix is negative or exceeds the remaining
    /// input.
    #[error("the field `{field}` is truncated or has an invalid length")]
    Truncated {
        /// The name of the field.
        field: &'static str,
    },
    /// A string is not UTF-8.
    #[error("the field `{field}` is not valid UTF-8")]
    NotUtf8 {
        /// The name of the field.
        field: &'static str,
    },
    /// The version of the schema is unknown.
    #[error("version {version} of `{schema}` is unknown")]
    UnknownVersion {
        /// The name of the schema.
        schema: &'static str,
        /// The version.
        version: i16,
    },
    /// Bytes follow the last field.
    #[error("{bytes} bytes follow the last field of `{schema}`")]
    TrailingBytes {
        /// The name of the schema.
        schema: &'static str,
        /// The number of trailing bytes.
        bytes: usize,
    },
}
