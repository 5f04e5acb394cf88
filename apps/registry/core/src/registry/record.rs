//! The records of the log. They are Confluent's, so a copy of its topic is an import.
//!
//! The keys and values in `_schemas` have Confluent's formats: `SCHEMA`, `CONFIG`, `MODE`, `DELETE_SUBJECT` and
//! `CLEAR_SUBJECT`. Different writers order the JSON fields of a key differently, but compaction compares bytes. So the
//! registry remembers each spelling of a key, and a deletion writes a tombstone for each.
//!
//! Two kinds of records are Millrace's own, `retiredId` and `retiredWord`. They keep the id of a deleted schema from
//! being used for another schema. When the last version with an id is deleted, the id is *retired*: the batch begins
//! with a record whose key is, for example, `{"keytype":"NOOP","retiredId":7,"magic":0}`. The key also names the
//! `context`, unless that is the default one, and the value has a checksum of the schema. This record outlives
//! compaction, so the id is not chosen again. An *import*, a registration that names its own id, may use a retired id
//! only for the schema with that checksum.
//!
//! The checksums of retired ids get a sixteenth of the registry's memory. Beyond that, the registry drops the checksums
//! of the lowest ids, and marks each such id by one bit in a table of 128 KiB instead. Without the checksum it cannot
//! tell which schema the id had, so it refuses every import of an id whose bit is set. Several ids can share a bit,
//! which can only cause a needless refusal.
//!
//! To bound the log too, the leader *folds* the retired ids that have lost their checksums, before it makes a change.
//! It writes one batch with the affected 64-bit words of the bit table, under the key `retiredWord`, and with
//! tombstones for the ids' own records. So the compacted log keeps only the checksums and at most 16,384 words. The
//! highest id is never folded, since the registry derives the next new id from its record. Folding waits for feature
//! level 4, since earlier releases ignore the words.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use millrace_types::{LeaderEpoch, Offset};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::model::{Definition, Id, Mode, SchemaKey};

/// A place in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Position {
    /// The offset of the next record.
    pub offset: Offset,
    /// The leader epoch of the record before it, by which the log's leader notices a reader of another history.
    pub epoch: LeaderEpoch,
}

impl Default for Position {
    fn default() -> Self {
        Self { offset: 0, epoch: -1 }
    }
}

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
    /// Removes the soft-deleted versions of a subject or a context. Confluent's registry writes it before an import.
    ClearSubject {
        subject: Option<String>,
    },
    /// Other registries skip this type. With an id, it outlives the compaction of that id's last version.
    Noop {
        #[serde(rename = "retiredId")]
        retired: Option<Id>,
        #[serde(default, skip_serializing_if = "String::is_empty")]
        context: String,
        /// Without an id: the index of 64 bits in the table of the retired ids that have no record any more.
        #[serde(rename = "retiredWord", skip_serializing_if = "Option::is_none")]
        word: Option<usize>,
    },
    /// The subjects tell which contexts exist.
    Context,
    #[serde(other)]
    Unknown,
}

impl Key {
    pub(super) fn of_retired(key: &SchemaKey) -> Self {
        Self::Noop { retired: Some(key.id), context: key.context.clone(), word: None }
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
    #[serde(flatten)]
    pub(super) stated: StatedGuid,
    #[serde(default)]
    pub(super) deleted: bool,
}

/// The GUID in a record of another registry.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct StatedGuid {
    /// Its bytes in base64.
    #[serde(skip_serializing_if = "Option::is_none")]
    md5: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    guid: Option<String>,
}

impl StatedGuid {
    pub(super) fn of(guid: Option<Uuid>) -> Self {
        Self { md5: guid.map(|guid| STANDARD.encode(guid)), guid: None }
    }

    pub(super) fn get(&self) -> Option<Uuid> {
        let hashed = || Uuid::from_slice(&STANDARD.decode(self.md5.as_ref()?).ok()?).ok();
        self.guid.as_ref().and_then(|text| text.parse().ok()).or_else(hashed)
    }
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

/// A word of the table of retired ids.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct WordValue {
    pub(super) bits: u64,
}

pub(super) fn encode(value: &impl Serialize) -> Bytes {
    // These types have only text as the keys of maps, so they always have a JSON form.
    serde_json::to_vec(value).unwrap_or_default().into()
}
