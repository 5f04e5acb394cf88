//! The state that the records of the log add up to.
//!
//! A `_schemas` that was copied from another registry may hold twice `schema.registry.max.bytes`, and at least 256 MiB.
//! A broker sometimes has to read `_schemas` again from the start, as after a forced recovery of that topic. It answers
//! from its old state meanwhile, so the registry then uses twice its usual memory.
//!
//! To decode records, a broker also keeps schemas in parsed form. These may take a quarter of
//! `schema.registry.max.bytes`, but at least 4 MiB, plus one more schema. Records whose schemas do not fit stay
//! undecoded.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, OnceLock, Weak};

use bytes::Bytes;
use millrace_pools::json_values;
use millrace_types::schema::SchemaId;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use uuid::Uuid;

use super::contract;
use super::error::{Code, RegistryError};
use super::model::{Definition, Id, Mode, SchemaKey, Selector, VersionKey, fnv, tree_size};
use super::names::{GLOBAL, is_within, qualify, split};
use super::record::{
    self, DeleteSubjectValue, Key, ModeValue, Record, RetiredValue, SchemaValue, StatedGuid, WordValue,
};
use super::request::DeletedFilter;
use super::settings::Settings;
use crate::format::{Identity, Schema};

/// The most JSON values in the key or the value of a record. Both are read as trees.
pub(super) const VALUES_MAX: usize = 10_000;

/// The estimated bytes of a retired id.
const RETIRED_BYTES: usize = 128;

/// The words of [`Catalog::blocked`]: a million bits in 128 KiB.
const BLOCKED_WORDS: usize = 1 << 14;

/// The most ids in [`Catalog::foldable`]. One change displaces fewer, and the next replay finds any others.
const FOLDABLE_MAX: usize = 4_000;

/// The most ids that one batch folds. Their records stay below the size of a change.
const FOLDED_MAX: usize = 1_000;

/// The default of the memory for schemas.
pub(super) const BYTES_MAX: usize = 256 << 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Version {
    pub(super) id: Id,
    pub(super) is_deleted: bool,
}

/// One schema. All copies of the catalog share it.
#[derive(Debug)]
pub(super) struct StoredSchema {
    pub(super) key: SchemaKey,
    pub(super) definition: Definition,
    /// The number of schemas that have arrived before it.
    pub(super) arrival: u64,
    pub(super) guid: Uuid,
    /// Whether its record has the GUID.
    pub(super) states_guid: bool,
    /// The fingerprints, once they are known. They are `None` if the schema cannot be parsed.
    pub(super) identity: OnceLock<Option<Identity>>,
    /// The parsed schema, while it is kept and has its descriptor.
    pub(super) described: Mutex<Weak<Schema>>,
}

impl StoredSchema {
    /// The value of a record that gives this schema to a version.
    pub(super) fn value(&self, version_key: VersionKey, deleted: bool) -> SchemaValue {
        let (subject, version) = version_key;
        let stated = StatedGuid::of(self.states_guid.then_some(self.guid));
        SchemaValue { subject, version, id: self.key.id, definition: self.definition.clone(), stated, deleted }
    }
}

