//! The decompressed records of a batch, as a replica needs them for its keys.

use std::time::Duration;

use bytes::Bytes;
use millrace_types::Offset;

use super::{Conditions, Malformed};
use crate::raw_record::RawRecord;

/// The decompressed records of a batch. They are parsed at each use, since parsed ones take many times their bytes.
#[derive(Debug, Clone)]
pub struct KeyedBatch {
    records: Bytes,
    /// `None` for a stored batch, whose headers are unchecked.
    has_conditions: Option<bool>,
    wait: Duration,
}

/// A record of a [`KeyedBatch`].
#[derive(Debug, Clone, Copy)]
pub struct KeyedRecord<'a> {
    /// The record's offset.
    pub offset: Offset,
    /// The record's key.
    pub key: Option<&'a [u8]>,
    /// The record's value; `None` is a tombstone.
    pub value: Option<&'a [u8]>,
    /// The record's headers. They are empty if one is malformed: the record is then older than the topic's setting.
    pub conditions: Conditions<'a>,
}

impl KeyedBatch {
    /// The most bytes of a produced batch after decompression. The thread of its replica reads all of them.
    pub const MAX_DECOMPRESSED: usize = 8 << 20;

    /// Takes the `records` of a batch that is in a log already.
    #[must_use]
    pub const fn stored(records: Bytes) -> Self {
        Self { records, has_conditions: None, wait: Duration::ZERO }
    }

    /// Checks the headers of produced `records`. An error has the index of the record.
    pub(crate) fn produced(records: Bytes) -> Result<Self, (i32, Malformed)> {
        let mut has_conditions = false;
        let mut wait = Duration::ZERO;
        for record in raw(&records) {
            let conditions = Conditions::of(&record).map_err(|cause| (record.offset_delta, cause))?;
            has_conditions |= conditions != Conditions::default();
            wait = wait.max(conditions.wait.unwrap_or_default());
        }
        Ok(Self { records, has_conditions: Some(has_conditions), wait })
    }

    /// Returns the records of a batch that begins at `base_offset`.
    pub fn records(&self, base_offset: Offset) -> impl Iterator<Item = KeyedRecord<'_>> {
        raw(&self.records).map(move |record| KeyedRecord {
            offset: base_offset.saturating_add(record.offset_delta.into()),
            key: record.key,
            value: record.value,
            conditions: match self.has_conditions {
                Some(false) => Conditions::default(),
                Some(true) | None => Conditions::of(&record).unwrap_or_default(),
            },
        })
    }

    /// The bytes of the records.
    #[must_use]
    pub const fn size(&self) -> usize {
        self.records.len()
    }

    /// Whether a record of a produced batch has a condition or a lease.
    #[must_use]
    pub const fn has_conditions(&self) -> bool {
        matches!(self.has_conditions, Some(true))
    }

    /// The time for which a produced batch may wait for the deletion of a key.
    #[must_use]
    pub const fn wait(&self) -> Duration {
        self.wait
    }

    pub(crate) const fn end_wait(&mut self) {
        self.wait = Duration::ZERO;
    }
}

fn raw(mut records: &[u8]) -> impl Iterator<Item = RawRecord<'_>> {
    std::iter::from_fn(move || RawRecord::take(&mut records).ok())
}
