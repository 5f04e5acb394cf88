//! The value of a committed offset.

use std::sync::Arc;

use bytes::Bytes;
use millrace_types::{LeaderEpoch, Offset, Timestamp, TopicId};

use super::FormatError;
use super::reader::Reader;
use super::writer::Writer;

const SCHEMA: &str = "OffsetCommitValue";

/// Kafka's tag for the topic id.
const TOPIC_ID: u32 = 0;
/// A tag that Kafka does not use, and that its tools skip.
const IMPORTED_IN_TAG: u32 = 10_000;

/// The origin of an offset in an adopted topic (rule E10).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OffsetMark {
    /// The offset was committed here, in the topic with this id of our own.
    Committed(TopicId),
    /// The offset was read at the source, in this epoch of our metadata.
    Imported(u64),
}

/// A committed offset, Kafka's `OffsetCommitValue`.
///
/// ```text
/// offset: int64, leaderEpoch: int32 (3+), metadata: string, commitTimestamp: int64, expireTimestamp: int64 (1 only)
/// tag 0: topicId uuid, tag 10000: importedIn int64 (4+)
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OffsetValue {
    /// The offset of the next record to consume.
    pub offset: Offset,
    /// Leader epoch of the last consumed record; `-1` if unknown.
    pub leader_epoch: LeaderEpoch,
    /// Arbitrary metadata of the client.
    pub metadata: Arc<str>,
    /// When the offset was committed.
    pub commit_timestamp: Timestamp,
    /// When the offset expires, if the commit specified its own retention time.
    pub expire_timestamp: Option<Timestamp>,
    /// The origin, if the topic is adopted and `expire_timestamp` is not set.
    pub mark: Option<OffsetMark>,
}

impl OffsetValue {
    /// Decodes a value of version 0 to 4.
    ///
    /// # Errors
    /// When the bytes are not such a value.
    pub fn decode(bytes: &[u8]) -> Result<Self, FormatError> {
        let mut reader = Reader::new(bytes);
        let version = reader.int16("version")?;
        if !(0..=4).contains(&version) {
            return Err(FormatError::UnknownVersion { schema: SCHEMA, version });
        }
        if version >= 4 {
            reader.set_flexible();
        }
        let mut value = Self {
            offset: reader.int64("offset")?,
            leader_epoch: if version >= 3 { reader.int32("leaderEpoch")? } else { -1 },
            metadata: reader.string("metadata")?.into(),
            commit_timestamp: reader.int64("commitTimestamp")?,
            expire_timestamp: match version {
                1 => Some(reader.int64("expireTimestamp")?).filter(|at| *at != -1),
                _ => None,
            },
            mark: None,
        };
        reader.tagged("tagged fields", |tag, mut field| {
            match tag {
                TOPIC_ID => value.mark = Some(OffsetMark::Committed(TopicId(field.uuid("topicId")?))),
                IMPORTED_IN_TAG => value.mark = Some(OffsetMark::Imported(field.int64("importedIn")?.cast_unsigned())),
                _ => {}
            }
            Ok(())
        })?;
        reader.finish(SCHEMA)?;
        Ok(value)
    }

    /// Encodes the value as version 3, as version 4 if it has a mark, or as version 1 if `expire_timestamp` is set. As
    /// in Kafka, version 1 has no leader epoch.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let version = if self.expire_timestamp.is_some() { 1 } else { self.mark.map_or(3, |_| 4) };
        let mut writer = Writer::new(version, 48 + self.metadata.len());
        if version == 4 {
            writer.set_flexible();
        }
        writer.int64(self.offset);
        if version >= 3 {
            writer.int32(self.leader_epoch);
        }
        writer.string(&self.metadata);
        writer.int64(self.commit_timestamp);
        match (self.expire_timestamp, self.mark) {
            (Some(at), _) => writer.int64(at),
            (None, Some(OffsetMark::Committed(id))) => writer.tagged(&[(TOPIC_ID, id.0.as_bytes())]),
            (None, Some(OffsetMark::Imported(epoch))) => writer.tagged(&[(IMPORTED_IN_TAG, &epoch.to_be_bytes())]),
            (None, None) => {}
        }
        writer.finish()
    }

    /// The length of the result of [`OffsetValue::encode`].
    pub(crate) fn encoded_len(&self) -> usize {
        let compact_length = 1 + (self.metadata.len() + 1).ilog2() as usize / 7;
        let by_version = match (self.expire_timestamp, self.mark) {
            (Some(_), _) => 2 + 8,
            (None, None) => 4 + 2,
            (None, Some(OffsetMark::Committed(_))) => 4 + compact_length + 3 + 16,
            (None, Some(OffsetMark::Imported(_))) => 4 + compact_length + 4 + 8,
        };
        2 + 8 + self.metadata.len() + 8 + by_version
    }
}
