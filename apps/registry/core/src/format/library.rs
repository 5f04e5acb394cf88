//! Parses each stored schema once, shares it among its referrers, and keeps the latest ones within a limit of memory.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use super::error::SchemaError;
use super::limits::{REFERENCES, TOTAL_BYTES};
use super::protobuf;
use super::schema::{Format, Schema, Source, Strictness};

/// A stored schema before it is parsed.
pub trait SchemaText: Sized {
    /// The reason why a schema cannot be found or parsed.
    type Error: From<SchemaError>;

    /// A number that stands for the text for as long as the library exists.
    fn key(&self) -> u64;
    /// The text.
    fn text(&self) -> &str;
    /// The direct references, with their names.
    fn references(&self) -> Result<Vec<(String, Self)>, Self::Error>;
}

/// A text, its format, and a hash of the keys of its references.
type Key = (u64, Format, u64);

/// The parsed schemas.
#[derive(Debug, Default)]
pub struct SchemaCache {
    /// Each schema with the time of its last use.
    kept: BTreeMap<Key, (Arc<Schema>, u64)>,
    by_use: BTreeMap<u64, Key>,
    uses: u64,
    bytes: usize,
}

/// The references of one schema. A name stands for its first schema, which is `None` while its own are collected. That
/// bounds the depth, and ends the circles that an imported log may have.
#[derive(Default)]
struct Walk {
    seen: BTreeMap<String, Option<(Key, Arc<Schema>)>>,
    bytes: usize,
}

impl SchemaCache {
    /// Returns a stored schema.
    pub fn get<T: SchemaText>(&mut self, format: Format, stored: &T) -> Result<Arc<Schema>, T::Error> {
        let (hash, sources) = self.collect(format, stored.references()?, &mut Walk::default())?;
        Ok(self.parse((stored.key(), format, hash), stored.text(), &sources)?)
    }

    /// Returns the references of a schema that is not stored.
    pub fn sources<T: SchemaText>(
        &mut self,
        format: Format,
        references: Vec<(String, T)>,
    ) -> Result<Vec<Source>, T::Error> {
        Ok(self.collect(format, references, &mut Walk::default())?.1)
    }

    /// Drops the least recently used schemas until `limit` bytes are left. One that is in use stays, and still counts.
    pub fn trim(&mut self, limit: usize) {
        let mut from = 0;
        while self.bytes > limit
            && let Some((&used, &key)) = self.by_use.range(from..).next()
        {
            from = used + 1;
            if self.kept.get(&key).is_some_and(|(schema, _)| Arc::strong_count(schema) == 1) {
                self.by_use.remove(&used);
                self.bytes -= self.kept.remove(&key).map_or(0, |(schema, _)| schema.memory());
            }
        }
    }

    /// The bytes of all schemas but `schema` and its references.
    pub fn bytes_besides(&self, schema: &Schema) -> usize {
        self.bytes.saturating_sub(schema.total_memory())
    }

    fn collect<T: SchemaText>(
        &mut self,
        format: Format,
        references: Vec<(String, T)>,
        walk: &mut Walk,
    ) -> Result<(u64, Vec<Source>), T::Error> {
        let mut hasher = DefaultHasher::new();
        let mut sources = Vec::new();
        for (name, stored) in references {
            if format == Format::Protobuf && protobuf::is_well_known(&name) {
                continue;
            }
            if !walk.seen.contains_key(&name) {
                walk.seen.insert(name.clone(), None);
                walk.bytes += stored.text().len();
                REFERENCES.check(walk.seen.len()).and_then(|()| TOTAL_BYTES.check(walk.bytes))?;
                let (hash, inner) = self.collect(format, stored.references()?, walk)?;
                let key = (stored.key(), format, hash);
                let schema = self.parse(key, stored.text(), &inner).map_err(|error| error.in_reference(&name))?;
                walk.seen.insert(name.clone(), Some((key, schema)));
            }
            if let Some(Some((key, schema))) = walk.seen.get(&name) {
                (&name, key).hash(&mut hasher);
                sources.push(Source { name, schema: Arc::clone(schema) });
            }
        }
        Ok((hasher.finish(), sources))
    }

    fn parse(&mut self, key: Key, text: &str, sources: &[Source]) -> Result<Arc<Schema>, SchemaError> {
        let schema = match self.kept.get(&key) {
            Some((schema, used)) => {
                self.by_use.remove(used);
                Arc::clone(schema)
            }
            None => {
                let schema = Schema::parse_as(Strictness::Stored, key.1, text, sources)?;
                self.bytes += schema.memory();
                Arc::new(schema)
            }
        };
        self.uses += 1;
        self.by_use.insert(self.uses, key);
        self.kept.insert(key, (Arc::clone(&schema), self.uses));
        Ok(schema)
    }
}