#[derive(Debug, Clone, Default)]
pub(super) struct Catalog {
    /// No subject is without versions.
    pub(super) subjects: BTreeMap<String, BTreeMap<i32, Version>>,
    /// Each schema with the versions that have it, of which there is at least one.
    schemas: BTreeMap<SchemaKey, (Arc<StoredSchema>, BTreeSet<VersionKey>)>,
    pub(super) arrivals: BTreeMap<u64, Arc<StoredSchema>>,
    pub(super) next_arrival: u64,
    guids: BTreeSet<(Uuid, u64)>,
    /// The schemas that reference each version.
    referrers: BTreeMap<VersionKey, BTreeSet<SchemaKey>>,
    pub(super) settings: BTreeMap<Option<String>, Settings>,
    pub(super) modes: BTreeMap<Option<String>, Mode>,
    /// The digests of the ids whose last version was deleted permanently.
    pub(super) retired: BTreeMap<SchemaKey, u64>,
    retired_bytes: usize,
    /// A bit for each retired id whose digest was dropped. Ids can share a bit, which can only refuse an import.
    blocked: Vec<u64>,
    /// Ids in `blocked` whose own records are still in the log.
    foldable: BTreeSet<SchemaKey>,
    /// The retired ids that have no record of their own yet, because another registry deleted them or the log lost them.
    pub(super) unrecorded: BTreeSet<SchemaKey>,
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
        match &key {
            Key::Schema { subject, version } => {
                let version_key = (subject.clone(), *version);
                let value = decode::<SchemaValue>(value)?;
                match value {
                    Some(value) => self.put_version(version_key, value),
                    None => self.remove_version(&version_key),
                }
            }
            Key::Config { subject } => {
                let mut new = decode::<Settings>(value)?;
                new.iter_mut().for_each(|all| all.retain(|name, value| name != "subject" && !value.is_null()));
                let size = |all: Option<&Settings>| all.map_or(0, settings_size);
                self.bytes = self.bytes + size(new.as_ref()) - size(self.settings.get(subject));
                set(&mut self.settings, subject, new);
            }
            Key::Mode { subject } => set(&mut self.modes, subject, decode::<ModeValue>(value)?.map(|value| value.mode)),
            Key::DeleteSubject { subject } => {
                if let (Some(value), Some(all)) = (decode::<DeleteSubjectValue>(value)?, self.subjects.get_mut(subject))
                {
                    all.range_mut(..=value.version).for_each(|(_, version)| version.is_deleted = true);
                }
            }
            Key::ClearSubject { subject } => {
                let names =
                    self.subjects.iter().filter(|(name, _)| value.is_some() && is_within(name, subject.as_deref()));
                let all = names.flat_map(|(name, all)| {
                    all.iter().filter(|(_, it)| it.is_deleted).map(|(at, _)| (name.clone(), *at))
                });
                all.collect::<Vec<VersionKey>>().iter().for_each(|version_key| self.remove_version(version_key));
            }
            Key::Noop { retired: Some(id), context, .. } => {
                let retired = SchemaKey { id: *id, context: context.clone() };
                match decode::<RetiredValue>(value)? {
                    Some(value) => self.retire(&retired, value.digest),
                    None => self.drop_digest(&retired),
                }
                self.foldable.remove(&retired);
                self.unrecorded.remove(&retired);
                return Some(());
            }
            Key::Noop { word: Some(word), .. } => {
                self.blocked.resize(BLOCKED_WORDS, 0);
                *self.blocked.get_mut(*word)? |= decode::<WordValue>(value)??.bits;
                return Some(());
            }
            Key::Noop { retired: None, .. } | Key::Context => return Some(()),
            Key::Unknown => return None,
        }
        self.note_spelling(key, spelling, value.is_some());
        Some(())
    }

    fn note_spelling(&mut self, key: Key, spelling: &[u8], has_value: bool) {
        if !has_value {
            self.bytes -= self.spellings.remove(&key).iter().flatten().map(|known| key_size(known)).sum::<usize>();
            return;
        }
        let known = self.spellings.entry(key).or_default();
        if !known.iter().any(|known| **known == *spelling) {
            // A slice would keep the whole fetched page in memory.
            known.push(Bytes::copy_from_slice(spelling));
            self.bytes += key_size(spelling);
        }
    }

    fn put_version(
        &mut self,
        version_key: VersionKey,
        SchemaValue { id, definition, stated, deleted, .. }: SchemaValue,
    ) {
        if self.version(&version_key).is_some_and(|before| before.id != id) {
            self.remove_version(&version_key);
        }
        let key = SchemaKey::of(&version_key.0, id);
        let (_, version_keys) = self.schemas.entry(key.clone()).or_insert_with(|| {
            for reference in &definition.references {
                self.referrers.entry(reference.version_key(&key.context)).or_default().insert(key.clone());
            }
            let guid = stated.get().unwrap_or_else(|| contract::guid(&definition));
            let states_guid = stated.get().is_some();
            let arrival = self.next_arrival;
            self.bytes += definition.size();
            self.next_arrival = arrival + 1;
            let stored = Arc::new(StoredSchema {
                key,
                definition,
                arrival,
                guid,
                states_guid,
                identity: OnceLock::new(),
                described: Mutex::default(),
            });
            self.guids.insert((guid, arrival));
            self.arrivals.insert(arrival, Arc::clone(&stored));
            (stored, BTreeSet::new())
        });
        version_keys.insert(version_key.clone());
        self.subjects.entry(version_key.0).or_default().insert(version_key.1, Version { id, is_deleted: deleted });
    }

    fn remove_version(&mut self, version_key: &VersionKey) {
        let Some(versions) = self.subjects.get_mut(&version_key.0) else { return };
        let Some(Version { id, .. }) = versions.remove(&version_key.1) else { return };
        if versions.is_empty() {
            self.subjects.remove(&version_key.0);
        }
        let key = SchemaKey::of(&version_key.0, id);
        let is_last = self
            .schemas
            .get_mut(&key)
            .is_some_and(|(_, version_keys)| version_keys.remove(version_key) && version_keys.is_empty());
        let Some((stored, _)) = is_last.then(|| self.schemas.remove(&key)).flatten() else { return };
        self.arrivals.remove(&stored.arrival);
        self.guids.remove(&(stored.guid, stored.arrival));
        self.bytes -= stored.definition.size();
        for target in stored.definition.references.iter().map(|reference| reference.version_key(&key.context)) {
            if self.referrers.get_mut(&target).is_some_and(|keys| keys.remove(&key) && keys.is_empty()) {
                self.referrers.remove(&target);
            }
        }
        if !self.retired.contains_key(&key) {
            self.retire(&key, stored.definition.digest());
            self.unrecorded.insert(key);
        }
    }

    fn retire(&mut self, key: &SchemaKey, digest: u64) {
        if self.retired.insert(key.clone(), digest).is_none() {
            let size = RETIRED_BYTES + key.context.len();
            self.bytes += size;
            self.retired_bytes += size;
        }
    }

    /// Drops the digests of the lowest retired ids beyond `most` bytes. The highest id stays, since new ids follow it.
    pub(super) fn trim_retired(&mut self, most: usize) {
        if self.retired_bytes <= most {
            return;
        }
        let mut dropped = Vec::new();
        let mut left = self.retired_bytes;
        for key in self.retired.keys().take(self.retired.len() - 1).filter(|key| !self.unrecorded.contains(*key)) {
            left -= RETIRED_BYTES + key.context.len();
            dropped.push(key.clone());
            if left <= most {
                break;
            }
        }
        for key in dropped {
            self.drop_digest(&key);
            if self.foldable.len() < FOLDABLE_MAX {
                self.foldable.insert(key);
            }
        }
    }

    fn drop_digest(&mut self, key: &SchemaKey) {
        let size = RETIRED_BYTES + key.context.len();
        let (word, bit) = blocked_bit(key);
        self.blocked.resize(BLOCKED_WORDS, 0);
        self.blocked[word] |= bit;
        if self.retired.remove(key).is_some() {
            self.bytes -= size;
            self.retired_bytes -= size;
        }
    }

    /// Returns the words of some ids without a digest, and then the tombstones of those ids' own records.
    pub(super) fn fold_retired(&self) -> Vec<Record> {
        // New ids follow the highest one that has a record, so that record must stay.
        let highest = self.retired.keys().rfind(|key| !self.unrecorded.contains(*key));
        let keys = || self.foldable.iter().take(FOLDED_MAX).filter(move |key| Some(*key) < highest);
        let words: BTreeSet<usize> = keys().map(|key| blocked_bit(key).0).collect();
        let put = |word: usize| {
            let key = Key::Noop { retired: None, context: String::new(), word: Some(word) };
            self.put(&key, &WordValue { bits: self.blocked[word] })
        };
        let tombstones = keys().map(|key| Record { key: Key::of_retired(key).encode(), value: None });
        words.into_iter().map(put).chain(tombstones).collect()
    }

    /// Whether the unused id `key` is known to have named no other schema than that with `digest`.
    pub(super) fn may_import(&self, key: &SchemaKey, digest: u64) -> bool {
        let (word, bit) = blocked_bit(key);
        let is_new = self.blocked.get(word).is_none_or(|bits| bits & bit == 0);
        self.retired.get(key).map_or(is_new, |known| *known == digest)
    }

    /// Retires the ids of an earlier state that this one lacks: its log was replaced, or has lost records.
    pub(super) fn inherit_ids(&mut self, earlier: &Self) {
        self.blocked.resize(self.blocked.len().max(earlier.blocked.len()), 0);
        self.blocked.iter_mut().zip(&earlier.blocked).for_each(|(own, bits)| *own |= bits);
        for key in earlier.schemas.keys().chain(earlier.retired.keys()) {
            if self.schemas.contains_key(key) || self.retired.contains_key(key) {
                continue;
            }
            let present = earlier.get(key).map(|stored| stored.definition.digest());
            self.retire(key, present.or_else(|| earlier.retired.get(key).copied()).unwrap_or_default());
            self.unrecorded.insert(key.clone());
        }
    }

    /// The parts of `bytes` that belong to subjects or contexts. A shared schema counts for its first subject.
    pub(super) fn sizes(&self) -> BTreeMap<&str, usize> {
        let texts = self.schemas.values().filter_map(|(stored, all)| Some((&all.first()?.0, stored.definition.size())));
        let settings = self.settings.iter().filter_map(|(scope, all)| Some((scope.as_ref()?, settings_size(all))));
        let keys = self.spellings.iter().filter_map(|(key, all)| {
            let subject = match key {
                Key::Schema { subject, .. } | Key::DeleteSubject { subject } => subject,
                Key::Config { subject } | Key::Mode { subject } => subject.as_ref()?,
                _ => return None,
            };
            Some((subject, all.iter().map(|known| key_size(known)).sum::<usize>()))
        });
        let mut sizes: BTreeMap<&str, usize> = BTreeMap::new();
        texts.chain(settings).chain(keys).for_each(|(subject, size)| *sizes.entry(subject).or_default() += size);
        sizes
    }

    /// The highest id that has ever named a schema in any context; 0 for none.
    pub(super) fn highest_id(&self) -> Id {
        let present = self.schemas.keys().next_back();
        let retired = self.retired.keys().next_back();
        present.max(retired).map_or(0, |key| key.id.max(0))
    }

    /// The lowest id from `least` on that has ever named a schema in any context.
    pub(super) fn first_id_from(&self, least: Id) -> Option<Id> {
        let from = SchemaKey { id: least, context: String::new() };
        let present = self.schemas.range(&from..).next().map(|(key, _)| key.id);
        present.into_iter().chain(self.retired.range(&from..).next().map(|(key, _)| key.id)).min()
    }

    pub(super) fn version(&self, version_key: &VersionKey) -> Option<Version> {
        let (subject, number) = version_key;
        self.subjects.get(subject)?.get(number).copied()
    }

    /// Returns versions of a subject, in ascending order.
    pub(super) fn versions(&self, subject: &str, deleted: DeletedFilter) -> Vec<(i32, Version)> {
        let all = self.subjects.get(subject).into_iter().flatten();
        all.filter(|(_, one)| deleted.admits(one.is_deleted)).map(|(number, one)| (*number, *one)).collect()
    }

    /// Like [`Self::versions`], but fails if there are none.
    pub(super) fn subject(&self, subject: &str, deleted: DeletedFilter) -> Result<Vec<(i32, Version)>, RegistryError> {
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
        deleted: DeletedFilter,
    ) -> Result<(i32, Version), RegistryError> {
        let mut versions = self.subject(subject, deleted)?.into_iter();
        let (found, name) = match at {
            Selector::Latest => (versions.next_back(), "latest".to_owned()),
            Selector::Number(wanted) => (versions.find(|(number, _)| *number == wanted), wanted.to_string()),
        };
        found.map_or_else(|| Code::VersionNotFound.refuse(format!("Version {name} not found.")), Ok)
    }

    pub(super) fn get(&self, key: &SchemaKey) -> Option<&StoredSchema> {
        self.schemas.get(key).map(|(stored, _)| &**stored)
    }

    /// The schema that a version of `subject` has.
    pub(super) fn schema(&self, subject: &str, id: Id) -> Result<&StoredSchema, RegistryError> {
        self.get(&SchemaKey::of(subject, id)).map_or_else(|| no_schema(id), Ok)
    }

    /// The schemas of all contexts that have this id or GUID.
    pub(super) fn named(&self, id: SchemaId) -> Vec<&StoredSchema> {
        match id {
            SchemaId::Number(id) => {
                let all = self.schemas.range(SchemaKey::of("", id)..).take_while(|(key, _)| key.id == id);
                all.map(|(_, (stored, _))| &**stored).collect()
            }
            SchemaId::Guid(guid) => {
                let all = self.guids.range((guid, 0)..=(guid, u64::MAX));
                all.filter_map(|(_, arrival)| Some(&**self.arrivals.get(arrival)?)).collect()
            }
        }
    }

    /// The subjects outside of the default context.
    pub(super) fn qualified_subjects(&self) -> impl Iterator<Item = &String> {
        self.subjects.range(":.".to_owned()..":/".to_owned()).map(|(name, _)| name)
    }

    pub(super) fn referrers(&self, version_key: &VersionKey) -> impl Iterator<Item = &SchemaKey> + use<'_> {
        self.referrers.get(version_key).into_iter().flatten()
    }

    pub(super) fn version_keys(
        &self,
        key: &SchemaKey,
        deleted: DeletedFilter,
    ) -> impl Iterator<Item = &VersionKey> + use<'_> {
        let all = self.schemas.get(key).into_iter().flat_map(|(_, version_keys)| version_keys);
        all.filter(move |version_key| {
            self.version(version_key).is_some_and(|version| deleted.admits(version.is_deleted))
        })
    }

    pub(super) fn mode(&self, subject: Option<&str>) -> Mode {
        let context = subject.map(|subject| qualify("", split(subject).0));
        let modes = [subject.map(str::to_owned), context, None, Some(GLOBAL.to_owned())]
            .map(|scope| self.modes.get(&scope).copied());
        let overriding = modes[1..].iter().flatten().find(|mode| **mode == Mode::ReadOnlyOverride);
        overriding.or_else(|| modes.iter().flatten().next()).copied().unwrap_or_default()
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

/// The word and the mask of an id in [`Catalog::blocked`]. A million consecutive ids of one context share no bit.
fn blocked_bit(key: &SchemaKey) -> (usize, u64) {
    let place = fnv(&key.context).wrapping_add(u64::from(key.id.unsigned_abs()));
    (usize::try_from(place / 64 % BLOCKED_WORDS as u64).unwrap_or(0), 1 << (place % 64))
}

/// This also stands for the version or the setting, and for the copies of the subject.
pub(super) const fn key_size(spelling: &[u8]) -> usize {
    256 + 4 * spelling.len()
}

fn settings_size(all: &Settings) -> usize {
    tree_size(&Value::Object(all.clone()))
}

pub(super) fn no_schema<T>(id: impl std::fmt::Display) -> Result<T, RegistryError> {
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
