//! The leader epochs of a log: those that this replica leads, and those of other leaders.

use millrace_types::{LeaderEpoch, Offset};

use super::Log;
use crate::epoch_cache::EpochCache;
use crate::wal;

impl Log {
    /// A copy of the leader epochs.
    #[must_use]
    pub fn epoch_cache(&self) -> EpochCache {
        self.published.epochs.read().clone()
    }

    /// Begins `epoch`, in which this replica leads, at the log end offset (consensus rule 1.4). The returned record has
    /// to be durable before the epoch counts.
    pub fn begin_epoch(&mut self, epoch: LeaderEpoch) -> wal::Record {
        let start = self.log_end();
        self.add_epoch(epoch, start);
        wal::Record::Epoch { tp: self.partition, epoch, start }
    }

    /// Adds `epoch` of another leader, which begins at `start`, at or below the log end offset. An epoch that is not
    /// above the latest changes nothing.
    pub fn push_epoch(&mut self, epoch: LeaderEpoch, start: Offset) {
        debug_assert!(start <= self.log_end(), "epoch {epoch} begins at {start}, above {}", self.log_end());
        self.add_epoch(epoch, start);
    }

    pub(super) fn add_epoch(&mut self, epoch: LeaderEpoch, start: Offset) {
        if epoch > self.latest_epoch {
            self.published.epochs.write().push(epoch, start);
            self.latest_epoch = epoch;
        }
    }
}
