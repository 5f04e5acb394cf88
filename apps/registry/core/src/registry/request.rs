//! The requests of the registry. A subject of `None` stands for the whole registry.

use std::fmt;

use millrace_types::acl::Operation;
use millrace_types::schema::{Part, SchemaId};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::model::{Id, Level, Mode, Reference, Selector};
use super::settings::Settings;

/// A schema as a client sends it.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Draft {
    /// The text. For Protobuf it may also be a descriptor in Base64.
    pub schema: Option<String>,
    /// `AVRO` by default.
    pub schema_type: Option<String>,
    /// The versions that the schema uses.
    pub references: Option<Vec<Reference>>,
    /// The id, for an import. Clients send 0 or -1 for none.
    pub id: Option<Id>,
    /// The version, for an import. Clients send 0 or -1 for none.
    pub version: Option<i32>,
    /// Properties and tags. Without them, a new version inherits those of the latest one.
    pub metadata: Option<Value>,
    /// The rules that clients run. They are inherited too.
    pub rule_set: Option<Value>,
    /// Tags that Confluent's registry would write into the text. Refused unless it is empty.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schema_tags_to_add: Option<Vec<Value>>,
    /// Refused unless it is empty.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schema_tags_to_remove: Option<Vec<Value>>,
    /// Refused if it is true.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub propagate_schema_tags: Option<bool>,
    /// Whether the order of a Protobuf schema's fields, values and imports does not count.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub normalize: bool,
    /// Whether the answer to a registration has the GUID.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub wants_guid: bool,
}

/// The form of a schema's text in an answer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum TextFormat {
    /// As it is stored.
    #[default]
    Stored,
    /// Protobuf as a descriptor in Base64.
    Descriptor,
    /// Avro with its references inside.
    Resolved,
}

/// The form of the schemas in an answer.
#[derive(Debug, Clone, Copy, Default)]
pub struct ResponseOptions {
    /// The form of the text.
    pub spelling: TextFormat,
    /// Whether each schema has its GUID. One whose record states it always does.
    pub with_guid: bool,
    /// Whether the subjects of references have their context.
    pub is_qualified: bool,
}

/// The way in which a query names a schema.
#[derive(Debug, Clone)]
pub enum SchemaSelector {
    /// By its id or GUID. The subject, which may be empty or only a context, tells the context of an id.
    Id(SchemaId, String),
    /// As this part of a record in this topic does. An id that several contexts could mean is refused.
    InRecord(SchemaId, String, Part),
}

impl From<Id> for SchemaSelector {
    fn from(id: Id) -> Self {
        Self::Id(SchemaId::Number(id), String::new())
    }
}

/// Selects versions of all subjects.
#[derive(Debug, Clone)]
pub struct Listing {
    /// The start of the subjects.
    pub prefix: String,
    /// The versions that count.
    pub deleted: DeletedFilter,
    /// Whether only the last of those counts in each subject.
    pub is_latest_only: bool,
    /// The type of a rule that they must have.
    pub rule_type: Option<String>,
    /// The versions to skip, and the most to show.
    pub window: (usize, usize),
}

/// Selects by soft deletion.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeletedFilter {
    /// Only those that are not deleted.
    Without,
    /// All.
    With,
    /// Only those that are deleted.
    Only,
}

impl DeletedFilter {
    pub(super) fn admits(self, is_deleted: bool) -> bool {
        self == Self::With || is_deleted == (self == Self::Only)
    }
}

