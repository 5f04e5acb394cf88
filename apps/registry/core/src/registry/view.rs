//! The registry at one place in its log. It answers queries and plans changes, while replay goes on beside it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use millrace_pools::json_values;
use millrace_types::Offset;
use millrace_types::schema::{Part, SchemaUse, Strategy};
use serde_json::Value;

use super::access::Access;
use super::asking::{Asking, CHANGE_BYTES_MAX};
use super::catalog::{Catalog, StoredSchema, VALUES_MAX, key_size};
use super::error::{Code, RegistryError};
use super::model::Id;
use super::parsed::ParserState;
use super::record::{Position, Record};
use super::records::{self, Choice};
use super::request::{Change, DeletedFilter, Query, ResponseOptions, SchemaSelector};
use super::{delete, read, register, settings, survey};
use crate::format::{Encoder, Schema};

/// The most ids that another registry has retired, and that one change records in passing.
const RETIREMENTS_MAX: usize = 100;

/// The estimated bytes of a JSON value in a tree.
const VALUE_BYTES: usize = 128;

/// The text that one call of [`View::prepare`] parses.
const PREPARED_BYTES: usize = 256 << 10;

/// The outcome of a change that is allowed.
#[derive(Debug, Clone)]
pub struct Plan {
    /// The records, which must be appended as one batch. There are none if nothing changes.
    pub records: Vec<Record>,
    /// The offset that the first record must get.
    pub at: Offset,
    /// The response, for the time when the records are committed.
    pub answer: Value,
    /// The subject or context that needs more memory, and an estimate of the bytes.
    pub growth: Option<(String, usize)>,
}

/// A state of the registry. While it exists, the next replay copies the catalog's maps, but no schema.
pub struct View {
    pub(super) catalog: Arc<Catalog>,
    pub(super) position: Position,
    pub(super) parsed: Option<Arc<Mutex<ParserState>>>,
    pub(super) max_bytes: usize,
}

impl View {
    /// Returns a view that never parses, and never waits for one that does. It fails with
    /// [`RegistryError::NeedsParser`] instead.
    #[must_use]
    pub fn without_parser(self) -> Self {
        Self { parsed: None, ..self }
    }

    fn asking<'a>(&'a self, access: Access<'a>) -> Asking<'a> {
        Asking { catalog: &self.catalog, parsed: self.parsed.as_deref(), access, max_bytes: self.max_bytes }
    }

    /// Adds some schemas to the index of fingerprints. A registration has to search the text of all others.
    pub fn prepare(&self) {
        self.asking(&|_, _| true)
            .parser()
            .iter_mut()
            .for_each(|parsed| parsed.extend_index(&self.catalog, PREPARED_BYTES));
    }

    /// The place in the log, and an estimate of the memory in use.
    #[must_use]
    pub fn extent(&self) -> (Position, usize) {
        (self.position, self.catalog.bytes)
    }

    /// The memory of each subject and context. This visits all versions.
    #[must_use]
    pub fn sizes(&self) -> BTreeMap<&str, usize> {
        self.catalog.sizes()
    }

    /// Answers a query.
    ///
    /// # Errors
    /// The refusal for the client.
    pub fn read(&self, query: &Query, options: ResponseOptions, access: Access<'_>) -> Result<Value, RegistryError> {
        read::answer(&self.asking(access), query, options)
    }

    /// Returns the id and the parsed form of a schema, to decode records.
    ///
    /// # Errors
    /// There is no such schema for this user, it cannot be parsed, or there is no memory for it now.
    pub fn schema(&self, wanted: &SchemaSelector, access: Access<'_>) -> Result<(Id, Arc<Schema>), RegistryError> {
        records::lend(&self.asking(access), wanted)
    }

    /// Returns the encoder for one part of the records of a topic.
    ///
    /// # Errors
    /// As [`Self::schema`], or the schema has rules that a writer must run.
    pub fn encoder(
        &self,
        topic: &str,
        part: Part,
        choice: &Choice,
        access: Access<'_>,
    ) -> Result<Encoder, RegistryError> {
        records::encoder(&self.asking(access), topic, part, choice)
    }

    /// Returns the reason why a topic with validation refuses a schema, if it does.
    ///
    /// # Errors
    /// The view has no parser.
    pub fn objection(&self, used: &SchemaUse) -> Result<Option<String>, RegistryError> {
        records::objection(&self.asking(&|_, _| true), used)
    }

    /// Whether a topic that validates `part` has no subject with a version, and so refuses every schema.
    #[must_use]
    pub fn lacks_subject(&self, topic: &str, part: Part, strategy: Strategy) -> bool {
        records::lacks_subject(&self.asking(&|_, _| true), topic, part, strategy)
    }

