//! The state and the user of one request, and the steps that several kinds of request share.

use std::collections::BTreeSet;

use millrace_types::acl::Operation;
use serde_json::Value;

use super::access::{Access, topic_of};
use super::catalog::{Catalog, Place};
use super::error::{Code, RegistryError};
use super::model::{self, Definition, Id, Mode, Reference, fnv, format_of};
use super::parsed::{self, Parsed, Strictness};
use super::request::{Deleted, Draft};
use crate::format::{Format, MAX_REFERENCES, Schema};

/// The most bytes of the keys and values of one change. They fit a batch of a topic with default settings.
pub(super) const CHANGE_BYTES_MAX: usize = 1_000_000;

/// The estimated memory above which the registry takes nothing new.
pub(super) const BYTES_MAX: usize = 64 << 20;

pub(super) struct Context<'a> {
    pub(super) catalog: &'a Catalog,
    pub(super) parsed: &'a mut Parsed,
    pub(super) access: Access<'a>,
    pub(super) max_bytes: usize,
}

impl Context<'_> {
    pub(super) fn require(&self, operation: Operation, topic: Option<&str>) -> Result<(), RegistryError> {
        let denied = || RegistryError::Denied(operation, topic.map(str::to_owned));
        (self.access)(operation, topic).then_some(()).ok_or_else(denied)
    }

    /// A user who may read the registry's own topic could fetch every schema from there.
    pub(super) fn may_read(&self, subject: &str) -> bool {
        (self.access)(Operation::Read, topic_of(subject)) || (self.access)(Operation::Read, None)
    }

    pub(super) fn require_read(&self, subject: &str) -> Result<(), RegistryError> {
        if self.may_read(subject) { Ok(()) } else { self.require(Operation::Read, topic_of(subject)) }
    }

    /// For requests that show only the user's own schema. Producers send them.
    pub(super) fn require_read_or_write(&self, subject: &str) -> Result<(), RegistryError> {
        if (self.access)(Operation::Write, topic_of(subject)) { Ok(()) } else { self.require_read(subject) }
    }

    /// Whether the user may read a subject that has one of `ids`, or whose schemas reference one. Records cannot be
    /// read without the references of their schema.
    pub(super) fn may_read_any(&self, ids: impl IntoIterator<Item = Id>) -> bool {
        let (mut open, mut seen) = (Vec::from_iter(ids), BTreeSet::new());
        while let Some(id) = open.pop() {
            if !seen.insert(id) {
                continue;
            }
            for place in self.catalog.places(id, Deleted::With) {
                if self.may_read(&place.0) {
                    return true;
                }
                open.extend(self.catalog.referrers(place));
            }
        }
        false
    }

    pub(super) fn require_read_version(&self, place: &Place) -> Result<(), RegistryError> {
        self.require_read(&place.0)
            .or_else(|no| self.may_read_any(self.catalog.referrers(place)).then_some(()).ok_or(no))
    }

    pub(super) fn require_read_references(&self, definition: &Definition) -> Result<(), RegistryError> {
        definition.references.iter().try_for_each(|one| self.require_read_version(&(one.subject.clone(), one.version)))
    }

    pub(super) fn require_writable(&self, subject: Option<&str>) -> Result<(), RegistryError> {
        match (self.catalog.mode(subject), subject) {
            (Mode::ReadWrite | Mode::Import, _) => Ok(()),
            (_, Some(subject)) => Code::NotPermitted.refuse(format!("Subject '{subject}' is in read-only mode.")),
            (_, None) => Code::NotPermitted.refuse("The registry is in read-only mode."),
        }
    }

    pub(super) fn require_room(&self) -> Result<(), RegistryError> {
        if self.catalog.bytes < self.max_bytes {
            return Ok(());
        }
        let limit = self.max_bytes >> 20;
        let or = if self.max_bytes < BYTES_MAX { ", or raise memory.budget.bytes" } else { "" };
        Code::NotPermitted.refuse(format!("The registry is full at {limit} MiB. Delete schemas permanently{or}."))
    }

    /// Checks the form of a client's schema, without parsing its text.
    pub(super) fn define(&self, draft: &Draft) -> Result<Definition, RegistryError> {
        for (field, value) in [("metadata", &draft.metadata), ("ruleSet", &draft.rule_set)] {
            if !value.as_ref().is_none_or(is_empty) {
                return Code::InvalidSchema.refuse(format!("Data contracts are not supported: remove '{field}'."));
            }
        }
        let format = format_of(draft.schema_type.as_deref())?;
        let Some(text) = draft.schema.as_ref().filter(|text| !text.trim().is_empty()) else {
            return Code::InvalidSchema.refuse("Empty schema: the field 'schema' must have its text.");
        };
        if text.len() > CHANGE_BYTES_MAX {
            return Code::TooLarge.refuse(format!("The schema has more than {CHANGE_BYTES_MAX} bytes."));
        }
        let references = draft.references.as_deref().unwrap_or_default();
        if references.len() > MAX_REFERENCES {
            return parsed::too_many_references();
        }
        Ok(Definition {
            schema_type: (format != Format::Avro).then(|| format.name().to_owned()),
            references: references.iter().map(|one| self.pin(one)).collect::<Result<_, _>>()?,
            metadata: None,
            rule_set: None,
            schema: text.clone(),
        })
    }

    /// Replaces the version -1 by the latest one, so that an id keeps its meaning.
    fn pin(&self, reference: &Reference) -> Result<Reference, RegistryError> {
        let subject = model::subject(&reference.subject)?;
        let latest = || self.catalog.versions(&subject, Deleted::Without).pop().map_or(-1, |(number, _)| number);
        let version = if reference.version == -1 { latest() } else { reference.version };
        Ok(Reference { name: reference.name.clone(), subject, version })
    }

    /// Parses a client's schema. An error could quote a reference, so only their readers get it.
    pub(super) fn parse(&self, definition: &Definition, strictness: Strictness) -> Result<Schema, RegistryError> {
        let parsed = parsed::parse(self.catalog, definition, strictness).map(|(schema, _)| schema);
        parsed.or_else(|error| self.require_read_references(definition).and(Err(error)))
    }

    /// Whether the schema `id` is `definition`, which parses as `schema`.
    pub(super) fn is_same(&mut self, id: Id, definition: &Definition, schema: &Canonical<'_>) -> bool {
        self.catalog.schemas.get(&id).is_some_and(|stored| {
            stored.definition.has_frame_of(definition)
                && parsed::fingerprint(self.catalog, stored) == Some(schema.fingerprint)
                && self.parsed.get(self.catalog, stored).is_ok_and(|known| known.canonical() == schema.text)
        })
    }

    /// Searches the versions of a subject for a client's schema, the newest first.
    pub(super) fn find(
        &mut self,
        subject: &str,
        wanted: &Definition,
        deleted: Deleted,
    ) -> Result<Found, RegistryError> {
        let mut versions = self.catalog.versions(subject, deleted);
        versions.sort_by_key(|(number, version)| (version.is_deleted, std::cmp::Reverse(*number)));
        // Equal text needs no parser. That is quick, and also finds imported schemas that the parser refuses.
        let has_text = |known: &Definition| known.schema == wanted.schema && known.has_frame_of(wanted);
        let is_equal = |id: Id| self.catalog.schemas.get(&id).is_some_and(|stored| has_text(&stored.definition));
        if let Some((number, version)) = versions.iter().find(|(_, version)| is_equal(version.id)) {
            return Ok(Found::Version(*number, version.id));
        }
        let schema = self.parse(wanted, Strictness::Stored)?;
        let canonical = Canonical::of(&schema);
        Ok(match versions.iter().find(|(_, version)| self.is_same(version.id, wanted, &canonical)) {
            Some((number, version)) => Found::Version(*number, version.id),
            None => Found::New(Box::new(schema)),
        })
    }
}

/// The result of a search in a subject.
pub(super) enum Found {
    Version(i32, Id),
    New(Box<Schema>),
}

/// The canonical form of a schema, with its hash.
pub(super) struct Canonical<'a> {
    text: &'a str,
    fingerprint: u64,
}

impl<'a> Canonical<'a> {
    pub(super) fn of(schema: &'a Schema) -> Self {
        Self { text: schema.canonical(), fingerprint: fnv(schema.canonical()) }
    }
}

/// Whether a value has nothing but empty lists and objects. The parser of requests bounds the depth.
fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.values().all(is_empty),
        _ => false,
    }
}
