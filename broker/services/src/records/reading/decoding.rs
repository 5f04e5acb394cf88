//! The schemas with which a search decodes records for its filter.
//!
//! A worker cannot wait for the registry. At a record with a new id it stops, and goes on when the id is looked up.

use std::collections::BTreeSet;

use millrace_protocol::RawRecord;
use millrace_types::schema::{Framed, Part};

use super::hit::headers;
use crate::records::form::Filter;
use crate::schemas::{Decoder, Name, name_of};

/// The most ids that are remembered. Binary records can look as if each named another one.
const ASKED_MAX: usize = 10_000;

/// The schemas of one request. The default decodes nothing.
#[derive(Debug, Default)]
pub(super) struct Decoding {
    /// Whether keys are decoded, and whether values are.
    parts: [bool; 2],
    /// Has only schemas that the user may read.
    decoder: Decoder,
    /// The ids that were looked up, with or without success.
    asked: BTreeSet<Name>,
}

/// The ids for which a search waits.
#[derive(Debug)]
pub(super) struct Missing {
    pub(super) partition: i32,
    /// The id at which it has stopped.
    pub(super) first: Name,
    /// That id, and those of the next records.
    pub(super) ids: BTreeSet<Name>,
}

impl Decoding {
    pub(super) fn of(filter: &Filter) -> Self {
        Self { parts: filter.reads(), ..Self::default() }
    }

    /// Returns the key and the value, each only if the filter looks at it and it names a schema.
    fn parts<'a>(&self, record: &RawRecord<'a>) -> [Option<(Part, Framed<'a>)>; 2] {
        [(Part::Key, record.key), (Part::Value, record.value)].map(|(part, bytes)| {
            Some((part, part.framed(bytes.filter(|_| self.parts[part as usize])?, headers(record))?))
        })
    }

    /// Returns the ids of the schemas that could make the filter admit `record`.
    pub(super) fn ids(&self, record: &RawRecord<'_>) -> [Option<Name>; 2] {
        self.parts(record).map(|part| part.map(name_of))
    }

    /// Returns an id of `record` that must be looked up first.
    pub(super) fn unasked(&self, record: &RawRecord<'_>) -> Option<Name> {
        self.ids(record).into_iter().flatten().find(|id| !self.asked.contains(id))
    }

    /// Returns the first ids of `records`, as many as one decoder holds. Known ones are among them, since
    /// [`Self::learn`] may forget all others.
    pub(super) fn first_ids<'a, 'b: 'a>(&self, records: impl Iterator<Item = &'a RawRecord<'b>>) -> BTreeSet<Name> {
        let mut ids = BTreeSet::new();
        for id in records.flat_map(|record| self.ids(record)).flatten() {
            ids.insert(id);
            if ids.len() == Decoder::IDS_MAX {
                break;
            }
        }
        ids
    }

    /// Takes the schemas that were `found` for the ids `asked`.
    pub(super) fn learn(&mut self, asked: BTreeSet<Name>, found: Decoder) {
        let added = found.schemas.keys().filter(|id| !self.decoder.schemas.contains_key(id)).count();
        if self.decoder.schemas.len() + added > Decoder::IDS_MAX || self.asked.len() >= ASKED_MAX {
            self.decoder = Decoder::default();
            self.asked.clear();
        }
        self.asked.extend(asked);
        self.decoder.schemas.extend(found.schemas);
    }

    /// Returns the JSON of the key and of the value.
    pub(super) fn decode(&self, record: &RawRecord<'_>) -> [Option<String>; 2] {
        self.parts(record).map(|part| Some(self.decoder.decode(part?)?.ok()?.json))
    }
}