    /// Names some of the things that are not served, beginning at `from`, which is 0 at first. Also returns the next
    /// value of `from`, unless all is checked.
    ///
    /// # Errors
    /// The view has no parser.
    pub fn survey(&self, from: u64) -> Result<(Vec<String>, Option<u64>), RegistryError> {
        let cx = self.asking(&|_, _| true);
        let (found, next) = survey::of_schemas(&cx, from)?;
        Ok(([if from == 0 { survey::of_settings(&cx) } else { Vec::new() }, found].concat(), next))
    }

    /// Returns the ids, each with a subject, that would name other schemas if `other` replaced this registry: it has
    /// another text for them, or has yet to give them out.
    #[must_use]
    pub fn ids_contested_by(&self, other: &Self) -> Vec<(Id, String)> {
        let is_contested = |own: &&Arc<StoredSchema>| match other.catalog.get(&own.key) {
            Some(theirs) => theirs.definition.digest() != own.definition.digest(),
            None => own.key.id > other.catalog.highest_id(),
        };
        let named = |own: &Arc<StoredSchema>| {
            let (subject, _) = self.catalog.version_keys(&own.key, DeletedFilter::With).next()?;
            Some((own.key.id, subject.clone()))
        };
        self.catalog.arrivals.values().filter(is_contested).filter_map(named).collect()
    }

    /// Whether any version has an id, be it a deleted version.
    #[must_use]
    pub fn has_ids(&self) -> bool {
        let has_version =
            |own: &Arc<StoredSchema>| self.catalog.version_keys(&own.key, DeletedFilter::With).next().is_some();
        self.catalog.arrivals.values().any(has_version)
    }

    /// Plans to replace the records of old retired ids by their bits, if that is due. This bounds the compacted log.
    #[must_use]
    pub fn plan_fold(&self) -> Option<Plan> {
        let records = Some(self.catalog.fold_retired()).filter(|records| !records.is_empty())?;
        Some(Plan { records, at: self.position.offset, answer: Value::Null, growth: None })
    }

    /// Plans a change. The state stays as it is until the records are replayed.
    ///
    /// # Errors
    /// The refusal for the client.
    pub fn plan(&self, change: &Change, access: Access<'_>) -> Result<Plan, RegistryError> {
        let cx = self.asking(access);
        let (operation, scope) = change.permission();
        cx.require(operation, scope)?;
        let target = |subject: &str| {
            let target = cx.unalias(subject);
            cx.require(operation, Some(&target)).map(|()| target)
        };
        let (mut records, answer) = match change {
            Change::Register(subject, draft) => register::plan(&cx, &target(subject)?, draft),
            Change::Delete { subject, version, is_permanent } => {
                delete::plan(&cx, &target(subject)?, *version, *is_permanent)
            }
            Change::Level(subject, level) => settings::set_level(&cx, subject.as_deref(), *level),
            Change::Settings(subject, changed) => settings::set(&cx, subject.as_deref(), changed),
            Change::Mode(subject, mode, is_forced) => settings::set_mode(&cx, subject.as_deref(), *mode, *is_forced),
        }?;
        // A record takes up to 16 bytes besides its key and value.
        let size = |record: &Record| 16 + record.key.len() + record.value.as_ref().map_or(0, |value| value.len());
        if records.iter().map(size).sum::<usize>() > CHANGE_BYTES_MAX {
            return Code::TooLarge.refuse(format!("The change needs records of more than {CHANGE_BYTES_MAX} bytes."));
        }
        // Inherited metadata and rules add up, and replay would skip such a record.
        if records.iter().filter_map(|record| record.value.as_ref()).any(|value| json_values(value) > VALUES_MAX) {
            return Code::TooLarge.refuse(format!("The change needs a record of more than {VALUES_MAX} JSON values."));
        }
        let growing = match change {
            Change::Register(subject, _) => Some(cx.unalias(subject)),
            Change::Delete { .. } => None,
            Change::Level(scope, _) | Change::Settings(scope, _) | Change::Mode(scope, ..) => scope.clone(),
        };
        let growth = growing.zip(records.first().and_then(memory));
        if !records.is_empty() {
            let keys = cx.catalog.unrecorded.iter().rev().take(RETIREMENTS_MAX);
            records.extend(
                keys.filter_map(|key| Some(delete::retirement(cx.catalog, key, *cx.catalog.retired.get(key)?))),
            );
        }
        Ok(Plan { records, at: self.position.offset, answer, growth })
    }
}

/// An estimate of the memory that `record` takes after its replay, unless it is a tombstone.
fn memory(record: &Record) -> Option<usize> {
    let value = record.value.as_ref()?;
    Some(key_size(&record.key) + value.len() + VALUE_BYTES * json_values(value))
}
