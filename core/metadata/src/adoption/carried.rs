//! The transactions and transactional ids that promotions have carried (rule E17).

use std::ops::Range;

use millrace_types::{Offset, ProducerId};
use serde::{Deserialize, Serialize};

/// One partition of a transaction that stays open at the cut.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Carried {
    /// The partition.
    pub partition: i32,
    /// The producer.
    pub producer: ProducerId,
    /// From its first record to the partition's end at the check. Empty if it has no record there.
    pub offsets: Range<Offset>,
}

/// Tells which imported ids count, by the metadata epoch of their read: `void < epoch <= valid`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportedIds {
    /// The epoch of the last promotion that has not read the source's ids. They may have changed until then.
    pub void: u64,
    /// The last read that has led to a promotion.
    pub valid: u64,
}
