//! The values that the registry stores, and their spelling in requests.

use std::collections::BTreeSet;

use millrace_pools::json_values;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::error::{Code, RegistryError};
use super::names::{qualify, split};
use crate::format::Format;

/// The number by which records name their schema.
pub type Id = i32;

/// An id within its context.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SchemaKey {
    pub(super) id: Id,
    pub(super) context: String,
}

impl SchemaKey {
    /// The key of the schema that a version of `subject` has.
    pub(super) fn of(subject: &str, id: Id) -> Self {
        Self { id, context: split(subject).0.to_owned() }
    }
}

/// A subject and one of its version numbers.
pub(super) type VersionKey = (String, i32);

/// Returns the format of a `schemaType`. Without one, a schema is Avro.
///
/// # Errors
/// The type is unknown.
pub fn format_of(name: Option<&str>) -> Result<Format, RegistryError> {
    let name = name.filter(|name| !name.is_empty()).unwrap_or("AVRO");
    match Format::from_name(name) {
        Some(format) => Ok(format),
        None => Code::InvalidSchema.refuse(format!("Invalid schema type {name:.40}: use AVRO, PROTOBUF or JSON.")),
    }
}

/// A version of a subject, which a schema uses under `name`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Reference {
    /// The full name of an Avro type, the path of a Protobuf import, or the URL of a JSON `$ref`.
    pub name: String,
    /// The subject.
    pub subject: String,
    /// The version. In a request, -1 is the latest.
    pub version: i32,
}

impl Reference {
    /// The version that it names in a schema of `context`.
    pub(super) fn version_key(&self, context: &str) -> VersionKey {
        (qualify(&self.subject, context), self.version)
    }
}

/// Everything that an id stands for, with the field names of records and responses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Definition {
    /// Absent for Avro. It is text, because an imported record may have a type that this registry cannot parse.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) schema_type: Option<String>,
    #[serde(default, deserialize_with = "null_as_empty", skip_serializing_if = "Vec::is_empty")]
    pub(super) references: Vec<Reference>,
    /// Clients execute rules, which may depend on the metadata, so both are passed on unchanged.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) metadata: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) rule_set: Option<Value>,
    pub(super) schema: String,
}

fn null_as_empty<'de, D: serde::Deserializer<'de>>(from: D) -> Result<Vec<Reference>, D::Error> {
    Ok(Option::deserialize(from)?.unwrap_or_default())
}

impl Definition {
    pub(super) fn format(&self) -> Result<Format, RegistryError> {
        format_of(self.schema_type.as_deref())
    }

    /// Whether two schemas of `context` reference the same versions.
    pub(super) fn has_references_of(&self, other: &Self, context: &str) -> bool {
        let all = |of: &Self| {
            of.references.iter().map(|one| (one.name.clone(), one.version_key(context))).collect::<BTreeSet<_>>()
        };
        self.references == other.references || all(self) == all(other)
    }

    /// An estimate of the bytes in memory.
    pub(super) fn size(&self) -> usize {
        let references = self.references.iter().map(|one| 256 + one.name.len() + 2 * one.subject.len());
        let rules = self.metadata.iter().chain(&self.rule_set).map(tree_size);
        512 + self.schema.len() + references.chain(rules).sum::<usize>()
    }

    /// A checksum that is the same in all releases, since records store it.
    pub(super) fn digest(&self) -> u64 {
        let references = self.references.iter().map(|one| format!("\0{}\0{}\0{}", one.name, one.subject, one.version));
        fnv(&(self.schema.clone() + &references.collect::<String>()))
    }
}

/// An estimate of the bytes of a tree in memory. The first member of an object takes most of them.
pub(super) fn tree_size(tree: &Value) -> usize {
    let text = tree.to_string();
    text.len() + 100 * json_values(text.as_bytes()) + 600 * text.matches('{').count()
}

/// The hash FNV-1a.
pub(super) fn fnv(text: &str) -> u64 {
    text.bytes().fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3))
}

/// The rule that a new version must meet.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum Level {
    /// Any schema may follow.
    None,
    /// The new version reads the data of the latest one.
    #[default]
    Backward,
    /// The new version reads the data of all others.
    BackwardTransitive,
    /// The latest version reads the data of the new one.
    Forward,
    /// All versions read the data of the new one.
    ForwardTransitive,
    /// Both backward and forward.
    Full,
    /// Both backward and forward, with all versions.
    FullTransitive,
}

impl Level {
    /// Reads a level in any letter case.
    ///
    /// # Errors
    /// There is no such level.
    pub fn parse(text: &str) -> Result<Self, RegistryError> {
        let all = "NONE, BACKWARD, FORWARD, FULL, BACKWARD_TRANSITIVE, FORWARD_TRANSITIVE or FULL_TRANSITIVE";
        named(text).map_or_else(|| Code::InvalidLevel.refuse(format!("Invalid compatibility level: use {all}.")), Ok)
    }
}

/// The changes that a subject, or the whole registry, accepts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Mode {
    /// All changes. The registry chooses the ids.
    #[default]
    ReadWrite,
    /// No changes.
    ReadOnly,
    /// No changes. As the mode of the whole registry, it overrides those of subjects.
    #[serde(rename = "READONLY_OVERRIDE")]
    ReadOnlyOverride,
    /// Schemas with their ids, without a check of compatibility.
    Import,
}

impl Mode {
    /// Reads a mode in any letter case.
    ///
    /// # Errors
    /// There is no such mode.
    pub fn parse(text: &str) -> Result<Self, RegistryError> {
        let all = "READWRITE, READONLY, READONLY_OVERRIDE or IMPORT";
        named(text).map_or_else(|| Code::InvalidMode.refuse(format!("Invalid mode: use {all}.")), Ok)
    }
}

fn named<T: DeserializeOwned>(text: &str) -> Option<T> {
    serde_json::from_value(text.trim().to_ascii_uppercase().into()).ok()
}

/// The version that a request names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Selector {
    /// The highest version that is not deleted.
    Latest,
    /// This version.
    Number(i32),
}

impl Selector {
    /// Reads a positive number, `latest` or `-1`.
    ///
    /// # Errors
    /// The text is anything else.
    pub fn parse(text: &str) -> Result<Self, RegistryError> {
        match text.parse() {
            Ok(number @ 1..) => Ok(Self::Number(number)),
            Ok(-1) => Ok(Self::Latest),
            _ if text.eq_ignore_ascii_case("latest") => Ok(Self::Latest),
            // Clients match the text of Confluent's registry.
            _ => Code::InvalidVersion.refuse(format!(
                "The specified version '{text:.40}' is not a valid version id. Allowed values are between [1, 2^31-1] \
                 and the string \"latest\""
            )),
        }
    }
}
