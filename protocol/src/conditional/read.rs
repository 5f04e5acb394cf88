//! A read by key, and its result.

use std::time::Duration;

use bytes::Bytes;
use millrace_types::Offset;

use super::ABSENT;
use crate::raw_record::{put_field, take_field};
use crate::varint::{put_varint, take_varint};

/// Asks for one key, or for keys in the order of their bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Query {
    /// The first key.
    pub from: Bytes,
    /// The start of all keys; `None` asks for the key `from` alone.
    pub prefix: Option<Bytes>,
    /// The most entries.
    pub limit: u32,
}

/// The result of a [`Query`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Page {
    /// The entries show all records below this offset. A watch goes on from here.
    pub end: Offset,
    /// A reader of the log that begins below this offset may miss deletions.
    pub complete_from: Offset,
    /// The number of all keys of the partition.
    pub keys: u64,
    /// Their size, as `conditional.append.max.bytes` counts it.
    pub bytes: u64,
    /// Whether the query matches further keys.
    pub has_more: bool,
    /// The entries, in the order of their keys.
    pub entries: Vec<Entry>,
}

/// The last record of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// The key.
    pub key: Bytes,
    /// The value.
    pub value: Bytes,
    /// The record's offset.
    pub revision: Offset,
    /// The lease, if the key is a lock.
    pub lease: Option<Lease>,
}

/// The lease of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Lease {
    /// The fencing token.
    pub token: Offset,
    /// The time to live of the last grant or renewal.
    pub ttl: Duration,
    /// The part of it that was left at the read, by the leader's clock.
    pub remaining: Duration,
}

impl Query {
    /// Asks for `key` alone.
    #[must_use]
    pub const fn key(key: Bytes) -> Self {
        Self { from: key, prefix: None, limit: 1 }
    }

    /// Asks for the keys that begin with `prefix`. `after` is the last key of the previous page.
    #[must_use]
    pub fn prefix(prefix: Bytes, after: Option<&[u8]>, limit: u32) -> Self {
        Self { from: after.map(|key| [key, &[0]].concat()).unwrap_or_default().into(), prefix: Some(prefix), limit }
    }

    /// Returns the content of the tagged field.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        put_field(&mut out, Some(&self.from));
        put_field(&mut out, self.prefix.as_deref());
        put_varint(&mut out, self.limit.into());
        out.into()
    }

    /// Reads the tagged field; `None` if it is malformed.
    #[must_use]
    pub fn decode(mut field: &[u8]) -> Option<Self> {
        let mut bytes = || take_field(&mut field, "key").ok().map(|bytes| bytes.map(Bytes::copy_from_slice));
        Some(Self { from: bytes()??, prefix: bytes()?, limit: number(&mut field)? })
    }
}

impl Page {
    /// The most entries of a page.
    pub const MAX_ENTRIES: usize = 10_000;
    /// A page ends with the entry that takes it beyond this size.
    pub const MAX_BYTES: usize = 1 << 20;

    /// Returns the content of the tagged field.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        let keys = self.keys.cast_signed();
        let bytes = self.bytes.cast_signed();
        for number in [self.end, self.complete_from, keys, bytes, self.has_more.into()] {
            put_varint(&mut out, number);
        }
        for entry in &self.entries {
            put_field(&mut out, Some(&entry.key));
            put_field(&mut out, Some(&entry.value));
            put_varint(&mut out, entry.revision);
            put_varint(&mut out, entry.lease.map_or(ABSENT, |lease| lease.token));
            for time in entry.lease.iter().flat_map(|lease| [lease.ttl, lease.remaining]) {
                put_varint(&mut out, time.as_millis().try_into().unwrap_or(i64::MAX));
            }
        }
        out.into()
    }

    /// Reads the tagged field; `None` if it is malformed.
    #[must_use]
    pub fn decode(field: &Bytes) -> Option<Self> {
        let rest = &mut &field[..];
        let end = number(rest)?;
        let complete_from = number(rest)?;
        let keys = number(rest)?;
        let bytes = number(rest)?;
        let has_more = number::<u8>(rest)? != 0;
        let mut entries = Vec::new();
        while !rest.is_empty() && entries.len() < Self::MAX_ENTRIES {
            let mut bytes = || Some(field.slice_ref(take_field(rest, "entry").ok()??));
            let key = bytes()?;
            let value = bytes()?;
            let revision = number(rest)?;
            let token = number(rest)?;
            let mut time = || number(rest).map(Duration::from_millis);
            let lease = if token == ABSENT { None } else { Some(Lease { token, ttl: time()?, remaining: time()? }) };
            entries.push(Entry { key, value, revision, lease });
        }
        rest.is_empty().then_some(Self { end, complete_from, keys, bytes, has_more, entries })
    }
}

fn number<T: TryFrom<i64>>(bytes: &mut &[u8]) -> Option<T> {
    take_varint(bytes).ok()?.try_into().ok()
}
