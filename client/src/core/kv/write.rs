//! A change of one key, with its conditions.

use std::time::Duration;

use bytes::Bytes;
use millrace_protocol::conditional::{ABSENT, Conditions, Fence};
use millrace_types::{Offset, Timestamp};

use crate::model::conditions::headers;
use crate::record::{BatchBuilder, RecordFields};

/// A change of one key. If one of its conditions fails, no change of its batch is written.
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use]
pub struct Write {
    key: Bytes,
    value: Option<Bytes>,
    fence: Option<(Bytes, Offset)>,
    /// The conditions other than the fence.
    conditions: Conditions<'static>,
}

impl Write {
    /// Sets the value of `key`.
    pub fn put(key: impl Into<Bytes>, value: impl Into<Bytes>) -> Self {
        Self { value: Some(value.into()), ..Self::delete(key) }
    }

    /// Deletes `key`.
    pub fn delete(key: impl Into<Bytes>) -> Self {
        Self { key: key.into(), value: None, fence: None, conditions: Conditions::default() }
    }

    /// Grants `lock` to `holder` if it is free. The write's revision is the fencing token.
    pub fn acquire(lock: impl Into<Bytes>, holder: impl Into<Bytes>, ttl: Duration) -> Self {
        Self::put(lock, holder).lease(ttl).if_revision(ABSENT)
    }

    /// Begins the lease of `lock` anew if it is held with `token`.
    pub fn renew(lock: impl Into<Bytes>, holder: impl Into<Bytes>, ttl: Duration, token: Offset) -> Self {
        let lock = lock.into();
        Self::put(lock.clone(), holder).lease(ttl).fenced(lock, token)
    }

    /// Frees `lock` if it is held with `token`.
    pub fn release(lock: impl Into<Bytes>, token: Offset) -> Self {
        let lock = lock.into();
        Self::delete(lock.clone()).fenced(lock, token)
    }

    /// Demands that the key has this revision, or with [`ABSENT`] that it has no value.
    pub fn if_revision(mut self, revision: Offset) -> Self {
        self.conditions.key_offset = Some(revision);
        self
    }

    /// Demands that the record gets this offset, so that no key has changed since a read with that `end`.
    pub fn at_offset(mut self, offset: Offset) -> Self {
        self.conditions.offset = Some(offset);
        self
    }

    /// Demands that the lock with the key `lock` is held with `token`.
    pub fn fenced(mut self, lock: impl Into<Bytes>, token: Offset) -> Self {
        self.fence = Some((lock.into(), token));
        self
    }

    /// Makes the leader delete the key after `ttl`.
    pub fn lease(mut self, ttl: Duration) -> Self {
        self.conditions.lease = Some(ttl);
        self
    }

    /// Lets a write that demands an absent key wait in the leader for its deletion. Later calls of the same client
    /// wait behind it, unlike behind an attempt to acquire a lock.
    pub fn wait(mut self, time: Duration) -> Self {
        self.conditions.wait = Some(time).filter(|time| !time.is_zero());
        self
    }

    pub(super) fn append_to(&self, batch: &mut BatchBuilder, wall: Timestamp) {
        let fence = self.fence.as_ref().map(|(key, token)| Fence { key, token: *token });
        let headers = &headers(&Conditions { fence, ..self.conditions });
        batch.append(wall, &RecordFields { key: Some(&self.key), value: self.value.as_deref(), headers });
    }
}
