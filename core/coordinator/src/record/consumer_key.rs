//! The keys of the records of a group that uses the consumer protocol (KIP-848).
//!
//! The record of the group epoch also has a hash of the ids and partition counts of the subscribed topics. That of a
//! member's epoch has the epoch in which the member got each partition.
//!
//! A loading coordinator replays each key type into its own map, so the order between types does not matter. A
//! compacted log therefore gives the same state (K18).

use std::sync::Arc;

use super::FormatError;
use super::key::RecordKey;
use super::reader::Reader;

/// The part of a group that one record stores. The variants are in the order in which Kafka's coordinator requires
/// their tombstones.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ConsumerKey {
    /// Type 8: the epoch of this member, and the partitions that it owns.
    Current(Arc<str>),
    /// Type 7: the partitions that this member is meant to own.
    Target(Arc<str>),
    /// Type 6: the assignment epoch.
    TargetEpoch,
    /// Type 5: the client and the subscription of this member.
    Member(Arc<str>),
    /// Type 16: the topics that match this regular expression.
    Pattern(Arc<str>),
    /// Type 4: the subscribed topics, as Kafka 4.0 stores them. Such a record is never written, only deleted.
    Topics,
    /// Type 3: the group epoch.
    Epoch,
}

impl ConsumerKey {
    /// Decodes a key into its group id and the rest. Returns `None` for a record of another type.
    pub(crate) fn decode(bytes: &[u8]) -> Result<Option<(Arc<str>, Self)>, FormatError> {
        let mut reader = Reader::new(bytes);
        let kind = reader.int16("version")?;
        if !matches!(kind, 3..=8 | 16) {
            return Ok(None);
        }
        let group = reader.string("groupId")?.into();
        let key = match kind {
            3 => Self::Epoch,
            4 => Self::Topics,
            5 => Self::Member(reader.string("memberId")?.into()),
            6 => Self::TargetEpoch,
            7 => Self::Target(reader.string("memberId")?.into()),
            8 => Self::Current(reader.string("memberId")?.into()),
            _ => Self::Pattern(reader.string("regularExpression")?.into()),
        };
        reader.finish("key")?;
        Ok(Some((group, key)))
    }
}

impl RecordKey for ConsumerKey {
    fn parts(&self) -> (i16, Option<&str>) {
        match self {
            Self::Epoch => (3, None),
            Self::Topics => (4, None),
            Self::Member(member) => (5, Some(member)),
            Self::TargetEpoch => (6, None),
            Self::Target(member) => (7, Some(member)),
            Self::Current(member) => (8, Some(member)),
            Self::Pattern(pattern) => (16, Some(pattern)),
        }
    }
}
