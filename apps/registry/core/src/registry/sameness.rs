//! Finds the stored schema that is the same as a client's.

use super::asking::Asking;
use super::catalog::StoredSchema;
use super::contract;
use super::error::RegistryError;
use super::model::Definition;
use super::names::split;
use super::request::{DeletedFilter, Draft};
use super::settings;
use crate::format::{Format, Identity, Schema, Strictness};

/// The text that a registration adds to the index, so that the index keeps up with a stream of them.
const INDEXED_BYTES: usize = 32 << 10;

/// A client's schema for a subject. It is parsed only if no version has its very text.
pub(super) struct SchemaLookup<'a> {
    cx: &'a Asking<'a>,
    subject: &'a str,
    pub(super) definition: Definition,
    is_normalized: bool,
    parsed: Option<Drafted>,
}

pub(super) struct Drafted {
    pub(super) schema: Schema,
    identity: Identity,
    /// The reason why it could not be a new schema. Another registry may have taken it.
    pub(super) flaw: Option<RegistryError>,
}

impl<'a> SchemaLookup<'a> {
    pub(super) fn new(cx: &'a Asking<'a>, subject: &'a str, draft: &Draft) -> Result<Self, RegistryError> {
        let is_normalized =
            draft.normalize || settings::in_scope(cx.catalog, Some(subject)).get("normalize") == Some(&true.into());
        Ok(Self { cx, subject, definition: cx.define(subject, draft)?, is_normalized, parsed: None })
    }

    /// Adds the metadata and the rules that the subject's next version would get.
    pub(super) fn inherit(&mut self) {
        let latest = self.cx.latest(self.subject).map(|stored| &stored.definition);
        contract::inherit(&mut self.definition, latest, &settings::in_scope(self.cx.catalog, Some(self.subject)));
    }

    pub(super) fn parsed(&mut self) -> Result<&Drafted, RegistryError> {
        if let Some(drafted) = self.parsed.take() {
            return Ok(self.parsed.insert(drafted));
        }
        let parse = |strictness| self.cx.parse(self.subject, &self.definition, strictness);
        let (schema, flaw) = match parse(Strictness::New) {
            Ok(schema) => (schema, None),
            Err(flaw) => (parse(Strictness::Imported).map_err(|_| flaw.clone())?, Some(flaw)),
        };
        Ok(self.parsed.insert(Drafted { identity: schema.identity(), schema, flaw }))
    }

    fn has_references_of(&self, stored: &StoredSchema) -> bool {
        stored.definition.has_references_of(&self.definition, split(self.subject).0)
    }

    fn has_frame_of(&self, stored: &StoredSchema, with_version: bool) -> bool {
        stored.definition.format() == self.definition.format()
            && contract::is_same(&stored.definition, &self.definition, with_version)
    }

    pub(super) fn has_text_of(&self, stored: &StoredSchema) -> bool {
        stored.definition.schema == self.definition.schema && self.has_references_of(stored)
    }

    /// Returns how far the parsed schema is from being `stored`, if it counts as the same. `names` are its own.
    fn distance(&self, stored: &StoredSchema, names: &[&str]) -> Result<Option<u8>, RegistryError> {
        let Some(Drafted { identity: own, .. }) = &self.parsed else { return Ok(None) };
        let text = &stored.definition.schema;
        let has_references = self.has_references_of(stored);
        // A generated class has its references inside.
        let is_avro = self.definition.format() == Ok(Format::Avro);
        let is_inlined = is_avro && self.definition.references.is_empty();
        // This spares a broker that has just started the parsing of all that it holds.
        let lacks_names =
            || !names.iter().rev().all(|name| text.contains(name)) && text.contains('{') && !text.contains("\\u");
        let is_other = if has_references { stored.identity.get().is_none() && lacks_names() } else { !is_inlined };
        if is_other {
            return Ok(None);
        }
        let Some(other) = self.cx.parser()?.identity(self.cx.catalog, stored) else { return Ok(None) };
        let is_equal = [
            has_references && own.canonical == other.canonical,
            own.resolved == other.resolved,
            (self.is_normalized && own.normal == other.normal) || (is_avro && own.resolved == other.normal),
        ];
        Ok((0..).zip(is_equal).find_map(|(distance, is_equal)| is_equal.then_some(distance)))
    }

    /// Searches the versions of the subject. The closest one counts, and of several the newest that is not deleted.
    pub(super) fn find_version(
        &mut self,
        deleted: DeletedFilter,
    ) -> Result<Option<(i32, &'a StoredSchema)>, RegistryError> {
        let mut versions = self.cx.catalog.versions(self.subject, deleted);
        versions.sort_by_key(|(number, version)| (version.is_deleted, std::cmp::Reverse(*number)));
        let all = versions
            .iter()
            .filter_map(|(number, it)| Some((*number, self.cx.catalog.schema(self.subject, it.id).ok()?)));
        let all: Vec<(i32, &StoredSchema)> = all.filter(|(_, stored)| self.has_frame_of(stored, false)).collect();
        // Equal text needs no parser. That is quick, and also finds imported schemas that the parser refuses.
        if let Some(found) = all.iter().find(|(_, stored)| self.has_text_of(stored)) {
            return Ok(Some(*found));
        }
        if all.is_empty() {
            return Ok(None);
        }
        self.parsed()?;
        let names = self.names();
        let mut close = Vec::new();
        for one in all {
            close.extend(self.distance(one.1, &names)?.map(|distance| (distance, one)));
        }
        Ok(close.into_iter().min_by_key(|(distance, _)| *distance).map(|(_, one)| one))
    }

    fn names(&self) -> Vec<&str> {
        self.parsed.as_ref().map(|drafted| drafted.schema.names()).unwrap_or_default()
    }

    /// Whether a new version may take the id of `stored`. It would show the stored text, which may have comments.
    fn may_share(&self, stored: &'a StoredSchema, names: &[&str]) -> Result<bool, RegistryError> {
        let is_near = stored.key.context == split(self.subject).0
            && self.has_frame_of(stored, true)
            && self.has_references_of(stored);
        Ok(is_near
            && (self.has_text_of(stored)
                || self.distance(stored, names)?.is_some() && self.cx.may_read_any([&stored.key])))
    }

    /// Whether an import may give the schema the id of `stored`.
    pub(super) fn is(&mut self, stored: &'a StoredSchema) -> Result<bool, RegistryError> {
        self.parsed()?;
        self.may_share(stored, &[])
    }

    /// Searches all subjects of the context for a schema whose id a new version may share.
    pub(super) fn find_schema(&mut self) -> Result<Option<&'a StoredSchema>, RegistryError> {
        let catalog = self.cx.catalog;
        let normal = self.parsed()?.identity.normal;
        self.cx.parser()?.extend_index(catalog, INDEXED_BYTES);
        let mut candidates = self.cx.parser()?.candidates(catalog, normal);
        let names = self.names();
        candidates.sort_by_key(|stored| (stored.definition.schema != self.definition.schema, stored.key.id));
        for stored in candidates {
            if self.may_share(stored, &names)? {
                return Ok(Some(stored));
            }
        }
        Ok(None)
    }
}
