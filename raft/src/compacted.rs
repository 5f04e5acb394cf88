//! How far a log is compacted. Each replica compacts on its own, so the offsets differ between replicas.

use millrace_types::Offset;

/// How far a log is compacted. The default describes a log that was never compacted.
///
/// Invariant: `purged <= compared <= committed offset`, unless a recovery has given up committed records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Compacted {
    /// The log may lack a record because a later record below this offset has the same key.
    pub compared: Offset,
    /// The log may lack tombstones and transaction markers below this offset.
    pub purged: Offset,
    /// Counts the removals of tombstones and markers since the process started. It also rises when a removal leaves
    /// `purged` unchanged. Two reads below `purged` fit together only if this count was the same for both.
    pub removals: u64,
}
