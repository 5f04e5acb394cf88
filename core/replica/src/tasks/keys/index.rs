//! The key index: the last record of each key that is not deleted.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;
use millrace_protocol::conditional::{ABSENT, Entry, KeyedRecord, Page, Query};
use millrace_types::{Instant, Offset};

use super::leases::{Leases, token_of};

/// The bytes that a key takes in a map beside its own: its share of a half-full node, and the allocator's rounding.
const OVERHEAD: usize = 96;

#[derive(Debug)]
struct Last {
    offset: Offset,
    value: Box<[u8]>,
}

/// The facts about a key that a check needs.
#[derive(Debug, Clone, Copy)]
pub(super) struct Version {
    pub(super) offset: Offset,
    pub(super) token: Option<Offset>,
    pub(super) bytes: u64,
}

impl Version {
    const ABSENT: Self = Self { offset: ABSENT, token: None, bytes: 0 };

    fn new(key: &[u8], value: &[u8], offset: Offset, token: Option<Offset>) -> Self {
        Self { offset, token, bytes: size(key, value, token.is_some()) }
    }
}

/// Invariant: `bytes` is the sum of [`size`] over `last`, and each key of `leases` is in `last`.
#[derive(Debug, Default)]
pub(super) struct Index {
    last: BTreeMap<Box<[u8]>, Last>,
    pub(super) leases: Leases,
    bytes: u64,
    keeps_values: bool,
}

impl Index {
    pub(super) fn new(keeps_values: bool) -> Self {
        Self { keeps_values, ..Self::default() }
    }

    pub(super) const fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn version(&self, key: &[u8]) -> Version {
        let version = |last: &Last| Version::new(key, &last.value, last.offset, self.leases.token(key));
        self.last.get(key).map_or(Version::ABSENT, version)
    }

    /// The version that `record` would give to its `key`.
    pub(super) fn version_after(&self, key: &[u8], record: &KeyedRecord<'_>) -> Version {
        self.kept(record).map_or(Version::ABSENT, |value| Version::new(key, value, record.offset, token_of(record)))
    }

    fn kept<'a>(&self, record: &KeyedRecord<'a>) -> Option<&'a [u8]> {
        record.value.map(|value| if self.keeps_values { value } else { &[] })
    }

    pub(super) fn apply(&mut self, record: &KeyedRecord<'_>, now: Instant) {
        let Some(key) = record.key else { return };
        let before = match self.kept(record) {
            Some(value) => self.last.insert(key.into(), Last { offset: record.offset, value: value.into() }),
            None => self.last.remove(key),
        };
        self.bytes -= before.map_or(0, |last| size(key, &last.value, self.leases.remove(key)));
        let version = self.version_after(key, record);
        self.bytes += version.bytes;
        if let Some((token, ttl)) = version.token.zip(record.conditions.lease) {
            self.leases.begin(key, token, ttl, now);
        }
    }

    /// The first key from `from` on whose last record is below `start`.
    pub(super) fn first_below(&self, from: &[u8], start: Offset) -> Option<&[u8]> {
        let mut later = self.last.range::<[u8], _>((Bound::Included(from), Bound::Unbounded));
        later.find(|(_, last)| last.offset < start).map(|(key, _)| &**key)
    }

    /// Forgets the keys whose last record is below `start`, and passes each to `forgotten`.
    pub(super) fn forget_below(&mut self, start: Offset, mut forgotten: impl FnMut(Box<[u8]>)) {
        for (key, last) in self.last.extract_if(.., |_, last| last.offset < start) {
            self.bytes -= size(&key, &last.value, self.leases.remove(&key));
            forgotten(key);
        }
    }

    /// Removes the greatest key, if it is above `floor`.
    pub(super) fn pop_above(&mut self, floor: &[u8]) -> Option<Box<[u8]>> {
        let (key, last) = self.last.last_entry().filter(|last| &**last.key() > floor)?.remove_entry();
        self.bytes -= size(&key, &last.value, self.leases.remove(&key));
        Some(key)
    }

    /// Returns the page for `query`, without the offsets of the log.
    pub(super) fn read(&self, query: &Query, now: Instant) -> Page {
        let prefix = query.prefix.as_deref();
        let from = prefix.unwrap_or_default().max(&query.from[..]);
        let matches = |key: &[u8]| prefix.map_or(key == from, |prefix| key.starts_with(prefix));
        let mut page = Page { keys: self.last.len() as u64, bytes: self.bytes, ..Page::default() };
        let limit = Page::MAX_ENTRIES.min(query.limit as usize);
        let mut bytes = 0;
        let later = self.last.range::<[u8], _>((Bound::Included(from), Bound::Unbounded));
        for (key, last) in later.take_while(|(key, _)| matches(key)) {
            page.has_more = page.entries.len() >= limit || bytes >= Page::MAX_BYTES;
            if page.has_more {
                break;
            }
            bytes += key.len() + last.value.len();
            let value = Bytes::copy_from_slice(&last.value);
            let lease = self.leases.describe(key, now);
            page.entries.push(Entry { key: Bytes::copy_from_slice(key), value, revision: last.offset, lease });
        }
        page
    }
}

/// The memory of a key. With a lease it is in three maps. The allocator's size classes add up to a quarter.
fn size(key: &[u8], value: &[u8], has_lease: bool) -> u64 {
    let maps = if has_lease { 3 } else { 1 };
    (OVERHEAD * maps + (key.len() * maps + value.len()) * 5 / 4) as u64
}
