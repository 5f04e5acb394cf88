//! Parses the catalog's schemas, and finds them by their fingerprints.
//!
//! A new version takes the id of an equal schema, found in an index by fingerprint. After a start, the broker builds
//! that index in the background, parsing 1 MiB of schema text a second. A registration also searches the schemas that
//! are not indexed yet, so its result does not depend on the index's progress.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::catalog::{Catalog, StoredSchema};
use super::error::{Code, RegistryError};
use super::model::{Definition, VersionKey};
use crate::format::{Identity, Schema, SchemaCache, SchemaText, Strictness};

/// The state of the parser. It outlasts the copies of one catalog.
#[derive(Default)]
pub(super) struct ParserState {
    library: SchemaCache,
    /// The bytes of the schemas that are kept.
    pub(super) limit: usize,
    /// The loosest fingerprint and the arrival of each schema below `indexed`.
    pub(super) index: BTreeSet<(u128, u64)>,
    indexed: u64,
}

struct Entry<'a>(&'a Catalog, &'a StoredSchema);

impl SchemaText for Entry<'_> {
    type Error = RegistryError;

    fn key(&self) -> u64 {
        self.1.arrival
    }

    fn text(&self) -> &str {
        &self.1.definition.schema
    }

    fn references(&self) -> Result<Vec<(String, Self)>, RegistryError> {
        references(self.0, &self.1.definition, &self.1.key.context)
    }
}

fn references<'a>(
    catalog: &'a Catalog,
    of: &Definition,
    context: &str,
) -> Result<Vec<(String, Entry<'a>)>, RegistryError> {
    let entry = |version_key: VersionKey| match catalog.version(&version_key) {
        Some(version) => Ok(Entry(catalog, catalog.schema(&version_key.0, version.id)?)),
        None => no_reference(&version_key),
    };
    of.references.iter().map(|one| Ok((one.name.clone(), entry(one.version_key(context))?))).collect()
}

pub(super) fn no_reference<T>(version_key: &VersionKey) -> Result<T, RegistryError> {
    let (subject, version) = version_key;
    Code::InvalidSchema.refuse(format!("Invalid schema: the referenced subject '{subject}' has no version {version}."))
}

impl ParserState {
    pub(super) fn get(&mut self, catalog: &Catalog, stored: &StoredSchema) -> Result<Arc<Schema>, RegistryError> {
        let schema = self.library.get(stored.definition.format()?, &Entry(catalog, stored));
        self.library.trim(self.limit);
        schema
    }

    /// Returns a schema for a request that keeps it. Together, such requests exceed the limit by at most one schema.
    pub(super) fn lend(&mut self, catalog: &Catalog, stored: &StoredSchema) -> Result<Arc<Schema>, RegistryError> {
        let schema = self.get(catalog, stored)?;
        // The library has one of the counts. With a third one, the schema is lent already, and costs nothing more.
        if Arc::strong_count(&schema) == 2 && self.library.bytes_besides(&schema) > self.limit {
            drop(schema);
            self.library.trim(self.limit);
            return Err(RegistryError::NoMemory);
        }
        Ok(schema)
    }

    /// Parses a client's schema for a subject of `context`.
    pub(super) fn draft(
        &mut self,
        catalog: &Catalog,
        definition: &Definition,
        context: &str,
        strictness: Strictness,
    ) -> Result<Schema, RegistryError> {
        let format = definition.format()?;
        let sources = self.library.sources(format, references(catalog, definition, context)?);
        self.library.trim(self.limit);
        Ok(Schema::parse_as(strictness, format, &definition.schema, &sources?)?)
    }

    /// Returns the fingerprints of a stored schema. Each schema is parsed for this only once.
    pub(super) fn identity(&mut self, catalog: &Catalog, stored: &StoredSchema) -> Option<Identity> {
        *stored.identity.get_or_init(|| self.get(catalog, stored).ok().map(|schema| schema.identity()))
    }

    /// Adds schemas to the index in the order of their arrival, until about `bytes` of text are parsed. Drops the
    /// deleted ones first, if they are the majority.
    pub(super) fn extend_index(&mut self, catalog: &Catalog, mut bytes: usize) {
        if self.index.len() > 2 * catalog.arrivals.len() {
            // An older copy of the catalog also lacks the schemas that have arrived since.
            self.index.retain(|(_, at)| *at >= catalog.next_arrival || catalog.arrivals.contains_key(at));
        }
        for stored in catalog.arrivals.range(self.indexed..).map(|(_, stored)| stored) {
            if bytes == 0 {
                return;
            }
            let cost = if stored.identity.get().is_some() { 1 } else { 1024 + stored.definition.schema.len() };
            let print = self.identity(catalog, stored).map(|identity| (identity.normal, stored.arrival));
            self.index.extend(print);
            self.indexed = stored.arrival + 1;
            bytes = bytes.saturating_sub(cost);
        }
    }

    /// Returns the schemas that have the fingerprint `normal`, and those that the index does not have yet.
    pub(super) fn candidates<'a>(&self, catalog: &'a Catalog, normal: u128) -> Vec<&'a StoredSchema> {
        let known = self.index.range((normal, 0)..=(normal, u64::MAX)).filter_map(|(_, at)| catalog.arrivals.get(at));
        known.chain(catalog.arrivals.range(self.indexed..).map(|(_, stored)| stored)).map(|stored| &**stored).collect()
    }
}
