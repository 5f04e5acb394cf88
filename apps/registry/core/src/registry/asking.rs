//! The state and the user of one request, and the steps that several kinds of request share.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};

use millrace_types::acl::Operation;

use super::access::Access;
use super::catalog::{BYTES_MAX, Catalog, StoredSchema};
use super::contract;
use super::error::{Code, RegistryError};
use super::model::{Definition, Mode, Reference, SchemaKey, VersionKey, format_of};
use super::names::{self, split};
use super::parsed::ParserState;
use super::request::{DeletedFilter, Draft};
use crate::format::{Format, MAX_REFERENCES, Schema, Strictness};

/// The most bytes of the keys and values of one change. They fit a batch of a topic with default settings.
pub(super) const CHANGE_BYTES_MAX: usize = 1_000_000;

/// The least memory for parsed schemas.
const PARSED_BYTES_MIN: usize = 4 << 20;

pub(super) struct Asking<'a> {
    pub(super) catalog: &'a Catalog,
    pub(super) parsed: Option<&'a Mutex<ParserState>>,
    pub(super) access: Access<'a>,
    pub(super) max_bytes: usize,
}

impl<'a> Asking<'a> {
    pub(super) fn parser(&self) -> Result<MutexGuard<'a, ParserState>, RegistryError> {
        let mut parsed = self.parsed.ok_or(RegistryError::NeedsParser)?.lock().unwrap_or_else(PoisonError::into_inner);
        parsed.limit = (self.max_bytes / 4).max(PARSED_BYTES_MIN);
        Ok(parsed)
    }

    pub(super) fn require(&self, operation: Operation, subject: Option<&str>) -> Result<(), RegistryError> {
        let denied = || RegistryError::Denied(operation, subject.map(str::to_owned));
        (self.access)(operation, subject).then_some(()).ok_or_else(denied)
    }

    /// A user who may read the registry's own topic could fetch every schema from there.
    pub(super) fn may_read(&self, subject: &str) -> bool {
        (self.access)(Operation::Read, Some(subject)) || (self.access)(Operation::Read, None)
    }

    pub(super) fn require_read(&self, subject: &str) -> Result<(), RegistryError> {
        if self.may_read(subject) { Ok(()) } else { self.require(Operation::Read, Some(subject)) }
    }

    /// For requests that show only the user's own schema. Producers send them.
    pub(super) fn require_read_or_write(&self, subject: &str) -> Result<(), RegistryError> {
        if (self.access)(Operation::Write, Some(subject)) { Ok(()) } else { self.require_read(subject) }
    }

    /// Whether the user may read a subject that has one of `keys`, or whose schemas reference one. Records cannot be
    /// read without the references of their schema.
    pub(super) fn may_read_any(&self, keys: impl IntoIterator<Item = &'a SchemaKey>) -> bool {
        let mut open = Vec::from_iter(keys);
        let mut seen = BTreeSet::new();
        while let Some(key) = open.pop() {
            if !seen.insert(key) {
                continue;
            }
            for version_key in self.catalog.version_keys(key, DeletedFilter::With) {
                if self.may_read(&version_key.0) {
                    return true;
                }
                open.extend(self.catalog.referrers(version_key));
            }
        }
        false
    }

    pub(super) fn require_read_version(&self, version_key: &VersionKey) -> Result<(), RegistryError> {
        self.require_read(&version_key.0)
            .or_else(|no| self.may_read_any(self.catalog.referrers(version_key)).then_some(()).ok_or(no))
    }

    pub(super) fn require_read_references(&self, subject: &str, definition: &Definition) -> Result<(), RegistryError> {
        definition.references.iter().try_for_each(|one| self.require_read_version(&one.version_key(split(subject).0)))
    }

    /// Returns the subject for which `subject` is an alias, or else itself.
    pub(super) fn unalias(&self, subject: &str) -> String {
        let alias = self.catalog.settings.get(&Some(subject.to_owned())).and_then(|all| all.get("alias")?.as_str());
        names::qualify(alias.filter(|alias| !alias.is_empty()).unwrap_or(subject), split(subject).0)
    }

    /// Like [`Self::unalias`]. A subject that the default context lacks is also sought in the others.
    pub(super) fn seek(&self, subject: &str) -> String {
        let subject = self.unalias(subject);
        let is_final = self.catalog.subjects.contains_key(&subject) || !split(&subject).0.is_empty();
        let others = self.catalog.qualified_subjects().take_while(|_| !is_final);
        others.into_iter().find(|other| split(other).1 == subject).cloned().unwrap_or(subject)
    }

    /// The schema of the latest version that is not deleted.
    pub(super) fn latest(&self, subject: &str) -> Option<&'a StoredSchema> {
        self.catalog.schema(subject, self.catalog.versions(subject, DeletedFilter::Without).pop()?.1.id).ok()
    }

    pub(super) fn require_writable(&self, subject: Option<&str>) -> Result<(), RegistryError> {
        match (self.catalog.mode(subject), subject) {
            (Mode::ReadWrite | Mode::Import, _) => Ok(()),
            (_, Some(subject)) => Code::NotPermitted.refuse(format!("Subject '{subject}' is in read-only mode.")),
            (_, None) => Code::NotPermitted.refuse("The registry is in read-only mode."),
        }
    }

    /// The host divides `max_bytes` among the owners, and leaves room for others beside an owner that exceeds it.
    /// So this only keeps the log small enough for a replay.
    pub(super) fn require_capacity(&self) -> Result<(), RegistryError> {
        let most = (self.max_bytes.max(BYTES_MAX / 2) / 2).saturating_mul(3);
        if self.catalog.bytes < most {
            return Ok(());
        }
        let limit = self.max_bytes >> 20;
        let remedy = "Delete schemas permanently, or raise schema.registry.max.bytes.";
        Code::NotPermitted.refuse(format!("The registry is full at {limit} MiB. {remedy}"))
    }

    /// Checks the form of a client's schema for `subject`, without parsing its text.
    pub(super) fn define(&self, subject: &str, draft: &Draft) -> Result<Definition, RegistryError> {
        let mut edits = draft.schema_tags_to_add.iter().chain(&draft.schema_tags_to_remove).flatten();
        if edits.next().is_some() || draft.propagate_schema_tags == Some(true) {
            let fields = "'schemaTagsToAdd', 'schemaTagsToRemove' and 'propagateSchemaTags'";
            return Code::NotPermitted.refuse(format!("{fields} are not supported: write the tags into the schema."));
        }
        draft.metadata.iter().try_for_each(contract::check_metadata)?;
        draft.rule_set.iter().try_for_each(contract::check_rules)?;
        let metadata = draft.metadata.clone();
        let rule_set = draft.rule_set.clone();
        let format = format_of(draft.schema_type.as_deref())?;
        let Some(text) = draft.schema.as_ref().filter(|text| !text.trim().is_empty()) else {
            // Such a request changes only the metadata or the rules.
            return match self.latest(subject).filter(|_| metadata.is_some() || rule_set.is_some()) {
                Some(latest) => {
                    self.require_read(subject).map(|()| Definition { metadata, rule_set, ..latest.definition.clone() })
                }
                None => Code::InvalidSchema.refuse("Empty schema: the field 'schema' must have its text."),
            };
        };
        if text.len() > CHANGE_BYTES_MAX {
            return Code::TooLarge.refuse(format!("The schema has more than {CHANGE_BYTES_MAX} bytes."));
        }
        let references = draft.references.as_deref().unwrap_or_default();
        if references.len() > MAX_REFERENCES {
            return Code::InvalidSchema.refuse(format!("Invalid schema: it may have {MAX_REFERENCES} references."));
        }
        Ok(Definition {
            schema_type: (format != Format::Avro).then(|| format.name().to_owned()),
            references: references.iter().map(|one| self.pin(one, split(subject).0)).collect::<Result<_, _>>()?,
            metadata,
            rule_set,
            schema: text.clone(),
        })
    }

    /// Replaces the version -1 by the latest one, so that an id keeps its meaning.
    fn pin(&self, reference: &Reference, context: &str) -> Result<Reference, RegistryError> {
        let plain = names::subject(&reference.subject)?;
        let (target, _) = reference.version_key(context);
        let latest = || self.catalog.versions(&target, DeletedFilter::Without).pop().map_or(-1, |(number, _)| number);
        let version = if reference.version == -1 { latest() } else { reference.version };
        let subject = if context.is_empty() { plain } else { reference.subject.clone() };
        Ok(Reference { name: reference.name.clone(), subject, version })
    }

    /// Parses a client's schema. An error could quote a reference, so only their readers get it.
    pub(super) fn parse(
        &self,
        subject: &str,
        definition: &Definition,
        strictness: Strictness,
    ) -> Result<Schema, RegistryError> {
        let parsed = self.parser()?.draft(self.catalog, definition, split(subject).0, strictness);
        parsed.or_else(|error| self.require_read_references(subject, definition).and(Err(error)))
    }
}
