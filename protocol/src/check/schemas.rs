//! Collects the schemas that the records of a batch name, for a topic that validates them.

use std::collections::BTreeMap;

use millrace_types::schema::{Part, SchemaId};

use super::BatchError;
use crate::raw_record::RawRecord;

/// The indexes of the records of a batch, by the schema that their key or value names. `None` is a part without one.
#[derive(Debug, Clone, Default)]
pub struct NamedSchemas(pub BTreeMap<(Part, Option<SchemaId>), Vec<i32>>);

impl NamedSchemas {
    /// The most schemas of one batch.
    pub const MAX: usize = 1_000;

    /// Reads the `parts` of records that are well-formed. A null needs no schema.
    pub(super) fn of(mut records: &[u8], parts: [bool; 2]) -> Result<Self, BatchError> {
        let mut named = Self::default();
        let mut listed = 0;
        for (at, record) in (0..).zip(std::iter::from_fn(|| RawRecord::take(&mut records).ok())) {
            for (part, bytes) in [(Part::Key, record.key), (Part::Value, record.value)] {
                if !parts[part as usize] {
                    continue;
                }
                let Some(bytes) = bytes else { continue };
                let headers = record.headers().into_iter().flatten().map_while(Result::ok);
                let id = part.framed(bytes, headers.map(|(name, value)| (name.unwrap_or_default(), value)));
                let indexes = named.0.entry((part, id.map(|framed| framed.id))).or_default();
                // A response names no more, and a small compressed batch can have millions.
                if listed < 2 * BatchError::RECORDS_MAX || indexes.is_empty() {
                    indexes.push(at);
                    listed += 1;
                }
            }
            if named.0.len() > Self::MAX {
                return Err(BatchError::TooManySchemas);
            }
        }
        Ok(named)
    }

    /// An upper bound for the bytes in memory.
    #[must_use]
    pub fn memory(&self) -> usize {
        self.0.values().map(|indexes| 256 + 4 * indexes.capacity()).sum()
    }
}
