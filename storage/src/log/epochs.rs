//! Adds leader epochs to a log, whether this replica or another one is the leader.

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

    /// The last leader epoch of the log; 0 for none.
    #[must_use]
    pub const fn latest_epoch(&self) -> LeaderEpoch {
        self.latest_epoch
    }

    /// Starts this replica's own leader epoch `epoch` at the log end offset (rule W1). The caller must make
    /// the returned WAL record durable before relying on the epoch.
    pub fn begin_epoch(&mut self, epoch: LeaderEpoch) -> wal::Record {
        let start = self.log_end();
        self.add_epoch(epoch, start);
        wal::Record::Epoch { tp: self.partition, epoch, start }
    }

    /// Adds another leader's `epoch` with its start offset `start`, which must not exceed the log end offset. Does
    /// nothing unless `epoch` is newer than the latest known epoch.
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
