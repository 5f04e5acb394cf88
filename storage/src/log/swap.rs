//! The log's part in replacing segments, and its durable record of how far it is compacted.

use std::ops::Range;

use millrace_types::Offset;

use super::Log;
use crate::segment_lock::Permit;
use crate::swap::Swap;
use crate::wal::{self, CompactionState};

impl Log {
    /// How far the log is compacted.
    #[must_use]
    pub const fn compaction_state(&self) -> CompactionState {
        self.compaction.state
    }

    /// Replaces the compaction state, and returns the WAL record that makes it durable. The record must be durable
    /// before records are swapped or appended that only the new state describes correctly.
    pub fn set_compaction_state(&mut self, state: CompactionState) -> wal::Record {
        self.published.set_compacted(&state);
        self.compaction.state = state;
        wal::Record::Compacted { tp: self.partition, state }
    }

    /// A count that rises when compaction decides to remove tombstones or transaction markers, and again when that
    /// removal is over. If it is even and has not changed between two reads of the log, none was removed in between.
    #[must_use]
    pub const fn removals(&self) -> u64 {
        self.compaction.removals.count()
    }

    /// Begins to replace the segments that hold the offsets `offsets`. Returns `None` unless all of them are sealed and
    /// flushed.
    #[must_use]
    pub fn begin_swap(&self, offsets: Range<Offset>) -> Option<Swap> {
        let permit = self.permit();
        let mut replaced = self.segments();
        replaced.retain(|segment| segment.next() > offsets.start && segment.base() < offsets.end);
        let last = replaced.last()?;
        let is_final = last.is_sealed() && (offsets.end..=self.flushed_offset()).contains(&last.next());
        is_final.then(|| Swap::new(permit, replaced, self.config.segment_limit()))
    }

    pub(super) fn permit(&self) -> Permit {
        self.segment_lock.permit(&self.home, &self.published, &self.poison)
    }
}
