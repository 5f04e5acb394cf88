//! The state that the records of the log add up to.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::error::{Code, RegistryError};
use super::model::{Definition, Id, Level, Mode, Selector, is_in_context};
use super::record::{self, ConfigValue, DeleteSubjectValue, Key, ModeValue, Record, RetiredValue, SchemaValue};
use super::request::Deleted;
use crate::format::json_values;

/// The most JSON values in the key or the value of a record. Both are read as trees.
const VALUES_MAX: usize = 10_000;

/// The estimated bytes of a retired id.
const RETIRED_BYTES: usize = 48;

/// A subject and one of its version numbers.
pub(super) type Place = (String, i32);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Version {
    pub(super) id: Id,
    pub(super) is_deleted: bool,
}

#[derive(Debug)]
pub(super) struct Stored {
    pub(super) definition: Arc<Definition>,
    /// The versions that have this id; never empty.
    pub(super) places: BTreeSet<Place>,
    /// The hash of the canonical form, once it is known. It is `None` if the schema cannot be parsed.
    pub(super) fingerprint: OnceCell<Option<u64>>,
}

#[derive(Debug, Default)]
pub(super) struct Catalog {
    /// No subject is without versions.
    pub(super) subjects: BTreeMap<String, BTreeMap<i32, Version>>,
    pub(super) schemas: BTreeMap<Id, Stored>,
    /// The schemas that reference each version.
    referrers: BTreeMap<Place, BTreeSet<Id>>,
    pub(super) levels: BTreeMap<Option<String>, Level>,
    pub(super) modes: BTreeMap<Option<String>, Mode>,
    /// The digests of the ids whose last version was deleted permanently.
    pub(super) retired: BTreeMap<Id, u64>,
    /// The retired ids that have no record of their own yet, because another registry deleted them or the log lost them.
    pub(super) unrecorded: BTreeSet<Id>,
    /// The bytes under which the log has each key. Compaction compares bytes, and writers differ in field order.
    spellings: BTreeMap<Key, Vec<Bytes>>,
    /// An estimate of the memory in use.
    pub(super) bytes: usize,
}

impl Catalog {
    /// Applies the next record of the log. Returns `None` if the record has no meaning here.
    pub(super) fn apply(&mut self, Record { key: spelling, value }: &Record) -> Option<()> {
        if value.iter().chain([spelling]).any(|json| json_values(json) > VALUES_MAX) {
            return None;
        }
        let key: Key = serde_json::from_slice(spelling).ok()?;
        if key.subject().is_some_and(is_in_context) {
            return None;
        }
        match &key {
            Key::Schema { subject, version } => {
                let (place, value) = ((subject.clone(), *version), decode::<SchemaValue>(value)?);
                match value {
                    Some(value) => self.put_version(place, value),
                    None => self.remove_version(&place),
                }
            }
            Key::Config { subject } => {
                set(&mut self.levels, subject, decode::<ConfigValue>(value)?.and_then(|value| value.level));
            }
            Key::Mode { subject } => set(&mut self.modes, subject, decode::<ModeValue>(value)?.map(|value| value.mode)),
            Key::DeleteSubject { subject } => {
                if let (Some(value), Some(all)) = (decode::<DeleteSubjectValue>(value)?, self.subjects.get_mut(subject))
                {
                    all.range_mut(..=value.version).for_each(|(_, version)| version.is_deleted = true);
                }
            }
            Key::Noop { retired: Some(id) } => {
                self.retire(*id, decode::<RetiredValue>(value)??.digest);
                self.unrecorded.remove(id);
                return Some(());
            }
            Key::Noop { retired: None } => return Some(()),
            Key::Unknown => return None,
        }
        self.note_spelling(key, spelling, value.is_some());
        Some(())
    }

    fn note_spelling(&mut self, key: Key, spelling: &[u8], has_value: bool) {
        // This also stands for the version or the setting, and for the copies of the subject.
        let size = |spelling: &[u8]| 256 + 4 * spelling.len();
        if !has_value {
            self.bytes -= self.spellings.remove(&key).iter().flatten().map(|known| size(known)).sum::<usize>();
            return;
        }
        let known = self.spellings.entry(key).or_default();
        if !known.iter().any(|known| **known == *spelling) {
            // A slice would keep the whole fetched page in memory.
            known.push(Bytes::copy_from_slice(spelling));
            self.bytes += size(spelling);
        }
    }

    fn put_version(&mut self, place: Place, SchemaValue { id, definition, deleted, .. }: SchemaValue) {
        if self.version(&place).is_some_and(|before| before.id != id) {
            self.remove_version(&place);
        }
        let stored = self.schemas.entry(id).or_insert_with(|| {
            for reference in &definition.references {
                self.referrers.entry((reference.subject.clone(), reference.version)).or_default().insert(id);
            }
            self.bytes += definition.size();
            Stored { definition: Arc::new(definition), places: BTreeSet::new(), fingerprint: OnceCell::new() }
        });
        stored.places.insert(place.clone());
        self.subjects.entry(place.0).or_default().insert(place.1, Version { id, is_deleted: deleted });
    }

