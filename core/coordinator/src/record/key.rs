//! The keys of records: a committed offset, or the metadata of a group.

use std::sync::Arc;

use bytes::Bytes;

use super::FormatError;
use super::reader::Reader;
use super::writer::Writer;

const OFFSET_COMMIT: i16 = 1;
const GROUP_METADATA: i16 = 2;

/// The key of a record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Key {
    /// A committed offset of a group.
    Offset {
        /// The group id.
        group: Arc<str>,
        /// The topic's name.
        topic: Arc<str>,
        /// The partition.
        partition: i32,
    },
    /// The metadata of a group: its generation and members.
    Group(Arc<str>),
    /// Any other type of record. Holds the type number from the start of the key.
    Other(i16),
}

impl Key {
    /// Decodes a key.
    ///
    /// # Errors
    /// When the bytes are not a key.
    pub fn decode(bytes: &[u8]) -> Result<Self, FormatError> {
        let mut reader = Reader::new(bytes);
        let key = match reader.int16("version")? {
            0 | OFFSET_COMMIT => Self::Offset {
                group: reader.string("group")?.into(),
                topic: reader.string("topic")?.into(),
                partition: reader.int32("partition")?,
            },
            GROUP_METADATA => Self::Group(reader.string("group")?.into()),
            other if other > GROUP_METADATA => return Ok(Self::Other(other)),
            version => return Err(FormatError::UnknownVersion { schema: "key", version }),
        };
        reader.finish("key")?;
        Ok(key)
    }
}

/// The part of a group that one record stores. Tombstones are written in the order of the keys.
pub(crate) trait RecordKey: Ord {
    /// The type number, and the string that follows the group id.
    fn parts(&self) -> (i16, Option<&str>);

    fn encode(&self, group: &str) -> Bytes {
        let (kind, name) = self.parts();
        let mut writer = Writer::new(kind, self.encoded_len(group));
        writer.string(group);
        if let Some(name) = name {
            writer.string(name);
        }
        writer.finish()
    }

    /// The length of the result of [`RecordKey::encode`].
    fn encoded_len(&self, group: &str) -> usize {
        4 + group.len() + self.parts().1.map_or(0, |name| 2 + name.len())
    }
}

/// The key of a committed offset.
pub(crate) fn offset_key(group: &str, topic: &str, partition: i32) -> Bytes {
    let mut writer = Writer::new(OFFSET_COMMIT, 10 + group.len() + topic.len());
    writer.string(group);
    writer.string(topic);
    writer.int32(partition);
    writer.finish()
}

/// The key of a group's metadata.
pub(crate) fn group_key(group: &str) -> Bytes {
    let mut writer = Writer::new(GROUP_METADATA, 4 + group.len());
    writer.string(group);
    writer.finish()
}
