//! The committed records of a key-value store. The checkers read the headers without the broker's code.

use std::collections::BTreeMap;

use bytes::Bytes;
use millrace_client::Header;
use millrace_protocol::conditional::{ABSENT, Condition, EXPECTED_KEY_OFFSET, EXPECTED_OFFSET, FENCE, LEASE_MS};
use millrace_types::Offset;

use super::Record;
use crate::queue::Micros;

/// The number of a group, and that of a key in it. Key 0 is the lock, which fences the writes to its group.
pub type Key = [u8; 2];

/// A record of a store.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Change {
    /// The key.
    pub key: Key,
    /// The value, or `None` for a tombstone.
    pub value: Option<Bytes>,
    /// The offset that the record must get.
    pub offset: Option<Offset>,
    /// The revision that the key must have.
    pub expected: Option<Offset>,
    /// The token that the lock must have.
    pub fence: Option<Offset>,
    /// The time to live.
    pub lease: Option<Micros>,
}

impl Change {
    /// Reads a record of the log.
    #[must_use]
    pub fn of(record: &Record, headers: &[Header]) -> Self {
        let number = |name: &str| {
            let value = headers.iter().find(|header| &*header.key == name)?.value.as_deref()?;
            str::from_utf8(value).ok()?.split(':').next()?.parse::<i64>().ok()
        };
        Self {
            key: record.key.as_deref().and_then(|key| key.try_into().ok()).unwrap_or_default(),
            value: record.value.clone(),
            offset: number(EXPECTED_OFFSET),
            expected: number(EXPECTED_KEY_OFFSET),
            fence: number(FENCE),
            lease: number(LEASE_MS).map(|ms| 1_000 * ms.unsigned_abs()),
        }
    }

    /// Whether only a leader that ends a lease writes such a record.
    #[must_use]
    pub const fn is_expiry(&self) -> bool {
        self.key[1] == 0 && self.value.is_none() && self.fence.is_none()
    }
}

/// All records that were ever committed.
#[derive(Debug, Default)]
pub struct KeyLog {
    /// The records by offset.
    pub changes: BTreeMap<Offset, Change>,
    /// The highest high watermark so far.
    pub end: Offset,
}

impl KeyLog {
    /// The revision, the value and the token that `key` has after the records below `end`.
    #[must_use]
    pub fn entry(&self, key: Key, end: Offset) -> Option<(Offset, &Bytes, Option<Offset>)> {
        let (offset, last) = self.changes.range(..end).rfind(|(_, change)| change.key == key)?;
        Some((*offset, last.value.as_ref()?, last.lease.map(|_| last.fence.unwrap_or(*offset))))
    }

    /// The first condition of `change` that fails at `offset`, and the number that it finds there.
    #[must_use]
    pub fn unmet(&self, change: &Change, offset: Offset) -> Option<(Condition, Offset)> {
        let token = self.entry([change.key[0], 0], offset).and_then(|(.., token)| token);
        let revision = self.entry(change.key, offset).map(|(revision, ..)| revision);
        let conditions = [
            (Condition::Fence, change.fence, token.unwrap_or(ABSENT)),
            (Condition::Offset, change.offset, offset),
            (Condition::KeyOffset, change.expected, revision.unwrap_or(ABSENT)),
        ];
        conditions.into_iter().find_map(|(kind, expected, found)| (expected? != found).then_some((kind, found)))
    }
}
