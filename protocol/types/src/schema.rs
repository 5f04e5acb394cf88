//! The way in which a record names its schema in a registry: Confluent's wire format, and its subjects.

use std::fmt;
use std::sync::Arc;

use uuid::Uuid;

/// The key or the value of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Part {
    /// The key.
    Key,
    /// The value.
    Value,
}

/// The name of a schema in a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum SchemaId {
    /// The id, which is unique within a context.
    Number(i32),
    /// The GUID, a hash of the schema.
    Guid(Uuid),
}

/// A key or value that names its schema.
#[derive(Debug, Clone, Copy)]
pub struct Framed<'a> {
    /// The schema.
    pub id: SchemaId,
    /// The message indexes of Protobuf if they are in a header, and then the rest.
    pub payload: [&'a [u8]; 2],
}

/// The rule by which serializers derive a subject.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Strategy {
    /// `TOPIC-key` or `TOPIC-value`.
    Topic,
    /// The full name of the record's type.
    Record,
    /// `TOPIC-` and that name.
    TopicRecord,
}

/// A schema that a producer uses in a topic with validation.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct SchemaUse {
    /// The schema.
    pub id: SchemaId,
    /// The part that names it.
    pub part: Part,
    /// The topic's rule for that part.
    pub strategy: Strategy,
    /// The topic's name.
    pub topic: Arc<str>,
}

impl Part {
    /// Both parts, in the order of a record.
    pub const BOTH: [Self; 2] = [Self::Key, Self::Value];

    /// `key` or `value`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Key => "key",
            Self::Value => "value",
        }
    }

    /// The subject of this part in `topic`, by [`Strategy::Topic`].
    #[must_use]
    pub fn subject(self, topic: &str) -> String {
        format!("{topic}-{}", self.name())
    }

    /// The header that can name the schema of this part.
    #[must_use]
    pub const fn header(self) -> &'static str {
        match self {
            Self::Key => "__key_schema_id",
            Self::Value => "__value_schema_id",
        }
    }

    /// Finds the schema of this part: in the record's last header for it, or else at the start of its `bytes`.
    pub fn framed<'a>(
        self,
        bytes: &'a [u8],
        headers: impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)>,
    ) -> Option<Framed<'a>> {
        let name = self.header().as_bytes();
        let header = headers.filter(|(key, _)| *key == name).last().and_then(|(_, value)| value);
        let (id, rest) = match header.unwrap_or(bytes).split_first()? {
            (0, rest) => {
                rest.split_first_chunk().map(|(id, rest)| (SchemaId::Number(i32::from_be_bytes(*id)), rest))?
            }
            (1, rest) if header.is_some() => {
                rest.split_first_chunk().map(|(guid, rest)| (SchemaId::Guid(Uuid::from_bytes(*guid)), rest))?
            }
            _ => return None,
        };
        let payload = if header.is_some() { [rest, bytes] } else { [&[], rest] };
        Some(Framed { id, payload }).filter(|_| !matches!(id, SchemaId::Number(..=0)))
    }
}

impl Strategy {
    /// The names of the strategies in the settings of a topic, in the order of the variants.
    pub const NAMES: [&str; 3] = [
        "io.confluent.kafka.serializers.subject.TopicNameStrategy",
        "io.confluent.kafka.serializers.subject.RecordNameStrategy",
        "io.confluent.kafka.serializers.subject.TopicRecordNameStrategy",
    ];

    /// Reads one of [`Self::NAMES`].
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Self::NAMES.iter().position(|known| *known == name).map(|at| [Self::Topic, Self::Record, Self::TopicRecord][at])
    }
}

impl fmt::Display for SchemaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(id) => id.fmt(f),
            Self::Guid(guid) => guid.fmt(f),
        }
    }
}