    fn remove_version(&mut self, place: &Place) {
        let Some(versions) = self.subjects.get_mut(&place.0) else { return };
        let Some(Version { id, .. }) = versions.remove(&place.1) else { return };
        if versions.is_empty() {
            self.subjects.remove(&place.0);
        }
        let Some(stored) = self.schemas.get_mut(&id) else { return };
        stored.places.remove(place);
        if !stored.places.is_empty() {
            return;
        }
        let definition = Arc::clone(&stored.definition);
        self.schemas.remove(&id);
        self.bytes -= definition.size();
        for reference in &definition.references {
            let target = (reference.subject.clone(), reference.version);
            if self.referrers.get_mut(&target).is_some_and(|ids| ids.remove(&id) && ids.is_empty()) {
                self.referrers.remove(&target);
            }
        }
        if !self.retired.contains_key(&id) {
            self.retire(id, definition.digest());
            self.unrecorded.insert(id);
        }
    }

    fn retire(&mut self, id: Id, digest: u64) {
        if self.retired.insert(id, digest).is_none() {
            self.bytes += RETIRED_BYTES;
        }
    }

    /// Retires the ids of an earlier state that this one lacks: its log was replaced, or has lost records.
    pub(super) fn inherit_ids(&mut self, earlier: &Self) {
        for id in earlier.schemas.keys().chain(earlier.retired.keys()) {
            if self.schemas.contains_key(id) || self.retired.contains_key(id) {
                continue;
            }
            let present = earlier.schemas.get(id).map(|stored| stored.definition.digest());
            self.retire(*id, present.or_else(|| earlier.retired.get(id).copied()).unwrap_or_default());
            self.unrecorded.insert(*id);
        }
    }

    /// The highest id that has ever named a schema; 0 for none.
    pub(super) fn highest_id(&self) -> Id {
        let (present, retired) = (self.schemas.keys().next_back(), self.retired.keys().next_back());
        present.max(retired).map_or(0, |id| (*id).max(0))
    }

    pub(super) fn version(&self, (subject, number): &Place) -> Option<Version> {
        self.subjects.get(subject)?.get(number).copied()
    }

    /// Returns versions of a subject, in ascending order.
    pub(super) fn versions(&self, subject: &str, deleted: Deleted) -> Vec<(i32, Version)> {
        let all = self.subjects.get(subject).into_iter().flatten();
        all.filter(|(_, one)| deleted.admits(one.is_deleted)).map(|(number, one)| (*number, *one)).collect()
    }

    /// Like [`Self::versions`], but fails if there are none.
    pub(super) fn subject(&self, subject: &str, deleted: Deleted) -> Result<Vec<(i32, Version)>, RegistryError> {
        let versions = self.versions(subject, deleted);
        if versions.is_empty() {
            return Code::SubjectNotFound.refuse(format!("Subject '{subject}' not found."));
        }
        Ok(versions)
    }

    pub(super) fn select(
        &self,
        subject: &str,
        at: Selector,
        deleted: Deleted,
    ) -> Result<(i32, Version), RegistryError> {
        let mut versions = self.subject(subject, deleted)?.into_iter();
        let (found, name) = match at {
            Selector::Latest => (versions.next_back(), "latest".to_owned()),
            Selector::Number(wanted) => (versions.find(|(number, _)| *number == wanted), wanted.to_string()),
        };
        found.map_or_else(|| Code::VersionNotFound.refuse(format!("Version {name} not found.")), Ok)
    }

    pub(super) fn schema(&self, id: Id) -> Result<&Stored, RegistryError> {
        self.schemas.get(&id).map_or_else(|| no_schema(id), Ok)
    }

    pub(super) fn referrers(&self, place: &Place) -> impl Iterator<Item = Id> + use<'_> {
        self.referrers.get(place).into_iter().flatten().copied()
    }

    pub(super) fn places(&self, id: Id, deleted: Deleted) -> impl Iterator<Item = &Place> {
        let all = self.schemas.get(&id).into_iter().flat_map(|stored| &stored.places);
        all.filter(move |place| self.version(place).is_some_and(|version| deleted.admits(version.is_deleted)))
    }

    pub(super) fn level(&self, subject: Option<&str>) -> Level {
        self.levels.get(&subject.map(str::to_owned)).or_else(|| self.levels.get(&None)).copied().unwrap_or_default()
    }

    pub(super) fn mode(&self, subject: Option<&str>) -> Mode {
        match self.modes.get(&None).copied().unwrap_or_default() {
            Mode::ReadOnlyOverride => Mode::ReadOnlyOverride,
            global => self.modes.get(&subject.map(str::to_owned)).copied().unwrap_or(global),
        }
    }

    /// Returns the record that gives `key` a value.
    pub(super) fn put(&self, key: &Key, value: &impl Serialize) -> Record {
        let known = self.spellings.get(key).and_then(|all| all.last()).cloned();
        Record { key: known.unwrap_or_else(|| key.encode()), value: Some(record::encode(value)) }
    }

    /// Returns a tombstone for each spelling of `key`. A record that none of them matches would survive compaction.
    pub(super) fn tombstones(&self, key: &Key) -> Vec<Record> {
        self.spellings.get(key).into_iter().flatten().map(|key| Record { key: key.clone(), value: None }).collect()
    }
}

pub(super) fn no_schema<T>(id: Id) -> Result<T, RegistryError> {
    Code::SchemaNotFound.refuse(format!("Schema {id} not found."))
}

/// Returns `None` for a malformed value, and `Some(None)` for a tombstone.
fn decode<T: DeserializeOwned>(value: &Option<Bytes>) -> Option<Option<T>> {
    value.as_deref().map(serde_json::from_slice).transpose().ok()
}

fn set<T>(settings: &mut BTreeMap<Option<String>, T>, subject: &Option<String>, value: Option<T>) {
    match value {
        Some(value) => settings.insert(subject.clone(), value),
        None => settings.remove(subject),
    };
}