/// A request that changes nothing.
#[derive(Debug, Clone)]
pub enum Query {
    /// The contexts that have subjects.
    Contexts,
    /// Versions with their schemas.
    Schemas(Listing),
    /// The latest version of a subject that has these properties in its metadata.
    WithMetadata(String, Vec<(String, String)>, DeletedFilter),
    /// The ids that have this GUID, each with its context.
    IdsOf(SchemaId),
    /// The subjects that begin with this text, in its context. `:*:` stands for all contexts.
    Subjects(String, DeletedFilter),
    /// The version numbers of a subject.
    Versions(String, DeletedFilter),
    /// A version of a subject.
    Version(String, Selector, DeletedFilter),
    /// The ids of the schemas that reference a version.
    ReferencedBy(String, Selector),
    /// A schema.
    Schema(SchemaSelector),
    /// The subjects that have a schema.
    SubjectsOf(SchemaSelector, DeletedFilter),
    /// The subjects and versions that have a schema.
    VersionsOf(SchemaSelector, DeletedFilter),
    /// The version of a subject that equals a schema.
    Lookup(String, Draft, DeletedFilter),
    /// Whether a schema is compatible with one version of a subject, or else could be its next version.
    Compatibility(String, Option<Selector>, Draft),
    /// The compatibility level and the other settings. With `true`, a subject also has those of its context.
    Level(Option<String>, bool),
    /// The mode. With `true`, a subject without one has that of the registry.
    Mode(Option<String>, bool),
}

impl Query {
    /// Whether only a deletion can change a successful answer. Such an answer needs no news from the log.
    #[must_use]
    pub const fn is_lasting(&self) -> bool {
        matches!(self, Self::Schema(_) | Self::Version(_, Selector::Number(_), _) | Self::Lookup(..))
    }
}

/// A request that may write records.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Change {
    /// Makes a schema the next version of a subject, unless the subject has it.
    Register(String, Draft),
    /// Deletes one version or a whole subject.
    Delete {
        /// The subject.
        subject: String,
        /// `None` for all versions.
        version: Option<Selector>,
        /// Whether versions that are already soft-deleted are removed for good.
        is_permanent: bool,
    },
    /// Sets a compatibility level, or removes all settings.
    Level(Option<String>, Option<Level>),
    /// Changes settings. A broker of an earlier release knows only [`Self::Level`].
    Settings(Option<String>, Settings),
    /// Sets or removes a mode. With `true`, an import may begin although there are schemas.
    Mode(Option<String>, Option<Mode>, bool),
}

impl Change {
    /// Returns the operation that the user needs, and its subject. `None` is the whole registry.
    ///
    /// An import chooses ids, which all subjects share. So modes and explicit ids are the registry's business.
    #[must_use]
    pub fn permission(&self) -> (Operation, Option<&str>) {
        match self {
            Self::Register(subject, _) => (Operation::Write, Some(subject)),
            Self::Delete { subject, .. } => (Operation::Delete, Some(subject)),
            Self::Level(subject, _) | Self::Settings(subject, _) => (Operation::AlterConfigs, subject.as_deref()),
            Self::Mode(..) => (Operation::AlterConfigs, None),
        }
    }

    /// Whether the change may be planned again although its records may have been written.
    #[must_use]
    pub const fn is_repeatable(&self) -> bool {
        matches!(self, Self::Register(..) | Self::Level(_, Some(_)) | Self::Settings(..) | Self::Mode(_, Some(_), _))
    }
}

/// Describes the change without the text of a schema, for the audit log.
impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scope =
            |subject: &Option<String>| subject.as_ref().map_or_else(|| "all".to_owned(), |name| format!("'{name}'"));
        match self {
            Self::Register(subject, _) => write!(f, "register under '{subject}'"),
            Self::Delete { subject, is_permanent: true, .. } => write!(f, "delete permanently from '{subject}'"),
            Self::Delete { subject, .. } => write!(f, "delete from '{subject}'"),
            Self::Level(subject, level) => write!(f, "set the compatibility of {} to {}", scope(subject), json!(level)),
            Self::Settings(subject, all) => write!(f, "set {:?} of {}", all.keys().collect::<Vec<_>>(), scope(subject)),
            Self::Mode(subject, mode, _) => write!(f, "set the mode of {} to {}", scope(subject), json!(mode)),
        }
    }
}
