//! The records of the log. They are Confluent's, so a copy of its topic is an import.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::model::{Definition, Id, Level, Mode};

/// A record of the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// A JSON object with a `keytype`.
    pub key: Bytes,
    /// A JSON object, or `None` for a tombstone.
    pub value: Option<Bytes>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(tag = "keytype", rename_all = "SCREAMING_SNAKE_CASE")]
pub(super) enum Key {
    Schema {
        subject: String,
        version: i32,
    },
    Config {
        subject: Option<String>,
    },
    Mode {
        subject: Option<String>,
    },
    DeleteSubject {
        subject: String,
    },
    /// Other registries skip this type. With an id, it outlives the compaction of that id's last version.
    Noop {
        #[serde(rename = "retiredId")]
        retired: Option<Id>,
    },
    #[serde(other)]
    Unknown,
}

impl Key {
    pub(super) fn subject(&self) -> Option<&str> {
        match self {
            Self::Schema { subject, .. } | Self::DeleteSubject { subject } => Some(subject),
            Self::Config { subject } | Self::Mode { subject } => subject.as_deref(),
            Self::Noop { .. } | Self::Unknown => None,
        }
    }

    pub(super) fn encode(&self) -> Bytes {
        #[derive(Serialize)]
        struct Versioned<'a> {
            #[serde(flatten)]
            key: &'a Key,
            magic: u8,
        }
        encode(&Versioned { key: self, magic: matches!(self, Self::Schema { .. }).into() })
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct SchemaValue {
    pub(super) subject: String,
    pub(super) version: i32,
    pub(super) id: Id,
    #[serde(flatten)]
    pub(super) definition: Definition,
    #[serde(default)]
    pub(super) deleted: bool,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct ConfigValue {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) subject: Option<String>,
    #[serde(rename = "compatibilityLevel")]
    pub(super) level: Option<Level>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct ModeValue {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) subject: Option<String>,
    pub(super) mode: Mode,
}

/// Soft-deletes all versions up to `version`.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct DeleteSubjectValue {
    pub(super) subject: String,
    pub(super) version: i32,
}

/// The [`Definition::digest`] of a retired id. An import may bring that schema back, and no other.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct RetiredValue {
    pub(super) digest: u64,
}

pub(super) fn encode(value: &impl Serialize) -> Bytes {
    // These types have only text as the keys of maps, so they always have a JSON form.
    serde_json::to_vec(value).unwrap_or_default().into()
}
