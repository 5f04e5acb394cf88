//! Parses schemas together with their references, and keeps the latest results.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use super::catalog::{Catalog, Stored};
use super::error::{Code, RegistryError};
use super::model::{Definition, Reference, fnv};
use crate::format::{MAX_REFERENCES, MAX_TOTAL_BYTES, Schema, Source, json_values};

/// The most parsed schemas that are kept, and the most bytes of their text.
const KEPT_MAX: usize = 256;
const KEPT_BYTES_MAX: usize = 4 << 20;

/// Dense JSON counts as this much text for each value, because a parsed schema keeps parts of it as trees.
const VALUE_BYTES: usize = 16;

/// Other registries have accepted schemas that are not quite valid. Those stay usable, but no new one is taken.
#[derive(Clone, Copy)]
pub(super) enum Strictness {
    New,
    Stored,
}

/// The schemas that were parsed last, each with the bytes of its text and references.
#[derive(Default)]
pub(super) struct Parsed(VecDeque<(Arc<Definition>, Arc<Schema>, usize)>);

impl Parsed {
    pub(super) fn get(&mut self, catalog: &Catalog, stored: &Stored) -> Result<Arc<Schema>, RegistryError> {
        if let Some((_, schema, _)) = self.0.iter().find(|(known, ..)| Arc::ptr_eq(known, &stored.definition)) {
            return Ok(Arc::clone(schema));
        }
        let (schema, bytes) = parse(catalog, &stored.definition, Strictness::Stored)?;
        let schema = Arc::new(schema);
        self.0.push_front((Arc::clone(&stored.definition), Arc::clone(&schema), bytes));
        while self.0.len() > KEPT_MAX || self.0.iter().map(|(.., bytes)| bytes).sum::<usize>() > KEPT_BYTES_MAX {
            self.0.pop_back();
        }
        Ok(schema)
    }
}

/// Returns the hash of a stored schema's canonical form. Each schema is parsed for this only once.
pub(super) fn fingerprint(catalog: &Catalog, stored: &Stored) -> Option<u64> {
    let compute =
        || parse(catalog, &stored.definition, Strictness::Stored).ok().map(|(schema, _)| fnv(schema.canonical()));
    *stored.fingerprint.get_or_init(compute)
}

/// Returns the parsed schema, and the bytes of its text and references.
pub(super) fn parse(
    catalog: &Catalog,
    definition: &Definition,
    strictness: Strictness,
) -> Result<(Schema, usize), RegistryError> {
    let mut sources = Sources { catalog, seen: BTreeSet::new(), bytes: 0, found: Vec::new() };
    sources.add(&definition.references)?;
    let parse = match strictness {
        Strictness::New => Schema::parse,
        Strictness::Stored => Schema::parse_lenient,
    };
    let weight = |text: &str| text.len().max(VALUE_BYTES * json_values(text.as_bytes()));
    let bytes = weight(&definition.schema) + sources.found.iter().map(|source| weight(&source.text)).sum::<usize>();
    match parse(definition.format()?, &definition.schema, &sources.found) {
        Ok(schema) => Ok((schema, bytes)),
        Err(error) => Code::InvalidSchema.refuse(format!("Invalid schema: {error}")),
    }
}

/// Collects references, each after those that it needs.
struct Sources<'a> {
    catalog: &'a Catalog,
    seen: BTreeSet<&'a str>,
    bytes: usize,
    found: Vec<Source>,
}

impl<'a> Sources<'a> {
    /// A name stands for one schema, so only the first reference with that name counts. `seen` also bounds the depth,
    /// and ends the circles that an imported log may have.
    fn add(&mut self, references: &'a [Reference]) -> Result<(), RegistryError> {
        for Reference { name, subject, version } in references {
            if !self.seen.insert(name) {
                continue;
            }
            let Some(found) = self.catalog.version(&(subject.clone(), *version)) else {
                return no_reference(subject, *version);
            };
            let definition = &self.catalog.schema(found.id)?.definition;
            self.bytes += definition.schema.len();
            if self.seen.len() > MAX_REFERENCES || self.bytes > MAX_TOTAL_BYTES {
                return too_many_references();
            }
            self.add(&definition.references)?;
            self.found.push(Source { name: name.clone(), text: definition.schema.clone() });
        }
        Ok(())
    }
}

pub(super) fn no_reference<T>(subject: &str, version: i32) -> Result<T, RegistryError> {
    Code::InvalidSchema.refuse(format!("Invalid schema: the referenced subject '{subject}' has no version {version}."))
}

pub(super) fn too_many_references<T>() -> Result<T, RegistryError> {
    let limits = format!("{MAX_REFERENCES} others with {} MiB", MAX_TOTAL_BYTES >> 20);
    Code::InvalidSchema.refuse(format!("Invalid schema: it may reference at most {limits}, directly or indirectly."))
}
