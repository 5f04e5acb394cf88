//! The ranges of schema ids that a cluster has used (`apps/registry/src/service/id_ranges.rs`).

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// The ranges of a million ids in which the registry has had schemas. They are kept outside `_schemas`, since records
/// still carry their ids after that topic has lost the schemas.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SchemaIdRanges {
    /// The ranges with an id that has named a schema.
    pub used: BTreeSet<u16>,
    /// The ranges that may have ids which the registry no longer knows. It chooses no id in them.
    pub lost: BTreeSet<u16>,
}

impl SchemaIdRanges {
    /// The number of ids in a range.
    pub const SIZE: i32 = 1_000_000;

    /// The number of the range that has `id`.
    #[must_use]
    pub fn range_of(id: i32) -> u16 {
        u16::try_from(id / Self::SIZE).unwrap_or(0)
    }

    /// Whether no range is recorded.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.used.is_empty() && self.lost.is_empty()
    }

    /// Whether adding `other` would change nothing.
    #[must_use]
    pub fn includes(&self, other: &Self) -> bool {
        self.used.is_superset(&other.used) && self.lost.is_superset(&other.lost)
    }

    /// Adds the ranges of `other`. A number beyond the last range is ignored, which bounds the sets.
    pub fn add(&mut self, other: &Self) {
        let all = ..=Self::range_of(i32::MAX);
        self.used.extend(other.used.range(all));
        self.lost.extend(other.lost.range(all));
    }

    /// Marks all used ranges as lost. So is the first one, in which a registry may have had ids before any was recorded.
    pub fn lose_all(&mut self) {
        self.lost.extend(self.used.iter().chain([&0]));
    }
}
